//! Writes the file that names this node's floating IPs, on a thread of its own. A stalled disk
//! must not keep the helper process from renewing and removing addresses.

use std::{io, net::IpAddr, path::PathBuf, sync::mpsc, time::Duration};

/// The queue of the thread, which writes each list in turn.
pub(super) struct AddressFile(mpsc::Sender<(String, mpsc::Sender<io::Result<()>>)>);

/// A write in progress. It also completes if this is dropped.
pub(super) struct Writing(mpsc::Receiver<io::Result<()>>);

impl AddressFile {
    pub(super) fn start(path: PathBuf) -> io::Result<Self> {
        let (sender, lists) = mpsc::channel();
        let file = Self(sender);
        std::thread::Builder::new().spawn(move || {
            for (text, done) in lists {
                _ = done.send(std::fs::write(&path, text));
            }
        })?;
        Ok(file)
    }

    /// Replaces the list.
    pub(super) fn write(&self, addresses: impl Iterator<Item = IpAddr>) -> Writing {
        let text = addresses.map(|address| format!("{address}\n")).collect();
        let (done, result) = mpsc::channel();
        // Without the thread, the wait fails.
        _ = self.0.send((text, done));
        Writing(result)
    }
}

impl Writing {
    pub(super) fn wait(self, longest: Duration) -> io::Result<()> {
        let stalled = |_| {
            let because = "the disk of the data directory does not respond";
            io::Error::new(io::ErrorKind::TimedOut, because)
        };
        self.0.recv_timeout(longest).map_err(stalled)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A FIFO blocks its writer until it has a reader.
    #[test]
    fn a_blocked_write_holds_up_no_caller_and_completes_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("addresses");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
        let file = AddressFile::start(path.clone()).unwrap();
        let writing = file.write([IpAddr::from([192, 0, 2, 1])].into_iter());
        assert!(writing.wait(Duration::from_millis(1)).is_err());
        assert_eq!(std::fs::read_to_string(path).unwrap(), "192.0.2.1\n");
    }
}
