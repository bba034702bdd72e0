//! The requests of each operation.

use smb_proto::{
    Command,
    fsctl::{
        CopychunkChunk, CopychunkRequest, DuplicateExtents, TrimRange, TrimRequest, code,
        offload::{OffloadReadRequest, OffloadReadResponse, OffloadWriteRequest},
    },
    info::{FileLinkInformation, full_ea},
    message::{
        create::CreateRequest,
        flush::FlushRequest,
        query_directory::QueryDirectoryRequest,
        query_info::{InfoType, QueryInfoRequest},
        read::ReadRequest,
        set_info::SetInfoRequest,
    },
};
use smb_server::FileOp;
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, NtStatus, Sid};

use super::{
    scene::{POINT, SIZE, allow, contents, entry},
    table::{Needs, row},
};
use crate::rig::{
    machine::{Machine, body},
    requests::Outcome,
};

const LENGTH: u64 = SIZE as u64;

/// One operation by one client.
pub(super) struct Attempt {
    pub(super) op: FileOp,
    pub(super) client: Machine,
    /// The directory of the file, of the source of a copy, and of a new name.
    pub(super) directories: [&'static str; 3],
    pub(super) access: AccessMask,
    pub(super) options: CreateOptions,
    pub(super) file: FileId,
    pub(super) source: FileId,
    is_open: bool,
}

impl Attempt {
    /// In the directory `d`, with no more rights than the operation needs.
    pub(super) fn new(op: FileOp, client: Machine) -> Self {
        let access = match (op, row(op).needs) {
            (FileOp::Open | FileOp::Create | FileOp::Overwrite, _) => AccessMask::READ_DATA,
            (_, Needs::Handle(rights)) => rights,
            (_, Needs::Acl | Needs::Nothing) => AccessMask::READ_ATTRIBUTES,
        };
        Self {
            op,
            client,
            directories: ["d"; 3],
            access,
            options: CreateOptions::NONE,
            file: FileId::ALL_ONES,
            source: FileId::ALL_ONES,
            is_open: false,
        }
    }

    pub(super) const fn is_create(&self) -> bool {
        matches!(self.op, FileOp::Open | FileOp::Create | FileOp::Overwrite)
    }

    pub(super) const fn has_source(&self) -> bool {
        use FileOp::{Clone, Copy, CopyFile, OffloadWrite};
        matches!(self.op, Copy | CopyFile | Clone | OffloadWrite)
    }

    /// Opens the handles that the operation needs.
    pub(super) async fn prepare(&mut self) -> Outcome<()> {
        if self.has_source() {
            let source = entry(self.directories[1], "source", AccessMask::READ_DATA);
            self.source = self.client.create(&source).await?;
        }
        if !self.is_create() {
            self.create(CreateDisposition::Open).await?;
        }
        Ok(())
    }

    /// Prepares, sends and closes.
    pub(super) async fn run(&mut self) -> Outcome<()> {
        self.prepare().await?;
        let result = self.send().await;
        self.close().await;
        result
    }

    pub(super) async fn close(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.client.close(self.file).await;
        }
    }

    async fn create(&mut self, create_disposition: CreateDisposition) -> Outcome<()> {
        let request = entry(self.directories[0], row(self.op).name, self.access);
        let is_unbuffered = super::IS_UNBUFFERED.try_get().unwrap_or(false);
        (self.options).set(CreateOptions::NO_INTERMEDIATE_BUFFERING, is_unbuffered);
        let request = CreateRequest {
            create_disposition,
            create_options: request.create_options | self.options,
            ..request
        };
        self.file = self.client.create(&request).await?;
        self.is_open = true;
        Ok(())
    }

    /// Sends the operation itself.
    pub(super) async fn send(&mut self) -> Outcome<()> {
        let (file_id, whole) = (self.file, [0, LENGTH].map(u64::to_le_bytes).concat());
        let new_name = format!("{}\\g", self.directories[2]);
        match self.op {
            FileOp::Open => self.create(CreateDisposition::Open).await,
            FileOp::Create => self.create(CreateDisposition::Create).await,
            FileOp::Overwrite => self.create(CreateDisposition::Overwrite).await,
            FileOp::Read => read(&mut self.client, file_id, SIZE).await,
            FileOp::List => ask(&mut self.client, Command::QueryDirectory, list(file_id)).await,
            FileOp::QueryEas => self.query_eas().await,
            FileOp::QueryRanges => self.fsctl(code::QUERY_ALLOCATED_RANGES, &whole).await,
            FileOp::ResumeKey => self.fsctl(code::SRV_REQUEST_RESUME_KEY, &[]).await,
            FileOp::OffloadRead => self.token(file_id).await.map(drop),
            FileOp::Write => self.client.write(file_id, 0, &contents("new")).await,
            FileOp::Zero => self.fsctl(code::SET_ZERO_DATA, &whole).await,
            FileOp::Trim => self.fsctl(code::FILE_LEVEL_TRIM, &trim()).await,
            FileOp::Copy => self.copy(&[(0, SIZE)]).await,
            FileOp::CopyFile => self.copy(&[]).await,
            FileOp::Clone => self.clone_blocks().await,
            FileOp::OffloadWrite => self.offload().await,
            FileOp::SetEndOfFile => self.set(20, 10_u64.to_le_bytes().into()).await,
            FileOp::SetAllocation => self.set(19, 0_u64.to_le_bytes().into()).await,
            FileOp::Flush => {
                let request = body(|out| FlushRequest { file_id }.encode(out));
                ask(&mut self.client, Command::Flush, request).await
            }
            FileOp::SetBasic => {
                self.set(4, [0, 0, 0, 0, 2].map(u64::to_le_bytes).concat())
                    .await
            }
            FileOp::SetEas => self.set(15, eas()).await,
            FileOp::SetSecurity => {
                self.client
                    .set(&allow(file_id, Sid::administrators()))
                    .await
            }
            FileOp::SetSparse => self.fsctl(code::SET_SPARSE, &[1]).await,
            FileOp::SetIntegrity => self.set_integrity().await,
            FileOp::SetReparsePoint => self.fsctl(code::SET_REPARSE_POINT, &POINT).await,
            FileOp::DeleteReparsePoint => {
                let header = [&POINT[..4], &[0; 4]].concat();
                self.fsctl(code::DELETE_REPARSE_POINT, &header).await
            }
            FileOp::Rename => self.set(10, replacing(&new_name)).await,
            FileOp::RenameStream => self.set(10, replacing(":t")).await,
            FileOp::Link => self.set(11, replacing(&new_name)).await,
            FileOp::Delete => self.set(13, vec![1]).await,
            FileOp::CancelDelete => self.set(13, vec![0]).await,
        }
    }

