//! `events`: what has happened and what happens, at whichever node is there to tell.

use std::{path::Path, time::Duration};

use admin_api::{
    Secret,
    call::Call as _,
    client::{Connection, Endpoint},
    events::{EventLine, GAP, IDLE_LINE},
    routes::{GetEvents, GetStatus, OfEvents},
    status::Status,
};
use clap::Args;
use holdfast_base::{
    config::Config,
    data::identity,
    exit::{DATA, Failure, NO_PERMISSION, UNAVAILABLE},
};

use super::{is_output_open, output::say_heading, say, say_json};
use crate::{
    client::{ANSWER_MAX, AdminClient, endpoint_of, tls_to, token_of},
    command::{arg_types::NodeAddress, args::At},
};

/// One answer lasts so long; then the same node is asked again. A node that has vanished without a
/// word is noticed a little later.
const ANSWER_SECONDS: u64 = 15;
/// Pause before all nodes are tried again.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// `events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Which node to begin with.
    #[command(flatten)]
    pub at: At,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Follow events until Ctrl-C, and fail over to another node if needed
    #[arg(long)]
    pub follow: bool,
    /// Start after this position, or at `now`. Default: the oldest available event
    #[arg(long, value_name = "INDEX.NUMBER")]
    pub from: Option<String>,
    /// Only this kind (repeatable): node_up, node_down, node_draining, share_changed, …
    #[arg(long = "kind", value_name = "KIND")]
    pub kinds: Vec<String>,
    /// Only events about this node
    #[arg(long, value_name = "NODE")]
    pub only_node: Option<u64>,
}

/// Why a node is left.
enum Left {
    /// It has told what it had to tell.
    Done,
    /// It cannot be asked, or is not part of the cluster at present.
    Away(Failure),
}

/// `holdfast events`.
///
/// # Errors
/// No node can be asked, or all refuse.
pub fn run(args: &EventsArgs) -> Result<(), Failure> {
    if !args.json {
        say_heading(&[("POSITION", 14), ("KIND", 14), ("TIME", 24), ("EVENT", 0)]);
    }
    Watcher::new(args)?.run()
}

struct Watcher<'a> {
    args: &'a EventsArgs,
    /// ServerCertificates at every node: tokens are the cluster's.
    token: Option<Secret>,
    /// Authorities (PEM) to verify other nodes with, if known.
    authorities: Option<Vec<u8>>,
    /// Endpoint named by the arguments.
    first: Endpoint,
    /// Endpoints of all nodes; the first is in use.
    nodes: Vec<Endpoint>,
    position: Option<String>,
    heard: bool,
}

impl<'a> Watcher<'a> {
    fn new(args: &'a EventsArgs) -> Result<Self, Failure> {
        let first = endpoint_of(&args.at)?;
        let token = token_of(&args.at, &first)?;
        let authorities = match &args.at.ca {
            Some(ca) => Some(
                holdfast_base::text_file::read_pem(ca, holdfast_base::exit::CONFIG)?.into_bytes(),
            ),
            None => local_authorities(&args.at.config),
        };
        let nodes = vec![first.clone()];
        Ok(Self {
            args,
            token,
            authorities,
            first,
            nodes,
            position: args.from.clone(),
            heard: false,
        })
    }

