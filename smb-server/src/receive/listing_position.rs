//! Keeps the position of a directory listing for a replay, and for the reclaim of its handle.
//!
//! A new request continues behind the last response. A replayed one repeats that response, unless
//! the client is known to have received it: a listing may then repeat names, but omits none.

use std::{sync::Arc, time::Duration};

use persistence_model::{Listing, ListingPosition};
use smb_types::NtStatus;
use tokio::sync::oneshot;

use super::RequestContext;
use crate::{
    error::Refusal,
    fs::Caller,
    handle_records,
    send::Response,
    state::{ConnectionId, Enumeration, Open, enumeration::Source},
};

/// Most clients ask for the next response sooner, and cost no second command.
const DELIVERY_PAUSE: Duration = Duration::from_millis(100);
const DELIVERY_CHECKS_MAX: usize = 50;

/// Refuses a request that its replay has overtaken. Hold the lock of the enumeration.
pub(super) fn check_turn(ctx: &RequestContext, open: &Open) -> Result<(), Refusal> {
    let sequence = Caller::channel_sequence(ctx);
    match open.channel_sequence.lock().begin_listing(sequence) {
        true => Ok(()),
        false => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "channel sequence: a newer request has continued the listing",
        )),
    }
}

/// The pattern and the position at which a request continues. None: the listing in memory is there.
pub(super) fn to_resume(
    open: &Open,
    is_in_memory: bool,
    is_replay: bool,
) -> Option<(String, ListingPosition)> {
    let kept = open.optional_if_used()?.kept.lock();
    let listing = kept.listing.as_ref()?;
    let position = match (is_replay && listing.replay != listing.next, is_in_memory) {
        (true, _) => &listing.replay,
        (false, false) => &listing.next,
        (false, true) => return None,
    };
    Some((listing.pattern.clone(), position.clone()))
}

pub(super) fn of(open: &Open, enumeration: &Enumeration) -> ListingPosition {
    let mut position = ListingPosition::default();
    (position.dots, position.has_answered) = (enumeration.dots_given, enumeration.found);
    position.last_name = match &enumeration.source {
        Source::All(cursor) => cursor.last_name().map(str::to_owned),
        Source::One(entry) => entry.is_none().then(String::new),
    };
    position.links_left = (open.optional_if_used()).map_or(0, |it| it.links_to_list.lock().len());
    position
}

/// Moves a new listing to a position.
pub(super) fn seek(open: &Open, enumeration: &mut Enumeration, position: &ListingPosition) {
    (enumeration.dots_given, enumeration.found) = (position.dots, position.has_answered);
    match (&mut enumeration.source, &position.last_name) {
        (Source::All(cursor), Some(name)) => cursor.seek_behind(name),
        (Source::One(entry), Some(_)) => *entry = None,
        (_, None) => {}
    }
    (open.optional().links_to_list.lock()).truncate(position.links_left);
}

/// Notes a response. `pattern`: it has begun a new listing.
pub(super) fn note(open: &Open, pattern: Option<&str>, from: ListingPosition, to: ListingPosition) {
    let kept = &mut open.optional().kept.lock().listing;
    if let Some(pattern) = pattern {
        kept.insert(Box::default()).pattern = pattern.to_owned();
    }
    // The end of a listing costs no command.
    if let Some(listing) = kept
        .as_mut()
        .filter(|it| it.next != to || pattern.is_some())
    {
        (listing.replay, listing.next) = (from, to);
    }
}

pub(super) fn request_id(ctx: &RequestContext) -> (ConnectionId, u64) {
    (ctx.connection.connection_id, ctx.header.message_id)
}

/// Call it before the response is sent.
///
/// # Errors
/// The records do not answer. The next request then gets this response.
pub(super) async fn record(
    ctx: &RequestContext,
    open: &Arc<Open>,
    response: Option<&mut Response>,
) -> Result<(), Refusal> {
    let Some(sent) = handle_records::is_kept(open)
        .then(|| listing_of(open))
        .flatten()
    else {
        return Ok(());
    };
    if let Err(refusal) = handle_records::record(&ctx.server, open).await {
        open.enumeration.lock().take();
        change(open, &sent, |it| it.next = it.replay.clone());
        return Err(refusal);
    }
    let Some(response) = response else {
        return Ok(());
    };
    let (receipt, written) = oneshot::channel();
    response.receipt = Some(receipt);
    let (server, connection) = (Arc::clone(&ctx.server), Arc::downgrade(&ctx.connection));
    let (open, request) = (Arc::downgrade(open), Some(request_id(ctx)));
    tokio::spawn(async move {
        let end = written.await.ok()?;
        for _ in 0..DELIVERY_CHECKS_MAX {
            tokio::time::sleep(DELIVERY_PAUSE).await;
            let (open, connection) = (open.upgrade()?, connection.upgrade()?);
            let is_delivered = connection.outgoing.acknowledged()? >= end;
            {
                // A later request may have reached the same position.
                let _no_request = open.enumeration.try_lock()?;
                if *open.optional().listed_by.lock() != request || open.ended.is_cancelled() {
                    break;
                }
                if !is_delivered {
                    continue;
                }
                change(&open, &sent, |it| it.replay = it.next.clone());
            }
            return handle_records::record(&server, &open).await.ok();
        }
        None
    });
    Ok(())
}

fn listing_of(open: &Open) -> Option<Box<Listing>> {
    open.optional_if_used()?.kept.lock().listing.clone()
}

/// Changes a listing, unless another request has.
fn change(open: &Open, expected: &Listing, how: impl FnOnce(&mut Listing)) {
    let kept = &mut open.optional().kept.lock().listing;
    if let Some(listing) = kept.as_deref_mut().filter(|it| **it == *expected) {
        how(listing);
    }
}
