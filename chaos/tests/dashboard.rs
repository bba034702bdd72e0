//! The dashboard in a real browser, as an operator uses it: a node dies and comes back, another one
//! is drained, a handle is closed.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod browser;
mod configuration;
mod morning_after;
mod outage;
mod upkeep;

use std::sync::Arc;

use bytes::Bytes;
use chaos::client::file::HeldLock;
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use chaos::soak::pages::OpenPages;
use lab::Need;
use smb_proto::message::lock::{LockElement, LockFlags};

use browser::Browser;

/// A desk and a phone.
const DESK: (u32, u32) = (1280, 900);
const PHONE: (u32, u32) = (390, 844);
/// What a page must show and not do.
const SCRIPT: &str = "<script>document.title = 'broken'</script>";
/// Enter, as WebDriver types it.
const ENTER: &str = "\u{E007}";

async fn done(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, said) = cluster.command(0, arguments).await.unwrap();
    assert_eq!(code, Some(0), "{arguments:?}: {said}");
    said
}

/// A token of this role.
async fn token(cluster: &Cluster, role: &str) -> String {
    let said = done(cluster, &["admin", "token", "add", role, "--role", role]).await;
    let mut words = said.split_whitespace();
    let token = words.find(|word| word.starts_with("hfadmin1-"));
    token.unwrap().to_owned()
}

/// A client with a persistent handle that begins at a node.
async fn writer(cluster: &Cluster, first: usize, path: &str) -> PersistentFile {
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    );
    let mount: Arc<Mount> = Mount::connect(options, first, Timeline::default())
        .await
        .unwrap();
    let file = PersistentFile::open(&mount, OpenPlan::read_write(path))
        .await
        .unwrap();
    file.write(0, Bytes::from_static(b"before")).await.unwrap();
    file
}

/// Logs on by keyboard alone.
async fn log_on(browser: &Browser, address: &str, token: &str) {
    browser.open(address).await;
    browser.sees("admin token").await;
    browser.type_into("token", &format!("{token}{ENTER}")).await;
    browser.sees("Last events").await;
}

/// Logs on with a password, and checks that the dashboard names the user.
pub(crate) async fn admits(cluster: &Cluster, user: &str, password: &str) {
    let browser = Browser::start().await;
    browser
        .open(&format!("https://{}/settings", cluster.nodes[1].admin))
        .await;
    browser.type_into("user", user).await;
    browser
        .type_into("password", &format!("{password}{ENTER}"))
        .await;
    browser.sees("Log off").await;
    browser.sees(user).await;
    pictures(&browser, "domain").await;
}

/// The disk of this machine may need attention.
async fn sees_no_fault(browser: &Browser) {
    let findings = "[...document.querySelectorAll('.matters .tag')]";
    let of_disk = "tag => /share_nearly_full|disk_low/.test(tag.textContent)";
    browser
        .until(&format!(
            "!!document.querySelector('.verdict') && {findings}.every({of_disk})"
        ))
        .await;
}

