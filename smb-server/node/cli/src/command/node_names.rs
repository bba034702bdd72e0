//! Lets every numeric argument with the value name `NODE` take a node's name too.

use std::{any::TypeId, collections::BTreeMap};

use admin_api::routes::GetStatus;
use clap::{ArgMatches, Command, FromArgMatches as _};
use holdfast_base::exit::Failure;

use super::{arg_types::InvalidArgument, args::At};
use crate::client::AdminClient;

/// Stands for a name until the cluster has been asked.
const UNRESOLVED: u64 = u64::MAX;

/// The ids of the nodes, by their names in lower case.
type Names = BTreeMap<String, u64>;

/// Parses the command line. The cluster is asked only if a node is given by its name.
///
/// # Errors
/// The cluster cannot be asked. The inner error is a wrong argument, or a request for help.
pub fn parse(command: Command) -> Result<clap::error::Result<ArgMatches>, Failure> {
    let mut command = accepting(command, None);
    let first = command.clone().try_get_matches();
    let Some(at) = first.as_ref().ok().and_then(cluster_to_ask) else {
        return Ok(first);
    };
    let nodes = AdminClient::of(&at)?.call(GetStatus)?.nodes;
    let names = nodes
        .into_iter()
        .map(|node| (node.name.to_lowercase(), node.id))
        .collect();
    command = accepting(command, Some(&names));
    Ok(command.try_get_matches())
}

fn cluster_to_ask(matches: &ArgMatches) -> Option<At> {
    if let Some((_, inner)) = matches.subcommand() {
        return cluster_to_ask(inner);
    }
    let is_name = |id: &clap::Id| {
        let is_unresolved = matches!(matches.try_get_one(id.as_str()), Ok(Some(&UNRESOLVED)));
        is_unresolved
            && matches
                .get_raw(id.as_str())
                .into_iter()
                .flatten()
                .any(|text| text.to_string_lossy().parse::<u64>().is_err())
    };
    matches
        .ids()
        .any(is_name)
        .then(|| At::from_arg_matches(matches).ok())?
}

fn accepting(command: Command, names: Option<&Names>) -> Command {
    let command = command.mut_subcommands(|inner| accepting(inner, names));
    command.mut_args(|argument| {
        let is_node = argument
            .get_value_names()
            .is_some_and(|all| all == ["NODE"]);
        if !is_node || argument.get_value_parser().type_id() != TypeId::of::<u64>() {
            return argument;
        }
        let names = names.cloned();
        argument.value_parser(move |text: &str| id_of(text, names.as_ref()))
    })
}

fn id_of(text: &str, names: Option<&Names>) -> Result<u64, InvalidArgument> {
    // Tables show a node as `node 2`.
    match (text.trim_start_matches("node ").parse(), names) {
        (Ok(id), _) => Ok(id),
        (Err(_), None) => Ok(UNRESOLVED),
        (Err(_), Some(names)) => names.get(&text.to_lowercase()).copied().ok_or_else(|| {
            InvalidArgument::NodeName(Vec::from_iter(names.keys().cloned()).join(", "))
        }),
    }
}
