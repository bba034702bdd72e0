//! A watched directory, as Explorer keeps one: a CHANGE_NOTIFY is always under way.

use smb_proto::Command;
use smb_proto::info::{FileNotifyInformation, NotifyAction};
use smb_proto::message::change_notify::{
    ChangeNotifyRequest, ChangeNotifyResponse, CompletionFilter,
};
use smb_types::{AccessMask, CreateOptions, FileId, NtStatus, ShareAccess};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{ClientError, OpenPlan, Tree, Try};

/// The server's word of a watched directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A change, by name.
    Named(NotifyAction, String),
    /// STATUS_NOTIFY_ENUM_DIR.
    ListAgain,
}

/// Watches names and sizes until it is dropped; the handle stays open.
#[derive(Debug)]
pub struct DirectoryWatch {
    notices: mpsc::UnboundedReceiver<Notice>,
    task: AbortOnDropHandle<Result<(), ClientError>>,
}

impl DirectoryWatch {
    /// The open of a directory that is to be watched; a missing one is made.
    #[must_use]
    pub fn plan(path: &str) -> OpenPlan {
        OpenPlan {
            desired_access: AccessMask::READ_DATA | AccessMask::SYNCHRONIZE,
            share_access: ShareAccess::ALL,
            options: CreateOptions::DIRECTORY_FILE,
            ..OpenPlan::read_write(path)
        }
    }

    /// Opens a directory, and returns when the watch is in force. It must be the first of its
    /// connection.
    pub async fn start(tree: &Tree, path: &str, recursive: bool) -> Result<Self, ClientError> {
        let opened = tree
            .create(&Self::plan(path).request(), Try::default())
            .await?;
        let mut watch = Self::of(tree, opened.file_id, recursive);
        tokio::select! {
            () = tree.session.connection.until_pending(1) => Ok(watch),
            ended = &mut watch.task => Err(ended.ok().and_then(Result::err).unwrap_or(ClientError::Lost)),
        }
    }

    /// Watches a directory that is open.
    #[must_use]
    pub fn of(tree: &Tree, file_id: FileId, recursive: bool) -> Self {
        let request = ChangeNotifyRequest {
            flags: u16::from(recursive),
            output_buffer_length: 1 << 16,
            file_id,
            completion_filter: CompletionFilter::FILE_NAME
                | CompletionFilter::DIR_NAME
                | CompletionFilter::SIZE,
        };
        let (sender, notices) = mpsc::unbounded_channel();
        let task = AbortOnDropHandle::new(tokio::spawn(follow(tree.clone(), request, sender)));
        Self { notices, task }
    }

    /// None: the watch has ended.
    pub async fn next(&mut self) -> Option<Notice> {
        self.notices.recv().await
    }

    /// Takes the notices that have come.
    pub fn drain(&mut self) -> Vec<Notice> {
        std::iter::from_fn(|| self.notices.try_recv().ok()).collect()
    }
}

async fn follow(
    tree: Tree,
    request: ChangeNotifyRequest,
    notices: mpsc::UnboundedSender<Notice>,
) -> Result<(), ClientError> {
    // Sending fails only when the watch is being dropped, and this task with it.
    loop {
        let reply = tree
            .ask(Command::ChangeNotify, Try::default(), 0, |out| {
                request.encode(out)
            })
            .await?;
        match reply.status() {
            NtStatus::NOTIFY_ENUM_DIR => _ = notices.send(Notice::ListAgain),
            NtStatus::NOTIFY_CLEANUP => return Ok(()),
            _ => {
                let response =
                    ChangeNotifyResponse::decode(&reply.succeeded("CHANGE_NOTIFY")?.message)?;
                for change in FileNotifyInformation::decode_list(&response.output)? {
                    _ = notices.send(Notice::Named(change.action, change.file_name));
                }
            }
        }
    }
}
