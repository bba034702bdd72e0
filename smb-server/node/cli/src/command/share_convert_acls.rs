//! `holdfast share convert-acls`.

use std::time::Duration;

use admin_api::{
    acl_conversion::{
        AclAttribute, AclConversionRequest, AclConversionView, AclPhase, UntrustedAcls,
    },
    answer::Named,
    routes::{GetSharesConvertAcls, PostSharesConvertAcls, PostSharesConvertAclsCancel},
};
use holdfast_base::exit::{DATA, Failure};
use indicatif::{HumanCount, ProgressBar};

use super::{say, say_json, share::VerifyArgs};
use crate::client::AdminClient;

/// Between two questions to the node.
const PAUSE: Duration = Duration::from_millis(250);

/// `share convert-acls`.
#[derive(Debug, clap::Args)]
pub struct ConvertAclsArgs {
    /// The share.
    #[command(flatten)]
    pub of: VerifyArgs,
    /// The attribute that holds the ACLs afterwards
    #[arg(long, value_name = "ATTRIBUTE", required_unless_present = "cancel")]
    to: Option<Attribute>,
    /// What becomes of a user.NTACL that a local user may have written
    #[arg(long, value_name = "ACTION")]
    untrusted: Option<Untrusted>,
    /// Stop the conversion that this node is running. Every ACL still applies
    #[arg(long, conflicts_with_all = ["to", "untrusted"])]
    cancel: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Attribute {
    /// security.NTACL; every node needs CAP_SYS_ADMIN
    Protected,
    /// user.NTACL; local users who may write a file can change its ACL
    Unprotected,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Untrusted {
    /// It becomes the file's ACL
    Adopt,
    /// It is removed, and the file's Unix permissions apply
    Discard,
}

pub(super) fn run(args: &ConvertAclsArgs) -> Result<(), Failure> {
    let (client, name) = (AdminClient::patient(&args.of.at)?, args.of.name.clone());
    let share = Named { name: name.clone() };
    let (to, attribute) = match args.to {
        Some(Attribute::Protected) => (AclAttribute::Protected, "security.NTACL"),
        Some(Attribute::Unprotected) => (AclAttribute::Unprotected, "user.NTACL"),
        None => {
            let view: AclConversionView = client.call(PostSharesConvertAclsCancel(&share))?;
            if args.of.json {
                return say_json(&view);
            }
            say("the conversion is stopping");
            return Ok(());
        }
    };
    let untrusted = args.untrusted.map(|choice| match choice {
        Untrusted::Adopt => UntrustedAcls::Adopt,
        Untrusted::Discard => UntrustedAcls::Discard,
    });
    let request = AclConversionRequest {
        name,
        to,
        untrusted,
    };
    let mut view: AclConversionView = client.call(PostSharesConvertAcls(&request))?;
    let progress = ProgressBar::new_spinner();
    while !view.done {
        progress.set_message(state(&view));
        std::thread::sleep(PAUSE);
        view = client.call(GetSharesConvertAcls(&share))?;
    }
    progress.finish_and_clear();
    if args.of.json {
        say_json(&view)?;
    } else {
        show(&view, attribute);
    }
    if view.untrusted == 0 {
        return Ok(());
    }
    let message = format!(
        "files with an ACL that a local user may have written: {}; check them, and repeat the \
         command with --untrusted adopt or --untrusted discard",
        view.untrusted
    );
    Err(Failure::new(DATA, message))
}

fn state(view: &AclConversionView) -> String {
    let (files, total) = (HumanCount(view.files), HumanCount(view.total));
    match view.phase {
        AclPhase::Counting => format!("examining: {files} files"),
        AclPhase::Stopping => "waiting for the nodes to stop serving the share".to_owned(),
        AclPhase::Copying => format!("copying ACLs: {files} of {total} files"),
        AclPhase::Removing => format!("removing the old attributes: {files} of {total} files"),
        AclPhase::Resuming => "waiting for the nodes to serve the share again".to_owned(),
    }
}

fn show(view: &AclConversionView, attribute: &str) {
    let (shares, changed, total) = (view.shares.join(", "), view.changed, view.total);
    say(&match view.converted {
        true => {
            format!("{shares}: the ACLs are in {attribute}; {changed} of {total} files changed")
        }
        false => format!("{shares}: not converted"),
    });
    if view.read_only > 0 {
        let count = view.read_only;
        say(&format!(
            "read-only mounts and subvolumes that keep the old attribute: {count}"
        ));
    }
    for path in &view.untrusted_paths {
        say(&format!("untrusted: {}", path.escape_debug()));
    }
}
