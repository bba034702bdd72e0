//! Reads the state and the settings of a DRBD 8.4 resource. Changes nothing.

use std::io;

use device_owner::{DrbdDisk, DrbdLink, DrbdStatus};

use super::{DeviceError, error::failed};

const STATUS: &str = "/proc/drbd";
/// The block device number of DRBD.
pub(super) const MAJOR: u32 = 147;

/// Each other value could lose acknowledged writes, or keep a former owner frozen.
const SETTINGS: [(&str, &str); 8] = [
    ("protocol", "C"),
    ("fencing", "resource-and-stonith"),
    ("allow-two-primaries", "no"),
    ("after-sb-0pri", "disconnect"),
    ("after-sb-1pri", "disconnect"),
    ("after-sb-2pri", "disconnect"),
    ("on-io-error", "detach"),
    ("on-no-data-accessible", "io-error"),
];

/// A resource at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resource {
    /// `is_frozen` is the kernel's flag here.
    pub(super) status: DrbdStatus,
    /// The kernel has its device.
    pub(super) is_up: bool,
    /// Both disks are connected, and neither has ever had data.
    pub(super) is_new: bool,
    /// For the operator.
    pub(super) text: String,
}

impl Resource {
    /// Does not block.
    pub(super) fn read(minor: u32) -> Result<Self, DeviceError> {
        match std::fs::read_to_string(STATUS) {
            Ok(text) if text.starts_with("version: 8.4.") => Ok(Self::parse(&text, minor)),
            Ok(_) => Err(DeviceError::Drbd(
                "only the kernel's DRBD 8.4 is supported".to_owned(),
            )),
            // The module is not loaded yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::parse("", minor)),
            Err(error) => Err(failed("read", STATUS)(error)),
        }
    }

    /// A state in which the agent neither serves nor changes anything.
    pub(super) const UNKNOWN: DrbdStatus = DrbdStatus {
        is_primary: false,
        disk: DrbdDisk::Inconsistent,
        is_frozen: false,
        link: DrbdLink::Connecting,
    };

    pub(super) fn is_in_sync(&self) -> bool {
        let DrbdStatus { disk, link, .. } = self.status;
        let has_peer = matches!(
            link,
            DrbdLink::Connected {
                is_peer_up_to_date: true,
                ..
            }
        );
        has_peer && disk == DrbdDisk::UpToDate
    }

    /// Reads a line such as ` 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----`,
    /// and the progress below it.
    fn parse(all: &str, minor: u32) -> Self {
        let start = format!("{minor}: cs:");
        let mut lines = all
            .lines()
            .map(str::trim)
            .skip_while(|it| !it.starts_with(&start));
        let line = lines.next().unwrap_or_default();
        let field = |name| line.split(' ').find_map(|it| it.strip_prefix(name));
        let pair = |name| field(name).and_then(|it| it.split_once('/'));
        let connection = field("cs:").unwrap_or("Unconfigured");
        let (role, peer_role) = pair("ro:").unwrap_or_default();
        let (disk, peer_disk) = pair("ds:").unwrap_or(("Diskless", "DUnknown"));
        let is_settled = matches!(connection, "Connected" | "VerifyS" | "VerifyT");
        let link = match connection {
            "StandAlone" | "Unconfigured" => DrbdLink::StandAlone,
            _ if peer_role == "Unknown" => DrbdLink::Connecting,
            _ => DrbdLink::Connected {
                is_peer_primary: peer_role == "Primary",
                is_peer_up_to_date: is_settled && peer_disk == "UpToDate",
            },
        };
        let mut below = lines.take_while(|it| !it.contains(": cs:"));
        let done = below.find_map(|it| Some(it.split_once("sync'ed:")?.1.split_once('%')?.0));
        Self {
            status: DrbdStatus {
                is_primary: role == "Primary",
                disk: disk_state(disk),
                is_frozen: line
                    .rsplit(' ')
                    .next()
                    .is_some_and(|it| it.starts_with('s')),
                link,
            },
            is_up: !line.is_empty(),
            is_new: is_settled && [disk, peer_disk] == ["Inconsistent"; 2],
            text: match done {
                Some(done) => format!("DRBD is resynchronizing, {} % done", done.trim()),
                None => format!("DRBD is {connection}, and its disks are {disk}/{peer_disk}"),
            },
        }
    }
}

fn disk_state(word: &str) -> DrbdDisk {
    match word {
        "Diskless" => DrbdDisk::Diskless,
        "Outdated" => DrbdDisk::Outdated,
        "Consistent" => DrbdDisk::Consistent,
        "UpToDate" => DrbdDisk::UpToDate,
        // Also while it is being attached or detached.
        _ => DrbdDisk::Inconsistent,
    }
}

/// Judges the output of `drbdsetup show --show-defaults`, which has the settings of the disk and of
/// the network only while these are in use.
pub(super) fn check_settings(shown: &str) -> Result<(), DeviceError> {
    let pairs = shown.lines().filter_map(|line| {
        let (name, value) = line
            .split_once(';')?
            .0
            .trim()
            .split_once(char::is_whitespace)?;
        Some((name, value.trim()))
    });
    let wrong = Vec::from_iter(pairs.filter_map(|(name, value)| {
        let (_, needed) = SETTINGS.iter().find(|it| it.0 == name && it.1 != value)?;
        Some(format!("`{name} {needed}`, not `{value}`"))
    }));
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(DeviceError::Drbd(format!(
            "DRBD needs {}",
            wrong.join(" and ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the layout of DRBD 8.4.11.
    const STATES: &str = "version: 8.4.11 (api:1/proto:86-101)
 0: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---d-
    ns:4 nr:0 dw:4 dr:0 al:1 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0
 1: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:4096 dw:4096 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:61440
\t[>...................] sync'ed:  6.3% (61440/65536)K
 2: cs:Unconfigured
10: cs:Connected ro:Secondary/Secondary ds:UpToDate/UpToDate C r-----
";

    #[test]
    fn each_minor_has_its_own_state() {
        let [frozen, target, unconfigured, missing, well] =
            [0, 1, 2, 3, 10].map(|minor| Resource::parse(STATES, minor));
        assert!(frozen.status.is_frozen && frozen.status.is_primary);
        assert_eq!(frozen.status.link, DrbdLink::Connecting);
        assert_eq!(
            frozen.text,
            "DRBD is WFConnection, and its disks are UpToDate/DUnknown"
        );
        assert_eq!(target.text, "DRBD is resynchronizing, 6.3 % done");
        assert!(!target.is_in_sync() && !target.status.is_frozen);
        assert_eq!(unconfigured.status, missing.status);
        assert_eq!(missing.status.disk, DrbdDisk::Diskless);
        assert!(unconfigured.is_up && !missing.is_up);
        assert!(well.is_in_sync() && !well.is_new);
    }

    #[test]
    fn a_wrong_setting_is_named() {
        let shown = "net {\n  protocol        \tA;\n  allow-two-primaries\tno; # default\n}";
        let error = check_settings(shown).unwrap_err().to_string();
        assert!(
            error.starts_with("DRBD needs `protocol C`, not `A`: "),
            "{error}"
        );
        check_settings(&shown.replace('A', "C")).unwrap();
    }
}
