//! `holdfast quic`.

use std::path::{Path, PathBuf};

use admin_api::{
    answer::Done,
    quic::{QuicSet, QuicView},
    routes::{GetQuic, PostQuic, PostQuicOff},
};
use clap::{Args, Subcommand};
use holdfast_base::{
    exit::{DATA, Failure},
    text_file,
};

use super::{say, say_json};
use crate::{client::AdminClient, command::args::LookArgs};

/// `quic`.
#[derive(Debug, Subcommand)]
pub enum QuicCommand {
    /// Show the certificate and the port
    Show(LookArgs),
    /// Turn SMB over QUIC on, or renew its certificate; no client is disconnected
    Set(SetArgs),
    /// Turn SMB over QUIC off, close its connections and delete its key
    Off(LookArgs),
}

/// `quic set`.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Which node.
    #[command(flatten)]
    pub look: LookArgs,
    /// The certificate for the cluster's DNS name, and its intermediate certificates (PEM)
    #[arg(long, value_name = "FILE")]
    pub certificate: PathBuf,
    /// Its private key (PEM, without a password)
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// The DNS name that clients use; default: that of the previous certificate, or the cluster's
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Require client certificates from these authorities (PEM); default: as before
    #[arg(long, value_name = "FILE")]
    pub client_ca: Option<PathBuf>,
    /// Stop requiring client certificates
    #[arg(long, conflicts_with = "client_ca")]
    pub no_client_ca: bool,
}

fn pem(path: &Path) -> Result<String, Failure> {
    text_file::read_pem(path, DATA)
}

/// `holdfast quic`.
///
/// # Errors
/// A file cannot be read, or the node refuses.
pub fn run(command: &QuicCommand) -> Result<(), Failure> {
    let (view, look): (Option<QuicView>, _) = match command {
        QuicCommand::Show(look) => (AdminClient::patient(&look.at)?.call(GetQuic)?, look),
        QuicCommand::Set(args) => {
            let client_ca = args.client_ca.as_deref().map(pem).transpose()?;
            let new = QuicSet {
                certificate: pem(&args.certificate)?,
                name: args.name.clone(),
                key: pem(&args.key)?,
                client_ca: client_ca.or(args.no_client_ca.then(String::new)),
            };
            let client = AdminClient::patient(&args.look.at)?;
            (Some(client.call(PostQuic(&new))?), &args.look)
        }
        QuicCommand::Off(look) => {
            let _: Done = AdminClient::patient(&look.at)?.call(PostQuicOff)?;
            (None, look)
        }
    };
    if look.json {
        return say_json(&view);
    }
    let Some(view) = view else {
        say("SMB over QUIC is off");
        return Ok(());
    };
    let port = match view.port {
        0 => "with the number of each node's SMB port".to_owned(),
        port => port.to_string(),
    };
    let clients = match &view.client_ca[..] {
        [] => "not required".to_owned(),
        authorities => format!("required, issued by {}", authorities.join("; ")),
    };
    say(&format!("SMB over QUIC is on, UDP port {port}"));
    say(&format!("names: {}", view.names.join(", ")));
    let certificate = &view.certificate;
    say(&format!(
        "certificate: {} days left, SHA-256 {}",
        certificate.days, certificate.fingerprint
    ));
    say(&format!("client certificates: {clients}"));
    Ok(())
}
