//! The steps of Windows Server 2016's witness client, PDU by PDU. They are those of the capture
//! that Microsoft publishes for MS-VSOD 3.2, example 1.

use std::net::SocketAddr;

use dcerpc_rs::interface::mgmt::MGMT;
use dcerpc_rs::ndr::{NoParameters, Parameters};
use dcerpc_rs::pdu::{
    AuthTrailer, Bind, BindAck, ContextElement, Frame, HEADER_BYTES, PacketType, Request, Response,
    ResultCode, encode, encode_unsigned, flags, frame_length,
};
use dcerpc_rs::security::auth_type;
use dcerpc_rs::{AuthLevel, SecurityContext, SecurityStep, SyntaxId, TransferSyntax};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use witness::declaration::{
    HandleAnswer, HandleRequest, InterfaceListAnswer, NotifyAnswer, RegisterExRequest,
};
use witness::interface::VERSION_2;
use witness::{
    ClusterEvent, KerberosContext, Notification, ResourceChange, ResourceState, WITNESS,
    WitnessService,
};

/// A presentation context.
type Context = (u16, TransferSyntax);

/// Asynchronous calls use NDR 2.0 in a context of their own, whatever the bind has chosen.
const ASYNCHRONOUS: Context = (2, TransferSyntax::Ndr20);
/// The start of a verification trailer (MS-RPCE 2.2.2.13.1).
const TRAILER_SIGNATURE: [u8; 8] = [0x8A, 0xE3, 0x13, 0x71, 0x02, 0xF4, 0x36, 0x71];

struct Connection {
    stream: TcpStream,
    call_id: u32,
    security: KerberosContext,
    trailer: AuthTrailer,
}

fn offer(group: u32, interface: SyntaxId, first_id: u16, syntaxes: &[SyntaxId]) -> Bind {
    let element = |(context_id, syntax): (u16, &SyntaxId)| ContextElement {
        context_id,
        abstract_syntax: interface,
        transfer_syntaxes: vec![*syntax],
    };
    Bind {
        max_xmit_frag: 5840,
        max_recv_frag: 5840,
        assoc_group_id: group,
        contexts: (first_id..).zip(syntaxes).map(element).collect(),
    }
}

/// Every request names the witness interface as its object.
fn request(context: Context, opnum: u16, stub: &[u8]) -> Vec<u8> {
    let request = Request {
        alloc_hint: stub.len().try_into().unwrap(),
        context_id: context.0,
        opnum,
        object: Some(WITNESS.uuid),
        stub,
    };
    request.encode()
}

impl Connection {
    async fn new(address: SocketAddr, security: KerberosContext, context_id: u32) -> Self {
        Self {
            stream: TcpStream::connect(address).await.unwrap(),
            call_id: 2,
            security,
            trailer: AuthTrailer {
                auth_type: auth_type::SPNEGO,
                auth_level: AuthLevel::Integrity as u8,
                pad_length: 0,
                context_id,
            },
        }
    }

    async fn exchange(&mut self, pdu: &[u8]) -> Frame {
        self.stream.write_all(pdu).await.unwrap();
        let mut bytes = vec![0; HEADER_BYTES];
        self.stream.read_exact(&mut bytes).await.unwrap();
        bytes.resize(frame_length(&bytes).unwrap(), 0);
        self.stream
            .read_exact(&mut bytes[HEADER_BYTES..])
            .await
            .unwrap();
        Frame::parse(bytes).unwrap()
    }

    /// Gives the answer, the association group, and the accepted context.
    async fn negotiate(
        &mut self,
        (kind, more): (PacketType, u8),
        offer: &Bind,
        token: Option<&[u8]>,
    ) -> (Frame, u32, Context) {
        let auth = token.map(|token| (self.trailer, token));
        let pdu = encode(
            kind,
            flags::WHOLE | more,
            self.call_id,
            &offer.encode(),
            auth,
        );
        let answer = self.exchange(&pdu.unwrap()).await;
        let ack = BindAck::decode(answer.body()).unwrap();
        let mut results = offer.contexts.iter().zip(&ack.results);
        let (element, result) = results
            .find(|(_, it)| it.result == ResultCode::Acceptance)
            .unwrap();
        let syntax = TransferSyntax::from_id(&result.transfer_syntax).unwrap();
        (answer, ack.assoc_group_id, (element.context_id, syntax))
    }

    fn step(&mut self, token: &[u8]) -> Vec<u8> {
        match self.security.step(token).unwrap() {
            SecurityStep::Continue(token) | SecurityStep::Done { token, .. } => token,
        }
    }

