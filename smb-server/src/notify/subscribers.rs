//! Answers other nodes that watch directories.

use std::{sync::Arc, time::Duration};

use persistence_model::NodeId;
use tokio::time::{Instant, timeout_at};

use super::{
    directories::Listener,
    message::{Batch, Subscription},
    outbox::Outbox,
    registry::{NotifyRegistry, Source},
};

/// A fetch without news is answered after this time: silence beyond it means a loss.
pub(super) const FETCH_WAIT: Duration = Duration::from_secs(5);

/// None: the subscription has ended, or a newer one has taken its place.
pub(crate) async fn subscribe(
    registry: &NotifyRegistry,
    from: NodeId,
    subscription: Subscription,
) -> Option<()> {
    let Subscription {
        id,
        is_new,
        directories,
    } = subscription;
    registry.with(|tables| {
        let present = tables.outboxes.get(&from).map(|outbox| outbox.subscription);
        if is_new && present < Some(id) {
            tables.unsubscribe(from);
            tables.outboxes.insert(from, Outbox::new(id));
        } else if present != Some(id) {
            return None;
        }
        for (directory, on) in &directories {
            tables.listen(directory, Listener::Node(from), *on);
        }
        Some(())
    })?;
    for (directory, _) in directories.iter().filter(|(_, on)| *on) {
        registry
            .taken_up(directory, |source| matches!(source, Source::Kernel(_)))
            .await;
    }
    Some(())
}

/// Waits for news. None as for [`subscribe`].
pub(crate) async fn fetch(
    registry: &NotifyRegistry,
    from: NodeId,
    id: (u64, u64),
) -> Option<Batch> {
    let asked = Instant::now();
    let until = asked + FETCH_WAIT;
    loop {
        let (batch, filled) = registry.with(|tables| {
            let outbox = tables
                .outboxes
                .get_mut(&from)
                .filter(|outbox| outbox.subscription == id)?;
            let empty = Batch {
                before: outbox.taken,
                ..Batch::default()
            };
            Some((
                outbox.take(asked).unwrap_or(empty),
                Arc::clone(&outbox.filled),
            ))
        })?;
        if !batch.news.is_empty() || Instant::now() >= until {
            return Some(batch);
        }
        _ = timeout_at(until, filled.notified()).await;
    }
}
