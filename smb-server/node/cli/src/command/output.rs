//! What commands print.

use std::{
    io::{self, IsTerminal as _, Write as _},
    sync::OnceLock,
};

use admin_api::printable::printable;
use holdfast_base::exit::{Failure, IO};

use super::summary::SUMMARY;

/// Why standard output took a line no more.
static OUTPUT_ENDED: OnceLock<io::Error> = OnceLock::new();

/// Prints a line to standard output. What a command changes does not depend on it: a failure shows
/// in [`is_output_open`] and [`output_written`].
pub fn say(line: &str) {
    match &mut *SUMMARY.lock() {
        Some(summary) => summary.messages.push(line.to_owned()),
        None => say_after("", line),
    }
}

/// Reports that `--if-missing` has found what it was to add.
pub fn say_exists(what: &str) {
    SUMMARY
        .lock()
        .iter_mut()
        .for_each(|summary| summary.existed = true);
    say(&format!("{what} already exists and was not changed"));
}

/// Prints what was collected for `--json`, after a command has succeeded.
///
/// # Errors
/// As [`output_written`].
pub fn finish() -> Result<(), Failure> {
    let summary = SUMMARY.lock().take();
    summary.iter().try_for_each(say_json)?;
    output_written()
}

/// [`say`], after an escape sequence of the program's own.
pub(crate) fn say_after(escape: &'static str, line: &str) {
    if is_output_open()
        && let Err(error) = writeln!(io::stdout(), "{escape}{}", printable(line))
    {
        // The first one stays.
        let _ = OUTPUT_ENDED.set(error);
    }
}

/// False when standard output has taken a line no more: a command that goes on and on ends then.
#[must_use]
pub fn is_output_open() -> bool {
    OUTPUT_ENDED.get().is_none()
}

/// Tells whether everything was written. A reader that has seen enough (`| head`) is no error.
///
/// # Errors
/// The output is incomplete, such as on a full disk.
pub fn output_written() -> Result<(), Failure> {
    match OUTPUT_ENDED.get() {
        Some(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::new(
            IO,
            format!("the output is incomplete: {error}; the command's changes were applied"),
        )),
        _ => Ok(()),
    }
}

/// Prints a line to standard error.
pub fn warn(line: &str) {
    if let Some(summary) = &mut *SUMMARY.lock() {
        summary.warnings.push(line.to_owned());
    }
    let _ = writeln!(std::io::stderr(), "holdfast: {}", printable(line));
}

/// Prints anything as one line of JSON.
///
/// # Errors
/// It cannot be JSON.
pub fn say_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(value)
        .map_err(|e| Failure::new(holdfast_base::exit::DATA, e.to_string()))?;
    say(&text);
    Ok(())
}

/// Prints the heading of a list, with the width of each column. Scripts do not get it.
pub(crate) fn say_heading(columns: &[(&str, usize)]) {
    if io::stdout().is_terminal() {
        let cells = columns
            .iter()
            .map(|(name, width)| format!("{name:<width$}"));
        say(Vec::from_iter(cells).join(" ").trim_end());
    }
}
