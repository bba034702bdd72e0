//! Gives the PDUs of a connection to the [tracer](crate::trace).

use std::net::SocketAddr;

use super::{Action, Connection};
use crate::pdu::{
    Bind, BindAck, ContextElement, ContextResult, Frame, PacketType, Request, encode, flags,
};
use crate::trace::{TRACER, Tracer};

/// The stub that stands for that of a call which began before the trace: a null context handle.
const EARLIER_STUB: [u8; 20] = [0; 20];

/// The tracer, for one connection.
pub(super) struct Tap(&'static dyn Tracer, (SocketAddr, SocketAddr));

impl Tap {
    pub(super) fn pdu(&self, kind: PacketType, flags: u8, call_id: u32, body: &[u8]) {
        use PacketType::{AlterContextResponse, BindAck, BindNak, Fault, Response, Shutdown};
        let is_answer = matches!(
            kind,
            Response | Fault | BindAck | BindNak | AlterContextResponse | Shutdown
        );
        if let Ok(pdu) = encode(kind, flags, call_id, body, None) {
            self.0.record(self.1, !is_answer, pdu);
        }
    }

    fn frame(&self, frame: &Frame) {
        let header = &frame.header;
        self.pdu(
            header.packet_type,
            header.flags,
            header.call_id,
            frame.body(),
        );
    }

    /// Records one encoded PDU that is not encrypted.
    pub(super) fn bytes(&self, pdu: &[u8]) {
        if let Ok(frame) = Frame::parse(pdu.to_vec()) {
            self.frame(&frame);
        }
    }
}

impl Connection {
    /// None: the connection is not traced. A pipe is part of the trace of its SMB connection.
    pub(super) fn tap(&mut self) -> Option<Tap> {
        let (tracer, ends) = (*TRACER.get()?, self.config.peer.zip(self.config.local)?);
        let trace = tracer.trace_of(ends.0)?;
        if self.config.secondary_address.starts_with('\\') {
            return None;
        }
        let tap = Tap(tracer, ends);
        if self.trace.replace(trace) != Some(trace) && !self.contexts.is_empty() {
            self.trace_earlier_state(&tap);
        }
        Some(tap)
    }

    /// A dissector needs the bind and the request to decode a response.
    fn trace_earlier_state(&self, tap: &Tap) {
        let size = self.config.limits.fragment_bytes;
        for (context_id, bound) in self.contexts.keys().zip(self.contexts.values()) {
            let bind = Bind {
                max_xmit_frag: size,
                max_recv_frag: size,
                assoc_group_id: 0,
                contexts: vec![ContextElement {
                    context_id,
                    abstract_syntax: bound.interface.syntax(),
                    transfer_syntaxes: vec![bound.transfer.id()],
                }],
            };
            let ack = BindAck {
                max_xmit_frag: size,
                max_recv_frag: size,
                assoc_group_id: 0,
                secondary_address: self.config.secondary_address.to_string(),
                results: vec![ContextResult::accepted(bound.transfer.id())],
            };
            tap.pdu(PacketType::Bind, flags::WHOLE, 0, &bind.encode());
            tap.pdu(PacketType::BindAck, flags::WHOLE, 0, &ack.encode());
        }
        for (call_id, call) in self.active.keys().zip(self.active.values()) {
            let request = Request {
                alloc_hint: 0,
                context_id: call.context_id,
                opnum: call.opnum,
                object: None,
                stub: &EARLIER_STUB,
            };
            tap.pdu(
                PacketType::Request,
                flags::WHOLE,
                call_id,
                &request.encode(),
            );
        }
    }

    /// Call it for a request when it is decrypted.
    pub(super) fn trace_received(&mut self, frame: &Frame) {
        if let Some(tap) = self.tap() {
            tap.frame(frame);
        }
    }

    pub(super) fn trace_sent(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Send(pdu) = action
                && let Some(tap) = self.tap()
            {
                tap.bytes(pdu);
            }
        }
    }
}
