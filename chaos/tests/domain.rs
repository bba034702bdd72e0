//! A cluster in an Active Directory domain, with a real domain controller (Samba's) on a loopback
//! address: joining and leaving, tickets and passwords of its accounts, nested groups, deny
//! entries, a session whose ticket ends, keys that change under load, a controller that is gone,
//! and a handle that outlives its node.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use chaos::client::{ClientError, ClientIdentity, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use lab::Need;
use smb_types::NtStatus;

mod backup;
mod passwords;
mod replay;
mod unix_ids;

const REALM: &str = "HOLD.TEST";
/// Where the controller listens: its own ports are the well-known ones.
const CONTROLLER: &str = "127.0.107.1";
const PASSWORD: &str = "Person-Password-1";
/// The name that clients mount by.
const HOST: &str = "holdfast.hold.test";
/// How long something that is on its way may take.
const SOON: Duration = Duration::from_secs(120);

/// Makes the object of a trusted domain.
const TRUST: &str = r#"
import sys
from samba.auth import system_session
from samba.dcerpc import security
from samba.ndr import ndr_pack
from samba.param import LoadParm
from samba.samdb import SamDB
configuration, short, dns = sys.argv[1:]
lp = LoadParm()
lp.load(configuration)
db = SamDB(session_info=system_session(), lp=lp)
db.add({
    "dn": "CN=%s,CN=System,%s" % (dns, db.domain_dn()),
    "objectClass": "trustedDomain",
    "trustPartner": dns,
    "flatName": short,
    "trustDirection": "3",
    "trustType": "2",
    "trustAttributes": "8",
    "securityIdentifier": ndr_pack(security.dom_sid("S-1-5-21-9-8-7")),
}, ["relax:0"])
"#;

/// A domain of its own, which ends with this.
struct Domain {
    folder: tempfile::TempDir,
    centre: Option<Child>,
}

impl Drop for Domain {
    fn drop(&mut self) {
        if let Some(centre) = &mut self.centre {
            // Its processes end with the first of their namespace.
            _ = centre.kill();
            _ = centre.wait();
        }
    }
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

impl Domain {
    /// Makes a domain with the cluster's account, and `ann` and `bob`. Ann is in the group `staff`,
    /// which is in the group `writers`.
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut domain = Self {
            folder,
            centre: None,
        };
        domain.provision();
        for user in ["ann", "bob"] {
            domain.tool(&["user", "create", user, PASSWORD]);
        }
        for group in ["staff", "writers"] {
            domain.tool(&["group", "add", group]);
        }
        domain.tool(&["group", "addmembers", "staff", "ann"]);
        domain.tool(&["group", "addmembers", "writers", "staff"]);
        // Who has to choose another password first.
        domain.tool(&["user", "create", "carl", PASSWORD]);
        let password = format!("--newpassword={PASSWORD}");
        let must_change = "--must-change-at-next-login";
        domain.tool(&["user", "setpassword", "carl", &password, must_change]);
        domain.trust("OTHER", "other.test");
        // A Hyper-V host.
        domain.tool(&["computer", "create", "HV1"]);
        domain.tool(&["user", "setpassword", "HV1$", &password]);
        domain.export_keys("HV1$");
        domain.serve();
        domain
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Where the keys of the Hyper-V host are.
    fn keytab(&self) -> PathBuf {
        self.path("host.keytab")
    }

    /// Puts the keys of an account into the keytab.
    fn export_keys(&self, account: &str) {
        let (keytab, principal) = (self.keytab(), format!("--principal={account}"));
        self.tool(&[
            "domain",
            "exportkeytab",
            keytab.to_str().unwrap(),
            &principal,
        ]);
    }

    fn provision(&self) {
        let made = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/domain.sh"))
            .args([CONTROLLER, PASSWORD])
            .current_dir(self.folder.path())
            .output()
            .unwrap();
        assert!(made.status.success(), "{}", said(&made));
        let hosts = format!("127.0.0.1 localhost\n127.0.108.11 {HOST}\n");
        std::fs::write(self.path("hosts"), hosts).unwrap();
    }

    /// samba-tool on the controller's own files.
    fn tool(&self, arguments: &[&str]) -> String {
        let configuration = self.path("dc/etc/smb.conf");
        let output = Command::new("samba-tool")
            .args(arguments)
            .arg(format!("--configfile={}", configuration.display()))
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", said(&output));
        said(&output)
    }

