//! The services behind the pipes, as an administrator calls them: also the operations whose
//! parameters are private, and those that need a context handle.

use std::sync::Arc;

use dcerpc_rs::connection::{Action, Connection, ConnectionConfig, run};
use dcerpc_rs::interface::lsarpc::{
    self, Account, AccountKind, AccountProvider, Domain, FoundAccounts,
};
use dcerpc_rs::interface::samr::{self, SamAccount, SamProvider};
use dcerpc_rs::interface::srvsvc::{self, ServerIdentity, ShareInfo, ShareProvider};
use dcerpc_rs::interface::{dssetup, winreg, wkssvc};
use dcerpc_rs::ndr::RpcSid;
use dcerpc_rs::pdu::{PacketType, Request, encode, flags};
use dcerpc_rs::syntax::{NDR20, NDR64};
use dcerpc_rs::{Identity, Interface, InterfaceSet, Interrupter, Limits};
use futures::FutureExt as _;

/// At the start of a stub, stands for the last handle that the service has given.
const LAST_HANDLE: &[u8] = &[0xff; 4];
const HANDLE_BYTES: usize = 20;

/// A choice of service and transfer syntax, and then calls: each has an operation's number, the
/// length of its stub (one byte), and the stub. Every call is answered at once.
pub(super) fn call_all(data: &[u8]) {
    let Some((choice, mut rest)) = data.split_first() else {
        return;
    };
    let provider = Arc::new(Provider);
    // With the operations that give a handle.
    let (service, openers): (Arc<dyn Interface>, &[u8]) = match (choice >> 1) % 6 {
        0 => (Arc::new(srvsvc::interface(provider)), &[]),
        1 => (Arc::new(wkssvc::interface(provider)), &[]),
        2 => (Arc::new(dssetup::interface(provider)), &[]),
        3 => (Arc::new(winreg::Registry), &[2, 15]),
        4 => (Arc::new(lsarpc::interface(provider)), &[6, 44, 130]),
        _ => (
            Arc::new(samr::interface(provider)),
            &[0, 7, 19, 27, 34, 57, 62, 64],
        ),
    };
    let bind = super::bind(service.syntax(), [NDR20, NDR64][usize::from(choice & 1)]);
    let config = ConnectionConfig {
        interfaces: InterfaceSet::new().with(service),
        transport_identity: Some(Arc::new(Identity {
            user: "ann".to_owned(),
            domain: "D".to_owned(),
            is_anonymous: false,
        })),
        ..super::config(Limits::default())
    };
    let mut connection = Connection::new(config.clone());
    connection.receive(&bind);
    let mut handle = Vec::new();
    while let Some(([opnum, length], after)) = rest.split_first_chunk() {
        let stub;
        (stub, rest) = after.split_at(after.len().min(usize::from(*length)));
        let with_handle = stub.strip_prefix(LAST_HANDLE);
        let stub = with_handle.map_or_else(|| stub.to_vec(), |end| [&handle, end].concat());
        let answer = call(&mut connection, &config, *opnum, &stub);
        let succeeded = answer.strip_suffix(&[0; 4]);
        if let Some(new) = succeeded.and_then(<[u8]>::last_chunk::<HANDLE_BYTES>)
            && openers.contains(opnum)
        {
            handle = new.to_vec();
        }
    }
}

/// The stub of the answer; empty after a fault.
fn call(connection: &mut Connection, config: &ConnectionConfig, opnum: u8, stub: &[u8]) -> Vec<u8> {
    let body = Request {
        alloc_hint: 0,
        context_id: 0,
        opnum: opnum.into(),
        object: None,
        stub,
    };
    let pdu = encode(PacketType::Request, flags::WHOLE, 2, &body.encode(), None);
    let Some(Action::Call(call)) = connection.receive(&pdu.expect("a short request")).pop() else {
        return Vec::new();
    };
    let (_interrupter, watch) = Interrupter::new();
    let ran = run(call, config, watch).now_or_never();
    let (call_id, result) = ran.expect("nothing waits here");
    connection.respond(call_id, result.clone());
    result.unwrap_or_default()
}

/// One share, and one account of each kind.
pub(super) struct Provider;

/// S-1-5-21, and these numbers.
fn sid(numbers: &[u32]) -> RpcSid {
    let count = u8::try_from(numbers.len() + 1).expect("a few");
    let mut bytes = vec![1, count, 0, 0, 0, 0, 0, 5, 21, 0, 0, 0];
    bytes.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    RpcSid::from_bytes(&bytes).expect("a SID")
}

fn domain() -> Domain {
    Domain {
        name: "D".to_owned(),
        sid: Some(sid(&[])),
    }
}

/// Every other one is known.
fn accounts(count: usize) -> FoundAccounts<'static> {
    let account = Account {
        domain: domain(),
        name: "ann".to_owned(),
        sid: sid(&[1]),
        kind: AccountKind::User,
    };
    let all = (0..count).map(|at| (at % 2 == 0).then(|| account.clone()));
    Box::pin(std::future::ready(all.collect()))
}

impl AccountProvider for Provider {
    fn primary_domain(&self) -> Domain {
        domain()
    }

    fn account_domain(&self) -> Domain {
        domain()
    }

    fn by_sids(&self, sids: Vec<Option<RpcSid>>) -> FoundAccounts<'_> {
        accounts(sids.len())
    }

    fn by_names(&self, names: Vec<String>) -> FoundAccounts<'_> {
        accounts(names.len())
    }
}

impl SamProvider for Provider {
    fn is_administrator(&self, _: Option<&Identity>) -> bool {
        true
    }

    fn domains(&self) -> [Domain; 2] {
        [domain(), domain()]
    }

    fn users(&self, _: usize) -> Vec<SamAccount> {
        vec![SamAccount {
            relative_id: 1,
            name: "ann".to_owned(),
            comment: String::new(),
        }]
    }

    fn aliases(&self, domain: usize) -> Vec<SamAccount> {
        self.users(domain)
    }

    fn members(&self, _: usize, alias: u32) -> Option<Vec<RpcSid>> {
        (alias == 1).then(|| vec![sid(&[1])])
    }
}

impl ShareProvider for Provider {
    fn is_administrator(&self, _: Option<&Identity>) -> bool {
        true
    }

    fn server(&self) -> ServerIdentity {
        ServerIdentity {
            name: "FS1".into(),
            domain: "D".into(),
            comment: String::new(),
            version: (10, 0),
        }
    }

    fn shares(&self, _: Option<&Identity>) -> Vec<ShareInfo> {
        vec![ShareInfo {
            name: "share".into(),
            ..ShareInfo::default()
        }]
    }
}
