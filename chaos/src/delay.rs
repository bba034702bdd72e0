//! Delays every packet that arrives on an interface, so that storage is some milliseconds away.
//! Uses a netfilter queue, because not every kernel has netem. For network namespaces of a lab.

use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketType, netlink, sockopt};

// linux/netfilter/nfnetlink_queue.h
const QUEUE_SUBSYSTEM: u16 = 3 << 8;
const MESSAGE_CONFIG: u16 = 2;
const MESSAGE_VERDICT_BATCH: u16 = 3;
/// Of a packet's message: where the id of its first attribute, the packet header, is.
const PACKET_ID_AT: usize = 24;

/// Packets are delayed until this is dropped.
#[derive(Debug)]
pub struct Delay {
    interface: String,
}

fn rule(action: &str, interface: &str) -> anyhow::Result<()> {
    // The lab's NFS server is another guest on the same bridge.
    for packets in [&["INPUT"][..], &["FORWARD", "-p", "tcp", "--dport", "2049"]] {
        let mut iptables = Command::new("iptables");
        iptables.arg(action).args(packets).args(["-i", interface]);
        let done = iptables.args(["-j", "NFQUEUE", "--queue-bypass"]).status();
        anyhow::ensure!(
            done.context("iptables")?.success(),
            "iptables refuses NFQUEUE"
        );
    }
    Ok(())
}

/// Sends a message about queue 0. Each value has a length that is a multiple of four.
fn send(socket: &OwnedFd, kind: u16, attributes: &[(u16, &[u8])]) -> anyhow::Result<()> {
    let mut body = vec![0; 4];
    for (number, value) in attributes {
        body.extend(u16::try_from(4 + value.len())?.to_ne_bytes());
        body.extend(number.to_ne_bytes());
        body.extend(*value);
    }
    let length = u32::try_from(16 + body.len())?.to_ne_bytes();
    let (kind, request) = ((QUEUE_SUBSYSTEM | kind).to_ne_bytes(), 1_u16.to_ne_bytes());
    let message = [&length[..], &kind, &request, &[0; 8], &body].concat();
    net::send(socket, &message, SendFlags::empty())?;
    Ok(())
}

impl Delay {
    /// Begins. One for each process.
    ///
    /// # Errors
    /// The caller is not root, or the kernel has no netfilter queues.
    pub fn start(interface: &str, delay: Duration) -> anyhow::Result<Self> {
        let socket = net::socket(
            AddressFamily::NETLINK,
            SocketType::RAW,
            Some(netlink::NETFILTER),
        );
        let socket = Arc::new(socket.context("a netfilter socket")?);
        sockopt::set_socket_recv_buffer_size_force(&socket, 32 << 20)?;
        // Bind; copy no payload; queue 65,536 packets; leave large segments whole.
        send(&socket, MESSAGE_CONFIG, &[(1, &[1, 0, 0, 0])])?;
        let (length, whole) = (65_536_u32.to_be_bytes(), 4_u32.to_be_bytes());
        let settings = [
            (2, &[0, 0, 0, 0, 1, 0, 0, 0][..]),
            (3, &length),
            (4, &whole),
            (5, &whole),
        ];
        send(&socket, MESSAGE_CONFIG, &settings)?;
        let (arrived, held) = mpsc::channel();
        let receiving = Arc::clone(&socket);
        std::thread::spawn(move || {
            receive(&receiving, |id| {
                arrived.send((Instant::now() + delay, id)).is_ok()
            })
        });
        std::thread::spawn(move || release(&socket, &held));
        rule("-A", interface)?;
        let interface = interface.to_owned();
        Ok(Self { interface })
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        if let Err(error) = rule("-D", &self.interface) {
            eprintln!("the delay is not removed: {error:#}");
        }
    }
}

fn receive(socket: &OwnedFd, arrived: impl Fn([u8; 4]) -> bool) {
    let mut message = [0; 4096];
    while let Ok((length, _)) = net::recv(socket, &mut message, RecvFlags::empty()) {
        let is_packet = message[4..6] == QUEUE_SUBSYSTEM.to_ne_bytes();
        let id = message[..length]
            .get(PACKET_ID_AT..)
            .and_then(<[u8]>::first_chunk);
        if id.filter(|_| is_packet).is_some_and(|id| !arrived(*id)) {
            return;
        }
    }
}

/// Accepts each packet when it is due, together with all before it.
fn release(socket: &OwnedFd, held: &mpsc::Receiver<(Instant, [u8; 4])>) -> anyhow::Result<()> {
    let mut next = None;
    loop {
        let (due, mut id) = next.take().map_or_else(|| held.recv(), Ok)?;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        for (due, later) in held.try_iter() {
            if due > Instant::now() {
                next = Some((due, later));
                break;
            }
            id = later;
        }
        let verdict = [1_u32.to_be_bytes(), id].concat();
        send(socket, MESSAGE_VERDICT_BATCH, &[(2, &verdict)])?;
    }
}
