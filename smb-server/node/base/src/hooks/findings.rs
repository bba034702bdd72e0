//! The event `finding`: which health findings have started or ended.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::health::{Code, Finding};

/// Code, node and share. The message may change while a finding lasts.
type Key = (String, Option<u64>, Option<String>);

/// A finding that has started or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The finding.
    pub finding: Finding,
    /// False: it has ended.
    pub has_started: bool,
    /// This node is the one that should notify people.
    pub is_reporter: bool,
    /// The cluster's name.
    pub cluster: String,
}

impl Change {
    pub(super) fn variables(&self) -> Vec<(&'static str, String)> {
        let (finding, cluster) = (&self.finding, &self.cluster);
        let (state, label) = match self.has_started {
            true => ("started", finding.severity.word()),
            false => ("ended", "resolved"),
        };
        let mut json = serde_json::json!(finding);
        json["state"] = state.into();
        json["cluster"] = cluster.as_str().into();
        json["text"] = format!("{cluster}: {label}: {}", finding.message).into();
        vec![
            ("HOLDFAST_CLUSTER", cluster.clone()),
            ("HOLDFAST_FINDING", finding.code.clone()),
            ("HOLDFAST_FINDING_STATE", state.to_owned()),
            (
                "HOLDFAST_FINDING_SEVERITY",
                finding.severity.word().to_owned(),
            ),
            ("HOLDFAST_FINDING_TEXT", finding.line()),
            ("HOLDFAST_FINDING_JSON", json.to_string()),
            ("HOLDFAST_REPORTER", u8::from(self.is_reporter).to_string()),
        ]
    }
}

/// The findings that hooks know of. A change counts when two checks in a row show it.
#[derive(Default)]
pub struct Reported {
    started: BTreeMap<Key, Finding>,
    at_last_check: BTreeSet<Key>,
}

impl Reported {
    /// Returns the findings that start (true) or end. Those of a `silent` node cannot be checked,
    /// and do not end.
    pub fn update(&mut self, found: Vec<Finding>, silent: &[u64]) -> Vec<(Finding, bool)> {
        let (mut changes, mut now) = (Vec::new(), BTreeSet::new());
        for finding in found {
            let key = (finding.code.clone(), finding.node, finding.share.clone());
            // These findings count incidents, and a further incident is news.
            let counts = finding.is(Code::HandlesLost) || finding.is(Code::NodeCrashed);
            let is_new = self
                .started
                .get(&key)
                .is_none_or(|known| counts && known.message != finding.message);
            if self.at_last_check.contains(&key) && is_new {
                self.started.insert(key.clone(), finding.clone());
                changes.push((finding, true));
            }
            now.insert(key);
        }
        self.started.retain(|key, finding| {
            let is_unknown = finding.node.is_some_and(|node| silent.contains(&node));
            let lasts = is_unknown || now.contains(key) || self.at_last_check.contains(key);
            changes.extend((!lasts).then(|| (finding.clone(), false)));
            lasts
        });
        self.at_last_check = now;
        changes
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_finding_starts_and_ends_once() {
        // x: found; ?: its node does not answer.
        let (checks, expected) = ("x.xxx.x???...", "...+......-..");
        let mut reported = Reported::default();
        let event = |(at, check): (usize, char)| {
            let finding = Finding::new(Code::SettingsDiffer, at.to_string(), "").at(2);
            let silent = Vec::from_iter((check == '?').then_some(2));
            match reported.update(Vec::from_iter((check == 'x').then_some(finding)), &silent)[..] {
                [] => '.',
                [(_, true)] => '+',
                _ => '-',
            }
        };
        assert_eq!(
            checks.char_indices().map(event).collect::<String>(),
            expected
        );
    }

    #[test]
    fn a_further_incident_is_reported_again() {
        let mut reported = Reported::default();
        let mut check = |message| {
            reported
                .update(
                    [Code::HandlesLost, Code::DiskLow]
                        .map(|code| Finding::new(code, message, ""))
                        .into(),
                    &[],
                )
                .len()
        };
        assert_eq!(["1", "1", "1", "2", "2"].map(&mut check), [0, 2, 0, 1, 0]);
    }
}
