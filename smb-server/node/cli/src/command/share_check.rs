//! `holdfast share check`.

use std::time::Duration;

use admin_api::{
    answer::Named,
    large_values::{CheckRequest, CheckView},
    routes::{GetSharesCheck, PostSharesCheck},
};
use holdfast_base::exit::{DATA, Failure};
use indicatif::{HumanCount, ProgressBar};

use super::{say, say_json, share::VerifyArgs};
use crate::client::AdminClient;

/// Between two questions to the node.
const PAUSE: Duration = Duration::from_millis(250);

/// `share check`.
#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// The share.
    #[command(flatten)]
    pub of: VerifyArgs,
    /// Separate the values of copied files, reattach lost ones, and free those of deleted files
    #[arg(long)]
    pub repair: bool,
}

pub(super) fn run(CheckArgs { of, repair }: &CheckArgs) -> Result<(), Failure> {
    let (client, progress) = (AdminClient::patient(&of.at)?, ProgressBar::new_spinner());
    let mut check: CheckView = client.call(PostSharesCheck(&CheckRequest {
        name: of.name.clone(),
        repair: *repair,
    }))?;
    while !check.done {
        progress.set_message(format!("{} files", HumanCount(check.files)));
        std::thread::sleep(PAUSE);
        check = client.call(GetSharesCheck(&Named {
            name: of.name.clone(),
        }))?;
    }
    progress.finish_and_clear();
    if of.json {
        say_json(&check)?;
    } else {
        show(&check);
    }
    match check.damaged {
        0 => Ok(()),
        count => Err(Failure::new(
            DATA,
            format!(
                "files with lost values: {count}; restore them, or .holdfast-volume.large, from a backup"
            ),
        )),
    }
}

fn show(check: &CheckView) {
    say(&format!(
        "{} files, {} with large streams or attributes",
        check.files, check.owners
    ));
    let findings = [
        (
            check.copies,
            "copies that use the values of their original",
            "they now have their own values",
        ),
        (
            check.found_again,
            "files that had lost their values",
            "the values were restored",
        ),
        (
            check.orphans,
            "values without a file",
            "the next repair frees them",
        ),
        (check.deleted, "values of deleted files", "freed"),
    ];
    for (count, finding, repaired) in findings.into_iter().filter(|(count, ..)| *count > 0) {
        say(&format!(
            "{finding}: {count} ({})",
            if check.repair {
                repaired
            } else {
                "see --repair"
            }
        ));
    }
    check
        .damaged_paths
        .iter()
        .for_each(|path| say(&format!("lost: {path}")));
}
