//! During an outage, the pages say what they do not know.

use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, USER};
use lab::Need;
use rustix::process::Signal;

use super::{DESK, ENTER, browser::Browser, done, log_on, pictures, token, writer};
use crate::samba_tools::{has, operator, until};

#[tokio::test(flavor = "multi_thread")]
async fn no_page_shows_old_or_partial_data_as_current_and_whole() {
    lab::require!(Need::Browser);
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let address = format!("https://{}/", cluster.nodes[0].admin);
    let browser = Browser::start().await;
    browser.appear(DESK, false).await;
    log_on(&browser, &address, &token(&cluster, "operator").await).await;

    // A crash that is recorded while the confirmation is open stays.
    crash(&mut cluster, 1).await;
    browser.open(&format!("{address}do/acknowledge")).await;
    browser.sees("node-2 has crashed").await;
    crash(&mut cluster, 2).await;
    browser.click("", "Acknowledge").await;
    browser.sees("nothing was acknowledged").await;

    cluster.kill(2).unwrap();
    for page in ["failovers", "audit?q=no+such+change"] {
        browser.open(&format!("{address}{page}")).await;
        browser.sees("Node 3 is down or did not answer").await;
    }
    pictures(&browser, "missing-node").await;
    browser.open(&format!("{address}do/drain?node=2")).await;
    browser.sees("which is no quorum").await;

    browser.open(&address).await;
    cluster.kill(1).unwrap();
    browser.sees("not served: no quorum").await;
    browser.sees("This data may be stale").await;
    pictures(&browser, "no-quorum").await;

    // Also a page that has no live data.
    browser.open(&format!("{address}users")).await;
    cluster.signal(0, Signal::STOP).unwrap();
    browser.sees("This node does not answer").await;
    browser.sees("Open node-2").await;
    pictures(&browser, "frozen-node").await;
    cluster.signal(0, Signal::CONT).unwrap();
    browser
        .until("document.getElementById('lost').hidden")
        .await;
    cluster.abandon().await.unwrap();
}

/// Returns when the node is back and has reported its crash.
async fn crash(cluster: &mut Cluster, node: usize) {
    operator(cluster, node, "status --wait 120").await;
    cluster.kill(node).unwrap();
    cluster.restart(node).await.unwrap();
    let finding = format!("node-{} has crashed", node + 1);
    until(async || {
        cluster
            .command(0, &["status"])
            .await
            .unwrap()
            .1
            .contains(&finding)
    })
    .await;
    cluster.wait_ready().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_found_by_a_part_of_its_name_and_the_audit_log_names_it() {
    lab::require!(Need::Browser);
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let address = format!("https://{}/", cluster.nodes[0].admin);
    let _file = writer(&cluster, 1, "Budget Q1.xlsx").await;
    let unc = format!(r"\\HOLDFAST\{CA_SHARE}\budget q1.xlsx");
    for path in ["q1", &unc, &format!(r"{CA_SHARE}\Budget")] {
        has(
            &done(&cluster, &["handles", "--path", path]).await,
            "1 handles",
        );
    }
    // A script and a close get only what they have named.
    assert!(
        !operator(&cluster, 0, "handles --path q1 --json")
            .await
            .contains("Budget")
    );
    has(
        &operator(&cluster, 0, "handle close --path q1").await,
        "0 handles",
    );

    let browser = Browser::start().await;
    browser.appear(DESK, false).await;
    log_on(&browser, &address, &token(&cluster, "viewer").await).await;
    browser.open(&format!("{address}do/drain?node=2")).await;
    browser.sees("needs the role operator").await;
    browser.open(&address).await;
    browser.click("", "Log off").await;

    browser
        .open(&format!("{address}handles?path=q1&node=NODE-2"))
        .await;
    browser.type_into("user", USER).await;
    browser
        .type_into("password", &format!("{PASSWORD}{ENTER}"))
        .await;
    browser.sees("Budget Q1.xlsx").await;
    browser.click("Budget Q1.xlsx", "Close").await;
    browser.click("", "Close the handle").await;
    browser.sees("The handle is closed.").await;
    operator(&cluster, 0, "node drain 3 --wait 0").await;
    browser.open(&format!("{address}audit")).await;
    for entry in [
        &format!(r"closed handles ({CA_SHARE}\Budget Q1.xlsx of {USER} at "),
        "drained node 3",
        "viewer was not allowed to run “drain” in the dashboard (node=2)",
    ] {
        browser.sees(entry).await;
    }
    pictures(&browser, "audit-objects").await;
    cluster.stop().await.unwrap();
}
