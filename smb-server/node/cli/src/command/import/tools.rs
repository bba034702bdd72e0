//! Asks Samba's own programs for what is not in smb.conf.

use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Stdio},
};

use holdfast_base::{
    exit::{DATA, Failure},
    text_file,
};

use super::SambaArgs;
use crate::{
    command::warn,
    input::samba_conf::sharesec::{self, Permissions},
};

/// The deepest nesting of included files that Samba accepts.
const INCLUDES_MAX: usize = 100;

/// The output of a program. None: it is not installed, or has failed.
fn output(command: &mut Command) -> Option<Vec<u8>> {
    let ended = command
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
        .ok()?;
    ended.status.success().then_some(ended.stdout)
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
    let text = text_file::read_file(file)?;
    let refers = text
        .lines()
        .filter_map(setting)
        .any(|(name, _)| REFERENCES.contains(&name.as_str()));
    if !refers || !file.is_file() {
        return Ok(text);
    }
    // testparm decodes nothing, so it gets the decoded text of all files.
    let decoded = with_includes(&text, 0)?;
    let Some(whole) = testparm(&decoded)? else {
        return Ok(text);
    };
    // testparm passes over a file that is missing, or named after the client.
    let is_read = |line: &str| {
        setting(line).is_some_and(|(name, value)| match name.as_str() {
            "include" => value == "registry" || Path::new(value).is_file(),
            name => REFERENCES.contains(&name),
        })
    };
    let unread = decoded
        .lines()
        .filter(|line| setting(line).is_some_and(|(name, _)| name == "include") && !is_read(line));
    let lines = ["[global]"]
        .into_iter()
        .chain(unread)
        .chain(whole.lines().filter(|line| !is_read(line)));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// Replaces each `include` of an existing file by the text of that file.
fn with_includes(text: &str, depth: usize) -> Result<String, Failure> {
    let mut whole = String::new();
    for line in text.lines() {
        let included =
            setting(line).filter(|(name, value)| name == "include" && *value != "registry");
        match included
            .map(|(_, value)| Path::new(value))
            .filter(|path| path.is_file())
        {
            None => whole.extend([line, "\n"]),
            Some(path) if depth == INCLUDES_MAX => {
                let path = path.display();
                let message = format!("{path} includes itself: remove that `include` line");
                return Err(Failure::new(DATA, message));
            }
            Some(path) => whole += &with_includes(&text_file::read_file(path)?, depth + 1)?,
        }
    }
    Ok(whole)
}

/// The settings as Samba understands them. None: testparm is not installed, or has failed.
fn testparm(text: &str) -> Result<Option<String>, Failure> {
    let failed = |e| Failure::file("write a file in", &std::env::temp_dir(), &e);
    let copy = tempfile::NamedTempFile::new().map_err(failed)?;
    std::fs::write(copy.path(), text).map_err(failed)?;
    let whole = output(Command::new("testparm").args(["-s", "--"]).arg(copy.path()));
    (whole.map(|whole| text_file::read(&whole[..], "the output of `testparm -s`"))).transpose()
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
        Some(given) => text_file::read_file(given)?,
        None => {
            let all = output(program("sharesec", file).arg("--view-all")).unwrap_or_default();
            text_file::read(&all[..], "the output of `sharesec --view-all`")?
        }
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
    let all = output(program("pdbedit", file).args(["-L", "-v"])).unwrap_or_default();
    // Descriptions may have any encoding. A name that is not UTF-8 matches no imported user.
    let text = String::from_utf8_lossy(&all);
    let values = |label| {
        text.lines()
            .filter_map(move |line| Some(line.strip_prefix(label)?.trim().to_owned()))
    };
    let all = values("Unix username:").zip(values("User SID:"));
    all.filter(|(_, sid)| sid.starts_with("S-1-5-21-"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_files_are_decoded_or_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let [main, outer, inner] = ["smb.conf", "outer", "inner"].map(|name| dir.path().join(name));
        let include = |path: &Path| format!("include = {}\n", path.display());
        std::fs::write(&main, include(&outer)).unwrap();
        std::fs::write(&outer, include(&inner) + "include = /%m.conf\n").unwrap();

        let units = "\u{FEFF}[Żółć]\r\npath = /".encode_utf16();
        std::fs::write(&inner, Vec::from_iter(units.flat_map(u16::to_le_bytes))).unwrap();
        let whole = with_includes(&include(&outer), 0).unwrap();
        assert_eq!(whole, "[Żółć]\npath = /\ninclude = /%m.conf\n");

        for (bytes, expected) in [
            (
                b"\n[\xAF\xF3\xB3\xE6]".to_vec(),
                "inner: line 2 is not UTF-8",
            ),
            (include(&inner).into_bytes(), "inner includes itself"),
        ] {
            std::fs::write(&inner, bytes).unwrap();
            let failure = settings(&main).unwrap_err();
            assert!(failure.message.contains(expected), "{failure}");
        }
    }
}