async fn pictures(browser: &Browser, name: &str) {
    for (size, word) in [(DESK, "desk"), (PHONE, "phone")] {
        for (is_dark, scheme) in [(false, "light"), (true, "dark")] {
            browser.appear(size, is_dark).await;
            let wide = "return document.documentElement.scrollWidth - innerWidth";
            let too_wide = browser.script(wide).await.as_i64().unwrap();
            assert!(
                too_wide <= 0,
                "{name} is {too_wide} pixels too wide at a {word}"
            );
            browser.picture(&format!("{name}-{word}-{scheme}")).await;
        }
    }
    browser.appear(DESK, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_looks_after_a_cluster_in_a_browser() {
    lab::require!(Need::Browser);
    let options = ClusterOptions {
        loopback: Some("127.0.141".to_owned()),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let comment = format!("comment={SCRIPT}");
    done(&cluster, &["share", "set", PLAIN_SHARE, &comment]).await;
    let (viewer, operator) = (
        token(&cluster, "viewer").await,
        token(&cluster, "operator").await,
    );
    let address = format!("https://{}/", cluster.nodes[0].admin);
    let file = writer(&cluster, 1, "diary.txt").await;

    // Each page can be followed, the way that `chaos soak` measures it.
    drop(OpenPages::open(&cluster, 6).await.unwrap());

    let browser = Browser::start().await;
    browser.appear(DESK, false).await;
    // A token that is none leads nowhere; a viewer's shows everything and changes nothing.
    browser.open(&format!("{address}handles")).await;
    browser
        .type_into("token", &format!("hfadmin1-00{ENTER}"))
        .await;
    browser.sees("unknown to the cluster").await;
    pictures(&browser, "login").await;
    log_on(&browser, &address, &viewer).await;
    sees_no_fault(&browser).await;
    browser.sees(SCRIPT).await;
    assert_eq!(
        browser.script("return document.title").await,
        "Overview – HOLDFAST – Holdfast"
    );
    done(&cluster, &["share", "set", PLAIN_SHARE, "comment="]).await;
    assert_eq!(browser.script("return document.cookie").await, "");
    assert_eq!(
        browser
            .script("return document.querySelectorAll('[href^=\"/do/\"]').length")
            .await,
        0
    );
    browser.open(&format!("{address}do/drain?node=2")).await;
    browser.sees("needs the role operator").await;
    browser.open(&address).await;
    browser.click("", "Log off").await;
    log_on(&browser, &address, &operator).await;
    pictures(&browser, "overview").await;

    see_who_waits(&browser, &cluster, &address, &file).await;
    watch_a_failover(&browser, &mut cluster, &address, &file).await;
    drain_and_close(&browser, &cluster, &address, &file).await;
}

/// A client at one node waits for the lock of a client at another one.
async fn see_who_waits(browser: &Browser, cluster: &Cluster, address: &str, file: &PersistentFile) {
    let held = HeldLock {
        offset: 0,
        length: 1,
        exclusive: true,
    };
    file.lock(held).await.unwrap();
    let (session, _breaks) = Session::connect(cluster.nodes[2].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap();
    let plan = OpenPlan::read_write("diary.txt").request();
    let opened = tree.create(&plan, Try::default()).await.unwrap();
    let wanted = [LockElement {
        offset: 0,
        length: 1,
        flags: LockFlags::EXCLUSIVE,
    }];
    let waits = async {
        let locked = tree.lock(opened.file_id, &wanted, (0, 0), Try::default());
        locked.await.unwrap();
    };
    let looks = async {
        browser.sees("Blocked requests").await;
        browser.sees("Lock of diary.txt on share").await;
        pictures(browser, "waits").await;
        file.unlock(held).await.unwrap();
    };
    tokio::join!(waits, looks);
    tree.close(opened.file_id, Try::default()).await.unwrap();
    browser.open(address).await;
    sees_no_fault(browser).await;
}

/// The page tells of a dead node by itself, and when it is back.
async fn watch_a_failover(
    browser: &Browser,
    cluster: &mut Cluster,
    address: &str,
    file: &PersistentFile,
) {
    cluster.kill(1).unwrap();
    browser.sees("node-2 is down").await;
    file.write(0, Bytes::from_static(b"after")).await.unwrap();
    pictures(browser, "node-down").await;
    browser.picture_for_readme().await;
    browser.click("", "Monitoring").await;
    browser.sees("its process exited").await;
    browser.sees("back at node").await;
    browser.sees("writes after").await;
    pictures(browser, "failover").await;
    browser.open(address).await;
    cluster.restart(1).await.unwrap();
    acknowledge(browser).await;
    browser.open(address).await;
    sees_no_fault(browser).await;
}

async fn drain_and_close(
    browser: &Browser,
    cluster: &Cluster,
    address: &str,
    file: &PersistentFile,
) {
    let busy = file.mount().current().unwrap().node_id;
    let name = format!("node-{busy}");
    browser.click(&name, "Drain").await;
    browser.sees("1 client with 1 handle").await;
    browser.sees("diary.txt").await;
    pictures(browser, "drain").await;
    browser.click("", "Drain").await;
    browser.sees(&format!("Node {busy} has")).await;
    browser.open(address).await;
    browser.sees("is drained").await;
    browser.click(&name, "Return to service").await;
    browser.click("", "Return to service").await;
    browser
        .sees(&format!("Node {busy} is back in service"))
        .await;

    browser.open(&format!("{address}handles")).await;
    browser.sees("diary.txt").await;
    pictures(browser, "handles").await;
    browser.click("diary.txt", "Close").await;
    browser.sees("cached data is lost").await;
    browser.click("", "Close the handle").await;
    browser.sees("The handle is closed.").await;
    assert!(file.write(0, Bytes::from_static(b"gone")).await.is_err());
    let handles = cluster.admin_get(0, "/api/v1/handles").await.unwrap();
    assert_eq!(handles.as_array().map(Vec::len), Some(0), "{handles}");
    for page in ["clients", "events", "load"] {
        browser.open(&format!("{address}{page}")).await;
        browser.sees("Log off").await;
        pictures(browser, page).await;
    }
}

async fn acknowledge(browser: &Browser) {
    browser.sees("node_crashed").await;
    browser.click("", "Acknowledge").await;
    browser.click("", "Acknowledge").await;
}
