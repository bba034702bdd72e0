//! `holdfast join`: spends a token and keeps the identity that the cluster gave.

use admin_api::Secret;
use holdfast_base::{
    config::Config,
    data::{data_dir, identity},
    exit::{DATA, Failure, UNAVAILABLE},
};
use holdfast_cli::{command::args::JoinArgs, input::secret};
use holdfast_network::bind::bind;
use persistence::{JoinError, JoinToken, Newcomer};
use persistence_model::NodeId;

use super::{
    init::{self, Membership},
    local_audit,
};
use crate::service::store_config;

/// Makes this node a member.
///
/// # Errors
/// The node belongs to a cluster already, the token is no good, or the member cannot be reached.
pub async fn run(
    config: &Config,
    token: &Secret,
    instead_of: Option<u64>,
) -> Result<Membership, Failure> {
    let joined = join(config, token.expose(), instead_of).await;
    let about = serde_json::json!({"node": config.name, "replace": instead_of});
    local_audit::record(&config.data_dir, "join", about, joined.as_ref().err()).await;
    joined
}

/// The join token from the source that the arguments name, or from a prompt.
///
/// # Errors
/// The token is on the command line, or cannot be read.
pub fn token(args: &JoinArgs) -> Result<Secret, Failure> {
    match (&args.token, &args.token_file) {
        (Some(_), _) => Err(secret::token_on_command_line()),
        (None, Some(file)) => secret::of_file(file),
        (None, None) if args.token_stdin => secret::of_stdin(),
        (None, None) => secret::ask(
            "Join token (from `holdfast token`): ",
            "--token-stdin or --token-file FILE",
        ),
    }
}

async fn join(
    config: &Config,
    token: &str,
    instead_of: Option<u64>,
) -> Result<Membership, Failure> {
    init::check_new(config)?;
    identity::check_not_lost(&config.data_dir)?;
    let token = JoinToken::parse(token)
        .map_err(|e| Failure::new(DATA, format!("{e}; copy it again from `holdfast token`")))?;
    data_dir::make(&config.data_dir)?;
    // The token is good once: what would fail afterwards fails now.
    data_dir::check_writable(&config.data_dir)?;
    let silence = config.silence.of_connection();
    drop(bind("the other nodes (listen.raft)", config.listen.raft, silence).await?);
    let newcomer = Newcomer {
        name: config.name.clone(),
        serves: Some(store_config::addresses(config)),
        instead_of: instead_of.map(NodeId),
        ..Newcomer::at(config.listen.raft.to_string())
    };
    let grant = persistence::join(&token, &newcomer)
        .await
        .map_err(|error| {
            let code = if matches!(error, JoinError::Unreachable { .. } | JoinError::NoWay(_)) {
                UNAVAILABLE
            } else {
                DATA
            };
            Failure::new(code, error.to_string())
        })?;
    identity::save(&config.data_dir, &grant.identity)?;
    let (cluster, node) = (grant.identity.cluster.to_string(), grant.identity.node_id);
    Ok(Membership {
        cluster,
        node,
        data_dir: config.data_dir.clone(),
    })
}
