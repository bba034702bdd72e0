//! A connected share: each request once, each answer as it comes. No retries here.

use bytes::Bytes;
use smb_proto::Command;
use smb_proto::context::{CreateContextResponse, DurableResponseV2, LeaseContext};
use smb_proto::info::{DirectoryClass, DirectoryEntry, FileClass, FileStandardInformation};
use smb_proto::message::close::{CloseRequest, CloseResponse};
use smb_proto::message::create::{CreateRequest, CreateResponse};
use smb_proto::message::flush::FlushRequest;
use smb_proto::message::ioctl::{IOCTL_FLAG_IS_FSCTL, IoctlRequest, IoctlResponse};
use smb_proto::message::lock::{LockElement, LockRequest};
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreak, OplockBreakRequest};
use smb_proto::message::query_directory::{
    QueryDirectoryFlags, QueryDirectoryRequest, QueryDirectoryResponse,
};
use smb_proto::message::query_info::{InfoType, QueryInfoRequest, QueryInfoResponse};
use smb_proto::message::read::{ReadFlags, ReadRequest, ReadResponse};
use smb_proto::message::set_info::SetInfoRequest;
use smb_proto::message::tree_connect::{
    ShareCapabilities, ShareFlags, TreeConnectRequest, TreeConnectResponse,
};
use smb_proto::message::tree_disconnect::TreeDisconnectRequest;
use smb_proto::message::write::{WriteFlags, WriteRequest, WriteResponse};
use smb_proto::security::{SecurityDescriptor, SecurityInformation};
use smb_types::{FileId, NtStatus};

use super::connection::{Call, Reply};
use super::error::ClientError;
use super::session::Session;

/// Room for one part of a listing.
const LISTING_BYTES: u32 = 1 << 16;

/// What a request says about earlier tries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Try {
    /// It was sent before, and what became of it is unknown.
    pub replay: bool,
    /// ChannelSequence.
    pub channel_sequence: u16,
}

/// A connected share.
#[derive(Clone, Debug)]
pub struct Tree {
    /// Its session.
    pub session: Session,
    /// TreeId.
    pub tree_id: u32,
    /// What the share says of itself.
    pub response: TreeConnectResponse,
}

impl Tree {
    /// TREE_CONNECT to `\\server\share`.
    pub async fn connect(
        session: &Session,
        server: &str,
        share: &str,
    ) -> Result<Self, ClientError> {
        let request = TreeConnectRequest {
            path: format!("\\\\{server}\\{share}"),
            ..TreeConnectRequest::default()
        };
        let reply = session
            .connection
            .call(Command::TreeConnect, Call::default(), |out| {
                request.encode(out)
            })
            .await?;
        let reply = reply.succeeded("TREE_CONNECT")?;
        let response = TreeConnectResponse::decode(&reply.message)?;
        Ok(Self {
            session: session.clone(),
            tree_id: reply.header.tree_id(),
            response,
        })
    }

    /// Tells whether the share is continuously available.
    #[must_use]
    pub fn is_continuously_available(&self) -> bool {
        self.response
            .capabilities
            .contains(ShareCapabilities::CONTINUOUS_AVAILABILITY)
    }

    /// Tells whether a Windows client would register with the witness: both bits, not one.
    #[must_use]
    pub fn wants_witness(&self) -> bool {
        self.is_continuously_available()
            && self
                .response
                .capabilities
                .contains(ShareCapabilities::CLUSTER)
    }

    fn call(&self, again: Try, payload_bytes: usize) -> Call {
        Call {
            tree_id: self.tree_id,
            replay: again.replay,
            channel_sequence: again.channel_sequence,
            payload_bytes,
            encrypt: self.response.share_flags.contains(ShareFlags::ENCRYPT_DATA),
            ..Call::default()
        }
    }

