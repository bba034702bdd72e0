//! The steps of Windows' VSS provider (MS-STOROD, example 7), with Kerberos on each pipe, from a
//! host with two network cards.

use std::net::SocketAddr;

use chaos::client::connection::{Incoming, Outgoing};
use chaos::client::{ClientIdentity, Dialer, OpenPlan, Session, Tree, Try};
use chaos::cluster::Cluster;
use dcerpc_rs::interface::fsrvp::{
    AddRequest, ContextRequest, FSRVP, FsrvpCalls, PathRequest, SetRequest, TimedRequest,
};
use dcerpc_rs::interface::mgmt::{MGMT, ManagementCalls};
use dcerpc_rs::pdu::{HEADER_BYTES, frame_length};
use dcerpc_rs::security::auth_type::SPNEGO;
use dcerpc_rs::{AuthLevel, Client, ClientConfig, ClientSecurity, TransferSyntax, Uuid};
use smb_proto::fsctl::code::PIPE_TRANSCEIVE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use witness::KerberosContext;

use super::{Domain, HOST, PASSWORD, REALM, holdfast};

/// Set for the process that holds the conversation: Kerberos is configured by the environment.
pub(super) const NODE: &str = "HOLDFAST_TEST_BACKUP_NODE";
/// FSRVP_CTX_APP_ROLLBACK.
const CONTEXT: u32 = 9;

pub(super) async fn is_made_from_two_addresses(domain: &Domain, cluster: &Cluster) {
    domain.tool(&["user", "create", "vss", PASSWORD]);
    domain.tool(&["group", "addmembers", "Domain Admins", "vss"]);
    assert!(domain.log_on("vss"));
    let root = cluster.directory().join("shares/vms");
    std::fs::create_dir(&root).unwrap();
    std::fs::write(root.join("disk.vhdx"), "blocks").unwrap();
    holdfast(
        cluster,
        &[
            "share",
            "add",
            &format!("vms={}", root.display()),
            "--for",
            "hyper-v",
        ],
    )
    .await;
    holdfast(
        cluster,
        &["snapshot", "schedule", "vms", "--method", "copies"],
    )
    .await;
    let mut host = domain.client(std::env::current_exe().unwrap(), "vss");
    host.args(["--exact", "domain::a_cluster_is_at_home_in_a_domain"])
        .env(NODE, cluster.nodes[0].smb.to_string());
    lab::assert_passed(
        "as a Hyper-V host",
        &tokio::process::Command::from(host).output().await.unwrap(),
    );
}

/// A new instance of the pipe, as a stream of PDUs that each have one answer.
async fn pipe(tree: &Tree) -> DuplexStream {
    let opened = tree
        .create(
            &OpenPlan::read_write("FssagentRpc").request(),
            Try::default(),
        )
        .await
        .unwrap();
    let ((near, mut far), tree) = (tokio::io::duplex(1 << 16), tree.clone());
    tokio::spawn(async move {
        let mut pdu = vec![0; HEADER_BYTES];
        while far.read_exact(&mut pdu[..HEADER_BYTES]).await.is_ok() {
            pdu.resize(frame_length(&pdu).unwrap(), 0);
            far.read_exact(&mut pdu[HEADER_BYTES..]).await.unwrap();
            let answer = tree
                .fsctl(opened.file_id, PIPE_TRANSCEIVE, &pdu, Try::default())
                .await;
            far.write_all(&answer.unwrap()).await.unwrap();
        }
    });
    near
}

async fn agent(tree: &Tree, association_group: u32) -> FsrvpCalls {
    let cache = std::env::var("KRB5CCNAME").unwrap();
    let context =
        Box::new(KerberosContext::spnego(cache.as_ref(), &format!("host@{HOST}")).unwrap());
    let config = ClientConfig {
        security: Some(ClientSecurity {
            auth_type: SPNEGO,
            level: AuthLevel::Integrity,
            context,
        }),
        transfer: TransferSyntax::ALL.to_vec(),
        association_group,
    };
    FsrvpCalls(Client::bind(pipe(tree).await, FSRVP, config).await.unwrap())
}

pub(super) async fn converse(node: SocketAddr) {
    let mut identity = ClientIdentity::new(&format!("vss@{REALM}"), PASSWORD);
    let (session, _) = Session::connect(node, &identity, 0).await.unwrap();
    let tree = Tree::connect(&session, HOST, "IPC$").await.unwrap();
    identity.dialer = Dialer::new(async |address| {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 2], 0).into())?;
        let (incoming, outgoing) = socket.connect(address).await?.into_split();
        Ok((
            Box::new(incoming) as Incoming,
            Box::new(outgoing) as Outgoing,
        ))
    });
    let other_card = Tree {
        session: session.bind(node, &identity).await.unwrap().0,
        ..tree.clone()
    };

    let management = Client::bind(pipe(&tree).await, MGMT, ClientConfig::default())
        .await
        .unwrap();
    let (group, management) = (management.association_group(), ManagementCalls(management));
    assert_eq!(
        management.principal(SPNEGO).await.unwrap(),
        format!("HOLDFAST$@{REALM}")
    );
    let (first, second) = (agent(&tree, group).await, agent(&other_card, group).await);
    let share = format!(r"\\{HOST}\vms\");
    assert_eq!(
        first
            .is_supported(&PathRequest {
                share: share.clone()
            })
            .await
            .unwrap()
            .supported,
        1
    );
    assert_eq!(
        first
            .set_context(&ContextRequest { context: CONTEXT })
            .await
            .unwrap()
            .status,
        0
    );
    let set = second
        .start(&SetRequest {
            set: Uuid::new_v4(),
        })
        .await
        .unwrap()
        .id;
    let copy = first
        .add(&AddRequest {
            client_copy: Uuid::new_v4(),
            set,
            share,
        })
        .await
        .unwrap()
        .id;
    let timed = TimedRequest {
        set,
        timeout_ms: 60_000,
    };
    assert_eq!(second.prepare(&timed).await.unwrap().status, 0);
    assert_eq!(first.commit(&timed).await.unwrap().status, 0);
    assert_eq!(second.expose(&timed).await.unwrap().status, 0);

    let shadow = Tree::connect(&session, HOST, &format!("vms@{{{copy}}}"))
        .await
        .unwrap();
    let mut disk = OpenPlan::read_write("disk.vhdx");
    (disk.desired_access, disk.disposition) = (
        smb_types::AccessMask::READ_DATA,
        smb_types::CreateDisposition::Open,
    );
    assert_eq!(
        shadow
            .create(&disk.request(), Try::default())
            .await
            .unwrap()
            .end_of_file,
        6
    );
    assert_eq!(
        first
            .recovery_complete(&SetRequest { set })
            .await
            .unwrap()
            .status,
        0
    );
}