    /// The second leg names no association group, and may bring a new context.
    async fn authenticate(
        &mut self,
        (kind, more): (PacketType, u8),
        first: &Bind,
        new: Option<Context>,
    ) -> Context {
        let (token, more) = (self.step(&[]), more | flags::SUPPORT_HEADER_SIGN);
        let (answer, _, chosen) = self.negotiate((kind, more), first, Some(&token)).await;
        let (token, (id, syntax)) = (self.step(answer.token()), new.unwrap_or(chosen));
        let (alter, second) = (
            (PacketType::AlterContext, more),
            offer(0, WITNESS, id, &[syntax.id()]),
        );
        let (answer, _, context) = self.negotiate(alter, &second, Some(&token)).await;
        self.step(answer.token());
        context
    }

    /// A signed call, with a verification trailer.
    async fn call<A: Parameters>(
        &mut self,
        context: Context,
        opnum: u16,
        input: &impl Parameters,
    ) -> A {
        let mut stub = input.to_stub(context.1);
        stub.resize(stub.len().next_multiple_of(4), 0);
        stub.extend(TRAILER_SIGNATURE);
        // The client signs headers; then the last command, with the presentation context.
        stub.extend([1_u16, 4, 1, 0, 0x4002, 40].map(u16::to_le_bytes).concat());
        stub.extend([WITNESS.to_bytes(), context.1.id().to_bytes()].concat());
        let (body, all) = (
            request(context, opnum, &stub),
            flags::WHOLE | flags::OBJECT_UUID,
        );
        let (offset, signature) = (
            HEADER_BYTES + body.len() - stub.len(),
            self.security.signature_bytes(false),
        );
        let mut pdu = encode_unsigned(
            PacketType::Request,
            all,
            self.call_id,
            &body,
            offset,
            self.trailer,
            signature,
        )
        .unwrap();
        pdu.extend(self.security.sign(&pdu).unwrap());
        let answer = self.exchange(&pdu).await;
        self.call_id += 1;
        assert_eq!(answer.header.packet_type, PacketType::Response);
        let signed = &answer.bytes[..answer.bytes.len() - answer.token().len()];
        self.security.verify(signed, answer.token()).unwrap();
        A::from_stub(Response::decode(answer.body()).unwrap().stub, context.1).unwrap()
    }
}

/// Asks for the principal name, registers, and is notified on a second connection.
pub(crate) async fn is_notified(
    service: &WitnessService,
    address: SocketAddr,
    ticket: impl Fn() -> KerberosContext,
) {
    let both = TransferSyntax::ALL.map(TransferSyntax::id);
    let mut first = Connection::new(address, ticket(), 1).await;
    let management = offer(0, MGMT, 0, &[both[0], both[1], SyntaxId::of_features(3)]);
    let (_, group, context) = first
        .negotiate((PacketType::Bind, 0), &management, None)
        .await;
    let body = request(context, 4, &[9_u32, 256].map(u32::to_le_bytes).concat());
    let pdu = encode(
        PacketType::Request,
        flags::WHOLE | flags::OBJECT_UUID,
        2,
        &body,
        None,
    );
    let name = first.exchange(&pdu.unwrap()).await;
    assert!(String::from_utf8_lossy(name.body()).contains("host/fs1"));

    first.call_id += 1;
    let (alter, witness) = (
        (PacketType::AlterContext, 0),
        offer(group, WITNESS, 2, &both),
    );
    let context = first.authenticate(alter, &witness, None).await;
    let registration = RegisterExRequest {
        version: VERSION_2,
        net_name: Some("fs1".into()),
        share_name: Some("share".into()),
        ip_address: Some("127.0.0.11".into()),
        client_name: Some("hv1.witness.test".into()),
        flags: 0,
        keep_alive_s: 120,
    };
    let HandleAnswer { handle, status } = first.call(context, 4, &registration).await;
    assert_eq!(status, 0);

    let mut second = Connection::new(address, ticket(), 0).await;
    let (bind, witness) = (
        (PacketType::Bind, flags::CONC_MPX),
        offer(group, WITNESS, 0, &both),
    );
    second
        .authenticate(bind, &witness, Some(ASYNCHRONOUS))
        .await;
    let again = offer(group, WITNESS, ASYNCHRONOUS.0, &both[..1]);
    second
        .negotiate((PacketType::AlterContext, flags::CONC_MPX), &again, None)
        .await;
    let list: InterfaceListAnswer = second.call(ASYNCHRONOUS, 0, &NoParameters).await;
    assert_eq!(list.status, 0);
    service.raise(&ClusterEvent::NodeDown { node_id: 1 });
    let notice: NotifyAnswer = second
        .call(ASYNCHRONOUS, 3, &HandleRequest { handle })
        .await;
    let change = ResourceChange {
        state: ResourceState::Unavailable,
        name: "127.0.0.11".into(),
    };
    assert_eq!(
        notice,
        NotifyAnswer::from(&Ok(Notification::ResourceChange(vec![change])))
    );
}
