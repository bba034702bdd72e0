//! From an empty cluster to a share that smbclient uses, with the browser alone.

use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, PLAIN_SHARE, USER};
use lab::Need;

use super::{Browser, DESK, ENTER, done, pictures};
use crate::samba_tools::samba;

pub(super) async fn fill(browser: &Browser, fields: &[(&str, &str)], button: &str) {
    for (name, text) in fields {
        browser.type_into(name, text).await;
    }
    browser.click("", button).await;
}

async fn log_on(browser: &Browser, user: &str, password: &str) {
    browser.type_into("user", user).await;
    browser
        .type_into("password", &format!("{password}{ENTER}"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sets_up_a_share_in_a_browser() {
    lab::require!(Need::Browser);
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    for share in [CA_SHARE, PLAIN_SHARE] {
        done(&cluster, &["share", "remove", share]).await;
    }
    let (browser, address) = (
        Browser::start().await,
        format!("https://{}/", cluster.nodes[0].admin),
    );
    browser.appear(DESK, false).await;
    browser.open(&address).await;
    log_on(&browser, USER, "wrong").await;
    browser.sees("the user or the password is wrong").await;
    log_on(&browser, USER, PASSWORD).await;
    browser.sees("There are no shares.").await;

    browser.go_to("Configuration", "Users").await;
    for user in ["ann", "bob"] {
        browser.click("", "Add a user").await;
        fill(
            &browser,
            &[("user", user), ("password", PASSWORD), ("again", PASSWORD)],
            "Add",
        )
        .await;
    }
    browser.click("", "Add a group").await;
    fill(&browser, &[("group", "dashboard-viewers")], "Add").await;
    browser.click("dashboard-viewers", "Add member").await;
    fill(&browser, &[("member", "ann")], "Add").await;
    pictures(&browser, "users").await;
    add_a_share(&browser, &cluster).await;
    change_file_permissions(&browser).await;
    use_the_share(&browser, &cluster).await;

    browser.go_to("Configuration", "Settings").await;
    browser.click("", "Change settings").await;
    fill(&browser, &[("comment", "Second floor")], "Save").await;
    browser.sees("Second floor").await;
    pictures(&browser, "settings").await;
    browser.go_to("Configuration", "Floating IPs").await;
    browser.click("", "Add a floating IP").await;
    fill(&browser, &[("address", "192.0.2.255/24")], "Add").await;
    browser.sees("broadcast address").await;
    browser.go_to("Audit", "Audit log").await;
    browser
        .sees("set the snapshot schedule of the share team")
        .await;
    pictures(&browser, "audit").await;
    fill(&browser, &[("q", "no such change")], "Search").await;
    browser.sees("Nothing matches").await;
    browser.click("", "File audit").await;
    fill(&browser, &[("operation", "delete")], "Search").await;
    browser.sees("draft.txt").await;
    pictures(&browser, "file-audit").await;

    browser.open(&format!("{address}edit/group-add")).await;
    fill(&browser, &[("group", "dashboard-operators")], "Add").await;
    browser.sees("no user can make changes").await;
    assert!(
        !done(&cluster, &["group", "list"])
            .await
            .contains("dashboard-operators")
    );
    done(&cluster, &["group", "add", "staff"]).await;
    done(&cluster, &["group", "member", "add", "staff", "bob"]).await;
    browser
        .open(&format!("{address}edit/group-remove?group=staff"))
        .await;
    browser.click("", "Remove").await;
    browser.sees("the members of staff lose").await;
    browser.click("", "Remove").await;
    browser.sees("Add a group").await;
    assert!(!done(&cluster, &["group", "list"]).await.contains("staff"));

    browser.click("", "Log off").await;
    log_on(&browser, "bob", PASSWORD).await;
    browser.sees("it has no role").await;
    log_on(&browser, "ann", PASSWORD).await;
    browser.sees("Last events").await;
    for page in ["edit/share-remove?share=team", "audit", "file-audit"] {
        browser.open(&format!("{address}{page}")).await;
        browser.sees("needs the role operator").await;
    }
    done(&cluster, &["user", "disable", "ann"]).await;
    browser.open(&address).await;
    browser.sees("Or an admin token").await;
    cluster.stop().await.unwrap();
}

async fn add_a_share(browser: &Browser, cluster: &Cluster) {
    let path = cluster.directory().join("team");
    browser.go_to("Configuration", "Shares").await;
    browser.click("", "Add a share").await;
    fill(
        browser,
        &[("name", "team"), ("path", path.to_str().unwrap())],
        "Add",
    )
    .await;
    // The directory is missing: the form comes back with what was typed.
    browser.sees("not a directory").await;
    pictures(browser, "share-add").await;
    fill(browser, &[("create", " ")], "Add").await;
    browser.sees("% of").await;
    browser.sees(r"\\HOLDFAST\team").await;
    pictures(browser, "shares").await;
    browser.click("team", "team").await;
    browser.click("", "Add a permission").await;
    fill(browser, &[("who", "ann")], "Add").await;
    browser.click("Everyone", "Remove").await;
    browser.click("", "Remove").await;
    browser.click("", "Change the schedule").await;
    fill(
        browser,
        &[("daily", "\u{E017}7"), ("method", "copies")],
        "Save",
    )
    .await;
    browser.sees("7 daily").await;
    browser.click("", "Change options").await;
    fill(
        browser,
        &[
            ("comment", "Plans"),
            ("access-based-enumeration", " "),
            ("veto-files", "*.exe, <b>*"),
            ("recycle", " "),
            ("max-iops", "\u{E017}5000"),
            ("audit", "delete"),
            ("apple", " "),
            ("posix", " "),
            ("compress", " "),
        ],
        "Save",
    )
    .await;
    browser.sees("Linux clients see the Unix owner").await;
    browser.click("", "Continue").await;
    for shown in ["Access-based enumeration", "<b>*", "Recycle bin", "5000"] {
        browser.sees(shown).await;
    }
    let set = done(cluster, &["share", "list", "--json"]).await;
    for option in ["recycle", "apple", "posix", "compress"] {
        assert!(
            set.replace(' ', "").contains(&format!("\"{option}\":true")),
            "{option}: {set}"
        );
    }
    pictures(browser, "share").await;
}

async fn change_file_permissions(browser: &Browser) {
    browser.click("", "file permissions").await;
    browser.click("Authenticated Users", "Revoke").await;
    browser.click("", "Revoke").await;
    browser.sees("finished").await;
    fill(browser, &[("user", "ann")], "Show").await;
    browser.sees("holdfast acl grant team ann change").await;
    pictures(browser, "file-permissions").await;
    browser.click("", "Grant access").await;
    fill(browser, &[("who", "ann")], "Grant").await;
    browser.sees("Grant change to ann at team: finished").await;
}

async fn use_the_share(browser: &Browser, cluster: &Cluster) {
    std::fs::write(cluster.directory().join("plan"), "a plan").unwrap();
    let long = "long".repeat(60);
    let commands = format!("put plan draft.txt; rm draft.txt; put plan {long}; get {long} -");
    let words = ["smbclient", "//HOST/team", "-c", &commands];
    assert!(samba(cluster, 1, "ann", &words).await.contains("a plan"));
    assert!(
        samba(cluster, 1, "bob", &words)
            .await
            .contains("ACCESS_DENIED")
    );
    let ann = ClientIdentity::new("ann", PASSWORD);
    let (session, _breaks) = Session::connect(cluster.nodes[1].smb, &ann, 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", "team").await.unwrap();
    tree.create(&OpenPlan::read_write(&long).request(), Try::default())
        .await
        .unwrap();
    browser.go_to("Clients", "Handles").await;
    browser.sees("longlong").await;
    pictures(browser, "long-name").await;
    browser.click("", "Clients").await;
    browser.sees("TCP").await;
    pictures(browser, "sessions").await;
    browser.go_to("Monitoring", "Events").await;
    browser.sees("share team was changed").await;
    pictures(browser, "named-events").await;
}
