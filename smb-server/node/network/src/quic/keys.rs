//! From the PEM texts in the records to the TLS settings of QUIC.

use std::sync::Arc;

use admin_api::{certificates::FactsView, quic::QuicView};
use holdfast_base::{policy, text_file::separate_pem};
use persistence_model::{ClusterOption, QuicKeys, State as Records};
use rustls::{
    RootCertStore,
    pki_types::{PrivateKeyDer, UnixTime, pem::PemObject as _},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use smb_server::transport::quic::{ALPN, Tls};

use super::{
    QuicError,
    access::AccessLists,
    name,
    pem::{authorities, certificates, dns_names, fingerprint, parsed},
};

/// None: QUIC is off.
pub fn of_records(records: &Records) -> Option<&QuicKeys> {
    records.cluster_options().find_map(|option| match option {
        ClusterOption::Quic(keys) => Some(&**keys),
        _ => None,
    })
}

/// What operators see.
pub(crate) fn view(keys: &QuicKeys, port: u16) -> Result<QuicView, QuicError> {
    let chain = certificates(&keys.chain, "the certificate file")?;
    let own = parsed(&chain[0])?;
    let until_unix_s = own.validity().not_after.timestamp();
    let left_s = until_unix_s - UnixTime::now().as_secs().cast_signed();
    let subject = |der| Ok(name::display(parsed(der)?.subject()));
    Ok(QuicView {
        certificate: FactsView {
            fingerprint: fingerprint(&chain[0]),
            until_unix_s,
            days: left_s.div_euclid(24 * 3600),
        },
        names: dns_names(&own),
        port,
        client_ca: (authorities(keys)?.iter().map(subject)).collect::<Result<_, QuicError>>()?,
    })
}

fn verifier(keys: &QuicKeys) -> Result<Option<Arc<dyn ClientCertVerifier>>, QuicError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities(keys)? {
        (roots.add(authority)).map_err(QuicError::ClientCa)?;
    }
    let provider = rustls::crypto::aws_lc_rs::default_provider().into();
    // It fails without authorities.
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build();
    Ok(verifier.ok())
}

/// The settings for these keys and lists.
///
/// # Errors
/// What is wrong with a text, for the operator.
pub(crate) fn tls(
    keys: &QuicKeys,
    allow: Vec<String>,
    deny: Vec<String>,
) -> Result<Tls, QuicError> {
    let chain = certificates(&keys.chain, "the certificate file")?;
    let key = PrivateKeyDer::from_pem_slice(separate_pem(&keys.key).as_bytes())
        .map_err(|_| QuicError::NoKey)?;
    let (verifier, provider) = (
        verifier(keys)?,
        rustls::crypto::aws_lc_rs::default_provider(),
    );
    let mut config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(QuicError::Tls)?
        .with_client_cert_verifier(verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        .with_single_cert(chain, key)
        .map_err(QuicError::OtherKey)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    // Without resumption there is no 0-RTT, and every handshake checks the client's certificate.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    let lists = AccessLists::new(authorities(keys)?, allow, deny);
    Ok(Tls {
        config: Arc::new(config.try_into().map_err(|_| QuicError::NoCipherSuite)?),
        admits: Box::new(move |chain| lists.admits(chain)),
    })
}

/// None: QUIC is off.
pub fn view_of_records(records: &Records) -> Option<QuicView> {
    let keys = of_records(records)?;
    view(keys, policy::of_records(records).quic_port).ok()
}

/// Why new keys are refused.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// This node cannot use them.
    #[error(transparent)]
    Unusable(QuicError),
    /// Clients would refuse the certificate.
    #[error(transparent)]
    RefusedByClients(QuicError),
}

/// Checks new keys as this node and its clients will use them.
///
/// # Errors
/// What is wrong, for the operator.
pub fn check(keys: &QuicKeys, port: u16) -> Result<QuicView, KeysError> {
    let view = tls(keys, Vec::new(), Vec::new())
        .and_then(|_| view(keys, port))
        .map_err(KeysError::Unusable)?;
    super::server_chain::verify(&keys.chain, UnixTime::now())
        .map_err(KeysError::RefusedByClients)?;
    Ok(view)
}
