//! Requests that give their output or their status, against a directory of this machine.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use persistence_model::Share;
use smb_backend::{Backend, BackendError, FaultyBackend, PosixBackend};
use smb_proto::message::{
    create::{CreateRequest, CreateResponse},
    ioctl::{IOCTL_FLAG_IS_FSCTL, IoctlRequest, IoctlResponse},
    query_directory::QueryDirectoryRequest,
    query_info::{QueryInfoRequest, QueryInfoResponse},
    read::{ReadRequest, ReadResponse},
    set_info::SetInfoRequest,
    write::WriteRequest,
};
use smb_proto::{
    Command,
    info::{DirectoryClass, DirectoryEntry},
};
use smb_server::ServerConfig;
use smb_types::{FileId, NtStatus};

use super::{
    Rig,
    machine::{Machine, body},
    open_to_all,
};

pub type Outcome<T> = Result<T, NtStatus>;

/// All shares in one directory of this machine.
pub fn on_disk(directory: &Path) -> Rig {
    let directory = directory.to_owned();
    let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(open_to_all(PosixBackend::open_root(&directory)?)))
    };
    Rig::over(ServerConfig::default(), Arc::new(backends))
}

/// A rig on a directory whose moved files are found only by a search, however old their opens are.
pub fn on_disk_without_kernel_handles(directory: &Path) -> Rig {
    let directory = directory.to_owned();
    let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        let disk = Arc::new(open_to_all(PosixBackend::open_root(&directory)?));
        Ok(Arc::new(FaultyBackend::new(disk).without_kernel_handles()))
    };
    Rig::over(ServerConfig::default(), Arc::new(backends))
}

impl Machine {
    async fn call(
        &mut self,
        command: Command,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Outcome<Bytes> {
        let (header, message) = self.ask(command, body(encode)).await;
        if header.status() == NtStatus::SUCCESS {
            Ok(message)
        } else {
            Err(header.status())
        }
    }

    pub async fn create(&mut self, request: &CreateRequest) -> Outcome<FileId> {
        Ok(CreateResponse::decode(
            &self
                .call(Command::Create, |out| request.encode(out))
                .await?,
        )
        .unwrap()
        .file_id)
    }

    pub async fn fsctl(
        &mut self,
        file_id: FileId,
        ctl_code: u32,
        input: &[u8],
    ) -> Outcome<Vec<u8>> {
        let request = IoctlRequest {
            ctl_code,
            file_id,
            input: input.to_vec(),
            max_output_response: 1 << 16,
            flags: IOCTL_FLAG_IS_FSCTL,
            ..IoctlRequest::default()
        };
        Ok(
            IoctlResponse::decode(&self.call(Command::Ioctl, |out| request.encode(out)).await?)
                .unwrap()
                .output,
        )
    }

    pub async fn write(&mut self, file_id: FileId, offset: u64, data: &[u8]) -> Outcome<()> {
        let request = WriteRequest {
            file_id,
            offset,
            data: Bytes::copy_from_slice(data),
            ..WriteRequest::default()
        };
        self.call(Command::Write, |out| request.encode(out))
            .await
            .map(drop)
    }

    pub async fn read(&mut self, file_id: FileId) -> Vec<u8> {
        let request = ReadRequest {
            file_id,
            length: 1 << 16,
            ..ReadRequest::default()
        };
        ReadResponse::decode(
            &self
                .call(Command::Read, |out| request.encode(out))
                .await
                .unwrap(),
        )
        .unwrap()
        .data
        .to_vec()
    }

    pub async fn query(&mut self, request: &QueryInfoRequest) -> Outcome<Vec<u8>> {
        Ok(QueryInfoResponse::decode(
            &self
                .call(Command::QueryInfo, |out| request.encode(out))
                .await?,
        )
        .unwrap()
        .output
        .to_vec())
    }

    pub async fn set(&mut self, request: &SetInfoRequest) -> Outcome<()> {
        self.call(Command::SetInfo, |out| request.encode(out))
            .await
            .map(drop)
    }

    /// Without the dots.
    pub async fn list(&mut self, file_id: FileId) -> Vec<DirectoryEntry> {
        self.find(file_id, "*").await.split_off(2)
    }

    /// The entries that match a pattern.
    pub async fn find(&mut self, file_id: FileId, pattern: &str) -> Vec<DirectoryEntry> {
        let request = QueryDirectoryRequest {
            information_class: 60,
            flags: Default::default(),
            file_index: 0,
            file_id,
            pattern: pattern.to_owned(),
            output_buffer_length: 1 << 16,
        };
        let answer = QueryInfoResponse::decode(
            &self
                .call(Command::QueryDirectory, |out| request.encode(out))
                .await
                .unwrap(),
        )
        .unwrap();
        DirectoryEntry::decode_list(DirectoryClass::from_wire(60).unwrap(), &answer.output).unwrap()
    }
}
