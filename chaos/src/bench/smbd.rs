//! Samba's file server, to be measured or compared with: started as it is installed, on a free
//! port of a loopback address, with one share and one user.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use super::Target;
use crate::client::ClientIdentity;

/// A user that every system has, and for the length of a bench a password.
const USER: &str = "nobody";
const PASSWORD: &str = "Bench-only-1";
/// How long it may take until it accepts connections.
const START_MAX: Duration = Duration::from_secs(20);

/// A running server; it ends with this.
pub struct Smbd {
    _process: Child,
    conf: std::path::PathBuf,
    /// Its first process.
    pub pid: i32,
    /// Where it is reached, and as whom.
    pub target: Target,
    /// The directory that it shares.
    pub shared: std::path::PathBuf,
}

impl Smbd {
    /// Starts one in a folder of this name. `settings` are lines of its `[global]`.
    ///
    /// # Errors
    /// It is not installed, or does not run for this user.
    pub async fn start(dir: &Path, name: &str, settings: &str) -> anyhow::Result<Self> {
        let shared = dir.join(name.replace(' ', "-")).join("share");
        Self::sharing(shared, dir, name, settings).await
    }

    /// Lets another Unix account log on.
    ///
    /// # Errors
    /// The machine has no such account.
    pub async fn add_user(&self, user: &str, password: &str) -> anyhow::Result<()> {
        set_password(&self.conf, user, password).await
    }

    /// Runs `smbstatus` with arguments that spaces separate.
    pub(super) async fn status(&self, arguments: &str) -> anyhow::Result<()> {
        let mut status = Command::new("smbstatus");
        status.arg("-s").arg(&self.conf).args(arguments.split(' '));
        let ended = status.output().await.context("smbstatus")?.status;
        anyhow::ensure!(ended.success(), "smbstatus: {ended}");
        Ok(())
    }

    /// Starts one whose share is in another directory.
    pub(super) async fn sharing(
        shared: std::path::PathBuf,
        dir: &Path,
        name: &str,
        settings: &str,
    ) -> anyhow::Result<Self> {
        make_public(&shared)?;
        Self::with_path(shared, dir, name, settings).await
    }

    /// The same with a path that exists for its VFS module.
    pub(super) async fn with_path(
        shared: std::path::PathBuf,
        dir: &Path,
        name: &str,
        settings: &str,
    ) -> anyhow::Result<Self> {
        let dir = dir.join(name.replace(' ', "-"));
        std::fs::create_dir_all(&dir)?;
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
            .local_addr()?
            .port();
        let (place, path) = (dir.display(), shared.display());
        let text = format!(
            "[global]\n netbios name = BENCH\n workgroup = WORKGROUP\n interfaces = 127.0.0.1/8\n bind interfaces only = yes\n smb ports = {port}\n \
             disable netbios = yes\n disable spoolss = yes\n load printers = no\n passdb backend = tdbsam\n \
             private dir = {place}\n lock directory = {place}\n state directory = {place}\n cache directory = {place}\n pid directory = {place}\n \
             ncalrpc dir = {place}/rpc\n log file = {place}/log\n{settings}\n[share]\n path = {path}\n read only = no\n"
        );
        let conf = dir.join("smb.conf");
        std::fs::write(&conf, text)?;
        set_password(&conf, USER, PASSWORD).await?;
        let process = Command::new("smbd")
            .args(["--foreground", "--no-process-group"])
            .arg(format!("--configfile={}", conf.display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("smbd")?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let accepts = async {
            while tokio::net::TcpStream::connect(address).await.is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        (tokio::time::timeout(START_MAX, accepts).await).context("smbd accepts no connection")?;
        Ok(Self {
            pid: i32::try_from(process.id().context("smbd has ended")?)?,
            _process: process,
            conf,
            shared,
            target: Target {
                name: name.to_owned(),
                address,
                share: "share".to_owned(),
                identity: ClientIdentity::new(USER, PASSWORD),
            },
        })
    }
}

async fn set_password(conf: &Path, user: &str, password: &str) -> anyhow::Result<()> {
    let mut setting = Command::new("smbpasswd")
        .arg("-c")
        .arg(conf)
        .args(["-s", "-a", user])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("smbpasswd")?;
    let mut input = setting.stdin.take().context("no input")?;
    (input.write_all(format!("{password}\n{password}\n").as_bytes())).await?;
    drop(input);
    let ended = setting.wait().await?;
    anyhow::ensure!(ended.success(), "smbpasswd sets no password: only root may");
    Ok(())
}

/// Makes a directory that all may write.
pub(super) fn make_public(dir: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::create_dir_all(dir)?;
    Ok(std::fs::set_permissions(
        dir,
        std::fs::Permissions::from_mode(0o777),
    )?)
}
