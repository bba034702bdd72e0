//! What a running node sees of the others and of the cluster's names.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use holdfast_base::config::Config;
use holdfast_domain::service_names;
use persistence::Store;
use persistence_model::{Node, NodeId};
use tokio::net::{TcpStream, lookup_host};

use super::Finding;

/// A port that answers later than this does not.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// The same for a name server.
const LOOKUP_MAX: Duration = Duration::from_secs(5);

pub(super) async fn examine(store: &Store, config: &Config) -> Vec<Finding> {
    let (mut findings, names) = tokio::join!(ports(store), names(store, config));
    findings.extend(names);
    findings.extend(certificate(store));
    findings.extend(principals(store, config));
    findings
}

/// The addresses of a node that others may have to reach.
fn addresses(node: &Node) -> Vec<(&'static str, SocketAddr)> {
    let at = &node.addresses;
    let smb = at.smb.iter().map(|address| ("SMB", *address));
    let others = [
        ("the endpoint mapper", at.mapper),
        ("the witness", at.witness),
        ("the other nodes", at.raft),
    ];
    let skipped = if node.is_voter_only() { 2 } else { 0 };
    smb.chain(others.into_iter().skip(skipped)).collect()
}

/// Connects to every port of every other node that serves. One that does not answer at all has a
/// health finding, and one that does not serve closes its SMB port.
async fn ports(store: &Store) -> Vec<Finding> {
    let (own, quorum) = (store.node(), store.quorum().await);
    let answers = |node: &Node| {
        quorum
            .members
            .get(&node.id)
            .is_some_and(|seen| seen.reach.answers())
    };
    let serves = |node: &Node| quorum.is_confirmed && node.is_live() && answers(node);
    let others: Vec<(NodeId, &str, SocketAddr)> = store.with_state(|state| {
        let others = state.nodes().filter(|n| n.id != own && serves(n));
        let each = |node: &Node| {
            let (id, all) = (node.id, addresses(node));
            all.into_iter().map(move |(service, at)| (id, service, at))
        };
        others.flat_map(each).collect()
    });
    if others.is_empty() {
        return Vec::new();
    }
    let tries = others.into_iter().map(|(node, service, at)| async move {
        let connected = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(at)).await;
        let (text, cure) = match connected {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => (
                "refuses connections".to_owned(),
                "a firewall rejects them, or another machine has that address",
            ),
            Ok(Err(error)) => (
                error.to_string(),
                "check the routes and addresses of both machines",
            ),
            Err(_) => (
                "does not answer".to_owned(),
                "a firewall drops this node's packets: allow TCP to that port",
            ),
        };
        let text = format!("node {node} at {at}, for {service}: {text}");
        Some(Finding::bad("other nodes", text, cure))
    });
    let found: Vec<Finding> = join_all(tries).await.into_iter().flatten().collect();
    if found.is_empty() {
        vec![Finding::good(
            "other nodes",
            "all their ports are reachable",
        )]
    } else {
        found
    }
}

/// The addresses to which the names of the cluster should lead: those that `holdfast dns` prints.
struct Targets {
    addresses: BTreeSet<IpAddr>,
    are_public: bool,
}

impl Targets {
    fn new(of_nodes: BTreeSet<IpAddr>, public: BTreeSet<IpAddr>) -> Self {
        let are_public = !public.is_empty();
        Self {
            addresses: if are_public { public } else { of_nodes },
            are_public,
        }
    }

    /// Compares them with the addresses that the name server gives for a name.
    fn judge(&self, name: &str, known: &BTreeSet<IpAddr>) -> Finding {
        let list = |ips: Vec<&IpAddr>| {
            let ips: Vec<String> = ips.into_iter().map(ToString::to_string).collect();
            ips.join(", ")
        };
        let (all, elsewhere) = if self.are_public {
            ("all floating IPs", "in addition to the floating IPs")
        } else {
            ("all nodes", "which belongs to no node")
        };
        if *known == self.addresses {
            return Finding::good("names", format!("{name} resolves to {all}"));
        }
        let cure = format!(
            "add DNS records for {name} with the addresses {}",
            list(self.addresses.iter().collect())
        );
        if known.is_empty() {
            return Finding::doubtful("names", format!("{name} has no address"), cure);
        }
        let missing: Vec<&IpAddr> = self.addresses.difference(known).collect();
        let foreign: Vec<&IpAddr> = known.difference(&self.addresses).collect();
        let mut faults = Vec::new();
        if !missing.is_empty() {
            faults.push(format!("does not resolve to {}", list(missing)));
        }
        if !foreign.is_empty() {
            faults.push(format!("resolves to {}, {elsewhere}", list(foreign)));
        }
        Finding::doubtful("names", format!("{name} {}", faults.join(", and ")), cure)
    }
}

