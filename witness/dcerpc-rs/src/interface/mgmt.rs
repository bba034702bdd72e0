//! The management interface that every endpoint of an RPC server has (C706, appendix Q): which
//! interfaces it serves, how busy it is, whether it listens. It does not let a caller stop the
//! server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use uuid::{Uuid, uuid};

use super::{CallContext, CallFuture, Interface, InterfaceSet};
use crate::client::ClientError;
use crate::fault::Fault;
use crate::ndr::{Ndr, NdrError, NdrReader, NdrWriter, NoParameters};
use crate::syntax::{SyntaxId, TransferSyntax};

/// The interface.
pub const MGMT: SyntaxId = SyntaxId::new(uuid!("afa8bd80-7d8a-11c9-bef4-08002b102989"), 1, 0);

const STATUS_OK: u32 = 0;
const STATUS_ACCESS_DENIED: u32 = 5;
const STATUS_STRING_TOO_LONG: u32 = 1_743;
/// rpc__mgmt_inq_princ_name.
const PRINCIPAL_OPNUM: u16 = 4;
/// The buffer for that name which Windows offers.
const PRINCIPAL_BYTES: u32 = 256;
/// Interfaces of one answer that are read.
const INTERFACES_MAX: usize = 1_024;

crate::ndr_structures! {
    /// rpc_if_id_t: an interface with its version.
    pub struct InterfaceId {
        /// Which interface.
        pub uuid: Uuid,
        /// Its major version.
        pub major: u16,
        /// Its minor version.
        pub minor: u16,
    }
}

/// rpc_if_id_vector_t: a count, and in the same structure an array of pointers to interfaces.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct InterfaceIds(pub Vec<Option<InterfaceId>>);

/// The array's count comes before the structure that it is part of.
impl Ndr for InterfaceIds {
    const BYTES_MIN: usize = 8;

    fn alignment(syntax: TransferSyntax) -> usize {
        syntax.pointer_bytes()
    }

    fn encode(&self, out: &mut NdrWriter) {
        out.length(self.0.len());
        out.align(Self::alignment(out.syntax()));
        out.u32(u32::try_from(self.0.len()).expect("a few interfaces"));
        Ndr::encode_elements(&self.0, out);
    }

    fn encode_deferred(&self, out: &mut NdrWriter) {
        self.0.encode_deferred(out);
    }

    fn decode(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        let count = reader.count(4)?;
        reader.align(Self::alignment(reader.syntax()))?;
        if count > INTERFACES_MAX || u32::try_from(count) != Ok(reader.u32()?) {
            return Err(NdrError("number of interfaces is not their count"));
        }
        self.0 = Ndr::decode_elements(count, reader)?;
        Ok(())
    }

    fn decode_deferred(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        self.0.decode_deferred(reader)
    }
}

crate::ndr_parameters! {
    /// rpc__mgmt_inq_if_ids, out.
    pub struct InterfaceIdsAnswer {
        /// The interfaces.
        pub interfaces: Option<InterfaceIds>,
        /// The return value.
        pub status: u32,
    }

    /// rpc__mgmt_inq_stats, in.
    pub struct StatisticsRequest {
        /// How many numbers are wanted.
        pub count: u32,
    }

    /// rpc__mgmt_inq_stats, out.
    pub struct StatisticsAnswer {
        /// How many numbers there are.
        pub count: u32,
        /// Calls in, calls out, packets in, packets out. Only calls in are counted.
        pub statistics: Vec<u32>,
        /// The return value.
        pub status: u32,
    }

    /// rpc__mgmt_stop_server_listening, out.
    pub struct StopAnswer {
        /// The return value.
        pub status: u32,
    }

    /// rpc__mgmt_is_server_listening, out.
    pub struct ListeningAnswer {
        /// The outcome.
        pub status: u32,
        /// The return value: 1 if it listens.
        pub listening: u32,
    }
}

crate::interface! {
    syntax: MGMT;
    /// What the management of an endpoint answers.
    server: pub ManagementServer;
    /// The management of an endpoint as an interface.
    stub: pub ManagementStub;
    /// Calls of the management interface.
    client: pub ManagementCalls;
    /// rpc__mgmt_inq_if_ids.
    0 => interface_ids(NoParameters) -> InterfaceIdsAnswer;
    /// rpc__mgmt_inq_stats.
    1 => statistics(StatisticsRequest) -> StatisticsAnswer;
    /// rpc__mgmt_is_server_listening.
    2 => is_listening(NoParameters) -> ListeningAnswer;
    /// rpc__mgmt_stop_server_listening: always refused.
    3 => stop(NoParameters) -> StopAnswer;
}

impl ManagementCalls {
    /// rpc__mgmt_inq_princ_name: the server's name in a security package.
    pub async fn principal(&self, auth_type: u8) -> Result<String, ClientError> {
        let request = [auth_type.into(), PRINCIPAL_BYTES].map(u32::to_le_bytes);
        let answer = self.0.call(PRINCIPAL_OPNUM, request.concat()).await?;
        let mut reader = NdrReader::new(&answer, self.0.transfer());
        let (_size, _offset, length) = (reader.length()?, reader.length()?, reader.count(1)?);
        let name = String::from_utf8_lossy(reader.bytes(length)?);
        match reader.u32()? {
            STATUS_OK => Ok(name.trim_end_matches('\0').to_owned()),
            _ => Err(ClientError::Protocol("the principal name is refused")),
        }
    }
}

