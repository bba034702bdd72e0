//! The rule that decides whether a journal continues a file. Every merge passes it. No I/O.

use smb_types::FileTime;

use super::format::{Origin, Place};
use crate::Metadata;

const TICKS_PER_SECOND: u64 = 10_000_000;
/// By how much the clocks of two nodes may differ, in the unit of [`FileTime`].
pub(super) const CLOCK_SLACK: u64 = 5 * TICKS_PER_SECOND;

/// What is known about a journal and its file, apart from what they show themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Warrant {
    /// The records have kept clients from the file since the journal began.
    Recorded,
    /// Nothing is known. The caller has checked that the file is not open.
    Found,
    /// An operator states that no node serves the share.
    NotServed,
    /// An operator states that the journal and the file were copied together.
    Copied,
    /// An operator orders the merge, whatever has happened to the file.
    Forced,
}

/// Why a journal may not be merged into a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unproven {
    /// The file has another inode number or birth time.
    #[error("the journal was written for another file, or the file is a copy")]
    OtherFile,
    /// The journal is not the file that its writer created.
    #[error("the journal is a copy, so it may be stale")]
    Copied,
    /// The file is not in the state that the journal continues.
    #[error("the file has changed since the journal began")]
    Changed,
    /// A merge has changed the file, and other changes cannot be ruled out.
    #[error("a merge of the journal was interrupted, and the file may have changed since")]
    Interrupted,
    /// The journal has no origin.
    #[error("the journal does not record the state of its file")]
    NoOrigin,
}

/// What a journal that is not empty states, and where it was found.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claims {
    pub(super) inode: u64,
    pub(super) origin: Option<Origin>,
    /// The size of the file before the journal's changes, and after them.
    pub(super) sizes: (u64, u64),
    pub(super) has_begun_merge: bool,
    pub(super) found_at: Place,
    /// The write time of the journal itself.
    pub(super) written: FileTime,
}

impl Place {
    /// One kind of CephFS mount reports birth times, and the other does not.
    pub(super) const fn is(self, other: Self) -> bool {
        self.file_system == other.file_system
            && self.inode == other.inode
            && may_be_equal(self.generation, other.generation)
    }
}

const fn may_be_equal(one: u64, other: u64) -> bool {
    one == other || one == 0 || other == 0
}

impl Claims {
    /// Applies the rule. `file.change` is the file system's own time, which no program can set.
    pub(super) fn prove(&self, file: &Metadata, warrant: Warrant) -> Result<(), Unproven> {
        match warrant {
            Warrant::Forced => return Ok(()),
            Warrant::Copied => {}
            Warrant::Recorded | Warrant::Found | Warrant::NotServed => self.prove_identity(file)?,
        }
        let (first_size, last_size) = self.sizes;
        if !(first_size..=last_size).contains(&file.size) {
            return Err(Unproven::Changed);
        }
        let Some(origin) = self.origin else {
            return self.prove_without_origin(file, warrant);
        };
        let (earliest, latest) = origin.change;
        let has_same_time = if warrant == Warrant::Copied {
            // A copy keeps only the write time, and `tar` keeps only its seconds.
            let seconds = |time: FileTime| time.0 / TICKS_PER_SECOND;
            (seconds(origin.last_write)..=seconds(latest.max(origin.last_write)))
                .contains(&seconds(file.last_write))
        } else {
            (earliest..=latest).contains(&file.change)
        };
        match self.has_begun_merge {
            _ if has_same_time && file.size == first_size => Ok(()),
            true if warrant == Warrant::Recorded => Ok(()),
            true => Err(Unproven::Interrupted),
            false => Err(Unproven::Changed),
        }
    }

    fn prove_identity(&self, file: &Metadata) -> Result<(), Unproven> {
        let generation = self.origin.map_or(0, |origin| origin.generation);
        if file.key.inode != self.inode || !may_be_equal(file.key.generation, generation) {
            return Err(Unproven::OtherFile);
        }
        match self.origin {
            Some(origin) if !origin.place.is(self.found_at) => Err(Unproven::Copied),
            _ => Ok(()),
        }
    }

