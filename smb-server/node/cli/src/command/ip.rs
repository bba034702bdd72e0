//! `holdfast ip`: addresses that move between the nodes.

use std::net::IpAddr;

use admin_api::{
    addresses::{AddressAdd, AddressMove, AddressWord, PublicAddressView},
    answer::Done,
    routes::{GetAddresses, PostAddresses, PostAddressesMove, PostAddressesRemove},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::Failure;

use super::{arg_types::InvalidArgument, output::say_heading, say, say_json};
use crate::{
    client::AdminClient,
    command::{
        args::{At, LookArgs},
        output::say_exists,
    },
};

/// `ip`.
#[derive(Debug, Subcommand)]
pub enum IpCommand {
    /// Add a floating IP. It moves when its node fails, is drained or loses a share
    Add(AddArgs),
    /// List floating IPs, their nodes, and why other nodes cannot take them
    List(LookArgs),
    /// Move a floating IP to another node; its clients reconnect
    Move(MoveArgs),
    /// Remove a floating IP
    Remove(RemoveArgs),
}

/// An address with its subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
}

impl std::str::FromStr for Subnet {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<Self, InvalidArgument> {
        let read = || {
            let (address, prefix) = text.split_once('/')?;
            Some(Self {
                address: address.parse().ok()?,
                prefix: prefix.parse().ok()?,
            })
        };
        read().ok_or(InvalidArgument::FloatingIp)
    }
}

/// `ip add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The address with its prefix length
    #[arg(value_name = "ADDRESS/PREFIX")]
    pub address: Subnet,
    /// The network interface on each node. Default: the one with an address in the same subnet
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// The preferred node. Default: automatic
    #[arg(long, value_name = "NODE")]
    pub to: Option<u64>,
    /// Succeed if the address exists with this prefix and interface; it then stays at its node
    #[arg(long)]
    pub if_missing: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `ip move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The address
    pub address: IpAddr,
    /// The preferred node. Default: automatic again
    #[arg(value_name = "NODE")]
    pub to: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `ip remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The address
    pub address: IpAddr,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn add(args: &AddArgs) -> Result<(), Failure> {
    let (Subnet { address, prefix }, interface) = (args.address, args.interface.clone());
    let client = AdminClient::patient(&args.at)?;
    let all: Vec<PublicAddressView> = if args.if_missing {
        client.call(GetAddresses)?
    } else {
        Vec::new()
    };
    let is_same = |it: &&PublicAddressView| {
        (it.address, it.prefix, &it.interface) == (address, prefix, &interface) && !it.removing
    };
    let Some(existing) = all.iter().find(is_same) else {
        let request = AddressAdd {
            address,
            prefix,
            interface,
            node: args.to,
        };
        return show(&client.call(PostAddresses(&request))?, args.json);
    };
    if args.json {
        let mut view = serde_json::json!(existing);
        view["existed"] = true.into();
        return say_json(&view);
    }
    say_exists(&address.to_string());
    Ok(())
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &IpCommand) -> Result<(), Failure> {
    match command {
        IpCommand::Add(args) => add(args),
        IpCommand::Move(args) => {
            let request = AddressMove {
                address: args.address,
                node: args.to,
            };
            let client = AdminClient::patient(&args.at)?;
            show(&client.call(PostAddressesMove(&request))?, args.json)
        }
        IpCommand::Remove(args) => {
            let request = AddressWord {
                address: args.address,
            };
            let client = AdminClient::patient(&args.at)?;
            let done: Done = client.call(PostAddressesRemove(&request))?;
            if args.json {
                return say_json(&done);
            }
            say(&format!("{} is removed", args.address));
            Ok(())
        }
        IpCommand::List(args) => {
            let all: Vec<PublicAddressView> = AdminClient::of(&args.at)?.call(GetAddresses)?;
            if args.json {
                return say_json(&all);
            }
            if all.is_empty() {
                say("no floating IPs; add one with `holdfast ip add ADDRESS/PREFIX`");
            }
            if !all.is_empty() {
                say_heading(&[("FLOATING IP", 24), ("NODE", 0)]);
            }
            all.iter().flat_map(lines).for_each(|line| say(&line));
            Ok(())
        }
    }
}

fn show(address: &PublicAddressView, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return say_json(address);
    }
    lines(address).iter().for_each(|line| say(line));
    Ok(())
}

fn lines(address: &PublicAddressView) -> Vec<String> {
    let of_node = |node: u64| {
        let about = if address.answers {
            ""
        } else {
            " (taking over)"
        };
        format!("node {node}{about}")
    };
    let mut line = format!(
        "{:<24} {}",
        format!("{}/{}", address.address, address.prefix),
        address.node.map_or_else(|| "no node".to_owned(), of_node)
    );
    if address.removing {
        line += ", being removed";
    } else if let Some(next) = address.next {
        line += &format!(", moves to node {next}");
    }
    if let Some(interface) = &address.interface {
        line += &format!("   interface {interface}");
    }
    if let Some(pinned) = address.pinned {
        line += &format!("   chosen: node {pinned}");
    }
    let hindrances = address.hindrances.iter();
    let hindrances =
        hindrances.map(|other| format!("  not on node {}: {}", other.node, other.because));
    [line].into_iter().chain(hindrances).collect()
}

#[cfg(test)]
mod tests {
    use admin_api::addresses::AddressHindrance;

    use super::*;

    #[test]
    fn an_address_is_written_with_its_subnet() {
        let subnet: Subnet = "2001:db8::100/64".parse().unwrap();
        assert_eq!((subnet.address.is_ipv6(), subnet.prefix), (true, 64));
        for bad in ["192.0.2.1", "192.0.2.1/", "/24", "192.0.2.1/x", "a/24"] {
            assert!(bad.parse::<Subnet>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_list_says_where_an_address_is_and_why_not_elsewhere() {
        let address = PublicAddressView {
            address: [192, 0, 2, 100].into(),
            prefix: 24,
            interface: None,
            node: Some(1),
            answers: true,
            next: Some(2),
            pinned: Some(2),
            removing: false,
            hindrances: vec![AddressHindrance {
                node: 3,
                because: "eth0 has no link".to_owned(),
            }],
        };
        let expected = [
            "192.0.2.100/24           node 1, moves to node 2   chosen: node 2",
            "  not on node 3: eth0 has no link",
        ];
        assert_eq!(lines(&address), expected);
    }
}
