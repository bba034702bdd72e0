//! A client logs on at another node while its old node is still in the file system for it.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use futures::FutureExt as _;
use persistence::IoGuard;
use persistence_model::{
    AppInstance, BeforeChange, ChangeOf, Command, FileKey, FreshnessCommand, NameClaim,
    OpenRequest, Outcome, State,
};
use smb_types::FileTime;
use tokio::time::timeout;

use crate::barrier::{answer, asked, comes_back, patient, two_followers};
use crate::common::{At, Cluster, SOON, persistent, reclaim, request};
use crate::delegation::until_delegated;

fn open_of(at: At, inode: u64) -> OpenRequest {
    let file = request(at).file.map(|file| FileKey { inode, ..file });
    OpenRequest {
        file,
        path: inode.to_string(),
        ..request(at)
    }
}

/// The command changes the opens of its session, and is answered only when the guard is gone.
async fn assert_waits_for(guard: IoGuard, cluster: &Cluster, at: At, command: Command) {
    let store = cluster.store(at.node.0);
    let opens = |state: &State| {
        Vec::from_iter(
            state
                .opens_of_session(at.session)
                .map(|it| (it.id, it.claim)),
        )
    };
    let before = store.with_state(opens);
    let mut waiting = asked(store, command.clone());
    let applied = async {
        while store.with_state(opens) == before {
            store.read_barrier().await.unwrap();
        }
        for _ in 0..10 {
            store.read_barrier().await.unwrap();
        }
    };
    timeout(SOON, applied).await.unwrap();
    assert_eq!((&mut waiting).now_or_never(), None, "{command:?}");
    drop(guard);
    answer(waiting).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_not_used_while_a_link_of_an_ended_session_replaces_it() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, via) = two_followers(&cluster).await;
    for round in 0..8 {
        let inode = 100 + 10 * u64::from(round);
        let first = cluster.session(10 + round, there).await;
        let other = cluster
            .session(20 + round, if round < 4 { via } else { there })
            .await;
        let linking = cluster.opened(open_of(first, inode)).await.open;
        let (open, by) = (
            cluster.opened(open_of(other, inode + 1)).await.open,
            other.incarnation,
        );
        let name = NameClaim::new(FileKey::default(), &round.to_string());
        let claim = Some(name);
        cluster
            .run(
                there,
                Command::ClaimName {
                    open: linking,
                    claim,
                    by: first.incarnation,
                },
            )
            .await;
        let link = cluster.store(there).begin_io(name.key(), linking);
        cluster.run(via, comes_back(&cluster, via, first).0).await;
        let target = OpenRequest {
            claim,
            ..open_of(other, inode + 2)
        };
        let command = match round % 4 {
            0 => Command::OpenFile(Box::new(target)),
            1 => Command::ReserveOpen(Box::new(OpenRequest {
                file: None,
                ..target
            })),
            2 => Command::ClaimName { open, claim, by },
            _ => Command::RenameIntent {
                open,
                new_path: target.path,
                replace: true,
                target: target.file,
                claim,
                by,
            },
        };
        assert_waits_for(link, &cluster, other, command).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_not_opened_while_a_local_open_of_an_ended_session_writes() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, via) = two_followers(&cluster).await;
    let first = cluster.session(1, there).await;
    until_delegated(&cluster, first, 100).await;
    let local = cluster.opened(open_of(first, 100)).await;
    let write = cluster.store(there).begin_io(local.file, local.open);
    let (logon, back) = comes_back(&cluster, via, first);
    cluster.run(via, logon).await;
    assert_waits_for(
        write,
        &cluster,
        back,
        Command::OpenFile(Box::new(open_of(back, 100))),
    )
    .await;
}

