//! A file that its ACL closes stays closed when the node restarts with other capabilities, or on a
//! full disk. Its Unix mode admits everybody, so a lost ACL shows.

use holdfast_base::exit::DATA;
use lab::Need;
use serde_json::Value;

use crate::{Node, PROGRAM, namespace::ADDRESS, namespace::Namespace, wait_until};

const NEEDS: [Need; 6] = [
    Need::LoopDevice,
    Need::SecurityAttributes,
    Need::Program("setpriv"),
    Need::Program("smbclient"),
    Need::Program("smbcacls"),
    Need::Program("setfattr"),
];
const AS_ROOT: &str = "holdfast";
const WITHOUT_SYS_ADMIN: &str = "setpriv --bounding-set=-sys_admin holdfast";
/// As in docs/operations/hardening.md.
const AS_SERVICE_USER: &str = "setpriv --reuid=899 --regid=899 --clear-groups \
    --inh-caps=+net_bind_service --ambient-caps=+net_bind_service /run/program";
const DENIED: &str = "NT_STATUS_ACCESS_DENIED";

struct Office(Namespace);

impl Office {
    /// A node with the share `docs`, in which bob may read `open`, and not `secret`.
    fn new(mkfs: &str) -> Option<(Self, Node)> {
        lab::has_all(&NEEDS).then_some(())?;
        let office = Self(Namespace::new()?);
        office.sh(&format!(
            "mkdir /run/m; truncate -s 32M /run/disk; {mkfs} /run/disk; mount -o loop /run/disk /run/m
             mkdir /run/m/docs; touch /run/program /etc/smb.conf
             sed -i /^holdfast:/d /etc/passwd; echo holdfast:x:899:899::/:/bin/false >>/etc/passwd
             mount --bind {PROGRAM} /run/program; cd /run/m/docs; echo contents | tee open >secret"
        ));
        office.0.done(&office.0.first_setup());
        let node = office.0.serve();
        office.sh("/run/program user add bob --password-stdin </etc/password");
        office.0.done("holdfast share add docs=/run/m/docs");
        office.close("secret");
        Some((office, node))
    }

