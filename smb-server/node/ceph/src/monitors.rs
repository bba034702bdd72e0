//! Commands to Ceph's monitors: over a connection that a child process keeps open, or else through
//! the `ceph` program, which takes a second to start. Asks no MDS and no OSD.

use std::{process::Command, time::Duration};

use holdfast_base::{
    programs::{Child, Lifetime, OWN_PROGRAM, Streams},
    remote_error::RemoteError,
};
use parking_lot::Mutex;
use serde::{
    Deserialize as _,
    de::{DeserializeOwned, Error as _},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::unix::pipe,
};

use super::{
    CephError,
    access::{self, Access},
    librados,
};

/// A connection that has not answered by then is replaced: its monitor may have died with the node
/// that is to be fenced, and librados notices that after 30 s only. The limit doubles with each try.
const FIRST_TRY_MAX: Duration = Duration::from_secs(2);
const LAST_TRY_MAX: Duration = Duration::from_secs(16);

/// A command to the monitors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MonitorCommand<'a> {
    Fsid,
    Health,
    FsDump,
    OsdDump,
    PoolUsage,
    ProposeInterval,
    MinimalConf,
    MdsFail(u64),
    BlocklistList,
    BlocklistAdd { address: &'a str, seconds: u32 },
    BlocklistRemove { address: &'a str },
}

impl MonitorCommand<'_> {
    /// The name of the command, and its arguments in the order of the command line.
    fn parts(self) -> (&'static str, Vec<(&'static str, Value)>) {
        let change = |op, address| vec![("blocklistop", json!(op)), ("addr", json!(address))];
        match self {
            Self::Fsid => ("fsid", Vec::new()),
            Self::Health => ("health", Vec::new()),
            Self::FsDump => ("fs dump", Vec::new()),
            Self::PoolUsage => ("df", vec![("detail", json!("detail"))]),
            Self::OsdDump => ("osd dump", Vec::new()),
            Self::ProposeInterval => {
                let key = json!("paxos_propose_interval");
                ("config get", vec![("who", json!("mon")), ("key", key)])
            }
            Self::MinimalConf => ("config generate-minimal-conf", Vec::new()),
            Self::MdsFail(gid) => ("mds fail", vec![("role_or_gid", json!(gid.to_string()))]),
            Self::BlocklistList => ("osd blocklist ls", Vec::new()),
            Self::BlocklistAdd { address, seconds } => {
                let mut arguments = change("add", address);
                // The monitors take it as a floating-point number only.
                arguments.push(("expire", json!(f64::from(seconds))));
                ("osd blocklist", arguments)
            }
            Self::BlocklistRemove { address } => ("osd blocklist", change("rm", address)),
        }
    }

    /// The error for an answer to this command that cannot be read.
    pub(super) fn unreadable(self, source: serde_json::Error) -> CephError {
        CephError::Unreadable {
            command: self.parts().0.to_owned(),
            source,
        }
    }

    /// As librados takes it.
    fn json(self) -> String {
        let (prefix, arguments) = self.parts();
        let mut command = json!({ "prefix": prefix, "format": "json" });
        for (name, value) in arguments {
            command[name] = value;
        }
        command.to_string()
    }

    /// As the `ceph` program takes it.
    fn words(self) -> Vec<String> {
        let (prefix, arguments) = self.parts();
        let word = |value: Value| match value {
            Value::String(text) => text,
            number => number.to_string(),
        };
        let arguments = arguments.into_iter().map(|(_, value)| word(value));
        let format = ["--format", "json"].map(str::to_owned);
        let prefix = prefix.split(' ').map(str::to_owned);
        prefix.chain(arguments).chain(format).collect()
    }
}

/// Whatever answers monitor commands.
pub(super) trait AskMonitors: Sync {
    /// Returns the command's output. Waits for as long as the monitors are silent.
    fn ask(
        &self,
        command: MonitorCommand<'_>,
    ) -> impl Future<Output = Result<String, CephError>> + Send;

    /// Decodes the first value of the output: Ceph 16 prints two lists for `osd blocklist ls`.
    fn read<T: DeserializeOwned>(
        &self,
        command: MonitorCommand<'_>,
    ) -> impl Future<Output = Result<T, CephError>> + Send {
        async move {
            let output = self.ask(command).await?;
            decode(command, &output).map_err(|source| command.unreadable(source))
        }
    }
}

