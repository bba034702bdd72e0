//! LsarOpenPolicy3, and the policy class with the domain's DNS name.

use std::future::ready;

use uuid::Uuid;

use super::declaration::{LsarpcStub, OpenRequest, PolicyRequest};
use super::{AccountProvider, STATUS_OK, Service};
use crate::association::ContextHandle;
use crate::interface::{CallContext, CallFuture, dispatch};
use crate::ndr::{CountedText, Parameters as _, RpcSid, WireEnum};

const QUERY_POLICY: u16 = 7;
const QUERY_POLICY_2: u16 = 46;
const OPEN_POLICY_3: u16 = 130;

crate::ndr_structures! {
    /// LSAPR_POLICY_DNS_DOMAIN_INFO.
    // MS-LSAD 2.2.4.14
    struct DnsDomain {
        name: CountedText<1>,
        dns_name: CountedText<1>,
        forest: CountedText<1>,
        guid: Uuid,
        sid: Option<RpcSid>,
    }
}

crate::ndr_unions! {
    tag: WireEnum;
    enum DnsInformation(default: false) {
        12 => Dns(DnsDomain),
        13 => Internal(DnsDomain),
    }
}

crate::ndr_parameters! {
    struct DnsAnswer {
        information: Option<DnsInformation>,
        status: u32,
    }

    // MS-LSAD 3.1.4.4.9
    struct Open3Answer {
        version: u32,
        /// The version again, as the tag of LSAPR_REVISION_INFO.
        tag: u32,
        revision: u32,
        features: u32,
        handle: ContextHandle,
        status: u32,
    }
}

pub(super) fn call(
    service: &LsarpcStub<Service>,
    opnum: u16,
    stub: &[u8],
    context: CallContext,
) -> Option<CallFuture> {
    match opnum {
        OPEN_POLICY_3 => Some(dispatch(stub, context, |_: OpenRequest, context| {
            ready(Service::opened(&context).map(|opened| Open3Answer {
                version: 1,
                tag: 1,
                revision: 1,
                features: 0,
                handle: opened.handle,
                status: opened.status,
            }))
        })),
        QUERY_POLICY | QUERY_POLICY_2 => {
            let request = PolicyRequest::from_stub(stub, context.transfer).ok()?;
            let arm = match request.class.0 {
                _ if !context.association.holds(&request.handle) => return None,
                12 => DnsInformation::Dns,
                13 => DnsInformation::Internal,
                _ => return None,
            };
            let answer = DnsAnswer {
                information: Some(arm(dns_domain(&*service.0.provider))),
                status: STATUS_OK,
            };
            Some(Box::pin(ready(Ok(answer.to_stub(context.transfer)))))
        }
        _ => None,
    }
}

/// The domain's GUID is not known, and the domain stands in for its forest.
fn dns_domain(provider: &dyn AccountProvider) -> DnsDomain {
    let (domain, dns_name) = (
        provider.primary_domain(),
        provider.dns_domain().unwrap_or_default(),
    );
    DnsDomain {
        name: CountedText(domain.name),
        forest: CountedText(dns_name.clone()),
        dns_name: CountedText(dns_name),
        guid: Uuid::nil(),
        sid: domain.sid,
    }
}
