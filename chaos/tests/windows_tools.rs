//! What the administrator of Windows hosts needs: share presets, the RPC calls of Windows' tools,
//! and reports. Samba's clients make the calls, and the expected texts are those that smbd causes.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, USER};
use dcerpc_rs::{AuthLevel, ClientSecurity};
use lab::Need;
use smb_proto::context::{CreateContextRequest, DurableRequestV2};
use smb_types::Guid;
use witness::{NtlmInitiator, WitnessClient};

use crate::office::lacks;
use crate::samba_tools::{has, node_log, operator, samba, until};

#[tokio::test(flavor = "multi_thread")]
async fn windows_hosts_are_managed_and_diagnosed() {
    lab::require!(Need::Program("net"));
    let options = ClusterOptions {
        loopback: Some("127.0.161".to_owned()),
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    management_calls_are_answered(&cluster).await;
    unsupported_requests_are_logged_once(&cluster).await;
    doctor_names_a_host_without_a_witness(&cluster).await;
    cluster.stop().await.unwrap();
}

async fn rpcclient(cluster: &Cluster, commands: &str) -> String {
    samba(cluster, 0, USER, &["rpcclient", "HOST", "-c", commands]).await
}

async fn management_calls_are_answered(cluster: &Cluster) {
    for (command, expected) in [
        ("dsroledominfo", "Machine Role = [2]"),
        ("netnamevalidate a/b", "WERR_INVALID_NAME"),
        ("lookupnames BUILTIN", "BUILTIN S-1-5-32 (Domain: 3)"),
        ("lookupnames \"NETWORK SERVICE\"", "S-1-5-20"),
        ("lookupsids S-1-5-32", "S-1-5-32 BUILTIN (3)"),
        ("lookupsids S-1-5-20", r"\Network Service (5)"),
        // A standalone smbd lacks this call.
        ("lsaquery 12", "Domain NetBios Name: WORKGROUP"),
    ] {
        has(&rpcclient(cluster, command).await, expected);
    }
    lacks(
        &rpcclient(cluster, "netdiskenum; netnamevalidate new").await,
        "result was",
    );
    let key = r"HKLM\System\CurrentControlSet\Control\ProductOptions";
    for (words, expected) in [
        (
            &["setvalue", key, "ProductType", "sz", "WinNT"][..],
            "ACCESS_DENIED",
        ),
        (&["getvalue", key, "ProductType"], "\"ServerNT\""),
        (&["getvalue", key, "Missing"], "registry_queryvalue failed"),
    ] {
        let command = [&["net", "-IHOST", "rpc", "registry"], words].concat();
        has(&samba(cluster, 0, USER, &command).await, expected);
    }
}

async fn unsupported_requests_are_logged_once(cluster: &Cluster) {
    for command in ["enumprinters", "enumprinters", "enumprivs"] {
        rpcclient(cluster, command).await;
    }
    until(async || node_log(cluster).contains("0123456789ab opnum 2")).await;
    assert_eq!(node_log(cluster).matches("spoolss").count(), 1);
}

async fn doctor_names_a_host_without_a_witness(cluster: &Cluster) {
    let (node, identity) = (&cluster.nodes[0], cluster.identity());
    let root = cluster.directory().join("shares/vms");
    std::fs::create_dir(&root).unwrap();
    operator(
        cluster,
        0,
        &format!("share add vms={} --for Hyper-V", root.display()),
    )
    .await;
    has(&operator(cluster, 0, "share list").await, " scaleout");
    let (session, _breaks) = Session::connect(node.smb, &identity, 0).await.unwrap();
    let tree = Tree::connect(&session, &cluster.net_name, "vms")
        .await
        .unwrap();
    let mut request = OpenPlan::read_write("disk.vhdx").request();
    let persistent = DurableRequestV2 {
        timeout_ms: 0,
        flags: 2,
        create_guid: Guid([1; 16]),
    };
    request
        .contexts
        .push(CreateContextRequest::DurableRequestV2(persistent));
    tree.create(&request, Try::default()).await.unwrap();
    let doctor = async || cluster.command(0, &["doctor", "--json"]).await.unwrap().1;
    has(&doctor().await, "no witness registration from 127.0.");

    let security = |principal: &str| {
        assert_eq!(principal, format!("host/{}", cluster.net_name));
        let initiator = NtlmInitiator::spnego(identity.credentials(), "HV1", principal);
        ClientSecurity {
            auth_type: initiator.auth_type(),
            level: AuthLevel::Integrity,
            context: Box::new(initiator),
        }
    };
    let witness = WitnessClient::connect_as_windows(node.mapper, security)
        .await
        .unwrap();
    witness
        .register(&cluster.net_name, &node.smb.ip().to_string(), "HV1")
        .await
        .unwrap();
    lacks(&doctor().await, "no witness registration");
}