fn decode<T: DeserializeOwned>(command: MonitorCommand<'_>, output: &str) -> serde_json::Result<T> {
    let value = Value::deserialize(&mut serde_json::Deserializer::from_str(output))?;
    // serde would take the elements of a list for the fields of a struct.
    if value.is_array() && command != MonitorCommand::BlocklistList {
        return Err(serde_json::Error::custom("it is a list"));
    }
    T::deserialize(value)
}

/// Limits the time that Ceph may take.
pub(super) async fn within<T, E: From<CephError>>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let done = tokio::time::timeout(limit, work).await;
    done.unwrap_or_else(|_| Err(CephError::TimedOut(limit).into()))
}

/// The monitors of the Ceph cluster.
#[derive(Debug, Default)]
pub(super) struct Monitors {
    /// A command takes the connection, so that none waits behind another that hangs.
    idle: Mutex<Option<Connection>>,
    /// None: the fence's.
    access: Option<Access>,
}

impl AskMonitors for Monitors {
    async fn ask(&self, command: MonitorCommand<'_>) -> Result<String, CephError> {
        let mut limit = FIRST_TRY_MAX;
        loop {
            match tokio::time::timeout(limit, self.ask_librados(command)).await {
                Ok(Ok(answer)) => return answer.map_err(CephError::Refused),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "librados is not usable: running the ceph program");
                    return access::run(&self.access(), &command.words()).await;
                }
                Err(_) => limit = (2 * limit).min(LAST_TRY_MAX),
            }
        }
    }
}

impl Monitors {
    pub(super) fn with(access: Access) -> Self {
        Self {
            access: Some(access),
            ..Self::default()
        }
    }

    /// Closes the connection, which may have logged on with an earlier secret of its user.
    pub(super) fn disconnect(&self) {
        self.idle.lock().take();
    }

    fn access(&self) -> Access {
        self.access.clone().unwrap_or_else(Access::of_fence)
    }

    /// The outer error: the monitors have not given the answer.
    async fn ask_librados(
        &self,
        command: MonitorCommand<'_>,
    ) -> std::io::Result<Result<String, RemoteError>> {
        let (idle, access) = (self.idle.lock().take(), self.access());
        let mut connection = match idle.filter(|it| it.access == access) {
            Some(connection) => connection,
            None => Connection::open(access).await?,
        };
        let line = command.json() + "\n";
        connection.input.write_all(line.as_bytes()).await?;
        let answer = connection.answer().await?;
        // A connection keeps the permissions that its key had at the start, also after a repair.
        *self.idle.lock() = answer.is_ok().then_some(connection);
        Ok(answer)
    }
}

/// The child process. It is killed when this is dropped.
#[derive(Debug)]
struct Connection {
    _child: Child,
    access: Access,
    input: pipe::Sender,
    output: Lines<BufReader<pipe::Receiver>>,
}

impl Connection {
    async fn open(access: Access) -> std::io::Result<Self> {
        let (streams, input, output) = Streams::piped()?;
        let child = Child::start(
            Command::new(OWN_PROGRAM)
                .arg(librados::COMMAND)
                .envs(access.clone().variables()),
            streams,
            Lifetime::WithCaller,
        )
        .await?;
        let mut connection = Self {
            _child: child,
            access,
            input,
            output: BufReader::new(output).lines(),
        };
        connection.answer().await?.map_err(std::io::Error::other)?;
        Ok(connection)
    }

    async fn answer(&mut self) -> std::io::Result<Result<String, RemoteError>> {
        let line = self.output.next_line().await?;
        let line = line.ok_or(std::io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str(&line)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names and the order are those of `ceph osd blocklist --help`.
    #[test]
    fn a_command_is_the_same_for_librados_and_for_the_program() {
        let add = MonitorCommand::BlocklistAdd {
            address: "192.0.2.11:0/7",
            seconds: 3600,
        };
        assert_eq!(
            add.words().join(" "),
            "osd blocklist add 192.0.2.11:0/7 3600.0 --format json"
        );
        let sent: Value = serde_json::from_str(&add.json()).unwrap();
        let expected = json!({
            "prefix": "osd blocklist",
            "blocklistop": "add",
            "addr": "192.0.2.11:0/7",
            "expire": 3600.0,
            "format": "json",
        });
        assert_eq!(sent, expected);
    }
}
