//! The rarer jobs of an operator: a death without a fence, quotas, floating IPs and storage.

use std::process::Command;

use chaos::cluster::{Cluster, ClusterOptions, PASSWORD};
use lab::Need;
use rustix::process::Signal;

use super::{DESK, browser::Browser, configuration::fill, log_on, pictures, token};
use crate::{
    fencing::with_failing_fence,
    samba_tools::{install, operator},
};

async fn as_operator(cluster: &Cluster, node: usize) -> Browser {
    let browser = Browser::start().await;
    browser.appear(DESK, false).await;
    let address = format!("https://{}/", cluster.nodes[node].admin);
    log_on(&browser, &address, &token(cluster, "operator").await).await;
    browser
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_fence_fails_is_confirmed_dead() {
    lab::require!(Need::Browser);
    let cluster = with_failing_fence().await;
    let browser = as_operator(&cluster, 0).await;
    cluster.signal(1, Signal::STOP).unwrap();
    browser.sees("the BMC has no power").await;
    pictures(&browser, "fence-failed").await;
    browser.click("node-2", "Confirm dead").await;
    browser.sees("it can corrupt those files").await;
    browser.click("", "The machine is off").await;
    browser.sees("Node 2 is declared dead").await;
    browser.click("", "Back to the overview").await;
    browser.sees("node-2 is down").await;
    cluster.signal(1, Signal::CONT).unwrap();
    cluster.wait_ready().await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_and_floating_ips_are_set_and_removed() {
    lab::require!(Need::Browser);
    if !crate::addresses::has_own_lan() {
        return;
    }
    let options = ClusterOptions {
        nodes: 1,
        users: vec![format!("ann:{PASSWORD}")],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let script = r#"[ "$1" = list ] || exec echo "$3 1048576 $4 $5" >limits; cat limits || true"#;
    install(&mut cluster, "quota", script).await;
    operator(&cluster, 0, "user map ann --uid 2001").await;
    let browser = as_operator(&cluster, 0).await;

    browser.go_to("Configuration", "Shares").await;
    browser.click("plain", "plain").await;
    browser.click("", "Set a quota").await;
    fill(&browser, &[("user", "ann"), ("hard", "7G")], "Save").await;
    browser.sees("7.0 GiB").await;
    pictures(&browser, "quotas").await;
    browser.click("7.0 GiB", "Change").await;
    browser
        .script("document.getElementById('hard').value = ''")
        .await;
    browser.click("", "Save").await;
    browser.sees("Set a quota").await;
    browser
        .until("!document.getElementById('quotas').innerText.includes('GiB')")
        .await;

    browser.go_to("Configuration", "Floating IPs").await;
    browser.click("", "Add a floating IP").await;
    fill(&browser, &[("address", "192.0.2.20/24")], "Add").await;
    browser
        .until("!!document.querySelector('#addresses .state.good')")
        .await;
    pictures(&browser, "floating-ips").await;
    browser.click("192.0.2.20", "Remove").await;
    browser.click("", "Remove").await;
    browser.sees("No floating IP is configured").await;
    cluster.stop().await.unwrap();
}

/// Runs itself again among three machines with a managed CephFS.
#[tokio::test(flavor = "multi_thread")]
async fn managed_storage_is_shown_with_its_state_at_each_node() {
    lab::require!(Need::Browser, Need::Ceph);
    let Ok(script) = std::env::var("LAB_SH") else {
        let own = std::env::current_exe().unwrap();
        let again = format!("{own:?} --exact {}", std::thread::current().name().unwrap());
        let mut lab = Command::new(env!("CARGO_BIN_EXE_chaos"));
        let output = lab.args(["machines", "--exec", &again]).output().unwrap();
        return assert!(output.status.success(), "{output:?}");
    };
    let in_lab = |words: &[&str]| {
        let output = Command::new(&script).args(words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let token = in_lab(&["at", "1", "holdfast admin token add wall --role viewer"]);
    let token = token
        .split_whitespace()
        .find(|it| it.starts_with("hfadmin1-"));
    let browser = Browser::start().await;
    browser.appear(DESK, false).await;
    log_on(&browser, "https://192.0.2.11:8450/", token.unwrap()).await;
    browser.go_to("Configuration", "Shares").await;
    let mounted = "document.querySelectorAll('#storage .state.good').length";
    browser.until(&format!("{mounted} == 3")).await;
    in_lab(&["power-off", "3"]);
    browser.until(&format!("{mounted} == 2")).await;
    browser.sees("unknown: ").await;
    pictures(&browser, "storage").await;
}
