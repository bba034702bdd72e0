//! The mark of a `holdfast setup` that has not ended. It tells a node that waits for the rest of
//! its set-up from one that has long been a member, and holds no secret.

use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
};

use super::{Goal, SetupArgs};
use holdfast_base::{
    data::data_dir,
    exit::{CANNOT_CREATE, Failure},
};
use holdfast_cli::command::arg_types::ShareArg;

/// In the data directory.
const FILE: &str = "setup.part";
/// The option of a node that joins.
const JOIN: &str = "--join";
/// The option of a first node, before its value.
const NET_NAME: &str = "--net-name ";

/// A set-up, as the options that ask for it.
pub(super) struct Progress {
    data_dir: PathBuf,
    /// One a line.
    options: String,
}

impl Progress {
    /// One that is still to begin.
    pub(super) fn towards(goal: &Goal, data_dir: &Path) -> Self {
        let options = match goal {
            Goal::First {
                net_name,
                administrators,
                shares,
            } => {
                let users = administrators.iter().map(|user| &user.name);
                options(Some(net_name), false, users, shares)
            }
            Goal::Member(_) => JOIN.to_owned(),
        };
        Self {
            data_dir: data_dir.to_owned(),
            options,
        }
    }

    /// The one that was interrupted in this directory, if any.
    pub(super) fn left_in(data_dir: &Path) -> Option<Self> {
        Some(Self {
            options: std::fs::read_to_string(data_dir.join(FILE)).ok()?,
            data_dir: data_dir.to_owned(),
        })
    }

    /// The name of the new cluster; None: the node joins one.
    pub(super) fn net_name(&self) -> Option<&str> {
        self.options.lines().next()?.strip_prefix(NET_NAME)
    }

    /// Refuses arguments that ask for more than this set-up has made: they would have no effect.
    pub(super) fn check_is_asked_by(&self, args: &SetupArgs) -> Result<(), Failure> {
        let net_name = args.net_name.as_deref();
        let asked = options(net_name, args.joins(), args.users.iter(), &args.shares);
        let made: Vec<&str> = self.options.lines().collect();
        // A node that joins has no use for users and shares.
        let joins_again = args.joins() && made == [JOIN];
        if joins_again || asked.lines().all(|option| made.contains(&option)) {
            return Ok(());
        }
        let message = format!(
            "{} already belongs to a cluster, from an interrupted `holdfast setup {}`: run that \
             again to finish it",
            self.data_dir.display(),
            made.join(" ")
        );
        Err(Failure::new(CANNOT_CREATE, message))
    }

    /// Leaves the mark. It is on disk before the node's identity is.
    pub(super) fn begin(&self) -> Result<(), Failure> {
        data_dir::make(&self.data_dir)?;
        let path = self.data_dir.join(FILE);
        let written = tempfile::NamedTempFile::new_in(&self.data_dir).and_then(|mut file| {
            file.write_all(self.options.as_bytes())?;
            data_dir::give_to_owner_of(&self.data_dir, file.as_file())?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(&self.data_dir)?.sync_all()
        });
        written.map_err(|e| Failure::file("write", &path, &e))
    }

    /// Removes the mark.
    pub(super) fn end(&self) {
        // One that stays lets the next setup start a service that runs already.
        let _ = std::fs::remove_file(self.data_dir.join(FILE));
    }
}

fn options<'a>(
    net_name: Option<&str>,
    joins: bool,
    users: impl Iterator<Item = &'a String>,
    shares: &[ShareArg],
) -> String {
    let mut lines = Vec::new();
    lines.extend(net_name.map(|name| format!("{NET_NAME}{name}")));
    lines.extend(joins.then(|| JOIN.to_owned()));
    lines.extend(users.map(|name| format!("--user {name}")));
    for share in shares {
        let dir = share.dir.as_deref().unwrap_or(Path::new(""));
        let mut line = format!("--share {}={}", share.name, dir.display());
        for (is_on, word) in [
            (share.ca, ",ca"),
            (share.scaleout, ",scaleout"),
            (share.encrypt, ",encrypt"),
        ] {
            line += if is_on { word } else { "" };
        }
        line.extend(share.preset.map(|it| format!(",for={}", it.names().0)));
        lines.push(line);
    }
    lines.join("\n")
}
