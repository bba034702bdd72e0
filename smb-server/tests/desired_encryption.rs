//! Which sessions `encryption=desired` encrypts.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::{ClusterOption, Command};
use smb_proto::message::negotiate::{NegotiateContext, SIGNING_AES_CMAC, SIGNING_AES_GMAC};
use smb_server::Server;
use smb_types::{Dialect, NtStatus};

use crate::rig::{Client, Rig};

fn desired() -> Rig {
    let rig = Rig::new();
    rig.store.apply(&Command::ClusterOptionSet(
        ClusterOption::EncryptionDesired,
        true,
    ));
    rig
}

/// Logs on, and tells whether the session refuses a request that is only signed.
async fn must_encrypt(client: &mut Client, dialect: Dialect) -> bool {
    client.negotiate(&[dialect]).await;
    assert_eq!(client.log_on("alice", "secret", 0).await, NtStatus::SUCCESS);
    client.encrypts = client.tree("plain").await.0 == NtStatus::ACCESS_DENIED;
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
    client.encrypts
}

fn relies_on_gmac(server: &Server) -> bool {
    server.sessions().iter().any(|it| it.relies_on_gmac())
}

// MS-SMB2 3.3.5.5.3
#[tokio::test]
async fn sessions_with_gcm_or_gmac_encrypt_and_the_others_sign() {
    let (ccm, gcm, gcm_256, none_in_common) = (1, 2, 4, 99);
    for (dialect, cipher, signing, encrypts) in [
        (Dialect::Smb311, gcm, SIGNING_AES_CMAC, true),
        (Dialect::Smb311, gcm_256, SIGNING_AES_CMAC, true),
        (Dialect::Smb311, ccm, SIGNING_AES_CMAC, false),
        (Dialect::Smb311, ccm, SIGNING_AES_GMAC, true),
        (Dialect::Smb311, none_in_common, SIGNING_AES_GMAC, false),
        (Dialect::Smb302, ccm, SIGNING_AES_CMAC, false),
        (Dialect::Smb210, gcm, SIGNING_AES_CMAC, false),
    ] {
        let rig = desired();
        rig.store.apply(&Command::ClusterOptionSet(
            ClusterOption::Ciphers(vec![cipher]),
            true,
        ));
        let mut client = rig.connect();
        client.signing_offer = vec![signing];
        assert_eq!(
            must_encrypt(&mut client, dialect).await,
            encrypts,
            "{dialect:?} {cipher}"
        );
        assert!(
            rig.server.sessions()[0]
                .security()
                .unwrap()
                .signing_required
        );
        assert_eq!(relies_on_gmac(&rig.server), cipher == none_in_common);
    }
}

#[tokio::test]
async fn a_guest_needs_no_encryption() {
    let rig = desired();
    rig.set_option("plain", persistence_model::ShareOption::Guest);
    let mut client = rig.connect();
    client.signing_offer = vec![SIGNING_AES_GMAC];
    client.negotiate(&[Dialect::Smb311]).await;
    client.log_on_anonymous().await;
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
    assert!(!relies_on_gmac(&rig.server));
}

#[tokio::test]
async fn smb_direct_encrypts_only_with_the_rdma_transform() {
    for has_transform in [false, true] {
        let rig = desired();
        let mut client = rig.connect_direct(&Default::default()).await;
        let transform = NegotiateContext::RdmaTransform { ids: vec![1] };
        client
            .more_contexts
            .extend(has_transform.then_some(transform));
        assert_eq!(
            must_encrypt(&mut client, Dialect::Smb311).await,
            has_transform
        );
    }
}
