//! The cost of every command depends on what it changes, not on how many others use the same file,
//! directory or share.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, de};
use smb_types::{CreateAction, OplockLevel};

use super::*;

const CLIENTS: u64 = 50;
const POPULAR: (u64, &str) = (1, "dir\\popular");
const DIRECTORY: (u64, &str) = (2, "dir");

#[derive(Clone, Copy, Debug)]
struct Cost {
    /// Records looked at, and leases in the lists that were walked.
    steps: usize,
    /// Stored, and sent back to the proposer.
    bytes: usize,
    /// Records changed, and events.
    effects: usize,
}

struct Story {
    bench: Bench,
    costs: Vec<(String, Cost)>,
    crowd: Vec<At>,
    next_key: u64,
}

fn name_of(command: &Command) -> String {
    let text = format!("{command:?}");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

impl Story {
    /// So many leases on one file, leases on its directory, and other files in that directory.
    fn new(size: u64) -> Self {
        let mut bench = Bench::new(0);
        let crowd: Vec<At> = (0..CLIENTS)
            .map(|n| bench.session(DYING, 100 + n))
            .collect();
        let mut story = Self {
            bench,
            costs: Vec::new(),
            crowd: crowd.clone(),
            next_key: 10,
        };
        for (n, at) in (0..size).zip(crowd.into_iter().cycle()) {
            let neighbour = (1_000_000 + n, &*format!("dir\\{n}"));
            for target in [POPULAR, DIRECTORY, neighbour] {
                let request = story.reader(at, target);
                story.bench.open(request);
            }
        }
        story
    }

    fn reader(&mut self, at: At, (inode, path): (u64, &str)) -> OpenRequest {
        self.next_key += 1;
        let mut r = request(at, self.next_key, path);
        if let RequestedOplock::Lease(lease) = &mut r.oplock {
            lease.state = LeaseState::RH;
        }
        OpenRequest {
            file: Some(file(inode)),
            is_directory: inode == DIRECTORY.0,
            desired_access: AccessMask::READ_DATA,
            granted_access: AccessMask::READ_DATA,
            ..r
        }
    }

    fn attempt(&mut self, command: &Command) -> Outcome {
        let state = &mut self.bench.state;
        state.take_changes();
        state.visits.set(0);
        LEASES_SCANNED.set(0);
        self.bench.now += 1;
        let (_, applied) = state.apply_in_class(LogTime(self.bench.now), command);
        let changes = state.take_changes();
        let stored = changes.iter().filter_map(|(_, value)| value.as_ref());
        let cost = Cost {
            steps: state.visits.get() + LEASES_SCANNED.get(),
            bytes: stored.map(Vec::len).sum::<usize>() + codec::encode_applied(&applied).len(),
            effects: changes.len() + applied.events.len(),
        };
        self.costs.push((name_of(command), cost));
        applied.outcome
    }

    fn run(&mut self, command: &Command) -> Outcome {
        let outcome = self.attempt(command);
        let has_failed = matches!(outcome, Outcome::Refused(_) | Outcome::Rejected(_));
        assert!(!has_failed, "{command:?}: {outcome:?}");
        outcome
    }

    fn open(&mut self, request: OpenRequest) -> OpenId {
        match self.run(&Command::OpenFile(Box::new(request))) {
            Outcome::Opened(grant) => grant.open,
            other => panic!("{other:?}"),
        }
    }

    fn one_more_reader(&mut self, at: At) {
        let (request, by) = (self.reader(at, POPULAR), at.1);
        let open = self.open(request.clone());
        let replay = true;
        self.attempt(&Command::OpenFile(Box::new(OpenRequest {
            replay,
            ..request
        })));
        self.run(&Command::EndReplay { open, by });
        let timeout_ms = 1000;
        self.run(&Command::SetResilient {
            open,
            timeout_ms,
            by,
        });
        let bytes = [1, 2].as_slice().into();
        self.run(&Command::RecordKernelHandles(vec![KernelHandle {
            open,
            bytes,
        }]));
        self.run(&Command::RecordHandle(Box::new(HandleState {
            open,
            session: at.2,
            ..HandleState::default()
        })));
        self.run(&Command::BreakForIo {
            file: file(POPULAR.0),
            by_open: Some(open),
            kind: IoKind::Read,
        });
        self.run(&Command::CloseOpen { open, by });
        let request = self.reader(at, POPULAR);
        let open = self.open(OpenRequest {
            app_instance: Some(AppInstance {
                id: guid(7),
                version: None,
            }),
            oplock: RequestedOplock::Level(OplockLevel::LevelII),
            ..request
        });
        let level = OplockLevel::None;
        self.attempt(&Command::OplockAck { open, level, by });
        self.run(&Command::OpenClose { open });
    }

    fn reservations(&mut self, at: At) {
        for (target, is_confirmed) in [(POPULAR, true), (POPULAR, false), ((3, "dir\\new"), true)] {
            let mut request = self.reader(at, target);
            request.file = request.file.filter(|_| target == POPULAR);
            self.run(&Command::ReserveOpen(Box::new(request)));
            let opens = self.bench.state.opens_of_session(at.2);
            let (open, by) = (opens.map(|it| it.id).max().unwrap(), at.1);
            self.run(&match is_confirmed {
                false => Command::AbortOpen { open, by },
                true => Command::ConfirmOpen {
                    open,
                    file: file(target.0),
                    create_action: CreateAction::Opened,
                    is_directory: false,
                    by,
                },
            });
        }
    }

    fn rename(&mut self, (open, by): (OpenId, Incarnation), to: &str, target: Option<FileKey>) {
        let outcome = self.attempt(&Command::RenameIntent {
            open,
            new_path: to.into(),
            replace: true,
            target,
            claim: None,
            by,
        });
        if !matches!(outcome, Outcome::Refused(_) | Outcome::MustWait { .. }) {
            let done = true;
            self.run(&Command::RenameDone { open, done, by });
        }
    }

    fn a_neighbour_comes_and_goes(&mut self, at: At) {
        let (open, by) = (self.open(request(at, 4, "dir\\mine")), at.1);
        let claim = None;
        self.attempt(&Command::ClaimName { open, claim, by });
        self.rename((open, by), "dir\\yours", None);
        self.run(&Command::SetDeletePending { open, on: true, by });
        let Outcome::Closed { delete } = self.run(&Command::CloseOpen { open, by }) else {
            panic!("not closed");
        };
        let delete = delete.unwrap().id();
        self.run(&Command::DeleteDone { delete });
        for _ in 0..2 {
            let parent = file(DIRECTORY.0);
            self.run(&Command::DirectoryChanged { parent, by: None });
        }
    }

    /// Each request comes twice: the second finds that everybody has been asked.
    fn a_writer_disturbs_all(&mut self, at: At) {
        let (reader, by) = (self.reader(at, POPULAR), at.1);
        let share_access = ShareAccess::NONE;
        let exclusive = OpenRequest {
            share_access,
            ..self.reader(at, POPULAR)
        };
        let open = self.open(reader);
        let write = Command::BreakForIo {
            file: file(POPULAR.0),
            by_open: Some(open),
            kind: IoKind::Write,
        };
        for command in [Command::OpenFile(Box::new(exclusive)), write] {
            self.attempt(&command);
            self.attempt(&command);
        }
        let lease = |n: u64| LeaseId {
            client_guid: guid(100 + n),
            key: guid(1_000_011 + 3 * n),
        };
        let LeaseId { client_guid, key } = lease(0);
        self.run(&Command::LeaseAck {
            client_guid,
            key,
            state: LeaseState::NONE,
        });
        let target = BreakTarget::Lease(lease(1));
        self.run(&Command::BreakUndeliverable { target });
        self.rename((open, by), "dir\\moved", None);
    }

    /// Everybody holds a lock of their own, as the users of a database file do.
    fn locks(&mut self, at: At) {
        let range = |open, offset, by| Command::Lock {
            open,
            elements: vec![ByteRangeLock {
                offset,
                length: 1,
                exclusive: true,
            }],
            fail_immediately: true,
            sequence: None,
            by,
        };
        let all = self
            .bench
            .state
            .file(&file(POPULAR.0))
            .unwrap()
            .opens
            .clone();
        for open in all.iter().copied() {
            let by = self.bench.state.open(open).unwrap().owner.unwrap();
            self.bench.run(&range(open, open.0, by.incarnation));
        }
        let request = self.reader(at, POPULAR);
        let (open, by) = (self.open(request), at.1);
        assert_eq!(self.run(&range(open, 0, by)), Outcome::LockGranted);
        self.attempt(&range(open, all.iter().next().unwrap().0, by));
        self.run(&Command::Unlock {
            open,
            ranges: vec![(0, 1)],
            sequence: None,
            by,
        });
    }

    fn the_crowd_fails_over(&mut self, newcomer: At) {
        let first = self.crowd[0];
        let open = self
            .bench
            .state
            .opens_of_session(first.2)
            .next()
            .unwrap()
            .id;
        for at_most in [2, u32::MAX] {
            self.run(&Command::NodeEnd {
                node: DYING,
                incarnation: first.1,
                at_most,
            });
        }
        let request = self.reader(newcomer, POPULAR);
        self.open(request);
        let back = (A, newcomer.1, SessionId(0x99), first.3);
        self.run(&session_open(back, Some(first.2)));
        self.run(&Command::ReclaimWaits(back.2, ShareId(1), Some(open)));
        self.run(&reclaim(back, 11, open, POPULAR.1));
        self.run(&Command::DisconnectOpens {
            session: back.2,
            why: DisconnectReason::ConnectionLost,
        });
        self.run(&Command::Expire { at_most: 1 });
        self.bench.now += 1_000_000;
        self.run(&Command::Expire { at_most: 1 });
        self.run(&Command::ShareRemove { share: ShareId(2) });
        self.run(&Command::ShareRemove { share: ShareId(1) });
    }

    fn an_operator_acts(&mut self, at: At) {
        let (request, name) = (self.reader(at, POPULAR), "user".to_owned());
        let (open, by, class) = (self.open(request), at.1, Class::Durable);
        self.attempt(&Command::SetOpenClass { open, class, by });
        self.attempt(&Command::TokenUse { hash: [0; 32] });
        let settings = self.bench.state.share(ShareId(1)).unwrap().settings.clone();
        self.run(&Command::ShareChange {
            share: ShareId(1),
            instead_of: Box::new(settings.clone()),
            settings: ShareSettings {
                comment: "new".into(),
                ..settings
            },
        });
        self.run(&Command::UserAdd {
            name: name.clone(),
            nt_hash: [1; 16],
            sid: Some(user(self.crowd[1].3)),
            unix: None,
        });
        self.run(&Command::SessionClose { session: at.2 });
        self.run(&Command::UserEnable {
            name: name.clone(),
            enabled: false,
        });
        self.run(&Command::UserRemove { name });
    }

    /// One of each other command: those whose stored bytes the tests of the format keep.
    fn the_other_commands(&mut self, own: &BTreeSet<String>) {
        macro_rules! golden {
            ($($name:literal)*) => { [$(include_str!(concat!("../../tests/golden/", $name, ".hex"))),*] };
        }
        let files = golden!("commands" "addresses" "cached-writes" "configure" "delegations" "fence"
            "admin-tokens" "flush" "options" "own-records" "share-definitions" "snapshots" "volumes"
            "blocked-files" "freshness" "share-servers" "in-folder" "lock-sequences");
        for word in files.iter().flat_map(|it| it.split_whitespace()) {
            let command = codec::decode_command(&hex::decode(word).unwrap_or_default());
            if let Some(command) = command.ok().filter(|it| !own.contains(&name_of(it))) {
                self.attempt(&command);
            }
        }
    }
}

fn costs(size: u64) -> Vec<(String, Cost)> {
    let mut story = Story::new(size);
    let at = story.bench.session(A, 4);
    story.one_more_reader(at);
    story.reservations(at);
    story.a_neighbour_comes_and_goes(at);
    let crowded = story.bench.state.clone();
    story.a_writer_disturbs_all(at);
    story.bench.state = crowded.clone();
    story.locks(at);
    story.bench.state = crowded.clone();
    story.the_crowd_fails_over(at);
    story.bench.state = crowded.clone();
    story.an_operator_acts(at);
    story.bench.state = crowded;
    let own = story.costs.iter().map(|(name, _)| name.clone()).collect();
    story.the_other_commands(&own);
    story.costs
}

/// Learns the variants of an enum from its `Deserialize`.
struct Variants<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: de::Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("no value"))
    }

    fn deserialize_enum<V: de::Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[test]
fn no_command_costs_more_in_a_crowd_of_10_000_than_of_100() {
    let (few, many) = (costs(100), costs(10_000));
    let mut variants = &[][..];
    _ = Command::deserialize(Variants(&mut variants));
    let is_missing = |it: &&&str| few.iter().all(|(name, _)| name != **it);
    let missing: Vec<_> = variants.iter().filter(is_missing).collect();
    assert!(!variants.is_empty() && missing.is_empty(), "{missing:?}");
    let grows = |few: &Cost, many: &Cost| {
        let exceeds = |a: usize, b: usize| b * (few.effects + 1) > 2 * a * (many.effects + 1);
        exceeds(few.steps, many.steps) || exceeds(few.bytes, many.bytes)
    };
    let pairs = few.iter().zip(&many).enumerate();
    let growing = Vec::from_iter(pairs.filter(|(_, (few, many))| grows(&few.1, &many.1)));
    assert!(growing.is_empty(), "{growing:?}");
    let (name, open) = &many[0];
    assert!(
        name == "OpenFile" && open.steps > 5 && open.effects < 10,
        "{open:?}"
    );
    assert!(many.iter().any(|(_, cost)| cost.effects > 10_000));
}
