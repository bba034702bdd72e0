//! Shows what a change costs: on a terminal as a question before it, otherwise as warnings after it.
//! Without a terminal, only `HOLDFAST_YES` confirms a change that limits open handles.

use std::{io::IsTerminal as _, time::Duration};

use admin_api::{
    call::Call,
    changes::{COMMIT, Change, ChangePlan},
    routes::PostChangesPlan,
    shares::Added,
};
use holdfast_base::exit::{DATA, Failure};
use serde::{Serialize, de::DeserializeOwned};

use super::AdminClient;
use crate::command::output::warn;

fn is_confirmed() -> bool {
    std::env::var_os("HOLDFAST_YES").is_some_and(|it| !it.is_empty())
}

fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal() && !is_confirmed()
}

/// Prints the consequences of a plan, and asks whether to go on if there is a terminal.
pub fn confirm(plan: &ChangePlan) -> Result<(), Failure> {
    plan.consequences.iter().for_each(|line| warn(line));
    if plan.needs_confirmation && !can_ask() && !is_confirmed() {
        let because = "nothing was changed: close these handles first, or confirm the change on a terminal or with HOLDFAST_YES=1";
        return Err(Failure::new(DATA, because));
    }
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
    pub(crate) fn change(&self, call: impl Call<Reply = Added>) -> Result<(), Failure> {
        self.change_at(&call.target(), &call.body())
    }

    /// [`Self::change`] for a route or a body without its type.
    pub fn change_at(&self, route: &str, body: &impl Serialize) -> Result<(), Failure> {
        let (added, shown) = self.change_quietly(route, body)?;
        let warnings = added.warnings.iter().filter(|line| !shown.contains(line));
        warnings.for_each(|line| warn(line));
        Ok(())
    }

    /// Sends such a request. Returns its answer, and the consequences that a terminal has shown.
    pub(crate) fn change_quietly(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<(Added, Vec<String>), Failure> {
        if can_ask() {
            return self.post_confirmed(route, body);
        }
        let is_planned = Change::of(route, body).is_some();
        let query = if is_planned && is_confirmed() {
            "?confirmed=true"
        } else {
            ""
        };
        Ok((self.post(&format!("{route}{query}"), body)?, Vec::new()))
    }

    /// Shows the consequences of a request, and then sends it. Returns its answer, and the
    /// consequences.
    pub(crate) fn post_confirmed<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<(T, Vec<String>), Failure> {
        // The request itself reports a refusal, and works with a node that cannot plan.
        let plan =
            Change::of(route, body).and_then(|change| self.call(PostChangesPlan(&change)).ok());
        let plan: ChangePlan = plan.unwrap_or_default();
        confirm(&plan)?;
        let mut path = route.to_owned();
        if can_ask() && !plan.consequences.is_empty() {
            path += &format!("?version={}", plan.version);
        }
        Ok((self.post(&path, body)?, plan.consequences))
    }

    /// Commits a planned change. Each new directory is checked at every node, so a change with many
    /// steps gets more time.
    pub(crate) fn commit(
        &mut self,
        change: &impl Serialize,
        planned: &ChangePlan,
        steps: usize,
    ) -> Result<ChangePlan, Failure> {
        let progress = indicatif::ProgressBar::new_spinner()
            .with_message("checking the directories, and committing");
        progress.enable_steady_tick(Duration::from_millis(200));
        self.wait_longer(Duration::from_secs(5 * steps as u64));
        self.post(&format!("{COMMIT}?version={}", planned.version), change)
    }
}
