//! A client's machine on a network of its own: a network namespace, joined to ours by a pair of
//! interfaces, with one address for each of its channels. Packets can be lost in one direction of
//! one channel, and the machine can lose its power.
//!
//! Needs `ip`, `unshare` and the right to make namespaces; tests run themselves once more in a
//! namespace of their own, so that nothing of the machine is touched. Knows no SMB.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use lab::Namespaces;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::TcpStream;

/// Where all remote hosts reach the nodes of a cluster: each has an address of its own.
pub const SERVERS: [Ipv4Addr; 3] = [
    Ipv4Addr::new(10, 97, 0, 1),
    Ipv4Addr::new(10, 97, 0, 2),
    Ipv4Addr::new(10, 97, 0, 3),
];
/// No interface has it: what is sent there is lost.
const NOWHERE: &str = "02:00:00:00:00:99";
/// How long a connection may take to be made.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// A client's machine.
#[derive(Debug)]
pub struct RemoteHost {
    /// The process that holds its namespace.
    holder: Child,
    number: u8,
}

/// Runs a command; an error says what it said.
fn run(program: &str, arguments: &str) -> anyhow::Result<()> {
    let output = Command::new(program)
        .args(arguments.split(' '))
        .stdin(Stdio::null())
        .output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {arguments}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

impl RemoteHost {
    /// Switches a machine on; `number` is its own among those that are on.
    ///
    /// # Errors
    /// No namespace can be made, or the interfaces cannot.
    pub fn start(number: u8) -> anyhow::Result<Self> {
        // It ends with this process, whatever ends it, and takes the interfaces along.
        let holder = Namespaces::Network.hold("", "/".as_ref())?;
        let host = Self { holder, number };
        let (ours, theirs, pid) = (
            host.interface(),
            format!("remote{number}"),
            host.holder.id(),
        );
        run(
            "ip",
            &format!("link add {ours} type veth peer name {theirs} netns {pid}"),
        )?;
        run(
            "ip",
            &format!("address add {}/24 dev {ours}", host.address(1)),
        )?;
        run("ip", &format!("link set {ours} up"))?;
        for channel in 1..=2 {
            host.inside(&format!(
                "address add {}/24 dev {theirs}",
                host.channel(channel)
            ))?;
        }
        host.inside(&format!("link set {theirs} up"))?;
        for server in SERVERS {
            host.inside(&format!("route add {server}/32 via {}", host.address(1)))?;
        }
        // The way of channels that lose what they send.
        host.inside(&format!(
            "neighbour replace {} lladdr {NOWHERE} dev {theirs} nud permanent",
            host.address(99)
        ))?;
        host.inside(&format!(
            "route add default via {} dev {theirs} table 66",
            host.address(99)
        ))?;
        Ok(host)
    }

    fn interface(&self) -> String {
        format!("host{}", self.number)
    }

    fn address(&self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 98, self.number, last)
    }

    /// The address of a channel: 1 or 2.
    fn channel(&self, channel: u8) -> Ipv4Addr {
        self.address(1 + channel)
    }

    fn inside(&self, arguments: &str) -> anyhow::Result<()> {
        run(
            "nsenter",
            &format!("--net --target {} -- ip {arguments}", self.holder.id()),
        )
    }

    /// Connects on one of its channels.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn connect(&self, channel: u8, server: SocketAddrV4) -> anyhow::Result<TcpStream> {
        let namespace = File::open(format!("/proc/{}/ns/net", self.holder.id()))
            .context("its namespace is gone")?;
        let from = SocketAddrV4::new(self.channel(channel), 0);
        // A socket belongs to the namespace of the thread that made it, on whichever thread it is
        // used later.
        let made = std::thread::spawn(move || -> anyhow::Result<std::net::TcpStream> {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            let socket = socket_with(
                AddressFamily::INET,
                SocketType::STREAM,
                SocketFlags::CLOEXEC,
                None,
            )?;
            rustix::net::bind(&socket, &from)?;
            // The limit of connect(2), too.
            sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, Some(CONNECT_LIMIT))?;
            rustix::net::connect(&socket, &SocketAddr::from(server))
                .with_context(|| format!("connecting to {server}"))?;
            sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, None)?;
            Ok(socket.into())
        });
        let made = tokio::task::spawn_blocking(move || made.join()).await?;
        let Ok(stream) = made else {
            bail!("the thread that connects panicked")
        };
        let stream = stream?;
        stream.set_nonblocking(true)?;
        Ok(TcpStream::from_std(stream)?)
    }

    /// Everything that is sent to this channel is lost from now on.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn lose_to(&self, channel: u8) -> anyhow::Result<()> {
        run(
            "ip",
            &format!(
                "neighbour replace {} lladdr {NOWHERE} dev {} nud permanent",
                self.channel(channel),
                self.interface()
            ),
        )
    }

    /// Everything that this channel sends is lost from now on.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn lose_from(&self, channel: u8) -> anyhow::Result<()> {
        self.inside(&format!(
            "rule add from {} lookup 66",
            self.channel(channel)
        ))
    }

    /// Nothing is lost any more.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn mend(&self) -> anyhow::Result<()> {
        for channel in 1..=2 {
            // Who has lost nothing has nothing to mend.
            _ = run(
                "ip",
                &format!(
                    "neighbour del {} dev {}",
                    self.channel(channel),
                    self.interface()
                ),
            );
            _ = self.inside(&format!(
                "rule del from {} lookup 66",
                self.channel(channel)
            ));
        }
        run("ip", &format!("link set {} up", self.interface()))
    }

    /// The machine loses its power: its interfaces are gone, and no packet comes from it any more.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn power_off(self) -> anyhow::Result<()> {
        run("ip", &format!("link del {}", self.interface()))
    }
}

impl Drop for RemoteHost {
    fn drop(&mut self) {
        // Its interfaces go with the last process in it.
        _ = self.holder.kill();
        _ = self.holder.wait();
    }
}
