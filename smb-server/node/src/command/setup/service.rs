//! The start of a new node as the service of the package, and the first questions to it.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use admin_api::{
    client::{ClientError, Connection, Endpoint},
    nodes::{CreateTokenRequest, Token},
    routes::{GetStatus, GetStorage, PostFenceDetect, PostTokens},
    shares::Added,
    status::Status,
    storage::MountState,
};
use holdfast_base::{
    config::{CONFIG_FILE, Config},
    exit::{Failure, UNAVAILABLE},
};
use holdfast_cli::command::output::warn;
use tokio::process::Command;

/// What the package calls the service.
const UNIT: &str = "holdfast.service";
/// Longest wait for a started node: one that joins copies the records first.
const SERVING_MAX: Duration = Duration::from_secs(120);
/// Longest wait for the first attempt to mount the managed storage.
const MOUNT_MAX: Duration = Duration::from_secs(45);
/// Pause between two looks at it.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// How long the token for the next machine is good.
const TOKEN_SECONDS: u64 = 3600;

/// Starts the service of the package, if that is how this node runs; false: it is not.
pub(super) async fn start_service(file: &Path) -> Result<bool, Failure> {
    let has_manager = Path::new("/run/systemd/system").is_dir();
    if !has_manager || file != Path::new(CONFIG_FILE) {
        return Ok(false);
    }
    let systemctl = |arguments: &[&str]| {
        let mut command = Command::new("systemctl");
        command.args(arguments).arg(UNIT).stdin(Stdio::null());
        command
    };
    let known = systemctl(&["cat"]).output().await;
    if !known.is_ok_and(|output| output.status.success()) {
        return Ok(false);
    }
    let failed = |because: String| {
        let message = format!(
            "the node is set up, but its service does not start: {because}; run the same command \
             to retry"
        );
        Failure::new(UNAVAILABLE, message)
    };
    let output = systemctl(&["enable", "--now", "--no-block"]).output().await;
    let output = output.map_err(|e| failed(e.to_string()))?;
    if !output.status.success() {
        return Err(failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ));
    }
    Ok(true)
}

pub(super) fn connection(config: &Config) -> Connection {
    Connection {
        endpoint: Endpoint::local(&config.data_dir),
        token: None,
    }
}

pub(super) async fn wait_until_it_serves(config: &Config) -> Result<(), Failure> {
    let connection = connection(config);
    let until = Instant::now() + SERVING_MAX;
    warn("waiting until the node is in service");
    loop {
        let status: Result<Status, ClientError> = connection.call(GetStatus).await;
        if status.is_ok_and(|status| status.serving) {
            return Ok(());
        }
        if Instant::now() > until {
            let message = format!(
                "the node is set up, but out of service after {} s: see `journalctl -u holdfast`",
                SERVING_MAX.as_secs()
            );
            return Err(Failure::new(UNAVAILABLE, message));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// None: `holdfast token` makes one when it is needed.
pub(super) async fn next_token(config: &Config) -> Option<String> {
    let wanted = CreateTokenRequest {
        seconds: TOKEN_SECONDS,
    };
    let token: Result<Token, ClientError> = connection(config).call(PostTokens(&wanted)).await;
    token.ok().map(|token| token.token)
}

/// Waits until the managed storage is mounted.
/// Has the node check eviction if a continuously available share is on CephFS; returns what the
/// operator has to know. If the node cannot be asked, `holdfast doctor` reports the same.
pub(super) async fn check_cephfs(config: &Config) -> Vec<String> {
    let (until, mut lines) = (Instant::now() + MOUNT_MAX, Vec::new());
    loop {
        let all = connection(config)
            .call(GetStorage)
            .await
            .unwrap_or_default();
        let own = Vec::from_iter(
            all.iter()
                .filter_map(|it| Some((&it.name, it.nodes.get(&config.name)?))),
        );
        if Instant::now() > until || own.iter().all(|(_, state)| **state != MountState::Mounting) {
            lines.extend(
                own.iter()
                    .map(|(name, state)| format!("storage {name}: {state}")),
            );
            break;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    let checked: Result<Added, ClientError> = connection(config).call(PostFenceDetect).await;
    [
        lines,
        checked.map(|checked| checked.warnings).unwrap_or_default(),
    ]
    .concat()
}