    /// The hash of an account's password.
    fn hash_of(&self, account: &str) -> [u8; 16] {
        let shown = self.tool(&["user", "getpassword", account, "--attributes=unicodePwd"]);
        let line = shown
            .lines()
            .find_map(|line| line.strip_prefix("unicodePwd:: "));
        let letters = line.expect("a hash").trim_end_matches('=').bytes();
        let value = |letter: u8| match letter {
            b'A'..=b'Z' => letter - b'A',
            b'a'..=b'z' => letter - b'a' + 26,
            b'0'..=b'9' => letter - b'0' + 52,
            b'+' => 62,
            _ => 63,
        };
        let bits: Vec<u8> = letters
            .flat_map(|letter| (0..6).rev().map(move |bit| value(letter) >> bit & 1))
            .collect();
        let byte = |at: usize| {
            bits[at * 8..][..8]
                .iter()
                .fold(0, |sum, bit| sum << 1 | bit)
        };
        std::array::from_fn(byte)
    }

    /// Has the domain trust another one, which is never there.
    fn trust(&self, short: &str, dns: &str) {
        let configuration = self.path("dc/etc/smb.conf");
        // With its library: samba-tool makes trusts only with a domain that answers.
        let output = Command::new("/usr/bin/python3")
            .args(["-c", TRUST, configuration.to_str().unwrap(), short, dns])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", said(&output));
    }

