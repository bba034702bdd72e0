//! WS-Discovery on one link: multicast for finding the cluster, HTTP for its name.

use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::post,
};
use bytes::Bytes;
use holdfast_base::clock::unix_s;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use nix::sys::socket::{setsockopt, sockopt::BindToDevice};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};
use smb_server::rate_limit::PerMinute;
use tokio::{
    net::{TcpListener, UdpSocket},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::soap::{Device, MESSAGE_BYTES_MAX, Message, Stamp};
use crate::interfaces::Interface;

const UDP_PORT: u16 = 3702;
const HTTP_PORT: u16 = 5357;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(239, 255, 255, 250);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xFF02, 0, 0, 0, 0, 0, 0, 0xC);
/// Datagrams may be lost: each goes out again after this time.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// Requests that are remembered, for clients repeat theirs, too.
const RECENT_MAX: usize = 32;
/// Answers are longer than requests, and a sender's address may be forged.
const ANSWERS_PER_MINUTE: u32 = 1200;
/// Connections at one time, and the time that each has.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIME: Duration = Duration::from_secs(5);

struct Speaker {
    device: Device,
    socket: UdpSocket,
    url: String,
    instance: u64,
    sent: AtomicU64,
}

/// Says hello and answers until `outdated` fires. Says goodbye only if `stop` has fired: otherwise
/// another node may be speaking already.
pub(super) async fn serve(
    device: &Device,
    link: &Interface,
    outdated: &CancellationToken,
    stop: &CancellationToken,
) -> io::Result<()> {
    let listener = TcpListener::bind((link.address, HTTP_PORT)).await?;
    let (group, requests) = join_group(link)?;
    let speaker = Arc::new(Speaker {
        device: device.clone(),
        socket: bind(link, (link.address, UDP_PORT).into())?,
        url: format!("http://{}/{}", listener.local_addr()?, device.id),
        instance: unix_s(SystemTime::now()),
        sent: AtomicU64::new(0),
    });
    let hello = Arc::clone(&speaker).send(Message::Hello, group);
    let speak = async {
        tokio::join!(
            hello,
            speaker.answer(&requests),
            speaker.describe(&listener)
        )
    };
    outdated.run_until_cancelled(speak).await;
    if stop.is_cancelled() {
        speaker.send(Message::Bye, group).await;
    }
    Ok(())
}

/// The socket is bound to the group's address: datagrams that are routed from afar do not reach it.
fn join_group(link: &Interface) -> io::Result<(SocketAddr, UdpSocket)> {
    let index = nix::net::if_::if_nametoindex(link.name.as_str())?;
    let group = match link.address {
        IpAddr::V4(_) => (GROUP_V4, UDP_PORT).into(),
        IpAddr::V6(_) => SocketAddrV6::new(GROUP_V6, UDP_PORT, 0, index).into(),
    };
    let socket = bind(link, group)?;
    match link.address {
        IpAddr::V4(own) => socket.join_multicast_v4(GROUP_V4, own)?,
        IpAddr::V6(_) => socket.join_multicast_v6(&GROUP_V6, index)?,
    }
    Ok((group, socket))
}

/// A socket that sends and receives on this link only.
fn bind(link: &Interface, address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = socket_with(
        family,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    // An address may have a label: `eth0:1`.
    let card = link.name.split(':').next().unwrap_or_default();
    setsockopt(&socket, BindToDevice, &card.into())?;
    rustix::net::bind(&socket, &address)?;
    UdpSocket::from_std(socket.into())
}

impl Speaker {
    fn encode(&self, message: &Message) -> String {
        let stamp = Stamp {
            id: Uuid::new_v4(),
            instance: self.instance,
            number: self.sent.fetch_add(1, Ordering::Relaxed),
            url: &self.url,
        };
        self.device.encode(message, &stamp)
    }

    async fn send(self: Arc<Self>, message: Message, to: SocketAddr) {
        let text = self.encode(&message);
        for pause in [Duration::ZERO, REPEAT_PAUSE] {
            sleep(pause).await;
            if let Err(error) = self.socket.send_to(text.as_bytes(), to).await {
                tracing::debug!(%error, %to, "a message of WS-Discovery was not sent");
            }
        }
    }

    async fn answer(self: &Arc<Self>, requests: &UdpSocket) {
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        let (mut recent, mut limit) = (VecDeque::new(), PerMinute::new(ANSWERS_PER_MINUTE));
        while let Ok((length, from)) = requests.recv_from(&mut buffer).await {
            let answer = match self.device.answer_to(&buffer[..length]) {
                None | Some(Message::GetResponse(_)) => continue,
                Some(answer) => answer,
            };
            if !recent.contains(&answer) && limit.take(Instant::now()).is_some() {
                recent.push_front(answer.clone());
                recent.truncate(RECENT_MAX);
                tokio::spawn(Arc::clone(self).send(answer, from));
            }
        }
    }

    async fn describe(self: &Arc<Self>, listener: &TcpListener) {
        let app = Router::new()
            .fallback(post(metadata))
            .layer(DefaultBodyLimit::max(MESSAGE_BYTES_MAX))
            .with_state(Arc::clone(self));
        let mut connections = JoinSet::new();
        loop {
            if connections.len() == CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((stream, _)) = listener.accept().await else {
                sleep(REPEAT_PAUSE).await;
                continue;
            };
            let served = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), TowerToHyperService::new(app.clone()));
            connections.spawn(timeout(CONNECTION_TIME, served));
        }
    }
}

async fn metadata(State(speaker): State<Arc<Speaker>>, request: Bytes) -> Response {
    match speaker.device.answer_to(&request) {
        Some(answer) => (
            [(CONTENT_TYPE, "application/soap+xml")],
            speaker.encode(&answer),
        )
            .into_response(),
        None => (
            StatusCode::BAD_REQUEST,
            "this port answers WS-Discovery only\n",
        )
            .into_response(),
    }
}
