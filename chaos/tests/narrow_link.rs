//! Three nodes with an MTU of 9000, and one switch port at 1500: heartbeats pass, longer entries of
//! the log do not. The node behind that port leaves service, and everything else goes on.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, PASSWORD, PLAIN_SHARE, USER, program_beside_us};
use chaos::switch::{MTU, NET_NAME, Switch};
use lab::Namespaces;

/// Beyond what anything here takes on a machine that is busy with something else.
const PATIENCE: Duration = Duration::from_secs(120);
/// The node behind the port.
const CUT_OFF: usize = 2;

async fn tree(switch: &Switch, node: usize, share: &str) -> anyhow::Result<Tree> {
    let identity = ClientIdentity {
        request_limit: PATIENCE,
        ..ClientIdentity::new(USER, PASSWORD)
    };
    let (session, _breaks) = Session::connect(switch.smb(node), &identity, 0).await?;
    Ok(Tree::connect(&session, NET_NAME, share).await?)
}

async fn inside() {
    let users = format!("{USER}:{PASSWORD}\nanna:{PASSWORD}");
    let shares = [&format!("{CA_SHARE},ca"), PLAIN_SHARE];
    let program = program_beside_us().unwrap();
    let switch = Switch::start(program, 3, &users, &shares).await.unwrap();
    for node in 0..3 {
        switch.wait_up(node, 3).await.unwrap();
    }
    // The node behind the port leads no one: what a leader does there is a matter of its own.
    switch.command(0, &["node", "lead", "1"], "").unwrap();
    let remote = tree(&switch, CUT_OFF, PLAIN_SHARE).await.unwrap();
    let plan = OpenPlan::read_write("file");
    let open = remote
        .create(&plan.request(), Try::default())
        .await
        .unwrap();
    let write = async || {
        remote
            .write(open.file_id, 0, Bytes::from_static(b"mine"), Try::default())
            .await
    };
    write().await.unwrap();
    switch.set_port_mtu(CUT_OFF, 1500).unwrap();
    let from = Instant::now();
    let comment = format!("comment={}", "x".repeat(2000));
    switch
        .command(0, &["share", "set", PLAIN_SHARE, &comment], "")
        .unwrap();
    switch.command(0, &["user", "disable", USER], "").unwrap();
    assert!(
        write().await.is_err(),
        "a user who was disabled goes on writing at the node behind the port"
    );
    eprintln!(
        "disabled everywhere after {:.1} s",
        from.elapsed().as_secs_f64()
    );
    // The others tell why, and so does the node itself.
    for node in [0, 1, CUT_OFF] {
        let tells = |status: &serde_json::Value| status["attention"].to_string().contains("MTU");
        switch
            .wait_status(node, "does not name the link", tells)
            .await
            .unwrap();
    }
    assert_eq!(switch.status(CUT_OFF).await.unwrap()["serving"], false);
    // What its client had open can be opened elsewhere.
    switch.command(0, &["user", "enable", USER], "").unwrap();
    let near = tree(&switch, 0, PLAIN_SHARE).await.unwrap();
    near.create(&plan.request(), Try::default()).await.unwrap();
    switch.set_port_mtu(CUT_OFF, MTU).unwrap();
    switch.wait_up(CUT_OFF, 3).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_with_a_small_mtu_takes_its_node_out_of_service() {
    if lab::isolated(Namespaces::Network, "").is_some() {
        inside().await;
    }
}
