//! Threads that hang are replaced, sockets lose nothing, the end frees everything.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Barrier,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    runtime::Runtime,
    sync::oneshot,
};

use super::{Executor, pool::Pool, spawn, step_aside, step_back};

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(60);

fn start(places: usize, threads_max: usize) -> (Runtime, Executor) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let executor = Executor::start(runtime.handle(), places, threads_max).unwrap();
    (runtime, executor)
}

/// Both ends of a connection; the second is the client's.
fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(LONG)).unwrap();
    (listener.accept().unwrap().0, client)
}

/// What a call does that returns when nothing has gone on for long.
fn until_the_watch_sleeps(pool: &Pool) {
    while !pool.alarm.is_off() {
        std::thread::yield_now();
    }
}

/// As many tasks as there may be threads wait for each other: each needs one of its own.
fn all_meet(executor: &Executor, tasks: usize, aside: bool) {
    let (told, hear) = mpsc::channel();
    let barrier = Arc::new(Barrier::new(tasks));
    for _ in 0..tasks {
        let (barrier, told) = (Arc::clone(&barrier), told.clone());
        executor.spawner().spawn(async move {
            if aside {
                step_aside();
            }
            barrier.wait();
            told.send(()).unwrap();
        });
    }
    for _ in 0..tasks {
        hear.recv_timeout(LONG).unwrap();
    }
}

#[test]
fn threads_that_sleep_are_replaced_as_long_as_there_may_be_more() {
    let (_runtime, executor) = start(2, 8);
    for aside in [false, true, false] {
        all_meet(&executor, 8, aside);
    }
    // One more than there are threads: it waits until one is free, and is not forgotten.
    let (told, hear) = mpsc::channel();
    let (go, wait) = mpsc::channel::<()>();
    let wait = Arc::new(std::sync::Mutex::new(wait));
    for _ in 0..8 {
        let wait = Arc::clone(&wait);
        executor.spawner().spawn(async move {
            let _ = wait.lock().unwrap().recv();
        });
    }
    executor
        .spawner()
        .spawn(async move { told.send(()).unwrap() });
    assert!(hear.recv_timeout(Duration::from_millis(50)).is_err());
    drop(go);
    hear.recv_timeout(LONG).unwrap();
}

#[test]
fn what_a_thread_leaves_that_has_lost_its_place_is_done() {
    let (_runtime, executor) = start(1, 2);
    let (ours, mut client) = pair();
    let (mut read, mut write) = executor.spawner().connection(ours).unwrap();
    let pool = Arc::clone(&executor.spawner().0);
    executor.spawner().spawn(async move {
        // Another thread goes on, finds nothing to do, and even the watch sleeps when this call
        // returns.
        step_aside();
        until_the_watch_sleeps(&pool);
        spawn(async move {
            let count = read.read(&mut [0; 8]).await.unwrap();
            write.write_all(&vec![7; count]).await.unwrap();
            let _ = read.read(&mut [0; 1]).await;
        });
    });
    client.write_all(&[1; 3]).unwrap();
    client.read_exact(&mut [0; 3]).unwrap();
}

#[test]
fn what_a_thread_wakes_while_it_is_away_is_done_at_once() {
    let (_runtime, executor) = start(2, 4);
    let (told, hear) = mpsc::channel();
    let pool = Arc::clone(&executor.spawner().0);
    executor.spawner().spawn(async move {
        step_aside();
        until_the_watch_sleeps(&pool);
        let (tell, answer) = mpsc::channel();
        spawn(async move { tell.send(()).unwrap() });
        told.send(answer.recv_timeout(LONG)).unwrap();
    });
    assert_eq!(hear.recv_timeout(LONG * 2).unwrap(), Ok(()));
}

#[test]
fn a_thread_that_is_back_in_its_place_and_hangs_is_replaced() {
    let (_runtime, executor) = start(2, 4);
    let (told, hear) = mpsc::channel();
    let pool = Arc::clone(&executor.spawner().0);
    executor.spawner().spawn(async move {
        step_aside();
        until_the_watch_sleeps(&pool);
        step_back();
        let (tell, answer) = mpsc::channel();
        spawn(async move { tell.send(()).unwrap() });
        told.send(answer.recv_timeout(LONG)).unwrap();
    });
    assert_eq!(hear.recv_timeout(LONG * 2).unwrap(), Ok(()));
}

#[test]
fn a_client_that_waits_for_each_answer_gets_each() {
    let (_runtime, executor) = start(2, 4);
    let (ours, mut client) = pair();
    let (mut read, mut write) = executor.spawner().connection(ours).unwrap();
    executor.spawner().spawn(async move {
        while let Ok(byte) = read.read_u8().await {
            write.write_u8(byte).await.unwrap();
        }
    });
    let mut answer = [0];
    for byte in (0..=u8::MAX).cycle().take(5_000) {
        if byte == 0 {
            // Too late for a thread that lingers.
            std::iter::repeat_n((), 500).for_each(|()| std::thread::yield_now());
        }
        client.write_all(&[byte]).unwrap();
        client.read_exact(&mut answer).unwrap();
        assert_eq!(answer, [byte]);
    }
}

