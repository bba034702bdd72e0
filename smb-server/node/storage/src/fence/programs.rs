//! Fence programs: where they are found, and how they are run and checked.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use holdfast_base::programs::{self, ProgramError};
use holdfast_ceph::Mount;
use persistence::fence_command;
use persistence_model::Node;
use rustix::fs::{Access, access};

use super::{FenceError, arguments};

/// Where a level's name is looked up: the operator's programs, then the packaged ones.
const DIRECTORIES: [&str; 2] = ["/etc/holdfast/fence", "/usr/share/holdfast/fence"];
/// A program with this text near its beginning takes `check NODE`. Any other one might ignore its
/// arguments and switch a machine off.
const CHECK_MARK: &str = "holdfast-fence: check";
/// How much of a program is searched for it.
const HEAD_BYTES: u64 = 4096;

/// A program that fences.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) args: Vec<String>,
    pub(super) timeout: Duration,
}

impl Program {
    /// The program of a level. One that exists nowhere is expected among the operator's.
    pub(super) fn named(name: &str, timeout: Duration) -> Self {
        let [own, packaged] = DIRECTORIES.map(|directory| Path::new(directory).join(name));
        Self {
            path: if !own.exists() && packaged.exists() {
                packaged
            } else {
                own
            },
            args: Vec::new(),
            timeout,
        }
    }

    pub(super) async fn fence(&self, node: &Node, ceph: &[Mount]) -> Result<(), FenceError> {
        let mut command = fence_command(&self.path, &self.args, node).into_std();
        if !ceph.is_empty() {
            let sessions = serde_json::to_string(ceph).map_err(FenceError::EncodeSessions)?;
            command.env("HOLDFAST_CEPH_SESSIONS", sessions);
        }
        self.run(&command, &self.args).await.map(drop)
    }

    /// `secrets`: the arguments that an error must not repeat.
    async fn run(&self, command: &Command, secrets: &[String]) -> Result<String, FenceError> {
        let output = programs::checked(command, self.timeout).await;
        output.map_err(|error| FenceError::Program {
            path: command.get_program().into(),
            source: match error {
                ProgramError::Failed(how) => ProgramError::Failed(arguments::hide(&how, secrets)),
                ProgramError::Io(_) | ProgramError::TimedOut(_) => error,
            },
        })
    }

    /// The file that would be run.
    pub(super) fn find(&self) -> Result<PathBuf, FenceError> {
        let is_program = |path: &PathBuf| path.is_file() && access(path, Access::EXEC_OK).is_ok();
        let search = std::env::var_os("PATH").unwrap_or_default();
        // An absolute path replaces the directory that it is joined to.
        let mut places = std::env::split_paths(&search).map(|place| place.join(&self.path));
        places
            .find(is_program)
            .ok_or_else(|| FenceError::NoProgram(self.path.clone()))
    }

    /// Tries the program's access to a node's machine. `Ok(false)`: it has no such check.
    pub(super) async fn check(&self, node: &str) -> Result<bool, FenceError> {
        let (path, mut head) = (self.find()?, Vec::new());
        let read = std::fs::File::open(&path)
            .and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        if read.is_err() || !String::from_utf8_lossy(&head).contains(CHECK_MARK) {
            return Ok(false);
        }
        let mut command = Command::new(path);
        command.args(["check", node]);
        self.run(&command, &[]).await.map(|_| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_program_that_offers_a_check_is_run_for_one() {
        let dir = tempfile::tempdir().unwrap();
        let program = |name: &str, text: &str| {
            let path = dir.path().join(name);
            // Written by another process: a descriptor of ours could reach a child of another test,
            // which would make the file busy.
            let mut write = std::process::Command::new("/bin/sh");
            write.args([
                "-c",
                "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod +x \"$0\"",
            ]);
            assert!(write.arg(&path).arg(text).status().unwrap().success());
            Program {
                path,
                args: Vec::new(),
                timeout: Duration::from_secs(60),
            }
        };
        assert!(!program("blind", "exit 1").check("fs1").await.unwrap());
        let marked = format!("# {CHECK_MARK}\n[ \"$* $HOLDFAST_NODE_NAME\" = 'check fs1 ' ]");
        let marked = program("marked", &marked);
        assert!(marked.check("fs1").await.unwrap());
        assert!(marked.check("fs2").await.is_err());
        let missing = Program::named("no-such-fence", Duration::ZERO);
        let error = missing.check("fs1").await.unwrap_err().to_string();
        assert!(
            error.starts_with("/etc/holdfast/fence/no-such-fence"),
            "{error}"
        );
    }
}