/// The client gives up on a grant that waits, and sends `again` instead.
async fn assert_repetition_waits_for(
    guard: IoGuard,
    cluster: &Cluster,
    at: At,
    [first, again]: [Command; 2],
) -> Outcome {
    let store = cluster.store(at.node.0);
    let _first = asked(store, first);
    crate::fence::until(|| store.with_state(|it| it.opens_of_session(at.session).count() == 1))
        .await;
    let mut waiting = asked(store, again);
    for client in 100..110 {
        cluster.session(client, at.node.0).await;
    }
    assert_eq!((&mut waiting).now_or_never(), None);
    drop(guard);
    answer(waiting).await
}

fn of_application(at: At) -> OpenRequest {
    let (id, version) = (smb_types::Guid([9; 16]), None);
    OpenRequest {
        app_instance: Some(AppInstance { id, version }),
        ..persistent(at, 60_000)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_takeover_waits_for_the_write_of_the_previous_instance() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, via) = two_followers(&cluster).await;
    let (old, new) = (
        cluster.session(1, there).await,
        cluster.session(2, via).await,
    );
    let grant = cluster.opened(of_application(old)).await;
    let write = cluster.store(there).begin_io(grant.file, grant.open);
    let tries = [false, true].map(|replay| {
        Command::OpenFile(Box::new(OpenRequest {
            replay,
            ..of_application(new)
        }))
    });
    let outcome = assert_repetition_waits_for(write, &cluster, new, tries).await;
    assert!(matches!(outcome, Outcome::Replayed(_)), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_reclaim_waits_for_the_write_of_the_previous_session() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, via) = two_followers(&cluster).await;
    let first = cluster.session(1, there).await;
    let grant = cluster.opened(persistent(first, 60_000)).await;
    let write = cluster.store(there).begin_io(grant.file, grant.open);
    let (logon, back) = comes_back(&cluster, via, first);
    cluster.run(via, logon).await;
    let tries = [(); 2].map(|()| reclaim(back, grant.open));
    assert_repetition_waits_for(write, &cluster, back, tries).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_within_one_node_makes_other_nodes_wait_for_its_write() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, via) = two_followers(&cluster).await;
    let (old, new) = (
        cluster.session(1, there).await,
        cluster.session(2, there).await,
    );
    let (grant, store) = (
        cluster.opened(of_application(old)).await,
        cluster.store(there),
    );
    let write = store.begin_io(grant.file, grant.open);
    let _takeover = asked(store, Command::OpenFile(Box::new(of_application(new))));
    let taken = || store.with_state(|it| it.opens_of_session(new.session).next().map(|it| it.id));
    crate::fence::until(|| taken().is_some()).await;
    let (open, by) = (taken().unwrap(), new.incarnation);
    cluster.run(there, Command::CloseOpen { open, by }).await;
    let third = cluster.session(3, via).await;
    let open = Command::OpenFile(Box::new(of_application(third)));
    assert_waits_for(write, &cluster, third, open).await;
}

/// Otherwise the older time would be confirmed, and a reclaim would blame the write on a local program.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_a_file_is_not_proposed_while_an_admitted_write_goes_on() {
    let cluster = Cluster::new(3, patient()).await;
    let (there, _) = two_followers(&cluster).await;
    let (at, store) = (cluster.session(1, there).await, cluster.store(there));
    let grant = cluster.opened(persistent(at, 60_000)).await;
    let write = store.begin_io(grant.file, grant.open);
    let propose = FreshnessCommand::ProposeTime(grant.open, FileTime(5), at.incarnation);
    let mut waiting = asked(store, Command::Freshness(propose));
    let is_applied =
        |state: &State| state.before_change(grant.open, ChangeOf::Data) == BeforeChange::Propose;
    let applied = async {
        while !store.with_state(is_applied) {
            store.read_barrier().await.unwrap();
        }
        for _ in 0..10 {
            store.read_barrier().await.unwrap();
        }
    };
    timeout(SOON, applied).await.unwrap();
    assert_eq!((&mut waiting).now_or_never(), None);
    drop(write);
    assert_eq!(answer(waiting).await, Outcome::Done);
}