    fn serve(&mut self) {
        let log = std::fs::File::create(self.path("log")).unwrap();
        let centre = Command::new("unshare")
            .args(["--pid", "--fork", "--kill-child", "samba"])
            .args(["--foreground", "--no-process-group", "--configfile"])
            .arg(self.path("dc/etc/smb.conf"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .expect("samba, of Debian's package of that name");
        self.centre = Some(centre);
        let end = Instant::now() + SOON;
        let listens = |port| std::net::TcpStream::connect((CONTROLLER, port)).is_ok();
        // The mapper, the directory, tickets.
        while !(listens(135) && listens(389) && self.log_on("ann")) {
            let ended = self.centre.as_mut().unwrap().try_wait().unwrap();
            let log = || std::fs::read_to_string(self.path("log")).unwrap_or_default();
            assert!(ended.is_none(), "the controller has ended: {}", log());
            assert!(Instant::now() < end, "nobody answers kinit: {}", log());
            std::thread::yield_now();
        }
    }

    /// Gets a user's tickets; tells whether the controller gave them.
    fn log_on(&self, user: &str) -> bool {
        use std::io::Write as _;
        let mut kinit = self
            .client("kinit", user)
            .arg(user)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        _ = writeln!(kinit.stdin.take().unwrap(), "{PASSWORD}");
        kinit.wait().unwrap().success()
    }

    /// Stops the controller.
    fn stop(&mut self) {
        let mut centre = self.centre.take().unwrap();
        centre.kill().unwrap();
        centre.wait().unwrap();
    }

    /// What smbclient says that logs on with a password, as one does at an address.
    async fn with_password(&self, cluster: &Cluster, node: usize, user: &str) -> String {
        let smb = cluster.nodes[node].smb;
        let output = tokio::process::Command::new("smbclient")
            .arg(format!("//{}/{PLAIN_SHARE}", smb.ip()))
            .args(["--use-kerberos=off", "-U", user, "-p"])
            .args([&smb.port().to_string(), "-c", "ls"])
            .output()
            .await
            .unwrap();
        said(&output)
    }

    /// A program that has a user's tickets.
    fn client(&self, program: impl AsRef<std::ffi::OsStr>, user: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("KRB5_CONFIG", self.path("krb5.conf"))
            .env("KRB5CCNAME", self.path(user));
        command
    }

    /// smbclient at a node, with a user's ticket.
    async fn smbclient(
        &self,
        cluster: &Cluster,
        (node, share): (usize, &str),
        user: &str,
        command: &str,
    ) -> Result<String, String> {
        let smb = cluster.nodes[node].smb;
        let mut client = self.client("smbclient", user);
        client
            .arg(format!("//{HOST}/{share}"))
            .arg(format!(
                "--configfile={}",
                self.path("client.conf").display()
            ))
            .args(["--use-kerberos=required", "-I"])
            .arg(smb.ip().to_string())
            .args(["-p", &smb.port().to_string(), "-c", command]);
        let output = tokio::process::Command::from(client)
            .output()
            .await
            .unwrap();
        let text = said(&output);
        if output.status.success() && !text.contains("NT_STATUS") {
            Ok(text)
        } else {
            Err(text)
        }
    }

    /// A test of smbtorture at the first node, where its name is known. It logs on by itself.
    async fn torture(&self, cluster: &Cluster, test: &str) -> String {
        let smb = cluster.nodes[0].smb;
        let hosts = self.path("hosts");
        let mut torture = self.client("unshare", "ann");
        torture
            .args(["--mount", "sh", "-ec"])
            .arg(r#"mount --bind "$0" /etc/hosts; exec "$@""#)
            .arg(hosts)
            .arg("smbtorture")
            .arg(format!("//{HOST}/{PLAIN_SHARE}"))
            .arg(format!(
                "--configfile={}",
                self.path("client.conf").display()
            ))
            .args(["--use-kerberos=required", "-p", &smb.port().to_string()])
            .arg(format!("-Uann%{PASSWORD}"))
            .arg(test);
        said(
            &tokio::process::Command::from(torture)
                .output()
                .await
                .unwrap(),
        )
    }
}

/// A command of the operator.
async fn holdfast(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, said) = cluster.command(0, arguments).await.unwrap();
    assert_eq!(code, Some(0), "{arguments:?}: {said}");
    said
}

fn write(path: &Path, text: &str) -> String {
    std::fs::write(path, text).unwrap();
    path.display().to_string()
}

/// Joins the domain; what the command says.
async fn join(domain: &Domain, cluster: &Cluster) -> String {
    let password = write(&domain.path("password"), PASSWORD);
    std::fs::set_permissions(&password, std::fs::Permissions::from_mode(0o600)).unwrap();
    let arguments = ["--user", "Administrator", "--password-file", &password];
    let all = [
        &["domain", "join", "hold.test", "--dc", CONTROLLER][..],
        &arguments,
    ]
    .concat();
    holdfast(cluster, &all).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_at_home_in_a_domain() {
    if let Ok(node) = std::env::var(backup::NODE) {
        return backup::converse(node.parse().unwrap()).await;
    }
    lab::require!(
        Need::Domain,
        Need::LoopDevice,
        Need::Program("smbtorture"),
        Need::Browser
    );
    let mut domain = tokio::task::spawn_blocking(Domain::start).await.unwrap();
    assert!(domain.log_on("bob"));
    let cluster = Cluster::start(&ClusterOptions {
        loopback: Some("127.0.108".to_owned()),
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let joined = join(&domain, &cluster).await;
    assert!(
        joined.contains("member of HOLD.TEST (HOLD) as HOLDFAST$"),
        "{joined}"
    );

    replay::is_refused_at_every_node(&domain, &cluster).await;
    tickets_and_groups(&domain, &cluster).await;
    the_witness_takes_a_ticket_for_its_principal(&domain, &cluster).await;
    backup::is_made_from_two_addresses(&domain, &cluster).await;
    unix_ids::come_from_the_directory(&domain, &cluster).await;
    passwords::are_judged_by_the_domain(&mut domain, &cluster).await;
    keys_change_under_load(&domain, &cluster).await;
    // A ticket ends under an open file with a lock: what is there can be given back, and a new
    // ticket lets the session go on. Each of these tests chooses whether it signs or encrypts.
    holdfast(&cluster, &["cluster", "set", "encryption=offered"]).await;
    for test in [
        "smb2.session.expire1n",
        "smb2.session.expire1s",
        "smb2.session.expire1e",
        "smb2.session.expire2s",
        "smb2.session.expire2e",
        "smb2.session.expire_disconnect",
        "smb2.session.reauth1",
    ] {
        let result = domain.torture(&cluster, test).await;
        let name = test.rsplit('.').next().unwrap();
        assert!(result.contains(&format!("success: {name}")), "{result}");
    }
    holdfast(&cluster, &["cluster", "set", "encryption=desired"]).await;
    a_handle_waits_for_its_owner(&cluster).await;

    let (code, said) = cluster.command(1, &["domain", "leave"]).await.unwrap();
    assert_eq!(code, Some(0), "{said}");
    let refused = domain
        .smbclient(&cluster, (1, PLAIN_SHARE), "ann", "ls")
        .await;
    assert!(refused.is_err(), "{refused:?}");
    cluster.stop().await.unwrap();
}

async fn tickets_and_groups(domain: &Domain, cluster: &Cluster) {
    // What she makes is hers on disk, too, under the number that other machines of the domain give
    // her.
    holdfast(cluster, &["share", "set", PLAIN_SHARE, "map=on"]).await;
    // Every node answers for the same name.
    let text = write(&domain.path("text"), "of ann");
    let put = format!("put {text} letter");
    domain
        .smbclient(cluster, (1, PLAIN_SHARE), "ann", &put)
        .await
        .unwrap();
    let back = domain.path("back");
    let get = format!("get letter {}", back.display());
    domain
        .smbclient(cluster, (2, PLAIN_SHARE), "bob", &get)
        .await
        .unwrap();
    assert_eq!(std::fs::read_to_string(&back).unwrap(), "of ann");

    let shown = domain.tool(&["user", "show", "ann", "--attributes=objectSid"]);
    let number = shown.trim().rsplit('-').next().unwrap().parse::<u32>();
    let letter = cluster
        .directory()
        .join("shares")
        .join(PLAIN_SHARE)
        .join("letter");
    let owner = std::fs::metadata(letter).unwrap().uid();
    assert!(owner >= 200_000, "{owner}");
    assert_eq!(owner % 200_000, number.unwrap());

    // A computer comes with its own account.
    let keytab = domain.keytab();
    let mut kinit = domain.client("kinit", "host");
    kinit.arg("-k").arg("-t").arg(&keytab).arg("HV1$");
    assert!(kinit.status().unwrap().success());
    domain
        .smbclient(cluster, (0, PLAIN_SHARE), "host", "ls")
        .await
        .unwrap();

    // It may act for users towards the cluster, as hosts do that are managed from elsewhere.
    domain.tool(&["spn", "add", "host/hv1.hold.test", "HV1$"]);
    let service = format!("cifs/{HOST}");
    domain.tool(&["delegation", "add-service", "HV1$", &service]);
    domain.tool(&["delegation", "for-any-protocol", "HV1$", "on"]);
    let mut kinit = domain.client("kinit", "host");
    kinit.arg("-f").arg("-k").arg("-t").arg(&keytab).arg("HV1$");
    assert!(kinit.status().unwrap().success());
    let mut delegated = domain.client("kvno", "host");
    delegated.args(["-U", "ann", "-P", "--out-cache"]);
    delegated.arg(domain.path("passed on")).arg(&service);
    assert!(delegated.status().unwrap().success());
    domain
        .smbclient(cluster, (0, PLAIN_SHARE), "passed on", "ls")
        .await
        .unwrap();
    let log = std::fs::read_to_string(cluster.directory().join("node-1").join("log")).unwrap();
    assert!(log.contains("delegated_by=[\"HV1$@HOLD.TEST\"]"), "{log}");

    // Ann is in writers through staff; who is denied is denied, whatever else he may. Operators
    // write and read the domain's names.
    holdfast(cluster, &["share", "acl", "remove", CA_SHARE, "Everyone"]).await;
    let writers = "HOLD\\writers";
    holdfast(
        cluster,
        &["share", "acl", "allow", CA_SHARE, writers, "change"],
    )
    .await;
    let shown = holdfast(cluster, &["share", "acl", "show", CA_SHARE]).await;
    assert!(shown.contains(writers), "{shown}");
    let administrators = holdfast(cluster, &["group", "list"]).await;
    assert!(
        administrators.contains("HOLD\\Domain Admins"),
        "{administrators}"
    );
    domain
        .smbclient(cluster, (0, CA_SHARE), "ann", &put)
        .await
        .unwrap();
    let refused = domain.smbclient(cluster, (0, CA_SHARE), "bob", "ls").await;
    let refused = refused.unwrap_err();
    assert!(refused.contains("NT_STATUS_ACCESS_DENIED"), "{refused}");
    holdfast(
        cluster,
        &["share", "acl", "deny", CA_SHARE, "HOLD\\staff", "change"],
    )
    .await;
    let refused = domain.smbclient(cluster, (0, CA_SHARE), "ann", &put).await;
    let refused = refused.unwrap_err();
    assert!(refused.contains("NT_STATUS_ACCESS_DENIED"), "{refused}");
    holdfast(cluster, &["share", "acl", "reset", CA_SHARE]).await;
}

/// The cluster's account gets other passwords while new tickets are made for it all the time.
async fn keys_change_under_load(domain: &Domain, cluster: &Cluster) {
    let load = async {
        for turn in 0.. {
            assert!(domain.log_on("ann"));
            let at = (turn % 3, PLAIN_SHARE);
            let listed = domain.smbclient(cluster, at, "ann", "ls").await;
            listed.unwrap_or_else(|refused| panic!("turn {turn}: {refused}"));
        }
    };
    let change = async {
        for _ in 0..3 {
            holdfast(cluster, &["domain", "rotate"]).await;
        }
    };
    tokio::select! {
        () = load => unreachable!("it has no end"),
        () = change => {}
    }

    // Keys of another account open no ticket; those of the right one do.
    let keytab = domain.keytab().display().to_string();
    holdfast(
        cluster,
        &["domain", "join", "hold.test", "--keytab", &keytab],
    )
    .await;
    let refused = domain
        .smbclient(cluster, (0, PLAIN_SHARE), "ann", "ls")
        .await;
    let refused = refused.unwrap_err();
    assert!(refused.contains("NT_STATUS_LOGON_FAILURE"), "{refused}");
    join(domain, cluster).await;
    assert!(domain.log_on("ann"));
    // The second time with the ticket of the first, made before the account joined once more.
    for _ in 0..2 {
        domain
            .smbclient(cluster, (0, PLAIN_SHARE), "ann", "ls")
            .await
            .unwrap();
        join(domain, cluster).await;
    }
}

/// The node dies under a persistent handle of a domain's user.
async fn a_handle_waits_for_its_owner(cluster: &Cluster) {
    let ann = ClientIdentity::new("ann@hold.test", PASSWORD);
    let bob = ClientIdentity {
        user: "bob@hold.test".to_owned(),
        ..ann.clone()
    };
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.smb).collect();
    let tree = async |node: usize, user: &ClientIdentity| {
        let (session, _) = Session::connect(nodes[node], user, 0).await?;
        Tree::connect(&session, "HOLDFAST", CA_SHARE).await
    };
    let plan = OpenPlan::read_write("disk");
    let held = tree(0, &ann).await.unwrap();
    let open = held
        .create(&plan.durable_request(true), Try::default())
        .await
        .unwrap();
    cluster.kill(0).unwrap();
    let again = plan.reclaim_request(open.file_id, None);
    let end = Instant::now() + SOON;
    let is_late = |error: &ClientError| {
        let status = error.status();
        assert!(Instant::now() < end, "{error}");
        status.is_none()
            || status == Some(NtStatus::FILE_NOT_AVAILABLE)
            || status == Some(NtStatus::NO_LOGON_SERVERS)
    };
    let refused = loop {
        let asked = async { tree(1, &bob).await?.create(&again, Try::default()).await };
        match asked.await {
            Err(error) if is_late(&error) => {}
            Err(error) => break error,
            Ok(_) => panic!("bob has the handle of ann"),
        }
    };
    assert!(
        matches!(
            refused.status(),
            Some(NtStatus::ACCESS_DENIED | NtStatus::OBJECT_NAME_NOT_FOUND)
        ),
        "{refused}"
    );
    loop {
        let asked = async { tree(2, &ann).await?.create(&again, Try::default()).await };
        match asked.await {
            Ok(_) => break,
            Err(error) => assert!(is_late(&error), "{error}"),
        }
    }
}

/// Windows asks the witness for a name, and comes with a ticket for exactly that name.
async fn the_witness_takes_a_ticket_for_its_principal(domain: &Domain, cluster: &Cluster) {
    use dcerpc_rs::interface::mgmt::{MGMT, ManagementCalls};

    let at = cluster.nodes[1].witness;
    let management = ManagementCalls(dcerpc_rs::Client::connect(at, MGMT, None).await.unwrap());
    let principal = management
        .principal(dcerpc_rs::security::auth_type::SPNEGO)
        .await
        .unwrap();
    assert_eq!(principal, format!("HOLDFAST$@{REALM}"));
    let options =
        format!("spnego,sign,target_hostname=unknown.hold.test,target_principal={principal}");
    let mut torture = domain.client("smbtorture", "ann");
    torture
        .arg(format!("ncacn_ip_tcp:{}[{},{options}]", at.ip(), at.port()))
        .arg(format!(
            "--configfile={}",
            domain.path("client.conf").display()
        ))
        .args(["--use-kerberos=required", &format!("-Uann%{PASSWORD}")])
        .arg("rpc.witness.witness.GetInterfaceList");
    let told = said(
        &tokio::process::Command::from(torture)
            .output()
            .await
            .unwrap(),
    );
    assert!(told.contains("success:"), "{told}");
}
