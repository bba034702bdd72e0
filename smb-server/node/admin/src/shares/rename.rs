//! Renames a share: one transaction removes it, and adds its like. Tree connects under the old name
//! must end, because their handles could not fail over.

use admin_api::changes::ShareRename;
use axum::http::StatusCode;
use persistence_model::{
    Command, Outcome, Share, ShareConfig, ShareDefinition, SharePlacement, SnapshotCommand,
    State as Records, VolumeOwnership,
};

use super::lookup::no_such_share;
use crate::{Admin, Problem, planned::Draft};

pub(crate) fn plan(admin: &Admin, draft: &mut Draft, request: &ShareRename) -> Result<(), Problem> {
    let old = draft.records.share_by_name(&request.name).cloned();
    let old = old.ok_or_else(|| no_such_share(&request.name))?;
    if let Some(because) = admin.store.with_state(|records| obstacle(records, &old)) {
        let because = format!("{} cannot be renamed now: {because}", old.name);
        return Err(Problem::new(StatusCode::CONFLICT, because));
    }
    let schedule = draft
        .records
        .snapshots_of(old.id)
        .map(|it| SnapshotCommand::Configure(it.method, it.keep));
    let new = ShareDefinition::Add {
        name: request.to.clone(),
        config: ShareConfig::new(old.settings, draft.records.options_of(old.id).cloned()),
        placement: old.owner.map_or(SharePlacement::AllNodes, |owner| {
            SharePlacement::Owner(Some(owner))
        }),
    };
    draft.needs_transaction = true;
    draft.run(Command::ShareRemove { share: old.id })?;
    let added = draft.run(Command::ShareDefine(Box::new(new)))?;
    if let (Outcome::ShareAdded { share }, Some(schedule)) = (added, schedule) {
        draft.run(Command::Snapshot(share, schedule))?;
    }
    Ok(())
}

/// What the share would lose with its id.
fn obstacle(records: &Records, share: &Share) -> Option<&'static str> {
    let (id, mut copies) = (share.id, records.shadow_sets().flat_map(|set| &set.copies));
    Some(if !records.opens_of_share(id).is_empty() {
        "its open handles would be lost; `holdfast handles` shows them"
    } else if records.pending_deletes().any(|delete| delete.share == id) {
        "some of its files are being deleted; try again"
    } else if copies.any(|copy| copy.share == id || copy.exposed == Some(id)) {
        "a backup program has a shadow copy of it; `holdfast snapshot list` shows it"
    } else if records.share_volume(id).ownership != VolumeOwnership::ByMarker {
        "this cluster has not adopted its directory yet; see `holdfast share adopt`"
    } else {
        return None;
    })
}
