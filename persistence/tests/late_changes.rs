//! A client logs on at another node while its old node is still in the file system for it.
#![allow(clippy::unwrap_used, reason = "a failing test may panic")]

use futures::FutureExt as _;
use persistence::IoGuard;
use persistence_model::{Command, FileKey, NameClaim, OpenRequest, State};
use tokio::time::timeout;

use crate::barrier::{answer, asked, comes_back, patient, two_followers};
use crate::common::{At, Cluster, SOON, request};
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
