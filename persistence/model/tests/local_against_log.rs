//! Random histories of every command that a holder may decide: the holder and the log give the
//! same answers and leave the same records, wherever a flush comes between.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use std::collections::BTreeSet;

use crate::common::*;
use persistence_model::*;
use smb_types::{AccessMask, CreateAction, CreateOptions, OplockLevel, ShareAccess};

const BY: Incarnation = Incarnation(1);
const FILES: u64 = 3;

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ z >> 31) % bound
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

/// One of the two clusters; its opens in the order in which they were made.
struct Side {
    w: World,
    at: At,
    opens: Vec<OpenId>,
}

impl Side {
    fn new() -> Self {
        let mut w = World::new();
        let at = w.session(1, 1);
        w.run(Command::Delegate {
            node: NodeId(1),
            incarnation: BY,
            files: vec![None],
        });
        Self {
            w,
            at,
            opens: Vec::new(),
        }
    }

    fn request(&self, dice: &mut Dice) -> OpenRequest {
        let inode = dice.below(FILES);
        let name = format!("f{inode}");
        let access =
            AccessMask(0x80 | dice.below(4) as u32 | if dice.one_in(4) { 0x1_0000 } else { 0 });
        let share = if dice.one_in(3) {
            ShareAccess(dice.below(8) as u32)
        } else {
            ShareAccess::ALL
        };
        let mut r = request(self.at)
            .on(2)
            .of(inode, &name)
            .access(access, share);
        r.claim = Some(NameClaim::new(file(99), &name));
        if access.contains(AccessMask::DELETE) && dice.one_in(4) {
            r.create_options = CreateOptions::DELETE_ON_CLOSE;
        }
        match dice.below(12) {
            cache @ 0..4 => r.leased(inode as u8 + 1, [R, RH, RW, RWH][cache as usize]),
            4 => r
                .leased(inode as u8 + 1, RWH)
                .durable(self.opens.len() as u8 + 1),
            5 => r.oplock(OplockLevel::Batch),
            6 => r.oplock(OplockLevel::LevelII),
            _ => r,
        }
    }

    fn draw(&self, mut dice: Dice) -> Command {
        let recent = dice.below(3) as usize;
        let open = self
            .opens
            .iter()
            .rev()
            .filter(|id| self.w.state.open(**id).is_some())
            .nth(recent);
        let (open, by) = (open.copied().unwrap_or(OpenId(0)), BY);
        let record = self.w.state.open(open);
        let reserved = record.and_then(|open| open.request.as_deref());
        let offset = dice.below(3) * 5;
        match (dice.below(14), reserved) {
            (0..3, Some(_)) => Command::AbortOpen { open, by },
            (_, Some(r)) => Command::ConfirmOpen {
                open,
                file: file(r.path[1..].parse().unwrap_or(0)),
                create_action: CreateAction::Created,
                is_directory: false,
                by,
            },
            (0..3, _) => Command::OpenFile(Box::new(self.request(&mut dice))),
            (3, _) if dice.one_in(2) => {
                Command::ReserveOpen(Box::new(self.request(&mut dice).overwriting()))
            }
            (3, _) => Command::ReserveOpen(Box::new(OpenRequest {
                file: None,
                ..self.request(&mut dice)
            })),
            (4..7, _) => Command::Lock {
                open,
                elements: vec![ByteRangeLock {
                    offset,
                    length: 10,
                    exclusive: dice.one_in(2),
                }],
                fail_immediately: !dice.one_in(4),
                sequence: None,
                by,
            },
            (7, _) => Command::Unlock {
                open,
                ranges: vec![(offset, 10); 1 + dice.below(2) as usize],
                sequence: None,
                by,
            },
            (8..10, _) if record.is_some_and(|open| open.pending_path.is_some()) => {
                Command::RenameDone {
                    open,
                    done: !dice.one_in(4),
                    by,
                }
            }
            (8..10, _) => {
                let target = dice.below(FILES);
                let new_path = format!("f{target}");
                let claim = Some(NameClaim::new(file(99), &new_path));
                let target = dice.one_in(2).then(|| file(target));
                Command::RenameIntent {
                    open,
                    new_path,
                    replace: true,
                    target,
                    claim,
                    by,
                }
            }
            (10, _) => Command::SetDeletePending {
                open,
                on: dice.one_in(2),
                by,
            },
            (11, _) => Command::EndReplay { open, by },
            // Which of several other opens takes a rename over depends on their ids.
            _ if record.is_some_and(|open| {
                let file = open.file.and_then(|key| self.w.state.file(&key));
                open.pending_path.is_some() && file.is_some_and(|file| file.opens.len() > 2)
            }) =>
            {
                Command::EndReplay { open, by }
            }
            _ => Command::CloseOpen { open, by },
        }
    }

