//! Passwords of a domain's users: who judges them, through what, and what happens when none can.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use chaos::cluster::{Cluster, PLAIN_SHARE};
use dcerpc_rs::AuthLevel;
use netlogon::{Channel, ServerAccount};
use smb_auth::{Credentials, NtHash};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use witness::{NtlmInitiator, WitnessClient};

use super::{CONTROLLER, Domain, HOST, PASSWORD, SOON, holdfast, said, write};

pub(super) async fn are_judged_by_the_domain(domain: &mut Domain, cluster: &Cluster) {
    let ann = format!("HOLD\\ann%{PASSWORD}");
    // The node that leads asks for the others.
    for node in 0..3 {
        let listed = domain.with_password(cluster, node, &ann).await;
        assert!(listed.contains("blocks available"), "{listed}");
    }
    let refused = domain.with_password(cluster, 0, "HOLD\\ann%wrong").await;
    assert!(refused.contains("NT_STATUS_LOGON_FAILURE"), "{refused}");
    // He knows his password, and can do something about it.
    let refused = domain
        .with_password(cluster, 0, &format!("HOLD\\carl%{PASSWORD}"))
        .await;
    assert!(
        refused.contains("NT_STATUS_PASSWORD_MUST_CHANGE"),
        "{refused}"
    );
    rpc_takes_passwords(cluster).await;
    the_dashboard_takes_passwords(cluster).await;
    the_account_has_one_channel(domain, cluster).await;
    whose_name_it_is(domain, cluster).await;

    // Without a controller tickets go on, and so do the cluster's own users.
    domain.stop();
    let refused = domain.with_password(cluster, 1, &ann).await;
    assert!(refused.contains("NT_STATUS_NO_LOGON_SERVERS"), "{refused}");
    domain
        .smbclient(cluster, (0, PLAIN_SHARE), "bob", "ls")
        .await
        .unwrap();
    let own = cluster.identity();
    let own = format!("HOLDFAST\\{}%{}", own.user, own.password);
    let listed = domain.with_password(cluster, 2, &own).await;
    assert!(listed.contains("blocks available"), "{listed}");
    // What answers instead of it may say what it likes.
    for manner in [Manner::Noise, Manner::Echo, Manner::Silence] {
        let (mut impostor, asked) = impostor(manner).await;
        let (refused, listed) = tokio::join!(
            domain.with_password(cluster, 1, &ann),
            domain.with_password(cluster, 2, &own)
        );
        assert!(
            refused.contains("NT_STATUS_NO_LOGON_SERVERS"),
            "{manner:?}: {refused}"
        );
        assert!(listed.contains("blocks available"), "{manner:?}: {listed}");
        if manner == Manner::Noise {
            let (code, said) = cluster.command(0, &["domain", "rotate"]).await.unwrap();
            assert!(code.is_some_and(|code| code > 0), "{said}");
        }
        impostor.shutdown().await;
        assert!(asked.load(Ordering::Relaxed) > 0, "{manner:?}: not asked");
    }
    domain.serve();
    let end = Instant::now() + SOON;
    loop {
        let listed = domain.with_password(cluster, 1, &ann).await;
        if listed.contains("blocks available") {
            break;
        }
        assert!(Instant::now() < end, "{listed}");
    }
}

/// Binds that bring a security of their own know the domain's users, too: Windows registers with
/// the witness so.
async fn rpc_takes_passwords(cluster: &Cluster) {
    let at = &cluster.nodes[1];
    let of_ann = |password| {
        let credentials = Credentials::password("ann", "HOLD", password);
        NtlmInitiator::spnego(credentials, "CLIENT", "cifs/holdfast")
    };
    let witness = async |password| {
        WitnessClient::connect(at.witness, of_ann(password), AuthLevel::Integrity).await
    };
    let client = witness(PASSWORD).await.unwrap();
    assert_eq!(client.interface_list().await.unwrap().len(), 3);
    // Who mounts by the full name registers by it.
    let about = cluster.nodes[0].smb.ip().to_string();
    let handle = client.register(HOST, &about, "HV1").await.unwrap();
    client.unregister(handle).await.unwrap();
    assert!(witness("wrong").await.is_err());

    let signed = tokio::process::Command::new("rpcclient")
        .arg(format!("ncacn_np:{}[sign]", at.smb.ip()))
        .args(["--use-kerberos=off", "-p", &at.smb.port().to_string()])
        .args([
            "-U",
            &format!("HOLD\\ann%{PASSWORD}"),
            "-c",
            "netshareenum 1",
        ])
        .output()
        .await
        .unwrap();
    let told = said(&signed);
    assert!(told.contains(&format!("netname: {PLAIN_SHARE}")), "{told}");
}

