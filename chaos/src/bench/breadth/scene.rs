//! The client of a row at one server, and the requests as Windows sends them.

use std::path::PathBuf;

use anyhow::Context as _;
use bytes::Bytes;
use smb_proto::context::{CreateContextRequest, MaximalAccessRequest, OnDiskIdRequest};
use smb_proto::info::FileClass;
use smb_proto::message::create::CreateRequest;
use smb_proto::message::{oplock_break::OplockBreakResponse, set_info::SetInfoRequest};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, Guid, LeaseState};
use tokio::sync::mpsc::UnboundedReceiver;

use super::Server;
use super::rows::Row;
use crate::bench::{Target, files::plan, opens::tree, smbd::make_public};
use crate::client::{DirectoryWatch, Listener, OpenPlan, Tree, Try, random};

pub(super) const ONCE: Try = Try {
    replay: false,
    channel_sequence: 0,
};
pub(super) const READ: AccessMask = AccessMask::READ_DATA;
pub(super) const ALL: AccessMask = AccessMask::FILE_ALL;
/// The contents of a small file.
pub(super) const SMALL: Bytes = Bytes::from_static(&[7; 4096]);

pub(super) struct Scene<'a> {
    pub(super) server: &'a Server<'a>,
    /// The row's share: for the measured client, and for the others.
    pub(super) targets: [Target; 2],
    pub(super) tree: Tree,
    /// The share's directory.
    pub(super) root: PathBuf,
    /// The folder in which the client works.
    pub(super) folder: String,
    pub(super) size: u32,
    /// The steps so far.
    pub(super) done: u32,
    pub(super) file: Option<FileId>,
    pub(super) others: Vec<Tree>,
    pub(super) breaks: Option<UnboundedReceiver<OplockBreakResponse>>,
    pub(super) watches: Vec<DirectoryWatch>,
    pub(super) listeners: Vec<Listener>,
}

impl<'a> Scene<'a> {
    pub(super) async fn new(server: &'a Server<'a>, row: &Row, size: u32) -> anyhow::Result<Self> {
        let (share, root) = server.share(row.share).context("no such share")?;
        let targets = server.targets.clone().map(|target| Target {
            share: share.clone(),
            ..target
        });
        let mut scene = Self {
            server,
            tree: tree(&targets[0]).await?,
            targets,
            root,
            folder: format!("{} {size}", row.name.replace(':', "")),
            size,
            done: 0,
            file: None,
            others: Vec::new(),
            breaks: None,
            watches: Vec::new(),
            listeners: Vec::new(),
        };
        make_public(&scene.on_disk())?;
        (row.prepare)(&mut scene).await?;
        Ok(scene)
    }

    pub(super) async fn end(self) -> anyhow::Result<()> {
        drop(self.watches);
        for tree in self.others.iter().chain([&self.tree]) {
            // Durable handles would outlive a logoff.
            tree.disconnect().await?;
            tree.session.log_off().await?;
        }
        Ok(())
    }

    pub(super) fn on_disk(&self) -> PathBuf {
        self.root.join(&self.folder)
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}\\{name}", self.folder)
    }

    pub(super) fn file(&self) -> anyhow::Result<FileId> {
        self.file.context("the row has opened no file")
    }

    /// Connects a client at another node.
    pub(super) async fn other_client(&mut self) -> anyhow::Result<Tree> {
        let other = tree(&self.targets[1]).await?;
        self.others.push(other.clone());
        Ok(other)
    }

    pub(super) async fn open(
        &self,
        name: &str,
        access: AccessMask,
        disposition: CreateDisposition,
    ) -> anyhow::Result<FileId> {
        open(&self.tree, plan(&self.path(name), access, disposition)).await
    }

    pub(super) async fn open_folder(&self, access: AccessMask) -> anyhow::Result<FileId> {
        let plan = OpenPlan {
            options: CreateOptions::DIRECTORY_FILE,
            ..plan(&self.folder, access, CreateDisposition::Open)
        };
        Ok(self.tree.create(&plan.request(), ONCE).await?.file_id)
    }

    pub(super) async fn close(&self, file: FileId) -> anyhow::Result<()> {
        Ok(self.tree.close(file, ONCE).await.map(drop)?)
    }

    pub(super) async fn set(
        &self,
        file: FileId,
        class: FileClass,
        data: Vec<u8>,
    ) -> anyhow::Result<()> {
        let request = SetInfoRequest::file(class.to_wire(), file, data);
        Ok(self.tree.set_info(&request, ONCE).await?)
    }

    /// Writes a small file as a copy does: its size, its data and its times.
    pub(super) async fn write(&self, name: &str) -> anyhow::Result<()> {
        let file = self.open(name, ALL, CreateDisposition::OverwriteIf).await?;
        let size = SMALL.len() as u64;
        (self.set(file, FileClass::EndOfFile, size.to_le_bytes().to_vec())).await?;
        self.tree.write(file, 0, SMALL, ONCE).await?;
        self.set(file, FileClass::Basic, basic(self.done)).await?;
        self.close(file).await
    }

    pub(super) async fn read(&self, name: &str) -> anyhow::Result<()> {
        let file = self.open(name, READ, CreateDisposition::Open).await?;
        self.tree.read(file, 0, 4096, ONCE).await?;
        self.close(file).await
    }
}

/// FileBasicInformation with a write time that differs by `number`, and the archive attribute.
pub(super) fn basic(number: u32) -> Vec<u8> {
    let written = 133_000_000_000_000_000 + u64::from(number) * 10_000_000;
    [0, 0, written, 0, 0x20].map(u64::to_le_bytes).concat()
}

/// The CREATE of Windows: it asks for a lease, a durable handle, the maximal access and the file id.
pub(super) fn as_windows(tree: &Tree, plan: &mut OpenPlan) -> CreateRequest {
    plan.lease.get_or_insert((Guid(random()), LeaseState::RWH));
    let mut request = plan.durable_request(tree.is_continuously_available());
    request.contexts.extend([
        CreateContextRequest::MaximalAccess(MaximalAccessRequest { timestamp: None }),
        CreateContextRequest::OnDiskId(OnDiskIdRequest),
    ]);
    request
}

pub(super) async fn open(tree: &Tree, mut plan: OpenPlan) -> anyhow::Result<FileId> {
    let request = as_windows(tree, &mut plan);
    Ok(tree.create(&request, ONCE).await?.file_id)
}
