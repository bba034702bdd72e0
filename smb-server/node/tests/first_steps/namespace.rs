//! A machine on which nothing was ever set up: a network, an /etc, a /run and a /var/lib of its
//! own, so that commands run with their default paths and ports.

use std::{
    path::PathBuf,
    process::{Command, Output, Stdio},
};

use lab::{Namespaces, Need};

use crate::{Node, PROGRAM, path_with, wait_until};

/// Its only address.
pub(crate) const ADDRESS: &str = "192.0.2.11";

/// Makes the machine in its directory.
const MAKE: &str = "
mkdir etc run lib bin && cp /etc/passwd /etc/group etc
echo 'hosts: files' >etc/nsswitch.conf
ip link add eth0 type veth peer name wire
ip address add 192.0.2.11/24 dev eth0
ip link set eth0 up && ip link set wire up
mount -n --bind run /run && mount -n --bind lib /var/lib && mount -n --bind etc /etc";

pub(crate) struct Namespace {
    holder: Node,
    dir: tempfile::TempDir,
}

impl Namespace {
    /// Without root there is none, and the test counts as skipped.
    pub(crate) fn new() -> Option<Self> {
        lab::has_all(&[Need::Root, Need::Network]).then_some(())?;
        let dir = tempfile::tempdir().unwrap();
        let holder = Node(Namespaces::Network.hold(MAKE, dir.path()).unwrap());
        Some(Self { holder, dir })
    }

    /// A file below `etc`, `run`, `lib` (its /var/lib) or `bin` (first in its search path).
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    /// A program on this machine, with its arguments; `holdfast` is the one under test.
    pub(crate) fn command(&self, line: &str) -> Command {
        let words = line.split_whitespace();
        let mut command = Command::new("nsenter");
        command.args(["--net", "--mount", "--target"]);
        command.arg(self.holder.0.id().to_string());
        command.args(words.map(|word| if word == "holdfast" { PROGRAM } else { word }));
        command.env("PATH", path_with(&self.file("bin")));
        command.env_remove("HOLDFAST_CONFIG");
        command
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    pub(crate) fn done(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts the node of the default configuration, and waits until it serves.
    pub(crate) fn serve(&self) -> Node {
        self.serve_with("holdfast")
    }

    /// Starts the node with a command that ends with the program, and waits until it serves.
    pub(crate) fn serve_with(&self, program: &str) -> Node {
        let mut serve = self.command(&format!("{program} serve --exit-with-stdin"));
        let mut node = Node(serve.stdin(Stdio::piped()).spawn().unwrap());
        wait_until("the node serves", || {
            assert_eq!(node.0.try_wait().unwrap(), None, "the node goes on");
            self.run("holdfast status").status.success()
        });
        node
    }

    /// The command that makes it the first node of a cluster.
    pub(crate) fn first_setup(&self) -> String {
        let file = self.file("etc/password");
        std::fs::write(&file, "Ann-Secret1\n").unwrap();
        self.done("chmod 600 /etc/password");
        format!(
            "holdfast setup --address {ADDRESS} --name fs1 --net-name FILES --user ann \
             --password-file /etc/password --json"
        )
    }
}
