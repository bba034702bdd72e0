//! Replaces the ids that the recorded server has chosen by those of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use dcerpc_rs::pdu::{Bind, HEADER_BYTES, PacketType};
use dcerpc_rs::{SyntaxId, TransferSyntax, Uuid};
use smb_proto::context::CreateContextRequest as Context;
use smb_proto::frame::Element;
use smb_proto::fsctl::code;
use smb_proto::message::create::CreateResponse;
use smb_proto::{Command, HEADER_SIZE};
use smb_types::{FileId, NtStatus};

use super::answer::{data, field, pdu};
use crate::client::Reply;

/// A FileId, the UUID of an RPC handle, or a part of a resume key.
type Id = [u8; 16];

const UNKNOWN_HANDLE: &str = "requests through handles that the replay has not opened";
const PROTECTED_RPC: &str = "requests on pipes with RPC authentication, or without their data";
/// The association group in a bind and in its answer.
const GROUP: std::ops::Range<usize> = 20..24;

#[derive(Default)]
pub(super) struct Ids {
    /// By the recorded session, too: two nodes may choose the same FileId for pipes.
    files: BTreeMap<(u64, Id), Id>,
    /// By the persistent half, for reconnects.
    durable: BTreeMap<u64, FileId>,
    /// Ids that are searched for in the input of FSCTLs and of RPC calls.
    embedded: BTreeMap<Id, Id>,
    resume_keys: BTreeMap<[u8; 24], [u8; 24]>,
    groups: BTreeMap<Vec<u8>, Vec<u8>>,
    protected_pipes: BTreeSet<(u64, Id)>,
    /// The presentation contexts of the calls on each pipe.
    contexts: BTreeMap<(u64, Id), BTreeSet<u16>>,
}

fn id_at(bytes: &[u8], at: usize) -> Option<Id> {
    bytes.get(at..)?.first_chunk().copied()
}

/// The offset of the FileId in the body of a request.
fn file_id_offset(request: &Element) -> Option<usize> {
    match request.header.command {
        Command::Close
        | Command::Flush
        | Command::Lock
        | Command::Ioctl
        | Command::QueryDirectory
        | Command::ChangeNotify => Some(8),
        Command::OplockBreak if request.bytes.get(HEADER_SIZE) == Some(&24) => Some(8),
        Command::Read | Command::Write | Command::SetInfo => Some(16),
        Command::QueryInfo => Some(24),
        _ => None,
    }
}

impl Ids {
    /// Call it for each message before the replay.
    pub(super) fn survey(&mut self, request: &Element) -> Option<()> {
        let call =
            pdu(&request.header, &request.bytes).filter(|it| it[2] == PacketType::Request as u8)?;
        let pipe = id_at(&request.bytes, HEADER_SIZE + file_id_offset(request)?)?;
        let used = self
            .contexts
            .entry((request.header.session_id, pipe))
            .or_default();
        used.insert(u16::from_le_bytes([call[20], call[21]]));
        Some(())
    }

    /// Leaves in a bind only the transfer syntax that the recorded server has chosen.
    fn narrow_bind(&self, pipe: (u64, Id), pdu: &mut [u8]) -> Option<()> {
        let used = self
            .contexts
            .get(&pipe)
            .filter(|_| pdu[2] == PacketType::Bind as u8)?;
        let mut bind = Bind::decode(&pdu[HEADER_BYTES..]).ok()?;
        let unused = bind
            .contexts
            .iter_mut()
            .filter(|it| !used.contains(&it.context_id));
        for syntax in unused.flat_map(|it| &mut it.transfer_syntaxes) {
            if TransferSyntax::from_id(syntax).is_some() {
                *syntax = SyntaxId::new(Uuid::nil(), 0, 0);
            }
        }
        let body = bind.encode();
        pdu[HEADER_BYTES..]
            .get_mut(..body.len())?
            .copy_from_slice(&body);
        Some(())
    }