    /// Such a journal can only show that its file has changed, so somebody must vouch for it.
    fn prove_without_origin(&self, file: &Metadata, warrant: Warrant) -> Result<(), Unproven> {
        match warrant {
            Warrant::Recorded | Warrant::Forced => Ok(()),
            Warrant::Found => Err(Unproven::NoOrigin),
            Warrant::NotServed | Warrant::Copied => {
                let is_older = file.last_write.0 <= self.written.0.saturating_add(CLOCK_SLACK);
                is_older.then_some(()).ok_or(Unproven::Changed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use smb_types::FileAttributes;

    use super::*;
    use crate::{FileKey, FileKind};

    const PLACE: Place = Place {
        file_system: 1,
        inode: 2,
        generation: 3,
    };

    #[test]
    fn each_warrant_accepts_only_what_it_vouches_for() {
        use Unproven::{Changed, Copied, Interrupted, NoOrigin, OtherFile};
        type Event = fn(&mut Claims, &mut Metadata);
        let nothing: Event = |_, _| {};
        let recovered: Event = |_, file| (file.last_write, file.change) = (at(25), at(25));
        let written: Event = |_, file| (file.last_write, file.change) = (at(90), at(90));
        let backdated: Event = |_, file| file.change = at(90);
        let older: Event = |_, file| (file.last_write, file.change) = (at(5), at(90));
        let grown: Event = |_, file| file.size = 101;
        let shrunk: Event = |_, file| file.size = 7;
        let other_inode: Event = |_, file| file.key.inode += 1;
        let other_birth: Event = |_, file| file.key.generation += 1;
        let no_births: Event = |it, file| (it.found_at.generation, file.key.generation) = (0, 0);
        let other_ceph: Event = |it, _| it.found_at.file_system += 1;
        let copied: Event = |it, _| it.found_at.inode += 1;
        let merging: Event = |it, _| it.has_begun_merge = true;
        let no_origin: Event = |it, _| it.origin = None;
        let (ok, but_copy) = (None, |it| [Some(it), Some(it), Some(it), None]);
        // Recorded, Found, NotServed, Copied.
        let table: [(&[Event], [Option<Unproven>; 4]); 19] = [
            (&[nothing], [ok; 4]),
            (&[recovered], [ok; 4]),
            (&[no_births], [ok; 4]),
            (&[written], [Some(Changed); 4]),
            (&[backdated], but_copy(Changed)),
            (&[older], [Some(Changed); 4]),
            (&[grown], [Some(Changed); 4]),
            (&[other_inode], but_copy(OtherFile)),
            (&[other_birth], but_copy(OtherFile)),
            (&[other_ceph], but_copy(Copied)),
            (&[copied], but_copy(Copied)),
            (&[merging], [ok; 4]),
            (
                &[merging, written, grown],
                [ok, Some(Interrupted), Some(Interrupted), Some(Interrupted)],
            ),
            (&[merging, shrunk], [Some(Changed); 4]),
            (&[merging, copied], but_copy(Copied)),
            (&[no_origin], [ok, Some(NoOrigin), ok, ok]),
            (
                &[no_origin, written],
                [ok, Some(NoOrigin), Some(Changed), Some(Changed)],
            ),
            (&[no_origin, shrunk], [Some(Changed); 4]),
            (&[no_origin, other_inode], but_copy(OtherFile)),
        ];
        for (row, (events, expected)) in table.into_iter().enumerate() {
            let (mut claims, mut file) = begun();
            events
                .iter()
                .for_each(|event| event(&mut claims, &mut file));
            let warrants = [
                Warrant::Recorded,
                Warrant::Found,
                Warrant::NotServed,
                Warrant::Copied,
            ];
            let found = warrants.map(|warrant| claims.prove(&file, warrant).err());
            assert_eq!(found, expected, "row {row}");
            assert_eq!(claims.prove(&file, Warrant::Forced), Ok(()));
        }
    }

    const fn at(second: u64) -> FileTime {
        FileTime(second * TICKS_PER_SECOND)
    }

    fn begun() -> (Claims, Metadata) {
        let origin = Origin {
            place: PLACE,
            generation: 5,
            last_write: at(10),
            change: (at(20), at(30)),
        };
        let claims = Claims {
            inode: 4,
            origin: Some(origin),
            sizes: (100, 200),
            has_begun_merge: false,
            found_at: PLACE,
            written: at(40),
        };
        let file = Metadata {
            key: FileKey::new(0, 4, 5),
            kind: FileKind::File,
            size: 100,
            allocation: 0,
            attributes: FileAttributes::NORMAL,
            creation: at(0),
            last_access: at(0),
            last_write: at(10),
            change: at(20),
            links: 1,
            uid: 0,
            gid: 0,
            mode: 0,
            creator: 0,
        };
        (claims, file)
    }
}