/// Clients find the cluster by one name: without it there is neither a ticket nor a witness.
async fn names(store: &Store, config: &Config) -> Vec<Finding> {
    let (net_name, domain, targets) = store.with_state(|state| {
        let smb = state.nodes().flat_map(|node| &node.addresses.smb);
        let public = state.public_addresses().filter(|public| !public.is_removed);
        (
            state.cluster().map(|cluster| cluster.net_name.clone()),
            state.domain().map(|domain| domain.realm.to_lowercase()),
            Targets::new(
                smb.map(|at| at.ip().to_canonical()).collect(),
                public.map(|public| public.address).collect(),
            ),
        )
    });
    // A demo has no name server.
    if targets.addresses.iter().all(IpAddr::is_loopback) {
        return Vec::new();
    }
    let whole = |name: String| match &domain {
        Some(domain) if !name.contains('.') => format!("{name}.{domain}"),
        _ => name,
    };
    let all = net_name.into_iter().chain(config.smb.aliases.clone());
    join_all(all.map(|name| look_up(whole(name), &targets))).await
}

async fn look_up(name: String, targets: &Targets) -> Finding {
    let found = tokio::time::timeout(LOOKUP_MAX, lookup_host((name.as_str(), 445))).await;
    let found = found.into_iter().flatten().flatten();
    targets.judge(&name, &found.map(|at| at.ip()).collect())
}

fn certificate(store: &Store) -> Option<Finding> {
    let report = store.certificate().ok()?;
    let days = report
        .certificate
        .left_s(SystemTime::now())
        .div_euclid(24 * 3600);
    let is_good = days >= crate::health::CERTIFICATE_LOW_DAYS;
    is_good.then(|| Finding::good("certificate", format!("valid for {days} days")))
}

fn principals(store: &Store, config: &Config) -> Vec<Finding> {
    let known = store.with_state(|state| state.domain().map(service_names::of));
    let Some(known) = known else {
        return Vec::new();
    };
    let is_known = |alias: &&String| {
        let alias = alias.to_lowercase();
        known
            .iter()
            .any(|name| *name == alias || name.split('.').next() == Some(&alias))
    };
    let missing = config.smb.aliases.iter().filter(|alias| !is_known(alias));
    let found: Vec<Finding> = missing
        .map(|alias| {
            Finding::bad(
                "service principals",
                format!("the domain issues no Kerberos tickets for {alias}"),
                "join again: `holdfast domain join` adds the names under smb.aliases",
            )
        })
        .collect();
    if found.is_empty() {
        vec![Finding::good(
            "service principals",
            "every name has a service principal",
        )]
    } else {
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use admin_api::doctor::Verdict;

    fn hosts(numbers: &[u8]) -> BTreeSet<IpAddr> {
        numbers.iter().map(|n| [192, 0, 2, *n].into()).collect()
    }

    #[test]
    fn the_name_leads_to_the_public_addresses_where_there_are_some() {
        let targets = Targets::new(hosts(&[11, 12]), hosts(&[100]));
        let right = targets.judge("files", &hosts(&[100]));
        assert_eq!(right.verdict, Verdict::Good);
        let wrong = targets.judge("files", &hosts(&[11]));
        assert_eq!(
            (wrong.text.as_str(), wrong.cure.as_str()),
            (
                "files does not resolve to 192.0.2.100, and resolves to 192.0.2.11, in addition to the floating IPs",
                "add DNS records for files with the addresses 192.0.2.100"
            )
        );
    }

    #[test]
    fn without_public_addresses_the_name_leads_to_the_nodes() {
        let targets = Targets::new(hosts(&[11, 12]), hosts(&[]));
        let right = targets.judge("files", &hosts(&[11, 12]));
        assert_eq!(right.verdict, Verdict::Good);
        for known in [&[][..], &[11], &[11, 12, 13]] {
            let cure = targets.judge("files", &hosts(known)).cure;
            assert!(cure.ends_with("192.0.2.11, 192.0.2.12"), "{cure}");
        }
    }
}
