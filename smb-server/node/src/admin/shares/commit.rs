//! Commits a share's settings and options: by one command, or in a safe order while the cluster is
//! below the format level of that command.

use axum::http::StatusCode;
use persistence_model::{
    Command, Outcome, Rejection, SHARE_DEFINITION_LEVEL, ShareConfig, ShareDefinition, ShareId,
    SharePlacement, State as Records,
};

use super::{bad, check_owned, no_such_share};
use crate::admin::{Admin, Problem};

/// How often a change is computed again because another command changed the same share.
const TRIES: usize = 8;

fn conflict(rejection: &Rejection) -> Problem {
    Problem::new(StatusCode::CONFLICT, rejection.to_string())
}

/// Refuses options that some node of the cluster does not know.
pub(super) fn check_level(
    records: &Records,
    config: &ShareConfig,
    before: &ShareConfig,
) -> Result<(), String> {
    let steps = config.steps_from(ShareId(0), before);
    if steps.iter().any(|step| records.level() < step.format()) {
        return Err(
            "this option can only be set when all nodes run this version; finish the upgrade first"
                .to_owned(),
        );
    }
    Ok(())
}

/// Adds a share. No client can connect before all its options are set.
pub(super) async fn add(
    admin: &Admin,
    name: String,
    config: ShareConfig,
    placement: SharePlacement,
) -> Result<(), Problem> {
    let added = async |command| match admin.store.propose(command).await? {
        Outcome::ShareAdded { share } => Ok(share),
        Outcome::Rejected(rejection) => Err(conflict(&rejection)),
        _ => Err(conflict(&Rejection::Changed)),
    };
    if admin.store.with_state(Records::level) >= SHARE_DEFINITION_LEVEL {
        let definition = ShareDefinition::Add {
            name,
            config,
            placement,
        };
        return added(Command::ShareDefine(Box::new(definition)))
            .await
            .map(drop);
    }
    let settings = if config.options.is_empty() {
        config.settings.clone()
    } else {
        config.closed_settings()
    };
    let first = ShareConfig::new(settings.clone(), []);
    let with_options = ShareConfig::new(settings.clone(), config.options.clone());
    let share = added(Command::ShareAdd {
        name,
        settings,
        placement,
    })
    .await?;
    let mut steps = with_options.steps_from(share, &first);
    steps.extend(config.steps_from(share, &with_options));
    let Err(problem) = propose_all(admin, steps).await else {
        return Ok(());
    };
    match admin.store.propose(Command::ShareRemove { share }).await {
        Ok(_) => Err(problem),
        Err(_) => Err(unfinished(&problem)),
    }
}

/// Changes a share by a function of its present configuration, until no other command changes it
/// in between. Returns the old and the new configuration.
pub(super) async fn change(
    admin: &Admin,
    name: &str,
    edit: impl Fn(&Records, &ShareConfig) -> Result<ShareConfig, String>,
) -> Result<(ShareConfig, ShareConfig), Problem> {
    for _ in 0..TRIES {
        let (before, config, commands) = admin.store.with_state(|state| {
            let share = state
                .share_by_name(name)
                .ok_or_else(|| no_such_share(name))?;
            let before =
                ShareConfig::new(share.settings.clone(), state.options_of(share.id).cloned());
            let config = edit(state, &before).map_err(bad)?;
            check_level(state, &config, &before).map_err(bad)?;
            if share.owner.is_some() {
                check_owned(&config.settings)?;
            }
            let commands = commands(state, share.id, &config, &before);
            Ok::<_, Problem>((before, config, commands))
        })?;
        let mut commands = commands.into_iter();
        if let Some(first) = commands.next() {
            match admin.store.propose(first).await? {
                Outcome::Rejected(Rejection::Changed) => continue,
                Outcome::Rejected(rejection) => return Err(conflict(&rejection)),
                _ => {}
            }
        }
        let rest = propose_all(admin, commands.collect()).await;
        return rest
            .map(|()| (before, config))
            .map_err(|problem| unfinished(&problem));
    }
    Err(conflict(&Rejection::Changed))
}

fn commands(
    records: &Records,
    share: ShareId,
    config: &ShareConfig,
    before: &ShareConfig,
) -> Vec<Command> {
    if records.level() >= SHARE_DEFINITION_LEVEL {
        return vec![Command::ShareDefine(Box::new(ShareDefinition::Change {
            share,
            config: config.clone(),
            instead_of: Box::new(before.clone()),
        }))];
    }
    if config != before {
        return config.steps_from(share, before);
    }
    // The Raft log confirms that this node's records are current.
    vec![Command::ShareChange {
        share,
        settings: config.settings.clone(),
        instead_of: Box::new(before.settings.clone()),
    }]
}

async fn propose_all(admin: &Admin, commands: Vec<Command>) -> Result<(), Problem> {
    for command in commands {
        if let Outcome::Rejected(rejection) = admin.store.propose(command).await? {
            return Err(conflict(&rejection));
        }
    }
    Ok(())
}

fn unfinished(problem: &Problem) -> Problem {
    let error = format!(
        "{}. The share has only some of its new options, and may refuse all clients: check its options and valid-users with `holdfast share list`, and set them again",
        problem.text()
    );
    Problem::new(StatusCode::CONFLICT, error)
}
