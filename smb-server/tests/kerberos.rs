//! A recorded Kerberos logon gives its sender nothing.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use persistence_model::{Command as Record, NodeId};
use smb_auth::{
    SessionKey, SessionKeys,
    domain::DomainAccount,
    kerberos::{KerberosAcceptor, KerberosError, KerberosLogon, KerberosProvider, KerberosStep},
};
use smb_proto::{
    Command, Header,
    message::{
        echo::EchoRequest,
        negotiate::{Capabilities, SecurityMode},
        session_setup::{SessionSetupFlags, SessionSetupRequest},
    },
};
use smb_server::{ServerConfig, StoreExt as _};
use smb_types::{Dialect, NtStatus};

use crate::rig::{Client, Rig, domain::in_domain};

const KEY: [u8; 16] = [3; 16];

/// Accepts every token as a ticket of one user.
#[derive(Debug)]
struct AnyTicket;

impl KerberosProvider for AnyTicket {
    fn acceptor(&self) -> Option<Box<dyn KerberosAcceptor>> {
        Some(Box::new(Self))
    }
}

impl KerberosAcceptor for AnyTicket {
    fn step(&mut self, _: &[u8]) -> Result<KerberosStep, KerberosError> {
        Ok(KerberosStep::Done(Box::new(KerberosLogon {
            token: Vec::new(),
            session_key: SessionKey::new(&KEY),
            account: DomainAccount {
                sid: in_domain(1100),
                name: "CORP\\ann".to_owned(),
                groups: [].into(),
                primary_group: in_domain(513),
            },
            delegated_by: Vec::new(),
            valid_for: Duration::from_hours(1),
        })))
    }
}

fn rig() -> Rig {
    let rig = Rig::with(ServerConfig {
        kerberos: Some(Arc::new(AnyTicket)),
        ..ServerConfig::default()
    });
    rig.set(|settings| settings.signing_required = false);
    rig
}

/// NegTokenInit around an AP-REQ whose authenticator is this byte (RFC 4178, RFC 4121, RFC 4120).
fn token(authenticator: u8) -> Vec<u8> {
    let wrap = |tags: &[u8], content: &[u8]| {
        tags.iter().rev().fold(content.to_vec(), |inner, tag| {
            [vec![*tag, u8::try_from(inner.len()).unwrap()], inner].concat()
        })
    };
    let kerberos = wrap(&[6], &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x12, 1, 2, 2]);
    let request = wrap(&[0x6E, 0x30, 0xA4, 0x30, 0xA2, 4], &[authenticator]);
    let inner = [&kerberos[..], &[1, 0], &request].concat();
    let fields = [
        wrap(&[0xA0, 0x30], &kerberos),
        wrap(&[0xA2, 4, 0x60], &inner),
    ];
    let spnego = wrap(&[6], &[0x2B, 6, 1, 5, 5, 2]);
    wrap(
        &[0x60],
        &[spnego, wrap(&[0xA0, 0x30], &fields.concat())].concat(),
    )
}

async fn connect(rig: &Rig) -> Client {
    let mut client = rig.connect();
    let answer = client.negotiate(&[Dialect::Smb302]).await;
    assert!(
        answer
            .security_mode
            .contains(SecurityMode::SIGNING_REQUIRED)
    );
    client
}

/// Sends a token. The client does not learn the session key.
async fn present(client: &mut Client, token: Vec<u8>, previous: u64) -> NtStatus {
    let request = SessionSetupRequest {
        flags: SessionSetupFlags::NONE,
        security_mode: SecurityMode::SIGNING_ENABLED,
        capabilities: Capabilities::NONE,
        previous_session_id: previous,
        security_buffer: token,
    };
    let header = client.header(Command::SessionSetup);
    let message = client.encode(header, |out| request.encode(out));
    client.send_raw(&message).await;
    let header = Header::decode(&client.receive_raw().await.unwrap()).unwrap();
    client.session_id = header.session_id;
    header.status()
}

