//! The result of a cell, and how it is printed.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::matrix::{Load, Scenario, name};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    Passed,
    Lost,
    /// The fault was not hit, the handle did not move, or the file could not be read.
    Untested,
}

/// What a run has seen of one writer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Findings {
    /// How often the fault struck this writer.
    pub(super) hits: usize,
    /// Blocks with an acknowledged change.
    pub(super) acknowledged: usize,
    /// Whether the cluster fenced the writer's node.
    pub(super) fenced: bool,
    pub(super) wrong_blocks: Vec<String>,
    /// Why the cell could not be completed.
    pub(super) error: Option<String>,
}

impl Findings {
    pub(super) fn fail(&mut self, error: &anyhow::Error) {
        self.error.get_or_insert_with(|| format!("{error:#}"));
    }

    pub(super) const fn verdict(&self) -> Verdict {
        if !self.wrong_blocks.is_empty() {
            Verdict::Lost
        } else if self.hits == 0 || self.error.is_some() {
            Verdict::Untested
        } else {
            Verdict::Passed
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Cell {
    #[serde(flatten)]
    pub(super) scenario: Scenario,
    #[serde(flatten)]
    pub(super) load: Load,
    pub(super) verdict: Verdict,
    #[serde(flatten)]
    pub(super) findings: Findings,
    pub(super) tries: usize,
    pub(super) replay: String,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} {}",
            name(&self.on),
            name(&self.answer),
            name(&self.leave)
        )
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Findings {
            hits,
            acknowledged,
            wrong_blocks,
            error,
            ..
        } = &self.findings;
        let Load { write, depth } = self.load;
        let cell = format!("{}, {} at depth {depth}", self.scenario, name(&write));
        match self.verdict {
            Verdict::Passed => {
                return write!(
                    f,
                    "passed    {cell}: {hits} hits, {acknowledged} blocks acknowledged"
                );
            }
            Verdict::Lost => {
                let (count, first) = (wrong_blocks.len(), &wrong_blocks[0]);
                write!(
                    f,
                    "LOST      {cell}: {count} of {acknowledged} blocks; {first}"
                )?;
            }
            Verdict::Untested => {
                let reason = error.as_deref().unwrap_or("the fault was never hit");
                write!(f, "UNTESTED  {cell}: {reason}")?;
            }
        }
        write!(f, "\n          replay: {}", self.replay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_needs_a_hit_and_no_error_hides_a_loss() {
        let mut findings = Findings::default();
        assert_eq!(findings.verdict(), Verdict::Untested);
        findings.hits = 1;
        assert_eq!(findings.verdict(), Verdict::Passed);
        findings.fail(&anyhow::anyhow!("the handle did not move"));
        assert_eq!(findings.verdict(), Verdict::Untested);
        findings.wrong_blocks.push("block 1".to_owned());
        assert_eq!(findings.verdict(), Verdict::Lost);
    }
}
