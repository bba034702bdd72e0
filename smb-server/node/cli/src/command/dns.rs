//! `holdfast dns`: the names of the cluster for a DNS server.

use std::{collections::BTreeSet, net::IpAddr};

use admin_api::{
    addresses::PublicAddressView,
    routes::{GetAddresses, GetStatus},
    status::Status,
};
use clap::Args;
use holdfast_base::exit::{Failure, USAGE};

use super::{say, say_json};
use crate::{client::AdminClient, command::args::At};

/// `dns`.
#[derive(Debug, Args)]
pub struct DnsArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The DNS zone
    #[arg(long, value_name = "DOMAIN")]
    pub zone: String,
    /// TTL of the records in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub ttl: u32,
    /// Print `nsupdate` commands that replace the records
    #[arg(long, conflicts_with = "json")]
    pub nsupdate: bool,
    /// With --nsupdate: also delete the records of this former node name
    #[arg(long, value_name = "NAME", requires = "nsupdate")]
    pub remove: Vec<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
struct DnsRecord {
    /// With its zone, and a dot at the end.
    name: String,
    /// Seconds.
    ttl: u32,
    /// A or AAAA.
    kind: &'static str,
    /// The address.
    address: IpAddr,
}

/// Prints them.
///
/// # Errors
/// The node cannot be asked, or the zone is no domain.
pub fn run(args: &DnsArgs) -> Result<(), Failure> {
    let zone = args.zone.trim_end_matches('.').to_lowercase();
    if !zone.split('.').all(is_label) {
        let because = format!(
            "{:?} is not a valid domain: write one like example.com",
            args.zone
        );
        return Err(Failure::new(USAGE, because));
    }
    let client = AdminClient::of(&args.at)?;
    let public: Vec<PublicAddressView> = client.call(GetAddresses)?;
    let status: Status = client.call(GetStatus)?;
    let all = records(&status, &public, &zone, args.ttl);
    if args.json {
        return say_json(&all);
    }
    let lines = if args.nsupdate {
        update(&all, &args.remove, &zone)
    } else {
        all.iter().map(line).collect()
    };
    lines.iter().for_each(|line| say(line));
    Ok(())
}

fn is_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    (1..=63).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with('-')
}

/// The name in the zone, if it can be one. A node's name may be a whole one.
fn in_zone(name: &str, zone: &str) -> Option<String> {
    let label = name.split('.').next()?.to_lowercase();
    is_label(&label).then(|| format!("{label}.{zone}."))
}

/// The name of the cluster has its public addresses, or those of its nodes where it has none. Each
/// node's name has the node's own.
fn records(status: &Status, public: &[PublicAddressView], zone: &str, ttl: u32) -> Vec<DnsRecord> {
    let public: BTreeSet<IpAddr> = (public.iter())
        .filter(|address| !address.removing)
        .map(|address| address.address)
        .collect();
    let of_nodes = status.nodes.iter().map(|node| {
        let own: BTreeSet<IpAddr> = node.smb.iter().map(|smb| smb.ip().to_canonical()).collect();
        (node.name.clone(), own)
    });
    let of_nodes: Vec<_> = of_nodes.collect();
    let of_cluster = if public.is_empty() {
        of_nodes.iter().flat_map(|(_, own)| own).copied().collect()
    } else {
        public
    };
    let named = [(status.net_name.clone(), of_cluster)]
        .into_iter()
        .chain(of_nodes);
    let mut all = BTreeSet::new();
    for (name, addresses) in named {
        let Some(name) = in_zone(&name, zone) else {
            continue;
        };
        all.extend(addresses.into_iter().map(|address| DnsRecord {
            name: name.clone(),
            ttl,
            kind: if address.is_ipv4() { "A" } else { "AAAA" },
            address,
        }));
    }
    all.into_iter().collect()
}

fn line(record: &DnsRecord) -> String {
    let DnsRecord {
        name,
        ttl,
        kind,
        address,
    } = record;
    format!("{name} {ttl} IN {kind} {address}")
}

fn update(all: &[DnsRecord], removed: &[String], zone: &str) -> Vec<String> {
    let removed = removed.iter().filter_map(|name| in_zone(name, zone));
    let present = all.iter().map(|record| record.name.clone());
    let names: BTreeSet<String> = present.chain(removed).collect();
    let old = names
        .iter()
        .flat_map(|name| ["A", "AAAA"].map(|kind| format!("update delete {name} {kind}")));
    let new = all.iter().map(|record| {
        let DnsRecord {
            name,
            ttl,
            kind,
            address,
        } = record;
        format!("update add {name} {ttl} {kind} {address}")
    });
    [format!("zone {zone}.")]
        .into_iter()
        .chain(old)
        .chain(new)
        .chain(["send".to_owned()])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Status {
        serde_json::from_str(
            r#"{"node":1,"net_name":"FILES","serving":true,"incarnation":1,"leader":1,
            "majority":true,"problem":null,"term":1,"role":"Leader","applied":1,"log_time_ms":1,
            "sessions":0,"opens":0,"disconnected_opens":0,"connections":0,"registrations":0,
            "nodes":[{"id":1,"name":"n1.example.com","state":"up","reach":"answers",
            "incarnation":1,"smb":["192.0.2.1:445"],"admin":"192.0.2.1:8450","opens":0,
            "voter":true,"mapper":"192.0.2.1:135"}],"findings":[],
            "readiness":{"state":"ready","summary":"ready","pause_s":2,"gaps":[]}}"#,
        )
        .unwrap()
    }

    #[test]
    fn clients_find_the_public_addresses_under_the_name_of_the_cluster() {
        let public = PublicAddressView {
            address: "2001:db8::100".parse().unwrap(),
            prefix: 64,
            interface: None,
            node: None,
            answers: false,
            next: None,
            pinned: None,
            removing: false,
            hindrances: Vec::new(),
        };
        let all = records(&status(), &[public], "example.com", 60);
        let lines: Vec<String> = all.iter().map(line).collect();
        let expected = [
            "files.example.com. 60 IN AAAA 2001:db8::100",
            "n1.example.com. 60 IN A 192.0.2.1",
        ];
        assert_eq!(lines, expected);
        let update = update(&all, &["N2.example.com".to_owned()], "example.com").join("\n");
        assert!(update.contains("delete n2.example.com. AAAA\n"), "{update}");
        assert!(
            update.contains("update delete files.example.com. A\n"),
            "{update}"
        );
        assert!(
            update.ends_with("update add n1.example.com. 60 A 192.0.2.1\nsend"),
            "{update}"
        );
    }

    #[test]
    fn without_public_addresses_they_find_the_nodes() {
        let all = records(&status(), &[], "example.com", 60);
        assert_eq!(line(&all[0]), "files.example.com. 60 IN A 192.0.2.1");
    }
}
