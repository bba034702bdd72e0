//! Runs a program of the operator's, without a shell and within a time limit.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitStatus, Stdio},
    sync::OnceLock,
    time::{Duration, Instant},
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, kill_process_group},
};

/// Most output that is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Runs a command with files for its output and its errors. None: it was killed at the time limit.
pub type ProgramRunner = fn(&mut Command, [File; 2], Duration) -> io::Result<Option<ExitStatus>>;

static RUNNER: OnceLock<ProgramRunner> = OnceLock::new();

/// Sets how this process runs snapshot and quota programs. Only the first call counts.
pub fn run_programs_with(runner: ProgramRunner) {
    RUNNER.get_or_init(|| runner);
}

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
    let run = RUNNER.get().copied().unwrap_or(run_as_child);
    let status = run(command, [out.try_clone()?, errors.try_clone()?], limit)?;
    let status =
        status.ok_or_else(|| io::Error::other(format!("killed after {} s", limit.as_secs())))?;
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

fn run_as_child(
    command: &mut Command,
    [out, errors]: [File; 2],
    limit: Duration,
) -> io::Result<Option<ExitStatus>> {
    command.stdin(Stdio::null()).stdout(out).stderr(errors);
    let (mut child, began) = (command.process_group(0).spawn()?, Instant::now());
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if began.elapsed() > limit {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            return child.wait().map(|_| None);
        }
        std::thread::sleep((began.elapsed() / 4).clamp(Duration::from_millis(1), PAUSE_MAX));
    }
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
