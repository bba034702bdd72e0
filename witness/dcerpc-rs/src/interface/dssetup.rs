//! Directory services setup (MS-DSSP): whether the server is in a domain. Windows asks before it
//! lets a user pick accounts on the Security tab.

use std::future::ready;
use std::sync::Arc;

use uuid::{Uuid, uuid};

use super::lsarpc::AccountProvider;
use super::{CallContext, CallFuture, Interface, dispatch};
use crate::fault::Fault;
use crate::ndr::WireEnum;
use crate::syntax::{SyntaxId, TransferSyntax};

/// The interface. It is served on the pipe `lsarpc`.
pub const DSSETUP: SyntaxId = SyntaxId::new(uuid!("3919286a-b10c-11d0-9ba8-00c04fd92ef5"), 0, 0);

const STANDALONE_SERVER: WireEnum = WireEnum(2);
const MEMBER_SERVER: WireEnum = WireEnum(3);
const ERROR_ACCESS_DENIED: u32 = 5;
const ERROR_INVALID_PARAMETER: u32 = 0x57;

crate::ndr_structures! {
    // MS-DSSP 2.2.1
    struct Basic {
        role: WireEnum,
        flags: u32,
        name: Option<String>,
        dns_name: Option<String>,
        forest: Option<String>,
        guid: Uuid,
    }

    struct Upgrade {
        state: u32,
        previous_role: WireEnum,
    }
}

crate::ndr_unions! {
    tag: WireEnum;
    enum Information(default: false) {
        1 => Basic(Basic),
        2 => Upgrade(Upgrade),
        3 => Operation(WireEnum),
    }
}

crate::ndr_parameters! {
    struct Request {
        level: WireEnum,
    }

    struct Answer {
        information: Option<Information>,
        status: u32,
    }
}

/// The service over the provider of the local security authority, as an interface.
pub fn interface(provider: Arc<dyn AccountProvider>) -> impl Interface {
    Service(provider)
}

struct Service(Arc<dyn AccountProvider>);

impl Service {
    // MS-DSSP 3.2.5.1
    fn information(&self, level: u16, context: &CallContext) -> Result<Information, u32> {
        let dns_name = self.0.dns_domain();
        match level {
            _ if !context.is_authenticated() => Err(ERROR_ACCESS_DENIED),
            1 => Ok(Information::Basic(Basic {
                role: dns_name
                    .as_ref()
                    .map_or(STANDALONE_SERVER, |_| MEMBER_SERVER),
                name: Some(self.0.primary_domain().name),
                forest: dns_name.clone(),
                dns_name,
                ..Basic::default()
            })),
            2 => Ok(Information::Upgrade(Upgrade::default())),
            3 => Ok(Information::Operation(WireEnum::default())),
            _ => Err(ERROR_INVALID_PARAMETER),
        }
    }
}

impl Interface for Service {
    fn syntax(&self) -> SyntaxId {
        DSSETUP
    }

    fn speaks(&self, _transfer: TransferSyntax) -> bool {
        true
    }

    fn call(&self, opnum: u16, stub: Vec<u8>, context: CallContext) -> CallFuture {
        if opnum != 0 {
            return Box::pin(ready(Err(Fault::OPNUM_OUT_OF_RANGE)));
        }
        dispatch(&stub, context, |request: Request, context| {
            let result = self.information(request.level.0, &context);
            ready(Ok(Answer {
                status: result.as_ref().err().copied().unwrap_or(0),
                information: result.ok(),
            }))
        })
    }
}