    fn sh(&self, script: &str) {
        let output = self.0.command("sh -ec").arg(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn serve(&self, program: &str) -> Node {
        self.0.serve_with(program)
    }

    fn client(&self, program: &str, user: &str, arguments: &[&str]) -> String {
        let line = format!("{program} //{ADDRESS}/docs -s /etc/smb.conf -U {user}%Ann-Secret1");
        let output = self.0.command(&line).args(arguments).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    fn smbclient(&self, user: &str, commands: &str) -> String {
        self.client("smbclient", user, &["-t", "120", "-c", commands])
    }

    /// Gives a file an ACL that admits only the administrators.
    fn close(&self, name: &str) {
        let acl = "REVISION:1,ACL:S-1-5-32-544:ALLOWED/0x0/FULL";
        let said = self.client("smbcacls", "ann", &[name, "--set", acl]);
        assert!(!said.contains("NT_STATUS"), "{said}");
        self.assert_closed(name);
    }

    #[track_caller]
    fn assert_closed(&self, name: &str) {
        let read = |user| self.smbclient(user, &format!("get {name} -"));
        assert!(read("bob").contains(DENIED), "{}", read("bob"));
        assert!(read("ann").contains("contents"), "{}", read("ann"));
        let acl = self.client("smbcacls", "ann", &[name, "--numeric"]);
        assert_eq!(acl.matches("ACL:").count(), 1, "{acl}");
        assert!(self.smbclient("bob", "get open -").contains("contents"));
    }

    fn assert_not_served(&self, remedy: &str) {
        let said = self.smbclient("bob", "get secret -");
        assert!(said.contains("tree connect failed"), "{said}");
        wait_until("health has the remedy", || {
            let status = self.0.run("holdfast status --json").stdout;
            let status: Value = serde_json::from_slice(&status).unwrap();
            status["findings"].to_string().contains(remedy)
        });
    }

    fn convert(&self, options: &str) {
        let said = self
            .0
            .done(&format!("holdfast share convert-acls docs {options}"));
        assert!(said.contains("the ACLs are in"), "{said}");
    }

    fn assert_untrusted(&self, options: &str, path: &str) {
        let output = self
            .0
            .run(&format!("holdfast share convert-acls docs {options}"));
        assert_eq!(output.status.code(), Some(DATA.into()), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(path));
    }

    /// Takes a snapshot, and gives the start of the paths in it.
    fn snapshot(&self) -> String {
        self.0.done("holdfast snapshot create docs");
        let versions = self.smbclient("ann", "allinfo secret");
        let all = versions.lines().filter(|line| line.starts_with("@GMT-"));
        all.max().expect(&versions).to_owned()
    }
}

#[test]
fn acls_outlast_the_way_to_a_service_without_root_and_back() {
    let Some((office, node)) = Office::new("mkfs.ext4 -q") else {
        return;
    };
    let of_root = office.snapshot();
    node.stop();
    let node = office.serve(WITHOUT_SYS_ADMIN);
    office.assert_not_served("convert-acls 'docs' --to unprotected");
    node.stop();

    let node = office.serve(AS_ROOT);
    office.convert("--to unprotected");
    node.stop();
    office.sh("chown -R holdfast: /var/lib/holdfast /run/m/docs");
    let node = office.serve(AS_SERVICE_USER);
    office.assert_closed("secret");
    office.assert_closed(&format!("{of_root}/secret"));
    office.sh("cd /run/m/docs; echo contents >later; chown holdfast: later");
    office.close("later");
    let of_user = office.snapshot();
    let refused = office
        .0
        .run("holdfast share convert-acls docs --to protected");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("CAP_SYS_ADMIN"));
    node.stop();

    let node = office.serve(AS_ROOT);
    office.assert_closed("later");
    office.convert("--to protected");
    office.sh("cd /run/m/docs; getfattr -n security.NTACL later; ! getfattr -n user.NTACL later");
    for name in ["secret", "later", &format!("{of_user}/later")] {
        office.assert_closed(name);
    }
    node.stop();
}

#[test]
fn an_acl_that_a_local_user_may_have_written_needs_a_decision() {
    let Some((office, node)) = Office::new("mkfs.ext4 -q") else {
        return;
    };
    let copy_acl = "acl=$(getfattr -e hex -n security.NTACL secret | sed -n 's/.*NTACL=//p')";
    office.sh(&format!(
        "cd /run/m/docs; {copy_acl}; echo contents >planted; setfattr -n user.NTACL -v $acl planted
         mkdir ../other; cp -a planted ../other/secret; cp open ../other"
    ));
    assert!(office.smbclient("bob", "get planted -").contains(DENIED));
    office.assert_untrusted("--to unprotected", "/run/m/docs/planted");
    office.assert_untrusted("--to protected", "/run/m/docs/planted");
    office.convert("--to protected --untrusted discard");
    assert!(
        office
            .smbclient("bob", "get planted -")
            .contains("contents")
    );
    office.assert_closed("secret");

    // The directory of a server without CAP_SYS_ADMIN.
    office.0.done("holdfast share remove docs");
    office.0.done("holdfast share add docs=/run/m/other");
    office.assert_not_served("--untrusted adopt");
    office.convert("--to protected --untrusted adopt");
    office.assert_closed("secret");
    node.stop();
}

#[test]
fn a_full_btrfs_keeps_its_acls_and_is_read_and_emptied() {
    lab::require!(Need::Program("mkfs.btrfs"));
    // Data and metadata share their space, so that both end.
    let Some((office, node)) = Office::new("mkfs.btrfs -q --mixed") else {
        return;
    };
    node.stop();
    office.sh("cd /run/m/docs; mkdir small; for round in 1 2 3; do
           cat /dev/zero >>large || true; sync -f .; n=0
           while touch small/$round.$n; do n=$((n + 1)); done
         done; ! setfattr -n security.full -v 1 .");
    let node = office.serve(AS_ROOT);
    office.assert_closed("secret");
    let said = office.smbclient("ann", "del large");
    assert!(!said.contains("NT_STATUS"), "{said}");
    office.sh("test ! -e /run/m/docs/large; btrfs filesystem sync /run/m");
    wait_until("the file system is probed again", || {
        let shares = office.0.done("holdfast share list --json");
        let shares: Value = serde_json::from_str(&shares).unwrap();
        shares[0]["file_system"]["shared_blocks"] == true
    });
    node.stop();
}
