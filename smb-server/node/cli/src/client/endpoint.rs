//! The endpoint that arguments name.

use admin_api::client::{Endpoint, Tls, TlsError};
use holdfast_base::{
    config::Config,
    exit::{CONFIG, Failure, USAGE},
};
use persistence::{any_node_name, cluster_of_authority, node_name};

use crate::command::{arg_types::NodeAddress, args::At};

/// Why a file of certificate authorities cannot be used for a node.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The file or the node's name is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A node id needs the cluster's own authority.
    #[error("it is not a cluster's CA certificate: omit the node id")]
    NotOfCluster,
}

/// Verifies the node's certificate with these authorities (PEM). With a cluster's authority the
/// certificate must be that of the given node id, or of any node of the cluster; otherwise it
/// must name the host.
///
/// # Errors
/// No usable authority, or an invalid host.
pub fn tls_to(authorities: &[u8], node: &NodeAddress) -> Result<Tls, AuthorityError> {
    let cluster = std::str::from_utf8(authorities)
        .ok()
        .and_then(|pem| cluster_of_authority(pem).ok());
    let name = match (cluster, node.id) {
        (Some(cluster), Some(id)) => node_name(cluster, id),
        (Some(cluster), None) => any_node_name(cluster),
        (None, _) => node.host.clone(),
    };
    let tls = Tls::new(authorities, node.address(), name)?;
    if cluster.is_none() && node.id.is_some() {
        return Err(AuthorityError::NotOfCluster);
    }
    Ok(tls)
}

/// The endpoint named by the arguments: an address, or the configuration of a local node.
///
/// # Errors
/// A file or an argument is missing or invalid.
pub fn endpoint_of(at: &At) -> Result<Endpoint, Failure> {
    let Some(node) = &at.node else {
        return Ok(Endpoint::local(&Config::read(&at.config)?.data_dir));
    };
    let Some(ca) = &at.ca else {
        let message = "specify the cluster's CA certificate with --ca FILE: `holdfast admin ca` on a node exports it";
        return Err(Failure::new(USAGE, message));
    };
    let pem = holdfast_base::text_file::read_pem(ca, CONFIG)?;
    let tls = tls_to(pem.as_bytes(), node)
        .map_err(|because| Failure::new(CONFIG, format!("{}: {because}", ca.display())))?;
    Ok(Endpoint::Tls(tls))
}

#[cfg(test)]
mod tests {
    use persistence::ClusterCa;

    use super::*;

    fn name(pem: &str, node: &str) -> Result<String, String> {
        tls_to(pem.as_bytes(), &node.parse().unwrap())
            .map(|tls| tls.name())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn with_a_clusters_authority_the_name_is_that_of_a_node() {
        let ca = ClusterCa::create().unwrap();
        let pem = &ca.certificate_pem;
        assert_eq!(name(pem, "192.0.2.1:8450"), Ok(any_node_name(ca.cluster)));
        assert_eq!(
            name(pem, "3@files.example.com:8450"),
            Ok(node_name(ca.cluster, 3))
        );
        let both = format!("{pem}{}", ca.successor().unwrap().certificate_pem);
        assert_eq!(name(&both, "192.0.2.1:8450"), Ok(any_node_name(ca.cluster)));
    }

    #[test]
    fn with_another_authority_the_name_is_the_host() {
        let other = ClusterCa::create()
            .unwrap()
            .issue(1)
            .unwrap()
            .certificate_pem;
        assert_eq!(
            name(&other, "files.example.com:8450"),
            Ok("files.example.com".to_owned())
        );
        assert_eq!(
            name(&other, "[2001:db8::1]:8450"),
            Ok("2001:db8::1".to_owned())
        );
        assert!(
            name(&other, "1@files.example.com:8450")
                .unwrap_err()
                .contains("omit the node id")
        );
        assert!(
            name("", "files.example.com:8450")
                .unwrap_err()
                .contains("no PEM certificate")
        );
    }
}
