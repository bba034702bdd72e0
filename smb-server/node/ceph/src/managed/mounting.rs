//! Runs the programs that mount and unmount CephFS.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use holdfast_base::{may_hang, programs};
use persistence_model::ManagedStorage;
use smb_backend::{CephClient, CephDaemon, CephMount};
use tokio::{sync::oneshot::Receiver, time::timeout};

use super::{MountError, files, mount_of};

/// Longest run of a program.
const PROGRAM_MAX: Duration = Duration::from_secs(30);
/// A client that waits longer for the monitors backs off, and would notice their return late.
const LOGON_LIMIT: &str = "--client_mount_timeout=5";
/// For each request, `ceph-fuse` would pass the request through a pipe, and format debug messages
/// that it keeps in memory. These are only defaults: Ceph's configuration overrides them.
///
/// It must still read the caller's groups. Without them, a local user passes a mode or an ACL that
/// excludes one of the user's groups.
const CHEAP_REQUESTS: [&str; 2] = [
    "--default-fuse-splice-read=false",
    "--default-debug-client=0/0",
];
/// By default, `ceph-fuse` neither applies POSIX ACLs nor lets a program read them. The kernel's
/// check in its place would ignore them too. The kernel's own client applies them by default.
const POSIX_ACLS: [&str; 2] = [
    "--client_acl_type=posix_acl",
    "--fuse_default_permissions=false",
];

/// An evicted mount must stay evicted, whatever the Ceph cluster's configuration says.
const FUSE_OPTIONS: [&str; 2] = [
    "--fuse_disable_pagecache=true",
    "--client_reconnect_stale=false",
];
/// `ms_mode` selects Ceph's current protocol, with the encryption that the cluster demands.
const KERNEL_OPTIONS: &str =
    "nosuid,nodev,ms_mode=prefer-crc,read_from_replica=no,recover_session=clean";

/// A mount that was made with other options is outdated.
pub(super) fn options(storage: &ManagedStorage) -> String {
    match storage.uses_kernel {
        true => KERNEL_OPTIONS.to_owned(),
        false => [FUSE_OPTIONS, POSIX_ACLS].concat().join(" "),
    }
}

/// Asks a mount for its client id on a thread that may never return. None: it has failed.
pub(crate) fn session_at(point: PathBuf) -> Receiver<Option<u64>> {
    may_hang::start(move || {
        let mount = std::fs::metadata(&point)
            .ok()
            .and_then(|_| CephMount::at(&point));
        mount.and_then(|mount| mount.session).map(|(_, id)| id)
    })
}

/// Detaches a mount, and fails the calls that hang in it.
pub(crate) async fn force_unmount(point: &str) -> Result<(), MountError> {
    let daemons = CephDaemon::all_for(point.as_ref());
    // `umount` must not resolve the path: that would ask the dead mount.
    run(Command::new("umount").args([
        "--no-canonicalize",
        "--internal-only",
        "--force",
        "--lazy",
        point,
    ]))
    .await?;
    daemons.into_iter().for_each(CephDaemon::kill);
    Ok(())
}

pub(crate) async fn mount_from_fstab(point: &str) -> Result<(), MountError> {
    mount_with(
        Command::new("mount")
            .arg(point)
            .env("CEPH_ARGS", LOGON_LIMIT),
        point,
    )
    .await
}

pub(crate) async fn mount(
    dir: &Path,
    name: &str,
    storage: &ManagedStorage,
) -> Result<(), MountError> {
    let point = &storage.mount_point;
    let not_written = |source| MountError::WriteFiles {
        dir: dir.to_owned(),
        source,
    };
    files::write(dir, name, storage).map_err(not_written)?;
    let directory = PathBuf::from(point);
    let prepared = may_hang::within(PROGRAM_MAX, move || prepare(&directory)).await?;
    prepared.map_err(|source| MountError::MountPoint {
        point: point.clone(),
        source,
    })?;
    let conf = files::path(dir, name, "conf");
    let mut command = match storage.uses_kernel {
        true => kernel_command(&conf, storage),
        false => fuse_command(&conf, storage).await?,
    };
    mount_with(&mut command, point).await?;
    match timeout(PROGRAM_MAX, session_at(point.into())).await {
        Ok(Ok(Some(client))) => {
            files::note_mount(dir, name, client, storage, &options(storage)).map_err(not_written)
        }
        _ => Err(MountError::NoSession),
    }
}

/// Unmounts what this node has mounted for a storage, unless that is still wanted.
pub(crate) async fn retire(
    dir: &Path,
    name: &str,
    wanted: Option<&ManagedStorage>,
) -> Result<(), MountError> {
    let outdated = files::own_mount(dir, name)
        .filter(|(_, mounted)| wanted.is_none_or(|it| files::identity(it) != *mounted));
    if let Some((client, mounted)) = outdated {
        let point = mounted.split(' ').next().unwrap_or_default();
        unmount_own(client, point, "its storage was removed").await?;
    }
    wanted.map_or_else(
        || files::remove(dir, name).map_err(MountError::RemoveFiles),
        |_| Ok(()),
    )
}

