//! `holdfast share assign-home`.

use std::time::Duration;

use admin_api::{
    home_folders::{HomeAssign, HomeAssignView, HomeFolder},
    routes::{GetSharesAssignHome, PostSharesAssignHome},
};
use holdfast_base::exit::Failure;
use indicatif::ProgressBar;

use super::{say, say_json, share::VerifyArgs};
use crate::client::AdminClient;

/// Between two questions to the node.
const PAUSE: Duration = Duration::from_millis(250);

/// `share assign-home`.
#[derive(Debug, clap::Args)]
pub struct AssignHomeArgs {
    /// The share.
    #[command(flatten)]
    pub of: VerifyArgs,
    /// The folder's name in the share's directory
    pub folder: String,
    /// The new owner: a local user, DOMAIN\user or a SID
    pub user: String,
}

pub(super) fn run(AssignHomeArgs { of, folder, user }: &AssignHomeArgs) -> Result<(), Failure> {
    let client = AdminClient::patient(&of.at)?;
    let request = HomeAssign {
        name: of.name.clone(),
        folder: folder.clone(),
        user: user.clone(),
    };
    let mut view: HomeAssignView = client.call(PostSharesAssignHome(&request))?;
    let progress = ProgressBar::new_spinner();
    let query = HomeFolder {
        name: of.name.clone(),
        folder: folder.clone(),
    };
    while !view.done {
        progress.set_message(format!("{} files and directories", view.files));
        std::thread::sleep(PAUSE);
        view = (client.call(GetSharesAssignHome(&query)))
            .inspect_err(|_| progress.finish_and_clear())?;
    }
    progress.finish_and_clear();
    if of.json {
        return say_json(&view);
    }
    let previous = view.previous_owner.as_deref().unwrap_or("none");
    say(&format!(
        "the home folder {folder} now belongs to {user} (previous owner: {previous}); it applies \
         from the user's next connection"
    ));
    Ok(())
}