    async fn fsctl(&mut self, code: u32, input: &[u8]) -> Outcome<()> {
        self.client.fsctl(self.file, code, input).await.map(drop)
    }

    async fn set(&mut self, class: u8, buffer: Vec<u8>) -> Outcome<()> {
        (self
            .client
            .set(&SetInfoRequest::file(class, self.file, buffer)))
        .await
    }

    async fn query_eas(&mut self) -> Outcome<()> {
        let request = QueryInfoRequest::new(InfoType::File, 15, 1000, self.file);
        match self.client.query(&request).await {
            Ok(_) | Err(NtStatus::NO_EAS_ON_FILE) => Ok(()),
            Err(status) => Err(status),
        }
    }

    /// Sets what the file has: most file systems cannot change it.
    async fn set_integrity(&mut self) -> Outcome<()> {
        let get = self
            .client
            .fsctl(self.file, code::GET_INTEGRITY_INFORMATION, &[]);
        let input = [&get.await?[..2], &[0; 6]].concat();
        self.fsctl(code::SET_INTEGRITY_INFORMATION, &input).await
    }

    /// Copies chunks, each given by offset and length, to the same place.
    pub(super) async fn copy(&mut self, chunks: &[(u64, u32)]) -> Outcome<()> {
        let key = self
            .client
            .fsctl(self.source, code::SRV_REQUEST_RESUME_KEY, &[]);
        let chunk = |&(offset, length)| CopychunkChunk {
            source_offset: offset,
            target_offset: offset,
            length,
        };
        let request = CopychunkRequest {
            source_key: *key.await?.first_chunk().unwrap(),
            chunks: chunks.iter().map(chunk).collect(),
        };
        (self.fsctl(code::SRV_COPYCHUNK_WRITE, &body(|out| request.encode(out)))).await
    }

    async fn clone_blocks(&mut self) -> Outcome<()> {
        let extents = DuplicateExtents {
            source_file_id: self.source,
            source_file_offset: 0,
            target_file_offset: 0,
            byte_count: LENGTH,
        };
        (self.fsctl(code::DUPLICATE_EXTENTS_TO_FILE, &extents.to_bytes())).await
    }

    async fn token(&mut self, file: FileId) -> Outcome<OffloadReadResponse> {
        let input = OffloadReadRequest {
            size: 32,
            time_to_live_ms: 0,
            file_offset: 0,
            copy_length: LENGTH,
        };
        let output = self
            .client
            .fsctl(file, code::OFFLOAD_READ, &input.to_bytes())
            .await?;
        Ok(OffloadReadResponse::decode(&output).unwrap())
    }

    async fn offload(&mut self) -> Outcome<()> {
        let input = OffloadWriteRequest {
            size: 544,
            file_offset: 0,
            copy_length: LENGTH,
            transfer_offset: 0,
            token: self.token(self.source).await?.token,
        };
        self.fsctl(code::OFFLOAD_WRITE, &input.to_bytes()).await
    }
}

pub(super) async fn ask(client: &mut Machine, command: Command, request: Vec<u8>) -> Outcome<()> {
    match client.ask(command, request).await.0.status() {
        NtStatus::SUCCESS => Ok(()),
        status => Err(status),
    }
}

pub(super) async fn read(client: &mut Machine, file_id: FileId, length: u32) -> Outcome<()> {
    let request = ReadRequest {
        file_id,
        length,
        ..ReadRequest::default()
    };
    ask(client, Command::Read, body(|out| request.encode(out))).await
}

fn list(file_id: FileId) -> Vec<u8> {
    let request = QueryDirectoryRequest {
        information_class: 1,
        flags: Default::default(),
        file_index: 0,
        file_id,
        pattern: "*".to_owned(),
        output_buffer_length: 1 << 16,
    };
    body(|out| request.encode(out))
}

fn trim() -> Vec<u8> {
    let ranges = vec![TrimRange {
        offset: 0,
        length: LENGTH,
    }];
    body(|out| TrimRequest { key: 0, ranges }.encode(out))
}

fn eas() -> Vec<u8> {
    full_ea::encode_list(&[full_ea::FullEa {
        flags: 0,
        name: b"NAME".to_vec(),
        value: b"value".to_vec(),
    }])
}

/// The information of a link or rename that replaces what has the name.
pub(super) fn replacing(name: &str) -> Vec<u8> {
    let info = FileLinkInformation {
        replace_if_exists: true,
        file_name: name.to_owned(),
    };
    body(|out| info.encode(out))
}
