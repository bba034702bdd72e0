//! The cluster's health findings, each with the clients that it affects and its remedy.

use admin_api::{
    health::{Code, Finding, Severity},
    in_use::Activity,
    nodes::NodeCondition,
    readiness::{Readiness, ReadinessState},
};
use maud::{Html, html};

/// The clients that a finding affects, where they are known.
fn affected(finding: &Finding, activity: &Activity, nodes: &[NodeCondition]) -> Option<String> {
    if finding.is(Code::NoQuorum) || finding.is(Code::NoLeader) {
        return Some("all clients".to_owned());
    }
    if finding.is(Code::NodeDown) {
        return Some(match activity.away {
            0 => "its clients are served by the other nodes".to_owned(),
            1 => "1 handle waits for its client".to_owned(),
            away => format!("{away} handles wait for their clients"),
        });
    }
    let at = nodes.iter().find(|it| Some(it.node) == finding.node);
    let dropped = at.and_then(|it| {
        it.machine
            .as_ref()?
            .dropped_clients
            .get(finding.share.as_ref()?)
    });
    if let Some(clients) = dropped {
        let clients = Vec::from_iter(clients.iter().map(ToString::to_string)).join(", ");
        return Some(format!(
            "clients that were disconnected from it, such as {clients}"
        ));
    }
    let mut shares = activity
        .shares
        .iter()
        .filter(|_| !finding.is(Code::ClientWaiting));
    Some(
        match shares
            .find(|share| Some(&share.share) == finding.share.as_ref())?
            .clients
        {
            0 => "no client has a file open there now".to_owned(),
            1 => "1 client".to_owned(),
            count => format!("{count} clients"),
        },
    )
}

/// Whether a finding lasts until an operator acknowledges it.
pub(crate) fn is_incident(finding: &Finding) -> bool {
    [
        Code::HandlesLost,
        Code::NodeCrashed,
        Code::BlocklistRestored,
    ]
    .into_iter()
    .any(|code| finding.is(code))
}

/// Shows the parts between backticks as commands.
fn with_commands(text: &str) -> Html {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// The list, or that there is nothing on it.
pub(crate) fn markup(findings: &[Finding], activity: &Activity, nodes: &[NodeCondition]) -> Html {
    let is_critical = |finding: &Finding| finding.severity == Severity::Critical;
    let is_bad = findings.iter().any(is_critical);
    html! {
        @if findings.is_empty() {
            p .verdict .good { "No problems found" }
        } @else {
            p .verdict .bad[is_bad] .doubtful[!is_bad] {
                @if findings.len() == 1 { "One problem needs attention" }
                @else { (findings.len()) " problems need attention" }
            }
            ul .matters {
                @for finding in findings {
                    li .bad[is_critical(finding)] {
                        strong { (finding.message) } " " small .tag { (finding.code) }
                        @if let Some(who) = affected(finding, activity, nodes) { span { "Affected: " (who) } }
                        span { "What to do: " (with_commands(&finding.hint)) }
                    }
                }
            }
        }
    }
}

/// Whether a failure would be survived now, in one line.
pub(crate) fn readiness(readiness: &Readiness) -> Html {
    let is_ready = readiness.state == ReadinessState::Ready;
    html! {
        p.readiness.state .good[is_ready] .doubtful[!is_ready] {
            strong { "Failover: " } (readiness.summary)
        }
        @for gap in &readiness.gaps {
            p.quiet { "What to do: " (with_commands(&gap.hint)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use admin_api::{health::MachineFacts, in_use::ShareUse};

    use super::*;

    #[test]
    fn findings_are_shown_with_those_affected() {
        let activity = Activity {
            away: 3,
            shares: vec![ShareUse {
                share: "<script>".to_owned(),
                clients: 2,
                ..ShareUse::default()
            }],
            ..Activity::default()
        };
        assert!(
            markup(&[], &activity, &[])
                .into_string()
                .contains("No problems found")
        );
        let findings = [
            Finding::new(Code::NodeDown, "node fs2 is down", "run `a <b>`").at(2),
            Finding::new(Code::ShareDegraded, "<script> is full", "").of("<script>"),
            Finding::new(Code::ShareUnavailable, "", "")
                .of("gone")
                .at(1),
        ];
        let machine = MachineFacts {
            dropped_clients: [("gone".to_owned(), vec![[192, 0, 2, 7].into()])].into(),
            ..MachineFacts::default()
        };
        let node = NodeCondition {
            node: 1,
            machine: Some(machine),
            ..NodeCondition::default()
        };
        let text = markup(&findings, &activity, &[node]).into_string();
        for words in [
            "verdict bad",
            "3 handles wait",
            "2 clients",
            "such as 192.0.2.7",
            "<code>a &lt;b&gt;</code>",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(!text.contains("<script>"), "{text}");
    }
}