    /// The outcome with the number of its open in place of the id.
    fn numbered(&mut self, mut outcome: Outcome) -> Outcome {
        if let Outcome::Opened(Grant { open, .. }) | Outcome::Reserved { open, .. } = &mut outcome {
            if !self.opens.contains(open) {
                self.opens.push(*open);
            }
            *open = OpenId(self.opens.iter().position(|id| id == open).unwrap() as u64);
        }
        if let Outcome::Closed {
            delete: Some(delete),
        } = &outcome
        {
            self.w.run(Command::DeleteDone {
                delete: delete.id(),
            });
        }
        outcome
    }

    /// The recorded opens with their locks, marks and leases, without ids.
    fn records(&self) -> Vec<String> {
        let state = State::load(self.w.state.all_records()).unwrap();
        let describe = |id: &OpenId| {
            let open = state
                .open(*id)
                .filter(|open| open.state == OpenState::Open)?;
            let mut locks: Vec<_> = state
                .locks(*id)
                .map(|lock| (lock.offset, lock.exclusive))
                .collect();
            locks.sort_unstable();
            let lease = open.lease.and_then(|lease| state.lease(&open.file?, lease));
            let lease = lease.map(|l| (l.id, l.state, l.epoch, l.opens.len()));
            let bare = Open {
                id: OpenId(0),
                locks: SmallList::default(),
                ..open.clone()
            };
            Some(format!(
                "{bare:?} {locks:?} {lease:?} {}",
                state.is_marked(open)
            ))
        };
        self.opens.iter().filter_map(describe).collect()
    }
}

#[test]
fn a_holder_decides_as_the_log_would() {
    let mut decided_locally = BTreeSet::new();
    for seed in 0..600 {
        let (mut holder, mut log, mut dice) = (Side::new(), Side::new(), Dice(seed));
        let flush_all = |w: &mut World| {
            let files = w.state.local_files().into_iter().map(|(file, _)| file);
            w.flush(
                &files
                    .chain((0..FILES).map(file))
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect::<Vec<_>>(),
            );
        };
        for step in 0..30 {
            let drawn = dice.below(u64::MAX);
            let command = holder.draw(Dice(drawn));
            let outcome = if let Some(outcome) = holder.w.locally(&command, true) {
                decided_locally.insert(
                    format!("{command:?}")
                        .split([' ', '('])
                        .next()
                        .unwrap()
                        .to_owned(),
                );
                outcome
            } else {
                let met = holder.w.state.local_files_met_by(&command);
                holder.w.flush(&met);
                holder.w.run(command.clone())
            };
            let expected = log.w.run(log.draw(Dice(drawn)));
            assert_eq!(
                holder.numbered(outcome),
                log.numbered(expected),
                "seed {seed}, step {step}: {command:?}"
            );
            if dice.one_in(15) {
                flush_all(&mut holder.w);
            }
        }
        flush_all(&mut holder.w);
        assert_eq!(holder.records(), log.records(), "seed {seed}");
    }
    let expected = "AbortOpen CloseOpen ConfirmOpen EndReplay Lock OpenFile RenameDone RenameIntent ReserveOpen SetDeletePending Unlock";
    assert_eq!(Vec::from_iter(decided_locally).join(" "), expected);
}
