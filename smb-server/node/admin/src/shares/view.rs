//! Shares as operators see them.

use admin_api::shares::{EntryView, ShareView, TroubleView};
use holdfast_storage::{admission::acl_store::store_of, coherence};
use persistence_model::{Network, Node, Share, ShareId, ShareTrouble, State as Records, UnixUser};
use smb_server::{
    access::share_acl::{ShareAcl, ShareEntry},
    principal::name_of,
};

use super::{features, options};

/// Troubles of all shares, or of one, at live nodes.
pub(crate) fn troubles(records: &Records, only: Option<ShareId>) -> Vec<TroubleView> {
    let of_node = |node: &Node| {
        let wanted = node
            .troubles
            .iter()
            .filter(|(share, _)| only.is_none_or(|only| only == **share));
        let view = |(share, trouble): (&ShareId, &ShareTrouble)| TroubleView {
            share: records
                .share(*share)
                .map(|share| share.name.clone())
                .unwrap_or_default(),
            node: node.id.0,
            served: trouble.is_served(),
            can_take_over: !trouble.is_served() && records.could_serve(node, *share),
            trouble: trouble.word().to_owned(),
            text: records
                .volume_refusal(node.id, *share)
                .map_or_else(|| trouble.to_string(), ToString::to_string),
        };
        wanted.map(view).collect::<Vec<_>>()
    };
    records
        .nodes()
        .filter(|node| node.is_live() && !node.is_voter_only())
        .flat_map(of_node)
        .collect()
}

/// `served`: the share's file system, if it is open here.
pub(super) fn view(
    records: &Records,
    share: &Share,
    served: Option<&smb_server::state::Share>,
) -> ShareView {
    let Share {
        id,
        name,
        settings,
        owner,
    } = share;
    let acl = ShareAcl::decode(settings.security.as_deref())
        .map(|acl| acl.entries())
        .unwrap_or_default();
    let entry = |entry: ShareEntry| EntryView {
        who: name_of(records, &entry.sid),
        rights: entry.rights.to_string(),
        denies: entry.denies,
    };
    let of_unix = |unix: UnixUser| {
        unix.gid
            .map_or_else(|| unix.uid.to_string(), |gid| format!("{}:{gid}", unix.uid))
    };
    let view = ShareView {
        name: name.clone(),
        path: settings.path.clone(),
        comment: settings.comment.clone(),
        ca: settings.ca,
        scaleout: settings.scaleout,
        encrypt: settings.encrypt,
        asymmetric: owner.is_some(),
        owner: owner.map(|owner| owner.0),
        read_only: settings.read_only,
        valid_users: settings
            .valid_users
            .iter()
            .map(|sid| name_of(records, sid))
            .collect(),
        hosts_allow: settings
            .hosts_allow
            .iter()
            .map(Network::to_string)
            .collect(),
        access_based_enumeration: settings.access_based_enumeration,
        map: settings.map,
        force_user: settings.force_user.map(of_unix),
        on_break_timeout: options::view_of(settings.on_break_timeout),
        ca_timeout: Some(settings.ca_timeout_ms / 1000).filter(|seconds| *seconds > 0),
        acl: acl.into_iter().map(entry).collect(),
        descriptors: (records.acl_place(*id).map(store_of))
            .or_else(|| served.as_ref()?.descriptor_store())
            .map(|store| store.to_string()),
        coherence: (settings.coherence.as_ref())
            .filter(|found| found.is_good() || !is_repaired(records, *id))
            .map(coherence::view),
        file_system: served.and_then(|share| share.capabilities()),
        marker: settings.volume.marker.to_string(),
        troubles: troubles(records, Some(*id)),
        ..ShareView::default()
    };
    features::of_records(view, records.options_of(*id))
}

/// Tells whether several nodes serve a share, and none stands by.
fn is_repaired(records: &Records, share: ShareId) -> bool {
    let stands_by = |node: &Node| node.troubles.get(&share) == Some(&ShareTrouble::Standby);
    let verified = records.active_servers(share);
    let verified = verified.filter(|(_, server)| records.is_verified(share, server.mount));
    verified.count() > 1 && !records.nodes().any(stands_by)
}
