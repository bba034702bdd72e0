//! Collects the steps of an import, so that they are planned and committed as one change.
//!
//! An import leaves out what the cluster refuses. It is therefore translated again with the known
//! refusals, until the cluster accepts all steps.

use std::collections::BTreeMap;

use admin_api::{
    changes::{Change, ChangePlan, RefusedStep, Step},
    routes::{PostChangesPlan, PostChangesRefusals},
};
use holdfast_base::exit::{DATA, Failure};

use crate::{
    client::{AdminClient, confirm},
    command::warn,
};

/// What a step imports. Each kind can depend on the kinds before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Settings,
    User,
    UnixUser,
    Group,
    Member,
    Share,
}

type Subject = (Kind, String);

pub(super) struct Batch {
    is_dry_run: bool,
    steps: Vec<(Subject, Step)>,
    refused: BTreeMap<Subject, String>,
}

impl Batch {
    pub(super) const fn new(is_dry_run: bool) -> Self {
        Self {
            is_dry_run,
            steps: Vec::new(),
            refused: BTreeMap::new(),
        }
    }

    /// Fails with exit code 65 if the cluster refuses this subject.
    pub(super) fn add(&mut self, (kind, name): (Kind, &str), step: Step) -> Result<(), Failure> {
        let subject = (kind, name.to_owned());
        if let Some(because) = self.refused.get(&subject) {
            return Err(Failure::new(DATA, because.clone()));
        }
        self.steps.push((subject, step));
        Ok(())
    }

    /// Plans the steps, and commits them unless this is a dry run. False: some were refused, and
    /// nothing was changed.
    pub(super) fn finish(&mut self, client: &mut AdminClient) -> Result<bool, Failure> {
        let (subjects, steps): (Vec<_>, Vec<_>) = self.steps.drain(..).unzip();
        if steps.is_empty() {
            return Ok(true);
        }
        let change = Change { steps };
        let refused: Vec<RefusedStep> = client.call(PostChangesRefusals(&change))?;
        let refused = refused
            .iter()
            .filter_map(|it| Some((subjects.get(it.step)?, &it.because)));
        // The refusals of later kinds may only follow from these.
        if let Some(first) = refused.clone().map(|((kind, _), _)| *kind).min() {
            for (subject, because) in refused.filter(|((kind, _), _)| *kind == first) {
                self.refused
                    .entry(subject.clone())
                    .or_insert_with(|| because.clone());
            }
            return Ok(false);
        }
        let mut planned: ChangePlan = client.call(PostChangesPlan(&change))?;
        if self.is_dry_run {
            planned.consequences.iter().for_each(|line| warn(line));
        } else {
            confirm(&planned)?;
            planned = match client.commit(&change, &planned, subjects.len()) {
                Ok(committed) => committed,
                Err(failure) => return self.refuse_share(&subjects, failure).map(|()| false),
            };
        }
        planned.warnings.iter().for_each(|line| warn(line));
        Ok(true)
    }

    /// Only the commit writes to a new share's directory. The node names the share that it refuses
    /// then, if the change has several steps.
    fn refuse_share(&mut self, subjects: &[Subject], failure: Failure) -> Result<(), Failure> {
        for subject in subjects
            .iter()
            .filter(|(kind, _)| *kind == Kind::Share && failure.code == DATA)
        {
            let prefix = if subjects.len() > 1 {
                format!("share {}: ", subject.1)
            } else {
                String::new()
            };
            if let Some(because) = failure.message.strip_prefix(&prefix) {
                self.refused.insert(subject.clone(), because.to_owned());
                return Ok(());
            }
        }
        Err(failure)
    }
}
