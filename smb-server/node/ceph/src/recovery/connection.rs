//! The node's side of a `ceph-recovery` process, which runs only while it has work.

use std::{collections::BTreeMap, io, process::Command, time::Duration};

use holdfast_base::{
    programs::{Child, Lifetime, OWN_PROGRAM, Streams},
    remote_error::RemoteError,
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{
    RecoveryError,
    wire::{COMMAND, Call, Logon},
};

const IDLE_MAX: Duration = Duration::from_secs(30);
/// A process that takes no input for this long is replaced.
const SEND_MAX: Duration = Duration::from_secs(60);
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The memory for a longer answer is allocated while the answer arrives.
const RESERVED_BYTES_MAX: u64 = 8 << 20;

type Answer = Result<Vec<u8>, RecoveryError>;

struct Request {
    call: Call,
    /// Its caller waits until then.
    deadline: Instant,
    reply: Box<dyn FnOnce(Answer) + Send>,
}

/// The process ends with the last clone.
#[derive(Debug, Clone)]
pub(super) struct Connection(mpsc::UnboundedSender<Request>);

impl Connection {
    /// `logon` is asked for each process, because the keys change.
    pub(super) fn new(logon: impl Fn() -> Logon + Send + Sync + 'static, runtime: &Handle) -> Self {
        let (sender, mut requests) = mpsc::unbounded_channel();
        runtime.spawn(async move {
            while let Some(first) = requests.recv().await {
                if let Err(error) = serve(&logon, first, &mut requests).await {
                    tracing::debug!(%error, "the process that reads blocked files has ended");
                    sleep(RESTART_PAUSE).await;
                }
            }
        });
        Self(sender)
    }

    fn send(&self, call: Call, limit: Duration, reply: impl FnOnce(Answer) + Send + 'static) {
        _ = self.0.send(Request {
            call,
            deadline: Instant::now() + limit,
            reply: Box::new(reply),
        });
    }

    pub(super) async fn call(&self, call: Call, limit: Duration) -> Answer {
        let (sender, answer) = oneshot::channel();
        self.send(call, limit, |answer| drop(sender.send(answer)));
        timeout(limit, answer)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_else(unanswered)
    }

    pub(super) fn call_blocking(&self, call: Call, limit: Duration) -> Answer {
        let (sender, answer) = std::sync::mpsc::channel();
        self.send(call, limit, move |answer| drop(sender.send(answer)));
        answer.recv_timeout(limit).unwrap_or_else(|_| unanswered())
    }
}

fn unanswered() -> Answer {
    Err(RecoveryError::Unanswered)
}

/// Runs processes until there is no more work.
async fn serve(
    logon: &(impl Fn() -> Logon + Sync),
    first: Request,
    requests: &mut mpsc::UnboundedReceiver<Request>,
) -> io::Result<()> {
    let mut backlog = vec![first];
    while !backlog.is_empty() {
        let (streams, mut input, output) = Streams::piped()?;
        let _child = Child::start(
            Command::new(OWN_PROGRAM).arg(COMMAND),
            streams,
            Lifetime::WithCaller,
        )
        .await?;
        input
            .write_all((serde_json::to_string(&logon())? + "\n").as_bytes())
            .await?;
        backlog = exchange((input, output), backlog, requests).await?;
    }
    Ok(())
}

/// Talks to one process. A call to an MDS that has died never returns, so a process with an overdue
/// call is given up. Returns the requests for the next process.
async fn exchange(
    (mut input, output): (impl AsyncWrite + Unpin, impl AsyncRead + Unpin),
    mut backlog: Vec<Request>,
    requests: &mut mpsc::UnboundedReceiver<Request>,
) -> io::Result<Vec<Request>> {
    let waiting = Mutex::new(BTreeMap::<u64, Request>::new());
    let is_awaited = || (waiting.lock().values()).any(|it| it.deadline >= Instant::now());
    let send = async {
        for number in 1_u64.. {
            let request = match backlog.pop() {
                Some(request) => request,
                None => match timeout(IDLE_MAX, requests.recv()).await {
                    Ok(Some(request)) => request,
                    Err(_) if is_awaited() => continue,
                    Ok(None) | Err(_) => break,
                },
            };
            let (line, now) = (
                serde_json::to_string(&(number, &request.call))?,
                Instant::now(),
            );
            let is_stuck = waiting.lock().values().any(|it| it.deadline < now);
            waiting.lock().insert(number, request);
            if is_stuck {
                break;
            }
            timeout(SEND_MAX, input.write_all((line + "\n").as_bytes())).await??;
        }
        Ok(())
    };
    tokio::select! {
        result = send => result,
        result = receive(output, &waiting) => result,
    }?;
    backlog.extend(waiting.into_inner().into_values());
    backlog.retain(|it| it.deadline >= Instant::now());
    Ok(backlog)
}

async fn receive(
    output: impl AsyncRead + Unpin,
    waiting: &Mutex<BTreeMap<u64, Request>>,
) -> io::Result<()> {
    let mut output = BufReader::new(output);
    loop {
        let (number, has_failed, length) = (
            output.read_u64().await?,
            output.read_u64().await?,
            output.read_u64().await?,
        );
        // If a library prints to the output, its text is read as a length.
        let mut bytes = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize);
        let is_awaited = waiting.lock().contains_key(&number);
        if !is_awaited || (&mut output).take(length).read_to_end(&mut bytes).await? as u64 != length
        {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let request = waiting.lock().remove(&number);
        (request.ok_or(io::ErrorKind::InvalidData)?.reply)(if has_failed == 0 {
            Ok(bytes)
        } else {
            Err(RecoveryError::Failed(RemoteError::of(
                String::from_utf8_lossy(&bytes),
            )))
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncBufReadExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_stays_until_the_deadline_of_its_last_call() {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let (connection, (own, _process)) = (Connection(sender), tokio::io::duplex(4096));
        let (began, limit) = (Instant::now(), IDLE_MAX * 10);
        connection.send(Call::Inode(1), limit, drop);
        let (output, input) = tokio::io::split(own);
        let left = exchange((input, output), Vec::new(), &mut requests).await;
        assert!(left.unwrap().is_empty() && began.elapsed() >= limit);
    }

    #[tokio::test]
    async fn text_in_the_place_of_an_answer_ends_only_the_process() {
        let text = b"WARNING: all dangerous and experimental features are enabled.\n";
        let error = receive(&text[..], &Mutex::default()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_behind_an_overdue_one_go_to_the_next_process() {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let (connection, (own, other)) = (Connection(sender), tokio::io::duplex(4096));
        let mut process = BufReader::new(other).lines();
        let calls = async {
            connection.send(Call::Inode(1), Duration::from_secs(1), drop);
            connection.send(Call::Inode(2), Duration::from_secs(10), drop);
            // Both calls are sent before the clock moves.
            process.next_line().await.unwrap();
            process.next_line().await.unwrap();
            tokio::time::advance(Duration::from_secs(2)).await;
            connection.send(Call::Inode(3), Duration::from_secs(10), drop);
        };
        let (output, input) = tokio::io::split(own);
        let (left, ()) = tokio::join!(exchange((input, output), Vec::new(), &mut requests), calls);
        let left = Vec::from_iter(left.unwrap().into_iter().map(|it| it.call));
        assert!(
            matches!(left[..], [Call::Inode(2), Call::Inode(3)]),
            "{left:?}"
        );
    }
}