    pub(super) async fn ask(
        &self,
        command: Command,
        again: Try,
        payload_bytes: usize,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Reply, ClientError> {
        self.session
            .connection
            .call(command, self.call(again, payload_bytes), body)
            .await
    }

    /// CREATE.
    pub async fn create(
        &self,
        request: &CreateRequest,
        again: Try,
    ) -> Result<CreateResponse, ClientError> {
        let reply = self
            .ask(Command::Create, again, 0, |out| request.encode(out))
            .await?
            .succeeded("CREATE")?;
        Ok(CreateResponse::decode(&reply.message)?)
    }

    /// CLOSE.
    pub async fn close(&self, file_id: FileId, again: Try) -> Result<CloseResponse, ClientError> {
        let request = CloseRequest { flags: 0, file_id };
        let reply = self
            .ask(Command::Close, again, 0, |out| request.encode(out))
            .await?
            .succeeded("CLOSE")?;
        Ok(CloseResponse::decode(&reply.message)?)
    }

    /// WRITE; the server must take all of it.
    pub async fn write(
        &self,
        file_id: FileId,
        offset: u64,
        data: Bytes,
        again: Try,
    ) -> Result<(), ClientError> {
        (self.write_with(WriteFlags::default(), file_id, offset, data, again)).await
    }

    /// WRITE with SMB2_WRITEFLAG_WRITE_THROUGH.
    pub async fn write_through(
        &self,
        file_id: FileId,
        offset: u64,
        data: Bytes,
        again: Try,
    ) -> Result<(), ClientError> {
        (self.write_with(WriteFlags::WRITE_THROUGH, file_id, offset, data, again)).await
    }

    async fn write_with(
        &self,
        flags: WriteFlags,
        file_id: FileId,
        offset: u64,
        data: Bytes,
        again: Try,
    ) -> Result<(), ClientError> {
        let length = data.len();
        let request = WriteRequest {
            flags,
            offset,
            file_id,
            data,
            ..WriteRequest::default()
        };
        let reply = self
            .ask(Command::Write, again, length, |out| request.encode(out))
            .await?
            .succeeded("WRITE")?;
        let written = WriteResponse::decode(&reply.message)?.count;
        if usize::try_from(written) == Ok(length) {
            Ok(())
        } else {
            Err(ClientError::Protocol("short WRITE"))
        }
    }

    /// READ; empty at the end of the file.
    pub async fn read(
        &self,
        file_id: FileId,
        offset: u64,
        length: u32,
        again: Try,
    ) -> Result<Bytes, ClientError> {
        let mut flags = ReadFlags::NONE;
        flags.set(
            ReadFlags::REQUEST_COMPRESSED,
            self.session.connection.compresses(),
        );
        let request = ReadRequest {
            flags,
            length,
            offset,
            file_id,
            padding: 80,
            ..ReadRequest::default()
        };
        let reply = self
            .ask(
                Command::Read,
                again,
                usize::try_from(length).unwrap_or(0),
                |out| request.encode(out),
            )
            .await?;
        if reply.status() == NtStatus::END_OF_FILE {
            return Ok(Bytes::new());
        }
        Ok(ReadResponse::decode(&reply.succeeded("READ")?.message)?.data)
    }

    /// LOCK or unlock; `sequence` is (index, number), index 0 takes no part in replay detection.
    pub async fn lock(
        &self,
        file_id: FileId,
        locks: &[LockElement],
        sequence: (u32, u8),
        again: Try,
    ) -> Result<(), ClientError> {
        let request = LockRequest {
            lock_sequence_index: sequence.0,
            lock_sequence_number: sequence.1,
            file_id,
            locks: locks.to_vec(),
        };
        self.ask(Command::Lock, again, 0, |out| request.encode(out))
            .await?
            .succeeded("LOCK")
            .map(drop)
    }

    /// FLUSH.
    pub async fn flush(&self, file_id: FileId, again: Try) -> Result<(), ClientError> {
        let request = FlushRequest { file_id };
        self.ask(Command::Flush, again, 0, |out| request.encode(out))
            .await?
            .succeeded("FLUSH")
            .map(drop)
    }

    /// An FSCTL; gives its output.
    pub async fn fsctl(
        &self,
        file_id: FileId,
        ctl_code: u32,
        input: &[u8],
        again: Try,
    ) -> Result<Vec<u8>, ClientError> {
        let request = IoctlRequest {
            ctl_code,
            file_id,
            input: input.to_vec(),
            max_output_response: 1 << 16,
            flags: IOCTL_FLAG_IS_FSCTL,
            ..IoctlRequest::default()
        };
        let reply = self
            .ask(Command::Ioctl, again, 0, |out| request.encode(out))
            .await?
            .succeeded("IOCTL")?;
        Ok(IoctlResponse::decode(&reply.message)?.output)
    }

    /// QUERY_INFO of the class with sizes and the delete-pending mark.
    pub async fn query_standard(
        &self,
        file_id: FileId,
        again: Try,
    ) -> Result<FileStandardInformation, ClientError> {
        let output = self
            .query_info(
                file_id,
                InfoType::File,
                FileClass::Standard.to_wire(),
                24,
                again,
            )
            .await?;
        Ok(FileStandardInformation::decode(&output)?)
    }

    /// QUERY_INFO of any class.
    pub async fn query_info(
        &self,
        file_id: FileId,
        info_type: InfoType,
        class: u8,
        output_bytes: u32,
        again: Try,
    ) -> Result<Vec<u8>, ClientError> {
        let request = QueryInfoRequest::new(info_type, class, output_bytes, file_id);
        let reply = self
            .ask(Command::QueryInfo, again, 0, |out| request.encode(out))
            .await?
            .succeeded("QUERY_INFO")?;
        Ok(QueryInfoResponse::decode(&reply.message)?.output)
    }

    /// QUERY_INFO of the parts of a security descriptor.
    pub async fn query_security(
        &self,
        file_id: FileId,
        parts: SecurityInformation,
    ) -> Result<SecurityDescriptor, ClientError> {
        let request = QueryInfoRequest {
            additional_information: parts.0,
            ..QueryInfoRequest::new(InfoType::Security, 0, 1 << 16, file_id)
        };
        let reply = self
            .ask(Command::QueryInfo, Try::default(), 0, |out| {
                request.encode(out)
            })
            .await?
            .succeeded("QUERY_INFO")?;
        Ok(SecurityDescriptor::decode(
            &QueryInfoResponse::decode(&reply.message)?.output,
        )?)
    }

    /// Lists an open directory from its start.
    pub async fn list(
        &self,
        directory: FileId,
        class: DirectoryClass,
        pattern: &str,
    ) -> Result<Vec<DirectoryEntry>, ClientError> {
        self.list_in_sequence(directory, class, pattern, 0).await
    }

    /// As [`Self::list`], for a session whose ChannelSequence has advanced.
    // MS-SMB2 3.2.4.1
    pub async fn list_in_sequence(
        &self,
        directory: FileId,
        class: DirectoryClass,
        pattern: &str,
        channel_sequence: u16,
    ) -> Result<Vec<DirectoryEntry>, ClientError> {
        let first_try = Try {
            replay: false,
            channel_sequence,
        };
        let mut entries = Vec::new();
        loop {
            let request = QueryDirectoryRequest {
                information_class: class.to_wire(),
                flags: if entries.is_empty() {
                    QueryDirectoryFlags::RESTART_SCANS
                } else {
                    QueryDirectoryFlags::default()
                },
                file_id: directory,
                pattern: pattern.to_owned(),
                output_buffer_length: LISTING_BYTES,
                ..QueryDirectoryRequest::default()
            };
            let more = self.query_directory(&request, first_try).await?;
            if more.is_empty() {
                return Ok(entries);
            }
            entries.extend(more);
        }
    }

    /// One QUERY_DIRECTORY. No entry: the listing has ended.
    pub async fn query_directory(
        &self,
        request: &QueryDirectoryRequest,
        again: Try,
    ) -> Result<Vec<DirectoryEntry>, ClientError> {
        let class = DirectoryClass::from_wire(request.information_class);
        let class = class.ok_or(ClientError::Protocol("an unknown class of entries"))?;
        let payload = usize::try_from(request.output_buffer_length).unwrap_or(0);
        let reply = self
            .ask(Command::QueryDirectory, again, payload, |out| {
                request.encode(out)
            })
            .await?;
        if matches!(
            reply.status(),
            NtStatus::NO_MORE_FILES | NtStatus::NO_SUCH_FILE
        ) {
            return Ok(Vec::new());
        }
        let message = reply.succeeded("QUERY_DIRECTORY")?.message;
        let output = QueryDirectoryResponse::decode(&message)?.output;
        Ok(DirectoryEntry::decode_list(class, &output)?)
    }

    /// SET_INFO of a file class.
    pub async fn set_info(&self, request: &SetInfoRequest, again: Try) -> Result<(), ClientError> {
        self.ask(Command::SetInfo, again, request.buffer.len(), |out| {
            request.encode(out)
        })
        .await?
        .succeeded("SET_INFO")
        .map(drop)
    }

    /// Acknowledges a lease break.
    pub async fn acknowledge_lease(&self, ack: LeaseBreakAck) -> Result<(), ClientError> {
        let request = OplockBreakRequest::Lease(ack);
        self.ask(Command::OplockBreak, Try::default(), 0, |out| {
            request.encode(out)
        })
        .await?
        .succeeded("OPLOCK_BREAK")
        .map(drop)
    }

    /// Acknowledges an oplock break.
    pub async fn acknowledge_oplock(&self, ack: OplockBreak) -> Result<(), ClientError> {
        let request = OplockBreakRequest::Oplock(ack);
        self.ask(Command::OplockBreak, Try::default(), 0, |out| {
            request.encode(out)
        })
        .await?
        .succeeded("OPLOCK_BREAK")
        .map(drop)
    }

    /// TREE_DISCONNECT.
    pub async fn disconnect(&self) -> Result<(), ClientError> {
        let request = TreeDisconnectRequest;
        let reply = self
            .ask(Command::TreeDisconnect, Try::default(), 0, |out| {
                request.encode(out)
            })
            .await?;
        reply.succeeded("TREE_DISCONNECT").map(drop)
    }
}

/// The durable grant in a CREATE response.
#[must_use]
pub fn durable_grant(response: &CreateResponse) -> Option<DurableResponseV2> {
    response.contexts.iter().find_map(|c| match c {
        CreateContextResponse::DurableV2(d) => Some(*d),
        _ => None,
    })
}

/// The lease in a CREATE response.
#[must_use]
pub fn lease_grant(response: &CreateResponse) -> Option<LeaseContext> {
    response.contexts.iter().find_map(|c| match c {
        CreateContextResponse::Lease(l) => Some(*l),
        _ => None,
    })
}
