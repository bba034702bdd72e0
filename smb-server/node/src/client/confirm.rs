//! Shows what a change costs: on a terminal as a question before it, otherwise as warnings after it.

use std::io::IsTerminal as _;

use admin_api::{
    changes::{Change, ChangePlan, PLAN},
    shares::Added,
};
use serde::Serialize;

use super::AdminClient;
use crate::{
    command_line::output::warn,
    exit::{DATA, Failure},
};

fn can_ask() -> bool {
    std::io::stdin().is_terminal()
        && std::io::stderr().is_terminal()
        && std::env::var_os("HOLDFAST_YES").is_none_or(|it| it.is_empty())
}

/// Prints the consequences of a plan, and asks whether to go on if there is a terminal.
pub(crate) fn confirm(plan: &ChangePlan) -> Result<(), Failure> {
    plan.consequences.iter().for_each(|line| warn(line));
    if plan.consequences.is_empty() || !can_ask() {
        return Ok(());
    }
    warn("make this change? [y/N]");
    let mut answer = String::new();
    let is_read = std::io::stdin().read_line(&mut answer).is_ok();
    if is_read && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    Err(Failure::new(DATA, "nothing was changed"))
}

impl AdminClient {
    /// Sends a request that changes the configuration, and prints its warnings.
    pub(crate) fn change(&self, route: &str, body: &impl Serialize) -> Result<(), Failure> {
        // The request itself reports a refusal, and works with a node that cannot plan.
        let plan = Change::of(route, body)
            .filter(|_| can_ask())
            .and_then(|change| self.post(PLAN, &change).ok());
        let plan: ChangePlan = plan.unwrap_or_default();
        confirm(&plan)?;
        let mut path = route.to_owned();
        if !plan.consequences.is_empty() {
            path += &format!("?version={}", plan.version);
        }
        let warnings = self.post::<Added>(&path, body)?.warnings.into_iter();
        warnings
            .filter(|line| !plan.consequences.contains(line))
            .for_each(|line| warn(&line));
        Ok(())
    }
}
