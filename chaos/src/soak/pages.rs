//! Open pages of the dashboard, as browsers hold them: a TLS connection each, with the cookie.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::cluster::Cluster;

/// The pages that are opened, in turn.
const PATHS: [&str; 6] = [
    "/",
    "/clients",
    "/handles",
    "/events",
    "/failovers",
    "/load",
];

/// Pages that follow the first node until this is dropped.
#[derive(Debug)]
pub struct OpenPages(JoinSet<()>);

impl OpenPages {
    /// Returns when each of them has got its first rendering.
    ///
    /// # Errors
    /// The node refuses one.
    pub async fn open(cluster: &Cluster, count: usize) -> anyhow::Result<Self> {
        let browser = Browser::log_on(cluster, "viewer").await?;
        let mut readers = JoinSet::new();
        for path in PATHS.iter().cycle().take(count) {
            readers.spawn(browser.follow(path).await?);
        }
        Ok(Self(readers))
    }

    /// Tells whether the node has ended none of them.
    pub fn are_live(&mut self) -> bool {
        self.0.try_join_next().is_none()
    }
}

async fn operator(cluster: &Cluster, arguments: &str) -> anyhow::Result<String> {
    let words: Vec<&str> = arguments.split(' ').collect();
    let (code, said) = cluster.command(0, &words).await?;
    ensure!(code == Some(0), "{arguments}: {said}");
    Ok(said)
}

async fn tls(cluster: &Cluster) -> anyhow::Result<(TlsConnector, ServerName<'static>)> {
    let about: serde_json::Value =
        serde_json::from_str(&operator(cluster, "admin ca --json").await?)?;
    let name = about["server_name"].as_str().context("no server name")?;
    let pem = operator(cluster, "admin ca").await?;
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(authority?)?;
    }
    let config = ClientConfig::builder_with_provider(admin_api::client::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok((Arc::new(config).into(), name.to_owned().try_into()?))
}

/// Logs on with a token; returns the session's cookie.
async fn log_on(
    (connector, name): &(TlsConnector, ServerName<'static>),
    admin: SocketAddr,
    token: &str,
) -> anyhow::Result<String> {
    let stream = TcpStream::connect(admin).await?;
    let mut stream = connector.connect(name.clone(), stream).await?;
    let form = format!("token={token}");
    let request = format!(
        "POST /login HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\nSec-Fetch-Site: same-origin\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut lines = BufReader::new(stream).lines();
    loop {
        let line = lines.next_line().await?.context("the logon is refused")?;
        if let Some((cookie, _)) = line
            .strip_prefix("set-cookie: ")
            .and_then(|rest| rest.split_once(';'))
        {
            return Ok(cookie.to_owned());
        }
    }
}

/// A browser that is logged on at a cluster's first node.
pub(crate) struct Browser {
    tls: (TlsConnector, ServerName<'static>),
    admin: SocketAddr,
    cookie: String,
}

impl Browser {
    pub(crate) async fn log_on(cluster: &Cluster, role: &str) -> anyhow::Result<Self> {
        let admin = (cluster.nodes.first().context("a cluster without nodes")?).admin;
        let said = operator(cluster, &format!("admin token add pages --role {role}")).await?;
        let mut words = said.split_whitespace();
        let token = words.find(|word| word.starts_with("hfadmin1-"));
        let token = token.context("no token was printed")?;
        let tls = tls(cluster).await?;
        let cookie = log_on(&tls, admin, token).await?;
        Ok(Self { tls, admin, cookie })
    }

    async fn get(&self, path: &str) -> anyhow::Result<Lines<BufReader<TlsStream<TcpStream>>>> {
        let Self {
            tls: (connector, name),
            admin,
            cookie,
        } = self;
        let stream = TcpStream::connect(admin).await?;
        stream.set_nodelay(true)?;
        let mut stream = connector.connect(name.clone(), stream).await?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\nCookie: {cookie}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        Ok(BufReader::new(stream).lines())
    }

    /// Reads a page to its end.
    pub(crate) async fn load(&self, path: &str) -> anyhow::Result<()> {
        let mut lines = self.get(path).await?;
        let status = lines.next_line().await?.context("no response")?;
        ensure!(status.contains(" 200 "), "{status}");
        while lines.next_line().await?.is_some() {}
        Ok(())
    }

    /// Opens one page. The future that is returned reads its updates.
    async fn follow(&self, path: &str) -> anyhow::Result<impl Future<Output = ()> + use<>> {
        let mut lines = self.get(&format!("/live?of={path}")).await?;
        let refused = || format!("the page {path} is not followed");
        loop {
            let line = lines.next_line().await.with_context(refused)?;
            if line.with_context(refused)?.starts_with("data: {") {
                return Ok(async move { while let Ok(Some(_)) = lines.next_line().await {} });
            }
        }
    }
}
