//! `holdfast share convert-apple-double`.

use std::time::Duration;

use admin_api::{
    apple_double::{AppleDoubleRequest, AppleDoubleView},
    routes::{GetSharesConvertAppleDouble, PostSharesConvertAppleDouble},
};
use holdfast_base::exit::{DATA, Failure};
use indicatif::{HumanCount, ProgressBar};

use super::{say, say_json, share::VerifyArgs};
use crate::client::AdminClient;

/// Between two requests for the progress.
const PAUSE: Duration = Duration::from_millis(250);

/// `share convert-apple-double`.
#[derive(Debug, clap::Args)]
pub struct ConvertArgs {
    /// The share.
    #[command(flatten)]
    pub of: VerifyArgs,
    /// A file or directory in the share [default: the whole share]
    pub path: Option<String>,
    /// Report what would be converted or skipped, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

pub(super) fn run(ConvertArgs { of, path, dry_run }: &ConvertArgs) -> Result<(), Failure> {
    let client = AdminClient::patient(&of.at)?;
    let mut request = AppleDoubleRequest::default();
    (request.name, request.dry_run) = (of.name.clone(), *dry_run);
    request.path = path.clone().unwrap_or_default();

    let mut view: AppleDoubleView = client.call(PostSharesConvertAppleDouble(&request))?;
    let progress = ProgressBar::new_spinner();
    while !view.done {
        progress.set_message(summary(&view));
        std::thread::sleep(PAUSE);
        view = (client.call(GetSharesConvertAppleDouble(&request)))
            .inspect_err(|_| progress.finish_and_clear())?;
    }
    progress.finish_and_clear();
    if of.json {
        say_json(&view)?;
    } else {
        for file in &view.skipped_files {
            say(&format!(
                "{:?} ({}): {}",
                file.path, file.reason, file.message
            ));
        }
        say(&summary(&view));
    }
    match (view.skipped, view.skipped_files.len()) {
        (0, _) => Ok(()),
        (count, listed) => Err(Failure::new(
            DATA,
            format!(
                "skipped files: {count}, of which {listed} are listed; fix the causes, and run the \
                 command again"
            ),
        )),
    }
}

fn summary(view: &AppleDoubleView) -> String {
    format!(
        "{} files examined, {} {}, {} skipped",
        HumanCount(view.files),
        HumanCount(view.converted),
        if view.dry_run {
            "can be converted"
        } else {
            "converted"
        },
        HumanCount(view.skipped)
    )
}
