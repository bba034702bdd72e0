//! `status`: what a node sees.

use admin_api::{
    hooks::HooksView,
    status::{BriefStatus, Status},
};
use serde::{Deserialize as _, Serialize};

use super::{say, say_json};
use crate::{
    args::{LookArgs, StatusArgs},
    client::AdminClient,
    exit::{DATA, Failure, NO_MAJORITY, UNAVAILABLE},
};

/// `holdfast status`. Exit code 69 when the node does not serve, 75 when it reaches no majority.
///
/// # Errors
/// The node cannot be asked.
pub fn status(args: &StatusArgs) -> Result<(), Failure> {
    if args.hooks {
        return hooks(&args.look);
    }
    if args.all {
        return super::agreement::run(&args.look);
    }
    if args.check {
        return check(&args.look);
    }
    let args = &args.look;
    let status: serde_json::Value = AdminClient::of(&args.at)?.get("/api/v1/status")?;
    if args.json {
        say_json(&status)?;
    }
    if let Ok(brief) = BriefStatus::deserialize(&status) {
        return brief_status(args, &brief);
    }
    let status = Status::deserialize(&status)
        .map_err(|e| Failure::new(DATA, format!("the answer makes no sense: {e}")))?;
    if !args.json {
        let leader = status.leader.map_or("none".to_owned(), |id| id.to_string());
        say(&format!(
            "cluster {}   node {}   {}   id {}",
            status.net_name,
            status.node,
            if status.serving {
                "serving"
            } else {
                "NOT serving"
            },
            status.cluster
        ));
        say(&format!(
            "leader {leader}   term {}   applied {}   format level {}",
            status.term, status.applied, status.level
        ));
        let days = status
            .certificate_days
            .map_or("unknown".to_owned(), |days| format!("{days} days"));
        let free = status
            .disk_free_bytes
            .map_or("unknown".to_owned(), |free| format!("{} MiB", free >> 20));
        say(&format!(
            "program {}   certificate good for {days}   disk free {free}",
            status.program
        ));
        say(&format!(
            "sessions {}   opens {} ({} without their client)",
            status.sessions, status.opens, status.disconnected_opens
        ));
        for node in &status.nodes {
            let smb = node
                .smb
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ");
            let votes = if node.voter { "" } else { "   does not vote" };
            let reach = if node.reach == "answers" {
                String::new()
            } else {
                format!("   {}", node.reach)
            };
            say(&format!(
                "  node {} {:<12} {:<9} {smb}   opens {}{votes}{reach}",
                node.id, node.name, node.state, node.opens
            ));
        }
        for trouble in &status.troubles {
            let served = if trouble.served { "" } else { " is not served" };
            say(&format!(
                "  share {}{served} at node {}: {}",
                trouble.share, trouble.node, trouble.text
            ));
        }
        // The problem itself comes last, as the reason of the exit code.
        for line in status
            .attention
            .iter()
            .filter(|line| Some(*line) != status.problem.as_ref())
        {
            say(&format!("attention: {line}"));
        }
    }
    serving(status.serving, status.node, status.problem)
}

/// What `status --check --json` prints.
#[derive(Debug, Serialize)]
struct Check {
    code: u8,
    verdict: &'static str,
    /// What is wrong, the worst first.
    problems: Vec<String>,
}

impl Check {
    fn new(code: u8, problems: Vec<String>) -> Self {
        let verdict = ["OK", "WARNING", "CRITICAL"].get(usize::from(code));
        Self {
            code,
            verdict: verdict.unwrap_or(&"UNKNOWN"),
            problems,
        }
    }

    fn of(status: &Status) -> Self {
        let mut critical: Vec<String> = status.problem.clone().into_iter().collect();
        if !status.serving && critical.is_empty() {
            critical.push(format!("node {} does not serve", status.node));
        }
        let down = status.nodes.iter().filter(|node| node.state == "down");
        critical.extend(down.map(|node| format!("node {} is down", node.name)));
        let unfenced = status
            .nodes
            .iter()
            .filter(|node| node.fence_failure.is_some());
        critical.extend(unfenced.map(|node| format!("node {} cannot be fenced", node.name)));
        let mut warnings: Vec<String> = Vec::new();
        for trouble in &status.troubles {
            let text = format!(
                "share {} at node {}: {}",
                trouble.share, trouble.node, trouble.text
            );
            if trouble.served {
                warnings.push(text);
            } else {
                critical.push(text);
            }
        }
        let more = status.attention.iter();
        warnings.extend(more.filter(|line| !critical.contains(line)).cloned());
        let code = match (critical.is_empty(), warnings.is_empty()) {
            (false, _) => 2,
            (true, false) => 1,
            (true, true) => 0,
        };
        critical.append(&mut warnings);
        Self::new(code, critical)
    }
}

