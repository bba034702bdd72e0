//! The Unix socket in the data directory, for commands on the node's machine.

use std::{
    io,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
};

use admin_api::client::SocketPath;
use holdfast_base::exit::{CANNOT_CREATE, Failure, UNAVAILABLE};
use rustix::{
    fs::{Mode, fchmod},
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, listen, socket_with},
};
use tokio::net::UnixListener;

/// Length of the accept queue.
const BACKLOG: i32 = 64;

/// The listening socket. Dropping it removes the file.
pub struct Socket {
    pub(crate) listener: UnixListener,
    path: PathBuf,
    /// Device and inode of the file.
    file: (u64, u64),
}

impl Socket {
    /// Creates the socket with mode 0600, replacing a stale one.
    ///
    /// # Errors
    /// Another process listens on it, or the file cannot be created.
    pub fn open(data_dir: &Path) -> Result<Self, Failure> {
        let path = SocketPath::in_data_dir(data_dir);
        let failed = |e: io::Error| {
            Failure::new(
                CANNOT_CREATE,
                format!("cannot create the socket {}: {e}", path.display()),
            )
        };
        if SocketPath::of(&path).is_ok_and(|short| UnixStream::connect(short.path).is_ok()) {
            return Err(Failure::new(
                UNAVAILABLE,
                format!("another process serves {}: stop it first", path.display()),
            ));
        }
        let (listener, file) = make(&path).map_err(failed)?;
        Ok(Self {
            listener,
            path,
            file,
        })
    }

    /// Makes the file anew if it has been removed: programs that clean up take what was not
    /// read for long. Says whether it was gone. What else is at its place stays.
    ///
    /// # Errors
    /// It is gone and cannot be made.
    pub fn restore(&mut self) -> io::Result<bool> {
        match std::fs::symlink_metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            _ => return Ok(false),
        }
        (self.listener, self.file) = make(&self.path)?;
        Ok(true)
    }
}

fn make(path: &Path) -> io::Result<(UnixListener, (u64, u64))> {
    // Renamed into place: the path never lacks a socket nor has one with another mode.
    let staged = path.with_extension("new");
    match std::fs::remove_file(&staged) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let short = SocketPath::of(&staged)?;
    let socket = socket_with(
        AddressFamily::UNIX,
        SocketType::STREAM,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    // On Linux the file gets the mode that the socket has at bind.
    fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    bind(&socket, &SocketAddrUnix::new(short.path)?)?;
    listen(&socket, BACKLOG)?;
    let file = identity(&staged)?;
    std::fs::rename(&staged, path)?;
    Ok((UnixListener::from_std(socket.into())?, file))
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    std::fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

impl Drop for Socket {
    fn drop(&mut self) {
        // It may be gone already, and another's be at its place.
        if identity(&self.path).is_ok_and(|file| file == self.file) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn path(data_dir: &Path) -> PathBuf {
        SocketPath::in_data_dir(data_dir)
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_used_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        drop(std::os::unix::net::UnixListener::bind(path(dir.path())).unwrap());
        let socket = Socket::open(dir.path()).unwrap();
        let mode = std::fs::metadata(path(dir.path()))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        let failure = Socket::open(dir.path()).map(drop).unwrap_err();
        assert_eq!(failure.code, UNAVAILABLE, "{failure}");
        let stream = UnixStream::connect(path(dir.path())).unwrap();
        let (accepted, _) = socket.listener.accept().await.unwrap();
        assert_eq!(
            accepted.peer_cred().unwrap().uid(),
            rustix::process::geteuid().as_raw()
        );
        drop((stream, socket));
        assert!(!path(dir.path()).exists(), "dropping it removes the file");
    }

    #[tokio::test]
    async fn a_file_that_was_taken_away_comes_back() {
        let dir = tempfile::tempdir().unwrap();
        let mut socket = Socket::open(dir.path()).unwrap();
        assert!(!socket.restore().unwrap());
        std::fs::remove_file(path(dir.path())).unwrap();
        assert!(socket.restore().unwrap());
        let _stream = UnixStream::connect(path(dir.path())).unwrap();
        socket.listener.accept().await.unwrap();
        assert!(!socket.restore().unwrap());
        // Another's file is neither replaced nor removed.
        std::fs::remove_file(path(dir.path())).unwrap();
        std::fs::write(path(dir.path()), "mine").unwrap();
        assert!(!socket.restore().unwrap());
        drop(socket);
        assert_eq!(std::fs::read(path(dir.path())).unwrap(), b"mine");
    }

    #[tokio::test]
    async fn a_path_longer_than_a_socket_address_works() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("x".repeat(120));
        std::fs::create_dir(&deep).unwrap();
        let socket = Socket::open(&deep).unwrap();
        let short = SocketPath::of(&path(&deep)).unwrap();
        UnixStream::connect(&short.path).unwrap();
        drop(socket);
    }
}
