//! `holdfast share restripe`.

use std::time::Duration;

use admin_api::{
    restripe::{RestripeRequest, RestripeView},
    routes::{GetSharesRestripe, PostSharesRestripe},
    size::bytes,
};
use holdfast_base::exit::Failure;
use indicatif::{ProgressBar, ProgressStyle};

use super::{say, say_json, share::VerifyArgs};
use crate::client::AdminClient;

/// Between two questions to the node.
const PAUSE: Duration = Duration::from_millis(250);

/// `share restripe`.
#[derive(Debug, clap::Args)]
pub struct RestripeArgs {
    /// The share.
    #[command(flatten)]
    pub of: VerifyArgs,
    /// The file's path in the share
    pub file: String,
}

pub(super) fn run(RestripeArgs { of, file }: &RestripeArgs) -> Result<(), Failure> {
    let client = AdminClient::patient(&of.at)?;
    let request = RestripeRequest {
        name: of.name.clone(),
        path: file.clone(),
    };
    let mut view: RestripeView = client.call(PostSharesRestripe(&request))?;
    let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes}  {eta} left");
    let progress =
        ProgressBar::no_length().with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));

    while !view.done {
        progress.set_length(view.size_bytes);
        progress.set_position(view.copied_bytes);
        std::thread::sleep(PAUSE);
        view = client
            .call(GetSharesRestripe(&request))
            .inspect_err(|_| progress.finish_and_clear())?;
    }
    progress.finish_and_clear();
    if of.json {
        return say_json(&view);
    }
    let (size, layout) = (bytes(view.size_bytes), &view.new_layout);
    say(&if view.rewritten {
        format!("{file} ({size}) now has the layout {layout}")
    } else {
        format!("{file} already has the layout {layout}")
    });
    Ok(())
}
