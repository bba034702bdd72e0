//! `holdfast doctor`.

use std::{collections::BTreeSet, net::Ipv4Addr, path::Path};

use admin_api::{
    doctor::{Examined, Finding, Verdict},
    routes::GetDoctor,
};
use holdfast_base::{
    config::{CONFIG_FILE, Config},
    exit::{CONFIG, Failure, UNAVAILABLE},
};
use holdfast_cli::{
    client::AdminClient,
    command::{args::LookArgs, say, say_json, warn},
};
use holdfast_monitor::doctor::machine;
use holdfast_network::interfaces;

use super::setup;

/// Asks the node; where none runs, looks at the machine alone.
///
/// # Errors
/// The configuration is wrong, the node refuses, or something is bad (78).
pub fn run(args: &LookArgs) -> Result<(), Failure> {
    let nodes = examine(args)?;
    if args.json {
        say_json(&nodes)?;
    } else {
        let mut given = BTreeSet::new();
        nodes.iter().for_each(|node| print(node, &mut given));
    }
    let findings = nodes.iter().flat_map(|node| &node.findings);
    match findings.filter(|f| f.verdict == Verdict::Bad).count() {
        0 => Ok(()),
        1 => Err(Failure::new(CONFIG, "one check failed")),
        count => Err(Failure::new(CONFIG, format!("{count} checks failed"))),
    }
}

fn examine(args: &LookArgs) -> Result<Vec<Examined>, Failure> {
    let (file, is_local) = (&args.at.config, args.at.node.is_none());
    // Another file that is missing was mistyped.
    if is_local && file == Path::new(CONFIG_FILE) && matches!(file.try_exists(), Ok(false)) {
        warn(&format!(
            "{} does not exist. This is what `holdfast setup` would find on this machine",
            file.display()
        ));
        return Ok(vec![of_new_machine()?]);
    }
    match AdminClient::patient(&args.at)?.call(GetDoctor) {
        Err(failure) if failure.code == UNAVAILABLE && is_local => {
            warn(&format!("{failure}. Only the local machine is checked"));
            Ok(vec![of_machine(&Config::read(file)?)])
        }
        asked => asked,
    }
}

/// A machine without a configuration, with the defaults of `holdfast setup`.
fn of_new_machine() -> Result<Examined, Failure> {
    let usable = interfaces::usable()?;
    let address = match usable.as_slice() {
        [only] => only.address,
        // The choice is open: a port counts as taken at any address.
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    let mut examined = of_machine(&setup::default_config(address));
    if usable.is_empty() {
        let none = Finding::bad(
            "addresses",
            "this machine has no address that other machines can reach",
            "bring up an interface with a static address",
        );
        examined.findings.retain(|f| f.subject != none.subject);
        examined.findings.insert(0, none);
    }
    Ok(examined)
}

fn of_machine(config: &Config) -> Examined {
    Examined {
        node: 0,
        name: config.name.clone(),
        findings: machine::examine(config, false),
    }
}

/// `given`: the advice that has been printed already.
fn print<'a>(node: &'a Examined, given: &mut BTreeSet<&'a str>) {
    say(&match node.node {
        0 => format!("{} (its node is not running)", node.name),
        id => format!("node {id} ({})", node.name),
    });
    for finding in &node.findings {
        let word = match finding.verdict {
            Verdict::Good => "good",
            Verdict::Doubtful => "doubtful",
            Verdict::Bad => "BAD",
        };
        let subject = finding.code.as_ref().unwrap_or(&finding.subject);
        say(&format!("  {word:<9} {subject:<19} {}", finding.text));
        if !finding.cure.is_empty() && given.insert(&finding.cure) {
            say(&format!("  {:<29} -> {}", "", finding.cure));
        }
    }
}
