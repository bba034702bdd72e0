//! A client machine that takes whatever it is told, in any order: answers to compounds, interim
//! answers, lease breaks.

use std::collections::BTreeMap;

use smb_proto::{
    Command, Header, HeaderFlags,
    context::{CreateContextRequest, LeaseContext, LeaseV2},
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse, OPLOCK_LEVEL_LEASE},
        oplock_break::{
            LeaseBreakAck, LeaseBreakNotification, OplockBreakRequest, OplockBreakResponse,
        },
    },
};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, FileId, Guid, LeaseState, NtStatus, ShareAccess,
};

use super::{Answer, Client, Rig, linux};

/// A client machine that keeps what it is told until a test asks for it.
pub struct Machine {
    pub client: Client,
    /// Final answers, with the number of the frame that brought them.
    answers: BTreeMap<u64, (usize, Answer)>,
    /// Message ids of interim answers.
    pub pending: Vec<u64>,
    pub breaks: Vec<LeaseBreakNotification>,
    /// Requests whose first answer, interim or final, has granted no credits.
    pub without_credits: usize,
    frames: usize,
}

impl Machine {
    /// Of this number, on which alice uses a share.
    pub async fn new(rig: &Rig, number: u8, share: &str) -> Self {
        Self::over(rig.connect_as(Guid([number; 16]), share).await)
    }

    pub fn over(client: Client) -> Self {
        Self {
            client,
            answers: BTreeMap::new(),
            pending: Vec::new(),
            breaks: Vec::new(),
            without_credits: 0,
            frames: 0,
        }
    }

    pub async fn listen(&mut self) {
        let frame = self
            .client
            .receive_raw()
            .await
            .expect("the connection stays");
        self.frames += 1;
        for element in smb_proto::frame::split(&frame).unwrap() {
            let header = element.header;
            let is_first =
                header.message_id != u64::MAX && !self.pending.contains(&header.message_id);
            self.without_credits += usize::from(is_first && header.credits == 0);
            if header.message_id == u64::MAX {
                let OplockBreakResponse::LeaseNotification(notice) =
                    OplockBreakResponse::decode(&element.bytes).unwrap()
                else {
                    panic!("a lease break")
                };
                self.breaks.push(notice);
            } else if header.status() == NtStatus::PENDING {
                self.pending.push(header.message_id);
            } else {
                let answer = (self.frames, (header.clone(), element.bytes));
                self.answers.insert(header.message_id, answer);
            }
        }
    }

    /// Sends requests as one compound; those behind the first are related to it. Gives their
    /// message ids.
    pub async fn send(&mut self, elements: Vec<linux::Element>) -> Vec<u64> {
        let (mut message, mut ids) = (Vec::new(), Vec::new());
        let last = elements.len() - 1;
        for (index, (command, body)) in elements.into_iter().enumerate() {
            let mut header: Header = self.client.header(command);
            ids.push(header.message_id);
            if index > 0 {
                header.flags |= HeaderFlags::RELATED_OPERATIONS;
            }
            let mut length = smb_proto::HEADER_SIZE + body.len();
            if index != last {
                length = length.next_multiple_of(8);
                header.next_command = u32::try_from(length).unwrap();
            }
            message.extend(self.client.encode(header, |out| {
                out.extend(&body);
                out.resize(length, 0);
            }));
        }
        self.client.send_raw(&message).await;
        ids
    }

    /// The final answer to a request, and the frame that brought it.
    pub async fn answer(&mut self, id: u64) -> (usize, Answer) {
        while !self.answers.contains_key(&id) {
            self.listen().await;
        }
        self.answers.remove(&id).unwrap()
    }

    /// The answers to a compound that was not answered in parts.
    pub async fn statuses(&mut self, ids: &[u64]) -> Vec<NtStatus> {
        let mut frames = Vec::new();
        let mut statuses = Vec::new();
        for id in ids {
            let (frame, (header, _)) = self.answer(*id).await;
            frames.push(frame);
            statuses.push(header.status());
        }
        frames.dedup();
        assert_eq!(
            frames.len(),
            1,
            "one message is answered by one: {statuses:?}"
        );
        statuses
    }

    pub async fn ask(&mut self, command: Command, body: Vec<u8>) -> Answer {
        let ids = self.send(vec![(command, body)]).await;
        self.answer(ids[0]).await.1
    }

    pub async fn open(&mut self, request: &CreateRequest) -> FileId {
        let (header, message) = self
            .ask(Command::Create, body(|out| request.encode(out)))
            .await;
        assert_eq!(
            header.status(),
            NtStatus::SUCCESS,
            "CREATE {}",
            request.name
        );
        CreateResponse::decode(&message).unwrap().file_id
    }

    pub async fn close(&mut self, file_id: FileId) {
        let (header, _) = self.ask(Command::Close, close(file_id)).await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
    }

    pub async fn next_break(&mut self) -> LeaseBreakNotification {
        while self.breaks.is_empty() {
            self.listen().await;
        }
        self.breaks.remove(0)
    }

    pub async fn acknowledge(&mut self, notice: &LeaseBreakNotification) {
        let ack = OplockBreakRequest::Lease(LeaseBreakAck {
            flags: 0,
            lease_key: notice.lease_key,
            state: notice.new_state,
        });
        let (header, _) = self
            .ask(Command::OplockBreak, body(|out| ack.encode(out)))
            .await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
    }
}

pub fn body(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

pub fn close(file_id: FileId) -> Vec<u8> {
    body(|out| CloseRequest { flags: 0, file_id }.encode(out))
}

/// What `cat` and `echo` leave open for a while: a handle with a lease, kept in case.
pub fn kept(name: &str, key: u8) -> CreateRequest {
    let lease = LeaseContext {
        key: Guid([key; 16]),
        state: LeaseState::RWH,
        v2: Some(LeaseV2::default()),
        ..LeaseContext::default()
    };
    CreateRequest {
        requested_oplock_level: OPLOCK_LEVEL_LEASE,
        contexts: vec![CreateContextRequest::Lease(lease)],
        ..plain(name)
    }
}

pub fn plain(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::READ_DATA
            | AccessMask::WRITE_DATA
            | AccessMask::READ_ATTRIBUTES,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::OpenIf,
        name: name.to_owned(),
        ..CreateRequest::default()
    }
}

pub fn existing(name: &str) -> CreateRequest {
    CreateRequest {
        create_disposition: CreateDisposition::Open,
        ..plain(name)
    }
}

pub fn folder(request: CreateRequest) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        desired_access: AccessMask::READ_DATA | AccessMask::READ_ATTRIBUTES,
        ..request
    }
}