fn learn_key(client: &mut Client) {
    let (key, hash) = (SessionKey::new(&KEY), smb_auth::PreauthHash::START);
    let keys = SessionKeys::derive(Dialect::Smb302, &key, &hash, None);
    client.key = Some(keys.signing_key(client.signing));
}

async fn echo(client: &mut Client) -> NtStatus {
    let echo = client.request(Command::Echo, |out| EchoRequest.encode(out));
    echo.await.0.status()
}

#[tokio::test]
async fn an_authenticator_is_accepted_once() {
    let rig = rig();
    for expected in [NtStatus::SUCCESS, NtStatus::LOGON_FAILURE] {
        assert_eq!(
            present(&mut connect(&rig).await, token(1), 0).await,
            expected
        );
    }
}

/// Delivers messages to another server, and reports each.
struct To(Arc<smb_server::Server>, tokio::sync::Notify);

impl smb_server::Peers for To {
    fn ask(
        &self,
        _: NodeId,
        message: Vec<u8>,
        _: Duration,
    ) -> futures::future::BoxFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let answer = smb_server::peers::answer(&self.0, NodeId(1), &message).await;
            self.1.notify_one();
            Some(answer)
        })
    }
}

#[tokio::test]
async fn another_node_refuses_the_replay() {
    let (first, second) = (rig(), rig());
    first.store.apply(&Record::NodeJoin {
        node: NodeId(2),
        name: "second".to_owned(),
        addresses: first
            .store
            .with_state(|state| state.nodes().next().unwrap().addresses.clone()),
        boot_id: String::new(),
    });
    let to = Arc::new(To(second.server.clone(), tokio::sync::Notify::new()));
    tokio::spawn(smb_server::replay_cache::run(
        first.server.clone(),
        to.clone(),
        first.stop.clone(),
    ));
    assert_eq!(
        present(&mut connect(&first).await, token(1), 0).await,
        NtStatus::SUCCESS
    );
    to.1.notified().await;
    assert_eq!(
        present(&mut connect(&second).await, token(1), 0).await,
        NtStatus::LOGON_FAILURE
    );
}

#[tokio::test]
async fn a_logon_takes_effect_only_when_its_key_is_used() {
    let rig = rig();
    let mut user = connect(&rig).await;
    present(&mut user, token(1), 0).await;
    learn_key(&mut user);
    assert_eq!(user.tree("data").await.0, NtStatus::SUCCESS);
    let first = persistence_model::SessionId(user.session_id);
    let is_recorded = || {
        rig.server
            .store
            .with_state(|state| state.session(first).is_some())
    };

    let mut next = connect(&rig).await;
    assert_eq!(
        present(&mut next, token(2), first.0).await,
        NtStatus::SUCCESS
    );
    let header = next.header(Command::Echo);
    let unsigned = next.encode(header, |out| EchoRequest.encode(out));
    next.send_raw(&unsigned).await;
    let refused = Header::decode(&next.receive_raw().await.unwrap()).unwrap();
    assert_eq!(refused.status(), NtStatus::ACCESS_DENIED);
    assert!(is_recorded());

    learn_key(&mut next);
    assert_eq!(echo(&mut next).await, NtStatus::SUCCESS);
    assert!(!is_recorded(), "the previous session ends now");
}

#[tokio::test]
async fn a_ticket_does_not_give_another_users_session_its_rights() {
    let rig = rig();
    let mut other = connect(&rig).await;
    assert_eq!(other.log_on_anonymous().await, NtStatus::SUCCESS);
    assert_eq!(
        present(&mut other, token(1), 0).await,
        NtStatus::ACCESS_DENIED
    );
}

// MS-SMB2 3.3.5.5.3
#[tokio::test]
async fn a_token_of_no_known_mechanism_is_invalid() {
    let rig = rig();
    let status = present(&mut connect(&rig).await, b"no token".to_vec(), 0).await;
    assert_eq!(status, NtStatus::INVALID_PARAMETER);
}
