//! Several requests in one message (MS-SMB2 3.2.4.1.4).

use bytes::Bytes;
use smb_auth::{Role, sealing::TRANSFORM_HEADER_LENGTH};
use smb_proto::frame::{self, PREFIX_SIZE};
use smb_proto::header::{HEADER_SIZE, HeaderFlags};
use smb_proto::{Command, Header};
use tokio::sync::oneshot;

use super::{CREDITS_WANTED, Connection, Pending, Reply, Sealing};
use crate::error::ClientError;

impl Sealing {
    /// Encrypts a frame that has room for its prefix and the transform header.
    pub(super) fn encrypt(&self, frame: &mut [u8], session_id: u64) -> Result<(), ClientError> {
        let nonce = self
            .nonces
            .draw()
            .map_err(|_| ClientError::Protocol("nonces are used up"))?;
        self.outgoing
            .encrypt(&mut frame[PREFIX_SIZE..], session_id, nonce)
            .map_err(|_| ClientError::Protocol("message is too long to encrypt"))
    }
}

impl Connection {
    /// Sends requests, given as their commands and bodies, as one message; those behind the first
    /// are related to it. Waits for all answers, whatever their status.
    pub async fn call_compound(
        &self,
        tree_id: u32,
        elements: Vec<(Command, Vec<u8>)>,
    ) -> Result<Vec<Reply>, ClientError> {
        let with_header = |(index, (command, body))| {
            let mut header = Header::request(command, 0);
            header.set_tree_id(tree_id);
            header.flags.set(HeaderFlags::RELATED_OPERATIONS, index > 0);
            (header, body)
        };
        let elements = elements.into_iter().enumerate().map(with_header).collect();
        let mut replies = Vec::new();
        for (id, receiver) in self.send_compound(elements).await? {
            replies.push(self.wait(id, receiver).await?);
        }
        Ok(replies)
    }

    /// Sends requests as one message, with this connection's session and message ids. Gives
    /// the id of each, and the receiver of its final answer.
    pub async fn send_compound(
        &self,
        elements: Vec<(Header, Vec<u8>)>,
    ) -> Result<Vec<(u64, oneshot::Receiver<Reply>)>, ClientError> {
        let security = (self.inner.security.get())
            .ok_or(ClientError::Protocol("a compound without a session"))?;
        let too_long = || ClientError::Protocol("message is too long");
        let (mut message, mut waiting) = (vec![0; PREFIX_SIZE], Vec::new());
        let sealing = security.sealing.as_ref().filter(|_| security.encrypt_all);
        if sealing.is_some() {
            message.extend([0; TRANSFORM_HEADER_LENGTH]);
        }
        let last = elements.len().saturating_sub(1);
        for (index, (mut header, body)) in elements.into_iter().enumerate() {
            // A CANCEL has the id of its request, and gets no answer.
            if header.command != Command::Cancel {
                header.credit_charge = header.credit_charge.max(1);
                header.message_id = self.acquire(header.credit_charge).await?;
                let (answer, receiver) = oneshot::channel();
                let pending = Pending {
                    answer,
                    sent: Bytes::new(),
                    async_id: None,
                };
                self.table().pending.insert(header.message_id, pending);
                waiting.push((header.message_id, receiver));
            }
            (header.credits, header.session_id) = (CREDITS_WANTED, security.session_id);
            (header.next_command, header.signature) = (0, [0; 16]);
            header.flags.set(HeaderFlags::SIGNED, sealing.is_none());
            let mut length = HEADER_SIZE + body.len();
            if index != last {
                length = length.next_multiple_of(8);
                header.next_command = u32::try_from(length).map_err(|_| too_long())?;
            }
            let start = message.len();
            header.encode(&mut message);
            message.extend_from_slice(&body);
            message.resize(start + length, 0);
            if sealing.is_none() {
                security.signing.sign(&mut message[start..], Role::Client);
            }
        }
        if let Some(sealing) = sealing {
            sealing.encrypt(&mut message, security.session_id)?;
        }
        let prefix = frame::prefix(message.len() - PREFIX_SIZE).ok_or_else(too_long)?;
        message[..PREFIX_SIZE].copy_from_slice(&prefix);
        self.send(&message).await?;
        Ok(waiting)
    }
}
