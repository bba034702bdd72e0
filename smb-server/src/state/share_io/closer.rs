//! Closes the files of disconnected clients.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use smb_backend::BackendFile;

use super::ShareIo;

/// A thread that closes files ends when there has been none for so long.
const CLOSER_IDLE: Duration = Duration::from_secs(10);

impl ShareIo {
    /// Closes a file on a thread of its own: the last close may write, and hang.
    pub(crate) fn close(&self, file: Arc<dyn BackendFile>, write_through: bool) {
        let mut file = Closing {
            file,
            write_through,
        };
        if !smb_backend::allows_further_threads() {
            return close_unheard(&file);
        }
        let mut closer = self.closer.lock();
        if let Some(sender) = &*closer {
            match sender.send(file) {
                Ok(()) => return,
                Err(mpsc::SendError(returned)) => file = returned,
            }
        }
        let (sender, files) = mpsc::channel::<Closing>();
        // Without a thread the file is closed here, with the channel's other end.
        let _ = sender.send(file);
        let thread = std::thread::Builder::new().name("closer".to_owned());
        // What comes at the last moment is closed with the channel.
        let close = move || {
            while let Ok(file) = files.recv_timeout(CLOSER_IDLE) {
                close_unheard(&file);
            }
        };
        *closer = thread.spawn(close).ok().map(|_| sender);
    }
}

/// A file that waits for the thread that closes it.
pub(super) struct Closing {
    file: Arc<dyn BackendFile>,
    /// All acknowledged writes are on stable storage, so a failed close loses nothing.
    write_through: bool,
}

/// Closes a file whose client is gone: who cannot be told that data were lost is the operator.
fn close_unheard(closing: &Closing) {
    if !closing.write_through
        && let Err(error) = closing.file.finish()
    {
        tracing::warn!(%error, "a disconnected client's data was lost when its file was closed: check the quotas and free space of the share's file system");
    }
}