    /// The body of a request for the cluster, or the reason to skip it.
    pub(super) fn translate(
        &mut self,
        request: &Element,
        is_pipe: bool,
    ) -> Result<Vec<u8>, &'static str> {
        let (header, mut bytes) = (&request.header, request.bytes.to_vec());
        if let Some(mut create) = super::scene::create_request(request) {
            for context in &mut create.contexts {
                let id = match context {
                    Context::DurableReconnect(it) => &mut it.file_id,
                    Context::DurableReconnectV2(it) => &mut it.file_id,
                    _ => continue,
                };
                *id = *self.durable.get(&id.persistent).ok_or(UNKNOWN_HANDLE)?;
            }
            // The client's own layout stays wherever nothing has to change.
            if smb_proto::message::create::CreateRequest::decode(&bytes).as_ref() != Ok(&create) {
                bytes.truncate(HEADER_SIZE);
                create.encode(&mut bytes);
            }
        }
        let code = field(&bytes, 4).filter(|_| header.command == Command::Ioctl);
        match code {
            Some(code::VALIDATE_NEGOTIATE_INFO) => {
                return Err("validations of the recorded NEGOTIATE");
            }
            Some(code::OFFLOAD_WRITE) => {
                return Err("ODX writes, whose tokens belong to the recorded server");
            }
            _ => {}
        }
        let is_rpc =
            is_pipe && (header.command == Command::Write || code == Some(code::PIPE_TRANSCEIVE));
        if let Some(at) = file_id_offset(request).map(|at| HEADER_SIZE + at)
            && let Some(id) =
                id_at(&bytes, at).filter(|id| *id != [0xFF; 16] && !header.is_related())
        {
            let key = (header.session_id, id);
            if is_rpc && pdu(header, &bytes).is_none_or(|pdu| pdu[10..12] != [0, 0]) {
                self.protected_pipes.insert(key);
            }
            if header.command != Command::Close && self.protected_pipes.contains(&key) {
                return Err(PROTECTED_RPC);
            }
            if let Some(input) = data(header, &bytes).filter(|_| is_rpc) {
                self.narrow_bind(key, &mut bytes[input]);
            }
            bytes[at..at + 16].copy_from_slice(self.files.get(&key).ok_or(UNKNOWN_HANDLE)?);
        }
        if let Some(input) = data(header, &bytes).filter(|_| is_rpc || code.is_some()) {
            self.translate_input(&mut bytes[input], header.session_id, code);
        }
        Ok(bytes.split_off(HEADER_SIZE))
    }

    fn translate_input(&self, input: &mut [u8], session: u64, code: Option<u32>) {
        match code {
            Some(code::SRV_COPYCHUNK | code::SRV_COPYCHUNK_WRITE) => {
                if let Some(key) = input.first_chunk_mut() {
                    *key = *self.resume_keys.get(key).unwrap_or(key);
                }
            }
            Some(code::DUPLICATE_EXTENTS_TO_FILE | code::DUPLICATE_EXTENTS_TO_FILE_EX) => {
                let at = if code == Some(code::DUPLICATE_EXTENTS_TO_FILE) {
                    0
                } else {
                    8
                };
                if let Some(own) = id_at(input, at).and_then(|id| self.files.get(&(session, id))) {
                    input[at..at + 16].copy_from_slice(own);
                }
            }
            Some(code::PIPE_TRANSCEIVE) | None
                if input.get(2) == Some(&(PacketType::Bind as u8)) =>
            {
                if let Some(group) = input.get_mut(GROUP) {
                    let own = self.groups.get(&*group).map_or(&[0; 4][..], Vec::as_slice);
                    group.copy_from_slice(own);
                }
            }
            Some(code::PIPE_TRANSCEIVE) | None => {
                for at in (24..input.len()).step_by(4) {
                    if let Some(own) = id_at(input, at).and_then(|id| self.embedded.get(&id)) {
                        input[at..at + 16].copy_from_slice(own);
                    }
                }
            }
            Some(_) => {}
        }
    }

    /// Learns from two successful answers to one request.
    pub(super) fn learn(&mut self, recorded: &Element, own: &Reply) -> Option<()> {
        let (header, theirs, ours) = (&recorded.header, &recorded.bytes, &own.message);
        if [header.status(), own.status()] != [NtStatus::SUCCESS; 2] {
            return None;
        }
        if header.command == Command::Create {
            let id = |bytes| id_at(bytes, HEADER_SIZE + 64);
            self.protected_pipes
                .remove(&(header.session_id, id(theirs)?));
            self.files
                .insert((header.session_id, id(theirs)?), id(ours)?);
            let id = |bytes| Some(CreateResponse::decode(bytes).ok()?.file_id);
            self.durable.insert(id(theirs)?.persistent, id(ours)?);
        } else if header.command == Command::Ioctl
            && field(theirs, 4) == Some(code::SRV_REQUEST_RESUME_KEY)
        {
            let key = |bytes: &[u8]| bytes[data(header, bytes)?].first_chunk().copied();
            self.resume_keys.insert(key(theirs)?, key(ours)?);
        }
        let (theirs, ours) = (pdu(header, theirs)?, pdu(header, ours)?);
        if theirs[2] == PacketType::BindAck as u8 {
            self.groups
                .insert(theirs[GROUP].to_vec(), ours[GROUP].to_vec());
            return Some(());
        }
        // A call that gives a handle or an id has it just before its result. No other field there
        // has so few zeros.
        let last = |pdu: &[u8]| id_at(&pdu[24..], pdu.len().checked_sub(44)?);
        let id = last(theirs).filter(|id| id.iter().filter(|byte| **byte == 0).count() < 8)?;
        self.embedded.insert(id, last(ours)?);
        Some(())
    }
}
