//! What `holdfast doctor` finds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much a finding matters.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// As it should be.
    Good,
    /// Works, and may cost something one day.
    Doubtful,
    /// Something does not work.
    Bad,
}

/// Something that was looked at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// `ports`, `clock`, `fence`, …
    pub subject: String,
    /// How much it matters.
    pub verdict: Verdict,
    /// The verdict in words.
    pub text: String,
    /// What to do; empty where all is well.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cure: String,
    /// Its health code; the results of `doctor`'s own tests have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

impl Finding {
    /// All is well.
    pub fn good(subject: &str, text: impl Into<String>) -> Self {
        Self {
            subject: subject.to_owned(),
            verdict: Verdict::Good,
            text: text.into(),
            cure: String::new(),
            code: None,
        }
    }

    /// Works, and may cost something one day.
    pub fn doubtful(subject: &str, text: impl Into<String>, cure: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Doubtful,
            cure: cure.into(),
            ..Self::good(subject, text)
        }
    }

    /// Does not work.
    pub fn bad(subject: &str, text: impl Into<String>, cure: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Bad,
            ..Self::doubtful(subject, text, cure)
        }
    }
}

/// The findings of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Examined {
    /// The node; 0: a machine whose node does not run.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// The subject.
    pub findings: Vec<Finding>,
}
