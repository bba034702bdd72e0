//! `holdfast cluster`.

use admin_api::{
    policy::Policy,
    routes::{GetSettings, PostSettings},
    settings::{SettingsChange, SettingsView},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{Failure, USAGE};

use super::{say, say_json};
use crate::{
    client::AdminClient,
    command::args::{At, LookArgs},
};

/// The options, for `--help`.
fn options_help() -> String {
    let options = admin_api::settings::option_info();
    let help = admin_api::options::help(&options, &Policy::default().options());
    format!(
        "Settings apply on all nodes. Those for logons, signing and encryption do not affect existing\n\
         sessions. Settings are off, 0 or empty unless a default is named.\n\n{help}"
    )
}

/// `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the settings
    Show(LookArgs),
    /// Change settings on all nodes
    #[command(after_help = options_help())]
    Set(SetArgs),
}

/// Other settings.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Options, see below
    #[arg(value_name = "OPTION=VALUE", required = true)]
    pub options: Vec<String>,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Show(args) => {
            let settings: SettingsView = AdminClient::of(&args.at)?.call(GetSettings)?;
            if args.json {
                return say_json(&settings);
            }
            lines(&settings).iter().for_each(|line| say(line));
            Ok(())
        }
        ClusterCommand::Set(args) => {
            AdminClient::of(&args.at)?.change(PostSettings(&change(&args.options)?))?;
            say("changed");
            Ok(())
        }
    }
}

fn change(words: &[String]) -> Result<SettingsChange, Failure> {
    let mut change = SettingsChange::default();
    for word in words {
        let (name, value) = word
            .split_once('=')
            .ok_or_else(|| Failure::new(USAGE, format!("{word:?}: write OPTION=VALUE")))?;
        change
            .set(name.trim(), value)
            .map_err(|wrong| Failure::new(USAGE, wrong))?;
    }
    Ok(change)
}

fn lines(settings: &SettingsView) -> Vec<String> {
    let threshold = settings.lockout_threshold;
    let mut lines = vec![
        format!("cluster {}", settings.net_name),
        format!("  signing={}", settings.signing.word()),
        format!("  encryption={}", settings.encryption.word()),
        format!(
            "  lockout-threshold={threshold}{}",
            if threshold == 0 { "   (off)" } else { "" }
        ),
        format!("  lockout-minutes={}", settings.lockout_minutes),
        format!(
            "  list-anonymously={}",
            if settings.list_anonymously {
                "on"
            } else {
                "off"
            }
        ),
        format!("  break-timeout-ms={}", settings.break_timeout_ms),
        format!("  comment={}", settings.comment),
        match settings.fence.as_slice() {
            [] => "  fence=none".to_owned(),
            levels => format!("  fence={}", levels.join(",")),
        },
        format!("  fence-timeout-ms={}", settings.fence_timeout_ms),
    ];
    let further = settings.policy.options().into_iter();
    lines.extend(further.map(|(name, value)| format!("  {name}={value}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_can_be_set() {
        let view: SettingsView = serde_json::from_str(
            r#"{"net_name":"HF","signing":"required","encryption":"offered","lockout_threshold":5,"lockout_minutes":10,"list_anonymously":false,"comment":"Of us"}"#,
        )
        .unwrap();
        let words: Vec<String> = lines(&view)[1..]
            .iter()
            .map(|line| line.trim().to_owned())
            .collect();
        let change = change(&words).unwrap();
        assert_eq!(
            (
                change.lockout_threshold,
                change.list_anonymously,
                change.comment.as_deref()
            ),
            (Some(5), Some(false), Some("Of us"))
        );
        assert!(super::change(&["signing".to_owned()]).is_err());
    }
}