/// The management of one endpoint.
pub struct Management {
    interfaces: Vec<InterfaceId>,
    calls: AtomicU32,
}

/// These interfaces, and their management beside them.
pub fn managed(interfaces: InterfaceSet) -> InterfaceSet {
    let management = management_of(&interfaces);
    interfaces.with(Arc::new(management))
}

/// As [`managed`], and it tells the name for which callers get their Kerberos tickets.
pub fn managed_as(interfaces: InterfaceSet, principal: String) -> InterfaceSet {
    managed_as_current(interfaces, move || principal.clone())
}

/// As [`managed_as`], for a name that can change while the endpoint is served.
pub fn managed_as_current(
    interfaces: InterfaceSet,
    principal: impl Fn() -> String + Send + Sync + 'static,
) -> InterfaceSet {
    let management = management_of(&interfaces);
    interfaces.with(Arc::new(WithPrincipal {
        management,
        principal: Box::new(principal),
    }))
}

fn management_of(interfaces: &InterfaceSet) -> ManagementStub<Management> {
    let ids = interfaces.syntaxes().chain([MGMT]);
    ManagementStub(Arc::new(Management {
        interfaces: ids
            .map(|SyntaxId { uuid, major, minor }| InterfaceId { uuid, major, minor })
            .collect(),
        calls: AtomicU32::new(0),
    }))
}

struct WithPrincipal {
    management: ManagementStub<Management>,
    principal: Box<dyn Fn() -> String + Send + Sync>,
}

impl WithPrincipal {
    /// The name is the same for every security package.
    // MS-RPCE 2.2.1.3.4
    fn answer(&self, stub: &[u8], syntax: TransferSyntax) -> Result<Vec<u8>, Fault> {
        let mut reader = NdrReader::new(stub, syntax);
        let (_package, room) = (reader.u32()?, reader.u32()? as usize);
        let principal = (self.principal)();
        let (name, status) = match room {
            0 => return Err(NdrError("no room for the end of a string").into()),
            _ if room <= principal.len() => ("", STATUS_STRING_TOO_LONG),
            _ => (principal.as_str(), STATUS_OK),
        };
        let mut out = NdrWriter::new(syntax);
        for length in [room, 0, name.len() + 1] {
            out.length(length);
        }
        out.bytes(name.as_bytes());
        out.u8(0);
        out.u32(status);
        Ok(out.finish())
    }
}

impl Interface for WithPrincipal {
    fn syntax(&self) -> SyntaxId {
        MGMT
    }

    fn speaks(&self, transfer: TransferSyntax) -> bool {
        self.management.speaks(transfer)
    }

    fn call(&self, opnum: u16, stub: Vec<u8>, context: CallContext) -> CallFuture {
        if opnum == PRINCIPAL_OPNUM {
            return Box::pin(std::future::ready(self.answer(&stub, context.transfer)));
        }
        self.management.call(opnum, stub, context)
    }
}

impl ManagementServer for Management {
    async fn interface_ids(
        self: Arc<Self>,
        _: NoParameters,
        _context: CallContext,
    ) -> Result<InterfaceIdsAnswer, Fault> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let interfaces = InterfaceIds(self.interfaces.iter().cloned().map(Some).collect());
        Ok(InterfaceIdsAnswer {
            interfaces: Some(interfaces),
            status: STATUS_OK,
        })
    }

    async fn statistics(
        self: Arc<Self>,
        request: StatisticsRequest,
        _context: CallContext,
    ) -> Result<StatisticsAnswer, Fault> {
        let calls = self.calls.fetch_add(1, Ordering::Relaxed);
        let statistics: Vec<u32> = [calls, 0, 0, 0]
            .into_iter()
            .take(usize::try_from(request.count).unwrap_or(usize::MAX))
            .collect();
        let count = u32::try_from(statistics.len()).expect("four numbers");
        Ok(StatisticsAnswer {
            count,
            statistics,
            status: STATUS_OK,
        })
    }

    async fn is_listening(
        self: Arc<Self>,
        _: NoParameters,
        _context: CallContext,
    ) -> Result<ListeningAnswer, Fault> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Ok(ListeningAnswer {
            status: STATUS_OK,
            listening: 1,
        })
    }

    async fn stop(
        self: Arc<Self>,
        _: NoParameters,
        _context: CallContext,
    ) -> Result<StopAnswer, Fault> {
        Ok(StopAnswer {
            status: STATUS_ACCESS_DENIED,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ndr::Parameters;

    #[test]
    fn the_interfaces_come_back_in_both_syntaxes() {
        let id = |uuid| {
            Some(InterfaceId {
                uuid,
                major: 1,
                minor: 2,
            })
        };
        let answer = InterfaceIdsAnswer {
            interfaces: Some(InterfaceIds(vec![id(MGMT.uuid), None, id(Uuid::nil())])),
            status: 7,
        };
        for syntax in TransferSyntax::ALL {
            assert_eq!(
                InterfaceIdsAnswer::from_stub(&answer.to_stub(syntax), syntax),
                Ok(answer.clone())
            );
        }
        // referent | count of the array | count, two referents and a null | two interfaces | status
        assert_eq!(
            answer.to_stub(TransferSyntax::Ndr20).len(),
            4 + 4 + 16 + 40 + 4
        );
    }
}
