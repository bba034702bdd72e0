//! Golden bytes of every request and response, and of the stored values that contain Raft's types.
//! Version 0.4.0 writes exactly these payloads.

use std::collections::BTreeSet;
use std::fmt::Debug;

use openraft::EntryPayload;
use openraft::raft::TransferLeaderError;
use serde::de::DeserializeOwned;

use super::*;
use crate::codec::{self, Kind};
use crate::machine::Class;
use crate::storage::leaderships::Leaderships;
use crate::storage::snapshot::Head;
use crate::storage::state::Progress;
use crate::types::{Entry, Membership, Node, StoredMembership};

const LEADER: LeaderId = LeaderId {
    term: 3,
    node_id: 2,
};
const VOTE: Vote = Vote {
    leader_id: LEADER,
    committed: true,
};
const CANDIDATE: Vote = Vote {
    leader_id: LeaderId {
        term: 4,
        node_id: 1,
    },
    committed: false,
};

#[test]
fn appends() {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(command()),
        EntryPayload::Membership(members()),
    ];
    let entries = (7..).zip(payloads).map(|(index, payload)| Entry {
        log_id: id(index),
        payload,
    });
    let request = AppendEntriesRequest {
        vote: VOTE,
        prev_log_id: Some(id(6)),
        entries: entries.collect(),
        leader_commit: Some(id(5)),
    };
    check(
        Request::Append(request),
        "00 030201 01030206 03 030207 00 030208 01 0a020b0178 \
         030209 02 02 0101 020102 02 010161 020162 01030205",
    );
    for (response, bytes) in [
        (AppendResponse::Success, "00 00"),
        (
            AppendResponse::PartialSuccess(Some(id(7))),
            "00 01 01030207",
        ),
        (AppendResponse::Conflict, "00 02"),
        (AppendResponse::HigherVote(CANDIDATE), "00 03 040100"),
    ] {
        check(Response::Append(response), bytes);
    }
}

#[test]
fn elections() {
    let request = |overrides_lease| VoteRequest {
        vote: CANDIDATE,
        last_log_id: Some(id(300)),
        overrides_lease,
    };
    check(Request::Vote(request(true)), "01 040100 010302fb2c01 01");
    check(
        Request::PreVote(request(false)),
        "02 040100 010302fb2c01 00",
    );
    let response = VoteResponse::new(CANDIDATE, Some(id(7)), true);
    check(Response::Vote(response), "01 040100 01 01030207");
    let transfer = TransferLeaderRequest::new(VOTE, 5, Some(id(7)));
    check(Request::TransferLeader(transfer), "03 030201 05 01030207");
    let changed = TransferLeaderError::VoteChanged {
        expected: VOTE,
        actual: CANDIDATE,
    };
    let behind = TransferLeaderError::LogNotFlushed {
        expected: Some(id(7)),
        actual: None,
    };
    for (response, bytes) in [
        (Ok(()), "02 00"),
        (Err(changed), "02 01 00 030201 040100"),
        (Err(behind), "02 01 01 01030207 00"),
    ] {
        check(Response::TransferLeader(response), bytes);
    }
}

#[test]
fn snapshots() {
    check(Request::SnapshotBegin { id: 9 }, "04 09");
    check(
        Request::SnapshotChunk {
            id: 9,
            offset: 8,
            chunk: command().data,
        },
        "05 09 08 0178",
    );
    check(
        Request::SnapshotEnd {
            id: 9,
            bytes: 8,
            vote: VOTE,
            meta: meta(),
        },
        "06 09 08 030201 01030207 01030206 02 0101 020102 02 010161 020162 00",
    );
    check(Response::Snapshot(SnapshotResponse::new(VOTE)), "03 030201");
}

#[test]
fn other_requests() {
    check(
        Request::Propose {
            leader: LEADER,
            command: command(),
        },
        "07 0302 0a020b0178",
    );
    check(Request::ReadIndex, "08");
    check(
        Request::Membership(MembershipChange::Remove { node_id: 5 }),
        "09 02 05",
    );
    check(Request::Call(command().data), "0a 0178");
    check(Request::Standing, "0b");
    check(Request::LogEnd, "0c");
    let (entry, timeout) = (id(7), Duration::new(4, 5));
    check(Request::WaitEntry { entry, timeout }, "0d 030207 04 05");
    check(Request::Holds(entry), "0e 030207");
}

#[test]
fn other_responses() {
    check(Response::Done, "04");
    check(
        Response::Proposed(Proposed::Committed { index: 7 }),
        "05 00 07",
    );
    check(Response::Index(7), "06 07");
    check(Response::Call(command().data), "07 0178");
    check(Response::Refused("x".to_owned()), "08 0178");
    check(Response::NotLeader, "09");
    check(
        Response::Standing {
            in_doubt: true,
            last: Some(id(7)),
            votes: false,
        },
        "0a 01 01030207 00",
    );
    check(Response::LogEnd(Some(id(7))), "0b 01030207");
    check(Response::Holds(true), "0c 01");
}

#[test]
fn stored_values() {
    let (time_ms, stable) = (10, Some(id(5)));
    check(Progress::default(), "00 00 00 00 00 00");
    check(
        Progress {
            log_id: Some(id(7)),
            membership: meta().last_membership,
            time_ms,
            stable,
        },
        "01030207 01030206 02 0101 020102 02 010161 020162 0a 01030205",
    );
    let mut leaderships = Leaderships::default();
    leaderships.note(id(4));
    check(
        Head {
            meta: meta(),
            time_ms,
            stable,
            leaderships,
        },
        "01030207 01030206 02 0101 020102 02 010161 020162 00 0a 01030205 01 030204",
    );
}

#[test]
fn a_voter_without_an_address_is_refused() {
    let entry = codec::wrap(Kind::Entry, &[3, 2, 9, 2, 1, 1, 1, 0]);
    assert!(layout::decode::<Entry>(Kind::Entry, &entry).is_err());
}

#[test]
fn an_impossible_append_response_is_refused() {
    let last = Some(id(7));
    assert!(AppendResponse::Conflict.into_result(None, last).is_none());
    let too_much = AppendResponse::PartialSuccess(Some(id(8)));
    assert!(too_much.into_result(None, last).is_none());
}

#[track_caller]
fn check<T: Serialize + DeserializeOwned + Debug>(value: T, golden: &str) {
    let golden = codec::wrap(Kind::Frame, &hex::decode(golden.replace(' ', "")).unwrap());
    assert_eq!(codec::encode(Kind::Frame, &value).unwrap(), golden);
    let read: T = codec::decode(Kind::Frame, &golden).unwrap();
    assert_eq!(
        codec::encode(Kind::Frame, &read).unwrap(),
        golden,
        "{read:?}"
    );
}

fn id(index: u64) -> LogId {
    LogId {
        leader_id: LEADER,
        index,
    }
}

fn command() -> Command {
    Command {
        time_ms: 10,
        class: Class::Persistent,
        operation: 11,
        data: b"x".to_vec().into(),
    }
}

fn members() -> Membership {
    let voters = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
    let nodes = BTreeMap::from([(1, Node::new("a")), (2, Node::new("b"))]);
    Membership::new(voters, nodes).unwrap()
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(id(7)),
        last_membership: StoredMembership::new(Some(id(6)), members()),
    }
}
