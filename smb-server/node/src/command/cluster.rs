//! `holdfast cluster`.

use admin_api::{
    answer::Done,
    settings::{SettingsChange, SettingsView},
};
use clap::{Args, Subcommand};

use super::{say, say_json};
use crate::{
    client::AdminClient,
    command_line::args::{At, LookArgs},
    exit::{Failure, USAGE},
};

/// The options, for `--help`.
const OPTIONS_HELP: &str = "Cluster settings:
  signing=required|offered      required (default): refuse unsigned sessions, which stops NTLM relays
  encryption=required|offered   required: refuse unencrypted sessions; default: offered
  lockout-threshold=NUMBER      consecutive failed logons that lock an account; 0 (default): never
  lockout-minutes=NUMBER        duration of a lockout, and of the memory of failures; default: 15
  list-anonymously=on|off       let anonymous clients list shares; default: off
  break-timeout-ms=NUMBER       time for a client to answer a lease or oplock break; 0 (default): 35 s,
                                for persistent handles 180 s (leases) and 60 s (oplocks)
  comment=TEXT                  the server's description
  fence=LEVEL,...|none          fence levels, tried in order: ceph, ipmi, libvirt, or a program in
                                /etc/holdfast/fence; the leader's takeover.fence comes last
  fence-timeout-ms=NUMBER       timeout for one fence level; default: 30000
  min-dialect=2.0.2|2.1|3.0|3.0.2|3.1.1  refuse clients with only older SMB versions; default: 2.0.2
  ciphers=NAME,...              accept only these, the preferred one first: aes-128-gcm,
                                aes-256-gcm, aes-128-ccm, aes-256-ccm; empty (default): all
  ntlm=on|off                   off: only Kerberos logons; local users need NTLM; default: on
  ntlm-exceptions=NAME|ADDRESS/BITS,...  users and networks that may use NTLM while it is off
  map-to-guest=on|off           a logon with an unknown user name becomes a guest; default: off
  id-mapping=sssd|rfc2307       uids and gids of domain accounts: computed from the SID as SSSD does
                                (default), or uidNumber and gidNumber from the directory
  audit-overflow=drop|refuse    when the file audit log cannot be written: drop and count events
                                (default), or refuse audited access
  audit-syslog=on|off           send file audit events to syslog or the journal, too; default: off
  audit-size=SIZE               disk space of the file audit log on each node; default: 512M
  apple-nfs-aces=on|off         let Macs read and change Unix modes; default: off
  compression=on|off            off: refuse SMB compression on all shares; default: on
  quic-port=NUMBER              UDP port of SMB over QUIC; 0: that of SMB; default: 443
  quic-allow=ENTRY,...          accept only these QUIC client certificates: SHA-256 fingerprints, or
                                issuer:COMMON NAME; empty (default): all that the client CA has issued
  quic-deny=ENTRY,...           refuse these QUIC client certificates, and close their connections
Settings apply on all nodes. Those for logons, signing and encryption do not affect existing sessions.";

/// `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the settings
    Show(LookArgs),
    /// Change settings on all nodes
    #[command(after_help = OPTIONS_HELP)]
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
            let settings: SettingsView = AdminClient::of(&args.at)?.get("/api/v1/settings")?;
            if args.json {
                return say_json(&settings);
            }
            lines(&settings).iter().for_each(|line| say(line));
            Ok(())
        }
        ClusterCommand::Set(args) => {
            AdminClient::of(&args.at)?.post::<Done>("/api/v1/settings", &change(&args.options)?)?;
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