    fn run(&mut self) -> Result<(), Failure> {
        let mut failed = 0;
        loop {
            match self.listen() {
                Ok(_) if !is_output_open() => return Ok(()),
                Ok(Left::Done) if self.args.follow => failed = 0,
                Ok(Left::Done) => return Ok(()),
                Ok(Left::Away(failure)) if !self.args.follow => return Err(failure),
                Ok(Left::Away(failure)) => {
                    failed = if std::mem::take(&mut self.heard) {
                        1
                    } else {
                        failed + 1
                    };
                    if failed == self.nodes.len() {
                        complain(&format!("no node answers: {failure}; retrying"));
                    }
                    if failed >= self.nodes.len() {
                        std::thread::sleep(ROUND_PAUSE);
                    }
                    self.nodes.rotate_left(1);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Prints the events of the current node.
    fn listen(&mut self) -> Result<Left, Failure> {
        let connection = Connection {
            endpoint: self.nodes[0].clone(),
            token: self.token.clone(),
        };
        let client = AdminClient::new(connection, ANSWER_MAX)?;
        match self.listen_with(&client) {
            Err(failure) if failure.code == UNAVAILABLE => Ok(Left::Away(failure)),
            other => other,
        }
    }

    fn listen_with(&mut self, client: &AdminClient) -> Result<Left, Failure> {
        self.learn_nodes(client)?;
        let query = OfEvents {
            from: self.position.clone(),
            kinds: Some(self.args.kinds.join(",")).filter(|kinds| !kinds.is_empty()),
            node: self.args.only_node,
            seconds: Some(if self.args.follow { ANSWER_SECONDS } else { 0 }),
        };
        let path = GetEvents(&query).target();
        let mut left = Left::Done;
        let (args, position, heard) = (self.args, &mut self.position, &mut self.heard);
        client.get_lines(&path, |text| {
            let line: EventLine = serde_json::from_str(text)
                .map_err(|e| Failure::new(DATA, format!("invalid line in the response: {e}")))?;
            *position = Some(line.position.clone());
            if line.kind != IDLE_LINE {
                *heard = true;
                show(args, &line)?;
                if !is_output_open() {
                    return Ok(false);
                }
            } else if line.serving == Some(false) && args.follow {
                left = Left::Away(Failure::new(
                    UNAVAILABLE,
                    "the node is cut off from the others",
                ));
                return Ok(false);
            }
            Ok(true)
        })?;
        Ok(left)
    }

    /// Learns the endpoints of the other nodes, for failover. They need a token and the
    /// authorities.
    fn learn_nodes(&mut self, client: &AdminClient) -> Result<(), Failure> {
        let status: Status = client.call(GetStatus).map_err(needs_a_token)?;
        let (Some(authorities), Some(_)) = (&self.authorities, &self.token) else {
            return Ok(());
        };
        let present = self.nodes[0].clone();
        let mut nodes = vec![present.clone(), self.first.clone()];
        for node in status.nodes {
            let address = NodeAddress {
                id: Some(node.id),
                host: node.admin.ip().to_string(),
                port: node.admin.port(),
            };
            nodes.extend(tls_to(authorities, &address).map(Endpoint::Tls));
        }
        let mut known: Vec<String> = Vec::new();
        nodes.retain(|endpoint| {
            let name = endpoint.to_string();
            let is_new = !known.contains(&name);
            known.push(name);
            is_new
        });
        self.nodes = nodes;
        Ok(())
    }
}

/// The authorities of a local node, if this user may read its identity.
fn local_authorities(config: &Path) -> Option<Vec<u8>> {
    let config = Config::read(config).ok()?;
    identity::load(&config.data_dir)
        .ok()
        .map(|identity| identity.ca_pem.into_bytes())
}

/// Without a token the answer is the brief status, which does not decode as [`Status`].
fn needs_a_token(failure: Failure) -> Failure {
    if failure.code == DATA {
        Failure::new(
            NO_PERMISSION,
            "this needs a token with the role viewer: --token-file FILE",
        )
    } else {
        failure
    }
}

fn show(args: &EventsArgs, line: &EventLine) -> Result<(), Failure> {
    if args.json {
        return say_json(line);
    }
    let kind = if line.kind == GAP { "GAP" } else { &line.kind };
    let time = line.time.as_deref().unwrap_or("-");
    say(&format!(
        "{:<14} {kind:<14} {time:<24} {}",
        line.position, line.text
    ));
    Ok(())
}

/// Something beside the events: not part of the output.
fn complain(text: &str) {
    use std::io::Write as _;
    // Standard error may be closed.
    let _ = writeln!(std::io::stderr(), "holdfast: {text}");
}