/// Unmounts a mount, unless it has another session by now. Tells whether it did.
pub(super) async fn unmount_own(
    client: u64,
    point: &str,
    because: &str,
) -> Result<bool, MountError> {
    let session = timeout(PROGRAM_MAX, session_at(point.into())).await;
    let is_foreign = matches!(session, Ok(Ok(Some(other))) if other != client);
    let is_own = !is_foreign && CephClient::mounted_on(point.as_ref()).is_some();
    if is_own {
        let options = ["--no-canonicalize", "--internal-only", "--lazy", point];
        run(Command::new("umount").args(options)).await?;
        tracing::info!(mount_point = point, "CephFS unmounted: {because}");
    }
    Ok(is_own)
}

/// Tells whether an unmount would take another mount with it, or that is unknown.
pub(super) fn has_mount_below(point: &str) -> bool {
    let mounts = std::fs::read_to_string("/proc/self/mounts");
    mounts.map_or(true, |all| all.contains(&format!(" {point}/")))
}

fn prepare(point: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(point)?;
    if point.canonicalize()? != point {
        return Err(std::io::Error::other(
            "its path has a symbolic link; add the storage with the real path",
        ));
    }
    match point.read_dir()?.next() {
        Some(_) => Err(std::io::Error::other(
            "it is not empty; move its files away",
        )),
        None => Ok(()),
    }
}

fn kernel_command(conf: &Path, storage: &ManagedStorage) -> Command {
    let options = format!(
        "name={},conf={},mds_namespace={},{KERNEL_OPTIONS},mount_timeout=10,_netdev",
        storage.mount_key.user,
        conf.display(),
        storage.file_system
    );
    let mut command = Command::new("mount");
    let source = format!(":{}", mount_of(storage).mounted_path().0);
    command.args(["-t", "ceph", &source, &storage.mount_point, "-o", &options]);
    command
}

async fn fuse_command(conf: &Path, storage: &ManagedStorage) -> Result<Command, MountError> {
    // As ldd(1) does. `ceph-fuse -V` prints nothing with libfuse 3.
    let libraries = run(Command::new("ceph-fuse").env("LD_TRACE_LOADED_OBJECTS", "1")).await?;
    let libfuse = libraries
        .split_whitespace()
        .find(|it| it.contains("/libfuse"));
    let libfuse = libfuse
        .and_then(|path| std::fs::canonicalize(path).ok())
        .unwrap_or_default();
    let mut command = Command::new("ceph-fuse");
    if Path::new("/run/systemd/system").is_dir() {
        // The mount outlasts a kill of the service, and at shutdown it stops after the service.
        command = Command::new("systemd-run");
        command.args([
            "--scope",
            "--collect",
            "--quiet",
            "--property=Before=holdfast.service",
            "--property=After=network-online.target",
        ]);
        command
            .arg(format!(
                "--description=CephFS of Holdfast on {}",
                storage.mount_point
            ))
            .arg("ceph-fuse");
    }
    command.arg("-c").arg(conf).args([
        "--id",
        &storage.mount_key.user,
        "--client_fs",
        &storage.file_system,
    ]);
    command.args(["-r", mount_of(storage).mounted_path().0, LOGON_LIMIT]);
    command
        .args(FUSE_OPTIONS)
        .args(CHEAP_REQUESTS)
        .args(POSIX_ACLS);
    command.args([
        &storage.mount_point,
        "-o",
        fuse_options(&libfuse.to_string_lossy()),
    ]);
    Ok(command)
}

/// The options for the libfuse with this file name. More threads than asynchronous requests
/// leave some for the opens that wait for a dead machine.
fn fuse_options(libfuse: &str) -> &'static str {
    let minor = libfuse
        .split_once("libfuse3.so.3.")
        .and_then(|(_, rest)| rest.split('.').next()?.parse::<u32>().ok());
    match minor {
        Some(12..) => "max_background=256,max_threads=1024",
        _ => "max_background=256",
    }
}

async fn mount_with(command: &mut Command, point: &str) -> Result<(), MountError> {
    let said = run(command).await?;
    // The helper of ceph-fuse exits with 0 even if ceph-fuse has failed, as without an MDS.
    let mounted = CephClient::mounted_on(Path::new(point));
    mounted.map(drop).ok_or_else(|| MountError::NothingMounted {
        last_line: last_line(&said).to_owned(),
    })
}

/// Returns the output. A program that times out is killed with its helpers, which would otherwise
/// mount a second time when the network is back.
async fn run(command: &mut Command) -> Result<String, MountError> {
    command.env("LC_ALL", "C.UTF-8").current_dir("/");
    let program = command.get_program().display().to_string();
    match programs::logged(command, PROGRAM_MAX, u64::MAX).await {
        Ok((Some(status), output)) if status.success() => Ok(output),
        Ok((Some(status), output)) => Err(MountError::Failed {
            program,
            status,
            last_line: last_line(&output).to_owned(),
        }),
        Ok((None, _)) => Err(MountError::TimedOut { program }),
        Err(source) => Err(MountError::NotRun { program, source }),
    }
}

/// Without the process id, so that a repeated failure has the same text.
fn last_line(output: &str) -> &str {
    let line = output
        .lines()
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or_default();
    line.split_once("]: ").map_or(line, |(_, message)| message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_libfuse_that_limits_its_threads_gets_that_option() {
        for (file, has_it) in [
            ("libfuse.so.2.9.9", false),
            ("libfuse3.so.3.10.2", false),
            ("libfuse3.so.3.18.3", true),
        ] {
            assert_eq!(fuse_options(file).contains("max_threads"), has_it, "{file}");
        }
    }
}