/// The controller knows the key of one secure channel of the cluster's account. Each new leader has
/// to open another, and notices when there is a newer one.
async fn the_account_has_one_channel(domain: &Domain, cluster: &Cluster) {
    let ann = format!("HOLD\\ann%{PASSWORD}");
    let is_let_in = async |when: &str| {
        for node in 0..3 {
            let listed = domain.with_password(cluster, node, &ann).await;
            assert!(listed.contains("blocks available"), "{when}: {listed}");
        }
    };
    let first = cluster.leader().await.unwrap();
    let second = (first + 1) % 3;
    for leader in [second, first, second, first] {
        let id = cluster.nodes[leader].id.to_string();
        holdfast(cluster, &["node", "lead", &id]).await;
        is_let_in(&format!("node {id} leads")).await;
    }
    let account = ServerAccount {
        domain: "HOLD".to_owned(),
        name: "HOLDFAST$".to_owned(),
        password: NtHash::from_bytes(domain.hash_of("HOLDFAST$")),
    };
    let controller = CONTROLLER.parse().unwrap();
    let other = Channel::open(controller, &account).await.unwrap();
    is_let_in("a channel beside the leader's").await;
    drop(other);
}

/// Local users have namesakes in a trusted domain, and come from machines outside of any.
async fn whose_name_it_is(domain: &Domain, cluster: &Cluster) {
    let own = "Local-Password-1";
    let password = write(&domain.path("local"), own);
    std::fs::set_permissions(&password, std::fs::Permissions::from_mode(0o600)).unwrap();
    for user in ["anna", "berta"] {
        holdfast(
            cluster,
            &["user", "add", user, "--password-file", &password],
        )
        .await;
    }
    holdfast(cluster, &["cluster", "set", "lockout-threshold=1000"]).await;
    let failures = async || {
        let listed = holdfast(cluster, &["user", "list", "--json"]).await;
        let users: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
        let berta = users.into_iter().find(|user| user["name"] == "berta");
        berta.unwrap()["failed_logons"].as_u64().unwrap()
    };
    let as_user = async |user: &str, password: &str| {
        let user = format!("{user}%{password}");
        domain.with_password(cluster, 0, &user).await
    };
    // The trusted domain cannot be asked, once the node knows that it is one.
    let nobody = "NT_STATUS_NO_LOGON_SERVERS";
    let end = Instant::now() + SOON;
    while !as_user("OTHER\\anna", own).await.contains(nobody) {
        assert!(
            Instant::now() < end,
            "the node does not learn who is trusted"
        );
    }
    let refused = as_user("OTHER\\berta", own).await;
    assert!(refused.contains(nobody), "{refused}");
    let refused = as_user("DESKTOP-7\\berta", "wrong").await;
    assert!(refused.contains("NT_STATUS_LOGON_FAILURE"), "{refused}");
    while failures().await == 0 {
        assert!(Instant::now() < end, "failures are not counted");
    }
    assert_eq!(failures().await, 1, "berta pays for her namesake");
    for of in ["DESKTOP-7", "WORKGROUP", "HOLDFAST"] {
        let listed = as_user(&format!("{of}\\berta"), own).await;
        assert!(listed.contains("blocks available"), "{of}: {listed}");
    }
    holdfast(cluster, &["cluster", "set", "lockout-threshold=0"]).await;
}

/// How something answers that is no domain controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    Noise,
    /// With the question.
    Echo,
    Silence,
}

/// Listens where the domain controller did, and counts who comes.
async fn impostor(manner: Manner) -> (JoinSet<()>, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    // Tickets, the mapper, the directory, SMB, passwords.
    for port in [88, 135, 389, 445, 464] {
        let listener = TcpListener::bind((CONTROLLER, port)).await.unwrap();
        let asked = Arc::clone(&asked);
        tasks.spawn(async move {
            let mut clients = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                asked.fetch_add(1, Ordering::Relaxed);
                clients.spawn(answer(client, manner));
            }
        });
    }
    (tasks, asked)
}

async fn answer(mut client: TcpStream, manner: Manner) {
    let mut heard = vec![0; 4096];
    while let Ok(count @ 1..) = client.read(&mut heard).await {
        let answer = match manner {
            Manner::Noise => (0..5000_u32)
                .map(|at| at.wrapping_mul(0x9E37_79B1).to_be_bytes()[0])
                .collect(),
            Manner::Echo => heard[..count].to_vec(),
            Manner::Silence => Vec::new(),
        };
        if client.write_all(&answer).await.is_err() {
            return;
        }
    }
}

/// A group of the domain has a role through a group of the cluster.
async fn the_dashboard_takes_passwords(cluster: &Cluster) {
    let role = async |password| {
        let logon = serde_json::json!({"user": "HOLD\\ann", "password": password});
        cluster.order(1, "/api/v1/logon", &logon).await.unwrap().1["role"].take()
    };
    assert!(role(PASSWORD).await.is_null());
    holdfast(cluster, &["group", "add", "dashboard-viewers"]).await;
    holdfast(
        cluster,
        &[
            "group",
            "member",
            "add",
            "dashboard-viewers",
            "HOLD\\Domain Users",
        ],
    )
    .await;
    assert_eq!(role(PASSWORD).await, "viewer");
    assert!(role("wrong").await.is_null());
    crate::dashboard::admits(cluster, "HOLD\\ann", PASSWORD).await;
}
