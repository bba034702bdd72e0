//! Runs programs and tests in namespaces, so that they change nothing on the machine.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use crate::needs::{Need, has_all, report_skip};

/// Set in a test that runs again in its namespaces: its directory.
const INSIDE: &str = "HOLDFAST_LAB_DIRECTORY";

/// What a program gets for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespaces {
    /// A network with a loopback interface, and mounts. An ordinary user becomes root in them.
    Network,
    /// Mounts. Needs root.
    Mounts,
    /// As `Network`, and a process namespace: all its processes end with the program.
    Machine,
}

impl Namespaces {
    /// A command that makes the namespaces and runs the shell script `setup` in them. Add the
    /// program and its arguments.
    #[must_use]
    pub fn command(self, setup: &str) -> Command {
        let mut command = Command::new("unshare");
        let mut script = format!("{setup}\nexec \"$@\"");
        if self != Self::Mounts {
            command.arg("--net");
            script.insert_str(0, "ip link set lo up\n");
            if !rustix::process::geteuid().is_root() {
                command.arg("--map-root-user");
            }
        }
        if self == Self::Machine {
            command.args(["--pid", "--kill-child", "--mount-proc"]);
        }
        command.args(["--mount", "sh", "-ec", &script, "sh"]);
        command
    }

    /// Starts a process that keeps the namespaces, for `nsenter`, until its standard input closes.
    /// `setup` runs in `directory`, and must print nothing.
    ///
    /// # Errors
    /// The namespaces cannot be made here, or `setup` has failed.
    pub fn hold(self, setup: &str, directory: &Path) -> io::Result<Child> {
        let mut command = self.command(&format!("{setup}\necho"));
        command.arg("cat").current_dir(directory);
        let mut holder = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        if holder
            .stdout
            .as_mut()
            .is_some_and(|output| output.read_exact(&mut [0]).is_ok())
        {
            return Ok(holder);
        }
        let status = holder.wait()?;
        Err(io::Error::other(format!(
            "cannot set up the namespaces: {status}"
        )))
    }
}

/// Runs the calling test again in namespaces, after the shell script `setup`. That run gets its
/// working directory, which is temporary. The first run gets `None` afterwards, and must return.
///
/// # Panics
/// The test has failed in the namespaces.
#[must_use]
pub fn isolated(namespaces: Namespaces, setup: &str) -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os(INSIDE) {
        return Some(directory.into());
    }
    has_all(&[match namespaces {
        Namespaces::Network | Namespaces::Machine => Need::Network,
        Namespaces::Mounts => Need::Mounts,
    }])
    .then_some(())?;
    let (thread, directory) = (std::thread::current(), tempfile::tempdir());
    let test = thread.name().expect("the harness names a test's thread");
    let directory = directory.expect("a temporary directory");
    let output = (namespaces.command(setup))
        .arg(std::env::current_exe().expect("our own path"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, directory.path())
        .current_dir(directory.path())
        .output();
    assert_passed("in its namespaces", &output.expect("unshare runs"));
    None
}

/// Judges a test that was run again in other surroundings, and passes its output or its skip on.
///
/// # Panics
/// It has failed, or no test has its name.
pub fn assert_passed(surroundings: &str, output: &Output) {
    let said = [&output.stdout[..], &output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(
        output.status.success() && said.contains("ok. 1 passed"),
        "{surroundings}: {said}"
    );
    match said.split_once("SKIPPED: ") {
        Some((_, reason)) => report_skip(reason.lines().next().unwrap_or_default()),
        None => eprintln!("{said}"),
    }
}
