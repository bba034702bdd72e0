//! Asks Samba's own programs for what is not in smb.conf.

use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Stdio},
};

use holdfast_base::{
    exit::{DATA, Failure},
    text_file::Text,
};

use super::SambaArgs;
use crate::{
    command::warn,
    input::samba_conf::sharesec::{self, Permissions},
};

/// The output of a program. None: it is not installed, or has failed.
fn output(command: &mut Command) -> Option<String> {
    let ended = command
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
        .ok()?;
    ended
        .status
        .success()
        .then(|| String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// A program for the server of this configuration. A pipe can be read only once.
fn program(name: &str, file: &Path) -> Command {
    let mut command = Command::new(name);
    if file.is_file() {
        command.arg("--configfile").arg(file);
    }
    command
}

/// The name without blanks, and the value.
fn setting(line: &str) -> Option<(String, &str)> {
    let (name, value) = line.split_once('=')?;
    Some((
        name.split_whitespace().collect::<String>().to_lowercase(),
        value.trim(),
    ))
}

/// The text of smb.conf, with included files and the registry where it refers to them.
pub(super) fn settings(file: &Path) -> Result<String, Failure> {
    const REFERENCES: [&str; 4] = ["include", "copy", "registryshares", "configbackend"];
    let text = Text::of_file(file)?.text;
    let refers = text
        .lines()
        .filter_map(setting)
        .any(|(name, _)| REFERENCES.contains(&name.as_str()));
    let mut testparm = Command::new("testparm");
    let whole = (refers && file.is_file()).then(|| output(testparm.args(["-s", "--"]).arg(file)));
    let Some(whole) = whole.flatten() else {
        return Ok(text);
    };
    // testparm passes over a file that is missing, or named after the client.
    let is_read = |line: &str| {
        setting(line).is_some_and(|(name, value)| match name.as_str() {
            "include" => value == "registry" || Path::new(value).is_file(),
            name => REFERENCES.contains(&name),
        })
    };
    let unread = text
        .lines()
        .filter(|line| setting(line).is_some_and(|(name, _)| name == "include") && !is_read(line));
    let lines = ["[global]"]
        .into_iter()
        .chain(unread)
        .chain(whole.lines().filter(|line| !is_read(line)));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// None: the operator does without them. A share that is not listed is refused.
pub(super) fn permissions(args: &SambaArgs, file: &Path) -> Result<Option<Permissions>, Failure> {
    if args
        .ignore
        .iter()
        .any(|name| name.eq_ignore_ascii_case("sharesec"))
    {
        return Ok(None);
    }
    let text = match &args.share_permissions {
        Some(given) => Text::of_file(given)?.text,
        None => output(program("sharesec", file).arg("--view-all")).unwrap_or_default(),
    };
    if args.share_permissions.is_none() && args.smb_conf.is_some() && !args.json {
        warn(
            "share permissions are read from this machine's Samba; for another server's, use --share-permissions",
        );
    }
    sharesec::parse(&text)
        .map(Some)
        .map_err(|because| Failure::new(DATA, because))
}

/// The SIDs of Samba's users, by name. Windows ACLs on disk name the users by them.
pub(super) fn user_sids(file: &Path) -> BTreeMap<String, String> {
    let text = output(program("pdbedit", file).args(["-L", "-v"])).unwrap_or_default();
    let values = |label| {
        text.lines()
            .filter_map(move |line| Some(line.strip_prefix(label)?.trim().to_owned()))
    };
    let all = values("Unix username:").zip(values("User SID:"));
    all.filter(|(_, sid)| sid.starts_with("S-1-5-21-"))
        .collect()
}