#[test]
fn a_connection_that_keeps_every_thread_busy_holds_no_other_up() {
    let (_runtime, executor) = start(1, 4);
    let (is_served, (told, hear)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
    let (sees, tells) = (Arc::clone(&is_served), told.clone());
    executor.spawner().spawn(async move {
        tells.send("busy").unwrap();
        while !sees.load(Ordering::Acquire) {
            std::thread::yield_now();
        }
    });
    assert_eq!(hear.recv_timeout(LONG), Ok("busy"));
    (executor.spawner()).spawn(async move { told.send("served").unwrap() });
    let heard = hear.recv_timeout(LONG);
    is_served.store(true, Ordering::Release);
    assert_eq!(heard, Ok("served"));
}

#[test]
fn a_task_that_panics_takes_no_other_with_it() {
    let (_runtime, executor) = start(1, 1);
    let (told, hear) = mpsc::channel();
    executor.spawner().spawn(async move {
        spawn(async move { told.send(()).unwrap() });
        panic!("on purpose");
    });
    hear.recv_timeout(LONG).unwrap();
}

#[test]
fn timers_and_wakes_from_other_threads_reach_a_pool_that_waits() {
    let (runtime, executor) = start(2, 4);
    for round in 0..200 {
        let (tell, told) = oneshot::channel();
        let (answer, hear) = mpsc::channel();
        executor.spawner().spawn(async move {
            if round % 50 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            answer.send(told.await.unwrap()).unwrap();
        });
        runtime.spawn(async move { tell.send(round).unwrap() });
        assert_eq!(hear.recv_timeout(LONG).unwrap(), round);
    }
}

#[test]
fn connections_lose_no_byte() {
    let (_runtime, executor) = start(2, 4);
    let clients: Vec<_> = (1..=8_usize)
        .map(|number| {
            let (ours, mut client) = pair();
            let (mut read, mut write) = executor.spawner().connection(ours).unwrap();
            executor.spawner().spawn(async move {
                let mut buffer = vec![0; 7000 * number];
                while let Ok(count @ 1..) = read.read(&mut buffer).await {
                    write.write_all(&buffer[..count]).await.unwrap();
                }
                write.shutdown().await.unwrap();
            });
            std::thread::spawn(move || {
                let sent: Vec<u8> = (0..3_000_000_usize)
                    .map(|at| u8::try_from(at * number % 251).unwrap())
                    .collect();
                let (mut out, to_send) = (client.try_clone().unwrap(), sent.clone());
                let sending = std::thread::spawn(move || {
                    for part in to_send.chunks(number * 40_000) {
                        out.write_all(part).unwrap();
                    }
                    out.shutdown(std::net::Shutdown::Write).unwrap();
                });
                let mut heard = Vec::new();
                client.read_to_end(&mut heard).unwrap();
                sending.join().unwrap();
                assert!(heard == sent, "connection {number}: {} bytes", heard.len());
            })
        })
        .collect();
    for client in clients {
        client.join().unwrap();
    }
}

#[test]
fn what_the_peer_has_not_taken_is_known_until_the_connection_is_gone() {
    let (_runtime, executor) = start(1, 2);
    let (ours, mut client) = pair();
    let (read, mut write) = executor.spawner().connection(ours).unwrap();
    let unacknowledged = write.unacknowledged();
    let (told, hear) = mpsc::channel();
    executor.spawner().spawn(async move {
        write.write_all(b"break").await.unwrap();
        told.send((read, write)).unwrap();
    });
    let halves = hear.recv_timeout(LONG).unwrap();
    client.read_exact(&mut [0; 5]).unwrap();
    while unacknowledged() != Some(0) {
        std::thread::yield_now();
    }
    drop(halves);
    assert_eq!(unacknowledged(), None);
    assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
}

#[test]
fn the_end_closes_connections_and_waits_for_none_that_hangs() {
    let (_runtime, executor) = start(1, 2);
    let (ours, mut client) = pair();
    let (mut read, _write) = executor.spawner().connection(ours).unwrap();
    let (told, hear) = mpsc::channel();
    executor.spawner().spawn(async move {
        told.send(()).unwrap();
        let _ = read.read(&mut [0; 1]).await;
        std::future::pending::<()>().await;
        drop(read);
    });
    hear.recv_timeout(LONG).unwrap();
    let (_keep, hangs) = mpsc::channel::<()>();
    executor.spawner().spawn(async move {
        let _ = hangs.recv();
    });
    drop(executor);
    drop(_write);
    assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
}
