//! The node's side of a `ceph-recovery` process, which runs only while it has work.

use std::{collections::BTreeMap, io, process::Command, time::Duration};

use holdfast_base::programs::{Child, Lifetime, OWN_PROGRAM, Streams};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use super::wire::{COMMAND, Call, Logon};

const IDLE_MAX: Duration = Duration::from_secs(30);
/// A process that leaves a call unanswered for this long is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

type Answer = Result<Vec<u8>, String>;
type Reply = Box<dyn FnOnce(Answer) + Send>;

/// The process ends with the last clone.
#[derive(Debug, Clone)]
pub(super) struct Connection(mpsc::UnboundedSender<(Call, Reply)>);

impl Connection {
    pub(super) fn new(logon: Logon, runtime: &Handle) -> Self {
        let (sender, mut calls) = mpsc::unbounded_channel();
        runtime.spawn(async move {
            while let Some(first) = calls.recv().await {
                if let Err(error) = serve(&logon, first, &mut calls).await {
                    tracing::debug!(%error, "the process that reads blocked files has ended");
                    sleep(RESTART_PAUSE).await;
                }
            }
        });
        Self(sender)
    }

    pub(super) async fn call(&self, call: Call, limit: Duration) -> Answer {
        let (sender, answer) = oneshot::channel();
        _ = self
            .0
            .send((call, Box::new(|answer| drop(sender.send(answer)))));
        timeout(limit, answer)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_else(unanswered)
    }

    pub(super) fn call_blocking(&self, call: Call, limit: Duration) -> Answer {
        let (sender, answer) = std::sync::mpsc::channel();
        _ = self
            .0
            .send((call, Box::new(move |answer| drop(sender.send(answer)))));
        answer.recv_timeout(limit).unwrap_or_else(|_| unanswered())
    }
}

fn unanswered() -> Answer {
    Err("Ceph does not answer".to_owned())
}

async fn serve(
    logon: &Logon,
    first: (Call, Reply),
    calls: &mut mpsc::UnboundedReceiver<(Call, Reply)>,
) -> io::Result<()> {
    let (streams, mut input, output) = Streams::piped()?;
    let _child = Child::start(
        Command::new(OWN_PROGRAM).arg(COMMAND),
        streams,
        Lifetime::WithCaller,
    )
    .await?;
    let waiting = Mutex::new(BTreeMap::<u64, (Instant, Reply)>::new());
    let send = async {
        input
            .write_all((serde_json::to_string(logon)? + "\n").as_bytes())
            .await?;
        let (mut next, mut number) = (Some(first), 0);
        while let Some((call, reply)) = next {
            number += 1;
            waiting.lock().insert(number, (Instant::now(), reply));
            timeout(
                SILENCE_MAX,
                input.write_all((serde_json::to_string(&(number, call))? + "\n").as_bytes()),
            )
            .await??;
            if waiting
                .lock()
                .first_key_value()
                .is_some_and(|(_, (at, _))| at.elapsed() > SILENCE_MAX)
            {
                return Err(io::ErrorKind::TimedOut.into());
            }
            next = timeout(IDLE_MAX, calls.recv()).await.ok().flatten();
        }
        Ok(())
    };
    let receive = async {
        let mut output = BufReader::new(output);
        loop {
            let (number, has_failed, length) = (
                output.read_u64().await?,
                output.read_u64().await?,
                output.read_u64().await?,
            );
            let (_, reply) = waiting
                .lock()
                .remove(&number)
                .ok_or(io::ErrorKind::InvalidData)?;
            let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
            output.read_exact(&mut bytes).await?;
            reply(if has_failed == 0 {
                Ok(bytes)
            } else {
                Err(String::from_utf8_lossy(&bytes).into_owned())
            });
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}
