//! Finds a storage's device on this machine, and runs the programs that work on it.

use std::{
    fs::File,
    io::{Read as _, Seek as _},
    process::Command,
    time::Duration,
};

use holdfast_base::programs::run_blocking;
use parking_lot::Mutex;
use persistence_model::DeviceSource;

use super::{
    DeviceError,
    disk::Disk,
    drbd::{self, Resource},
    error::failed,
};

/// The keeper judges a step by its progress, long before this limit.
const PROGRAM_MAX: Duration = Duration::from_mins(10);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// A device on this machine.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// What is mounted.
    pub(super) device: Disk,
    /// What a standby can read: the same, or the disk below DRBD.
    pub(super) disk: Disk,
}

/// Remembers where a device was found.
#[derive(Debug)]
pub(super) struct Locator {
    pub(super) source: DeviceSource,
    found: Mutex<Option<Found>>,
}

impl Locator {
    pub(super) const fn new(source: DeviceSource) -> Self {
        let found = Mutex::new(None);
        Self { source, found }
    }

    /// Where it was last. Does not block.
    pub(super) fn last(&self) -> Option<Found> {
        self.found.lock().clone()
    }

    pub(super) fn find(&self) -> Result<Found, DeviceError> {
        let whole = |disk: Disk| Found {
            device: disk.clone(),
            disk,
        };
        let found = match (&self.source, self.last()) {
            (DeviceSource::Disk { id: Some(id), .. }, last) => {
                match last.filter(|it| it.disk.is_still(id)) {
                    Some(last) => last,
                    None => whole(Disk::with_id(id)?),
                }
            }
            (DeviceSource::Disk { path, .. }, _) => whole(Disk::at(path)?),
            (DeviceSource::Drbd(_), Some(last)) => last,
            (DeviceSource::Drbd(name), None) => of_resource(name)?,
        };
        *self.found.lock() = Some(found.clone());
        Ok(found)
    }

    /// The name of the DRBD resource.
    pub(super) fn resource(&self) -> Option<&str> {
        match &self.source {
            DeviceSource::Drbd(name) => Some(name),
            DeviceSource::Disk { .. } => None,
        }
    }

    /// Runs `drbdadm` for the resource.
    pub(super) fn drbdadm(&self, output: &File, words: &[&str]) -> Result<(), DeviceError> {
        let words = [words, self.resource().as_slice()].concat();
        run(output, "drbdadm", &words).map(drop)
    }

    pub(super) fn drbd_state(&self) -> Result<Resource, DeviceError> {
        Resource::read(self.find()?.device.numbers.1)
    }

    /// Checks the settings that the kernel uses for the resource.
    pub(super) fn check_drbd_settings(&self) -> Result<(), DeviceError> {
        let words = [&["show", "--show-defaults"], self.resource().as_slice()].concat();
        drbd::check_settings(&run(&scratch()?, "drbdsetup", &words)?)
    }
}

fn of_resource(name: &str) -> Result<Found, DeviceError> {
    let ask = |question| run(&scratch()?, "drbdadm", &[question, name]);
    let minor = ask("sh-minor")?.trim().parse().map_err(|_| {
        DeviceError::Drbd(format!("the resource {name} must have exactly one volume"))
    })?;
    Ok(Found {
        device: Disk {
            path: format!("/dev/drbd{minor}").into(),
            numbers: (drbd::MAJOR, minor),
        },
        disk: Disk::at(ask("sh-ll-dev")?.trim())?,
    })
}

/// A file for the output of a program that is no step.
pub(super) fn scratch() -> Result<File, DeviceError> {
    tempfile::tempfile().map_err(failed("create a file in", std::env::temp_dir()))
}

/// Runs a program that must succeed, and returns its output.
pub(super) fn run(output: &File, program: &str, words: &[&str]) -> Result<String, DeviceError> {
    match exit_code(output, program, words)? {
        (Some(0), text, _) => Ok(text),
        (.., errors) => {
            let line = [&[program], words].concat().join(" ");
            let errors = Vec::from_iter(errors.split_whitespace()).join(" ");
            Err(DeviceError::Program(line, format!("{errors:.300}")))
        }
    }
}

/// Runs a program, and returns its exit code, output and errors. It keeps `output` open, and so the
/// lock of that file, even if it outlives this process.
pub(super) fn exit_code(
    mut output: &File,
    program: &str,
    words: &[&str],
) -> Result<(Option<i32>, String, String), DeviceError> {
    let errors = scratch()?;
    let mut run = || {
        output.set_len(0)?;
        output.rewind()?;
        let files = [output.try_clone()?, errors.try_clone()?];
        let status = run_blocking(Command::new(program).args(words), files, PROGRAM_MAX)?;
        std::io::Result::Ok((
            status.and_then(|it| it.code()),
            text_of(output)?,
            text_of(&errors)?,
        ))
    };
    run().map_err(failed("run", program))
}

fn text_of(mut file: &File) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}
