//! Runs a program of the operator's, without a shell and within a time limit.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

/// Most output that is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Gives its output. The error names the program and has its last words.
pub(super) fn run(program: &Path, arguments: &[&str], limit: Duration) -> io::Result<String> {
    output_of(Command::new(program).args(arguments), limit).map_err(|error| {
        io::Error::other(format!(
            "{} {}: {error}",
            program.display(),
            arguments.join(" ")
        ))
    })
}

fn output_of(command: &mut Command, limit: Duration) -> io::Result<String> {
    // No pipes: a daemon that the program starts would keep them open.
    let file = || memfd_create("output", MemfdFlags::CLOEXEC).map(File::from);
    let (out, errors) = (file()?, file()?);
    command
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(errors.try_clone()?);
    let (mut child, began) = (command.process_group(0).spawn()?, Instant::now());
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if began.elapsed() > limit {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            return Err(io::Error::other(format!(
                "killed after {} s",
                limit.as_secs()
            )));
        }
        std::thread::sleep((began.elapsed() / 4).clamp(Duration::from_millis(1), PAUSE_MAX));
    };
    if status.success() {
        return text_of(out);
    }
    let words = text_of(errors)?;
    Err(io::Error::other(format!(
        "{status}: {}",
        words.trim().lines().last().unwrap_or_default()
    )))
}

fn text_of(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes)
        .trim_start_matches('\u{FEFF}')
        .to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_the_last_words_and_a_late_program_is_killed() {
        let sh =
            |script, limit| run(Path::new("sh"), &["-c", script], limit).map_err(|e| e.to_string());
        assert_eq!(sh("echo 'a b'", Duration::MAX).unwrap(), "a b\n");
        assert!(
            sh("echo no pool >&2; exit 3", Duration::MAX)
                .unwrap_err()
                .ends_with("3: no pool")
        );
        assert!(
            sh("kill -STOP $$", Duration::ZERO)
                .unwrap_err()
                .ends_with("killed after 0 s")
        );
    }
}