/// One line for a monitoring system.
fn check(args: &LookArgs) -> Result<(), Failure> {
    let asked = AdminClient::of(&args.at).and_then(|client| client.get("/api/v1/status"));
    let (check, nodes) = match asked {
        Ok(status) => {
            let status: Status = status;
            (Check::of(&status), status.nodes.len())
        }
        Err(error) => (Check::new(3, vec![error.message]), 0),
    };
    if args.json {
        say_json(&check)?;
    } else {
        let text = match check.problems.as_slice() {
            [] => format!("{nodes} nodes serve"),
            problems => problems.join("; "),
        };
        say(&format!("{} - {}", check.verdict, text.replace('\n', " ")));
    }
    if check.code == 0 {
        return Ok(());
    }
    // The line says it all.
    Err(Failure::new(check.code, ""))
}

/// Shows the last runs of the event hooks.
fn hooks(args: &LookArgs) -> Result<(), Failure> {
    let view: HooksView = AdminClient::of(&args.at)?.get("/api/v1/hooks")?;
    if args.json {
        return say_json(&view);
    }
    say(&format!("hooks in {}", view.directory.display()));
    if view.hooks.is_empty() {
        say("none has run since the node began");
    }
    for hook in &view.hooks {
        let counts = format!("{} runs, {} failed", hook.runs, hook.failures);
        say(&format!(
            "  {:<20} {:<10} {}   {} ms   {counts}",
            hook.name, hook.event, hook.result, hook.took_ms
        ));
        hook.output
            .lines()
            .for_each(|line| say(&format!("    {line}")));
    }
    Ok(())
}

/// Shows the status that needs no token.
fn brief_status(args: &LookArgs, status: &BriefStatus) -> Result<(), Failure> {
    if !args.json {
        let leader = status.leader.map_or("none".to_owned(), |id| id.to_string());
        say(&format!(
            "node {}   {}",
            status.node,
            if status.serving {
                "serving"
            } else {
                "NOT serving"
            }
        ));
        say(&format!(
            "leader {leader}   {} of {} nodes up",
            status.nodes_up, status.nodes
        ));
        say("more is shown to those who have a token: --token-file");
    }
    serving(status.serving, status.node, status.problem.clone())
}

fn serving(is_serving: bool, node: u64, problem: Option<String>) -> Result<(), Failure> {
    match problem {
        Some(problem) if problem.starts_with("no majority") => {
            Err(Failure::new(NO_MAJORITY, problem))
        }
        _ if is_serving => Ok(()),
        problem => {
            let because = problem.map_or_else(String::new, |problem| format!(": {problem}"));
            Err(Failure::new(
                UNAVAILABLE,
                format!("node {node} does not serve at the moment{because}"),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_problem_decides_the_exit_code() {
        let text = r#"{"node":1,"net_name":"F","serving":true,"incarnation":1,"leader":1,"majority":true,"problem":null,"term":1,"role":"Leader",
            "applied":1,"log_time_ms":1,"nodes":[],"sessions":0,"opens":0,"disconnected_opens":0,"connections":0,"registrations":0}"#;
        let well: Status = serde_json::from_str(text).expect("a status");
        assert_eq!(Check::of(&well).verdict, "OK");
        let noted = Status {
            attention: vec!["make room".to_owned()],
            ..well.clone()
        };
        assert_eq!(Check::of(&noted).verdict, "WARNING");
        let stopped = Status {
            serving: false,
            ..noted
        };
        let check = Check::of(&stopped);
        assert_eq!(check.verdict, "CRITICAL");
        assert_eq!(check.problems, ["node 1 does not serve", "make room"]);
    }
}
