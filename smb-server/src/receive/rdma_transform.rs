//! Signs and encrypts the data that READ and WRITE move by RDMA (MS-SMB2 3.3.5.12, 3.3.5.13).

use std::sync::Arc;

use smb_auth::{SigningAlgorithm, SigningKey};
use smb_proto::message::{
    negotiate::{NegotiateContext, NegotiateRequest},
    rdma_transform::{ENCRYPTION, RdmaTransform, SIGNING},
};
use smb_types::NtStatus;

use super::RequestContext;
use crate::{
    error::Refusal,
    state::{Connection, session::Sealing},
};

/// The end of a GMAC nonce behind the MessageId. That of a signed message never has the high bit.
const NONCE_TAIL: [u8; 4] = [1, 0, 0, 0x80];

const NO_KEY: Refusal = Refusal::new(
    NtStatus::USER_SESSION_DELETED,
    "no key for the RDMA transform",
);

/// Answers the context on every transport: a client remembers the answer of its first connection.
// MS-SMB2 3.3.5.4
pub(super) fn negotiate(
    connection: &Connection,
    request: &NegotiateRequest,
) -> Result<Option<NegotiateContext>, Refusal> {
    let mut offers = request.contexts.iter().filter_map(|context| match context {
        NegotiateContext::RdmaTransform { ids } => Some(ids),
        _ => None,
    });
    let Some(offered) = offers.next() else {
        return Ok(None);
    };
    if offered.is_empty() || offers.next().is_some() {
        return Err(Refusal::invalid(
            "an empty or a second RDMA transform context",
        ));
    }
    let common = [ENCRYPTION, SIGNING]
        .into_iter()
        .filter(|id| offered.contains(id));
    let common = connection.rdma_transforms.get_or_init(|| common.collect());
    let ids = if common.is_empty() {
        vec![0]
    } else {
        common.clone()
    };
    Ok(Some(NegotiateContext::RdmaTransform { ids }))
}

/// The transform that the data of a request need. None: they travel as they are.
///
/// # Errors
/// The session signs or encrypts, and that transform was not negotiated.
pub(super) fn required(ctx: &RequestContext) -> Result<Option<u16>, Refusal> {
    let has = |kind| {
        ctx.connection
            .rdma_transforms
            .get()
            .is_some_and(|all| all.contains(&kind))
    };
    let must_sign = ctx
        .session()?
        .security()
        .is_none_or(|keys| keys.signing_required);
    match ctx.is_encrypted() {
        true if has(ENCRYPTION) => Ok(Some(ENCRYPTION)),
        false if ctx.signed && has(SIGNING) => Ok(Some(SIGNING)),
        false if !must_sign => Ok(None),
        _ => Err(Refusal::invalid(
            "signed or encrypted RDMA without the RDMA transform",
        )),
    }
}

/// Signs the data of a READ, or encrypts them in place.
pub(super) fn protect(
    ctx: &RequestContext,
    kind: u16,
    data: &mut [u8],
) -> Result<RdmaTransform, Refusal> {
    let (nonce, signature) = if kind == ENCRYPTION {
        let keys = sealing(ctx)?;
        let sealed = keys
            .nonces
            .draw()
            .and_then(|nonce| keys.encryption.encrypt_payload(data, nonce));
        sealed.map_err(|_| NO_KEY)?
    } else {
        let (key, mut nonce) = (signing_key(ctx)?, Vec::new());
        if key.algorithm() == SigningAlgorithm::AesGmac {
            nonce = [&ctx.header.message_id.to_le_bytes()[..], &NONCE_TAIL].concat();
        }
        let signature = key.sign_payload(data, &nonce).ok_or(NO_KEY)?;
        (nonce, signature)
    };
    Ok(RdmaTransform {
        kind,
        signature,
        nonce,
        ..RdmaTransform::default()
    })
}

/// Verifies the data of a WRITE, and decrypts them in place.
pub(super) fn verify(
    ctx: &RequestContext,
    transform: &RdmaTransform,
    data: &mut [u8],
) -> Result<(), Refusal> {
    let (nonce, signature) = (&transform.nonce, &transform.signature);
    let (is_intact, status) = if transform.kind == ENCRYPTION {
        let opened = sealing(ctx)?
            .decryption
            .decrypt_payload(data, nonce, signature);
        (opened.is_ok(), NtStatus::AUTH_TAG_MISMATCH)
    } else {
        (
            signing_key(ctx)?.verify_payload(data, nonce, signature),
            NtStatus::INVALID_SIGNATURE,
        )
    };
    is_intact.then_some(()).ok_or(Refusal::new(
        status,
        "the transferred data do not match their signature",
    ))
}

fn sealing(ctx: &RequestContext) -> Result<&Sealing, Refusal> {
    let security = ctx.session()?.security();
    security.and_then(|it| it.sealing.as_ref()).ok_or(NO_KEY)
}

fn signing_key(ctx: &RequestContext) -> Result<Arc<SigningKey>, Refusal> {
    ctx.session()?
        .signing_key(ctx.connection.connection_id)
        .ok_or(NO_KEY)
}

/// Tells whether a connection can move encrypted bulk data. Linux has no RDMA transform, and its
/// encrypted messages are too long for its own SMB Direct.
pub(super) fn carries_encryption(connection: &Connection) -> bool {
    let transforms = connection.rdma_transforms.get();
    connection.transport.rdma().is_none() || transforms.is_some_and(|all| all.contains(&ENCRYPTION))
}
