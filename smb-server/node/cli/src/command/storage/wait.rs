//! Waits for the nodes' attempts to mount.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use admin_api::{
    routes::GetStorage,
    storage::{MountState, StorageView},
};
use holdfast_base::exit::Failure;
use indicatif::ProgressBar;

use super::POLL_PAUSE;
use crate::client::AdminClient;

/// A failure or a silence is final when it has lasted this long. It may be about the keys that the
/// node had before, or a late reply.
const FAILURE_MIN: Duration = Duration::from_secs(6);

/// The wait for one storage at one node.
#[derive(Default)]
struct Attempt {
    failing_since: Option<Duration>,
}

impl Attempt {
    fn is_pending(&mut self, state: &MountState, elapsed: Duration, limit: Duration) -> bool {
        let before = self.failing_since.take();
        match state {
            MountState::Mounting | MountState::Outdated(_) => elapsed < limit,
            MountState::Failed(_) | MountState::Unknown(_) | MountState::NotReady(_) => {
                let since = *self.failing_since.insert(before.unwrap_or(elapsed));
                elapsed < since.min(limit) + FAILURE_MIN
            }
            MountState::Mounted | MountState::External | MountState::Standby => false,
        }
    }
}

/// Waits until each node has tried to mount one storage, or all of them, with the present keys.
pub(super) fn wait_for_mounts(
    client: &AdminClient,
    only: Option<&str>,
    limit: Duration,
    progress: &ProgressBar,
) -> Result<Vec<StorageView>, Failure> {
    let (began, mut attempts) = (Instant::now(), BTreeMap::<_, Attempt>::new());
    loop {
        let mut views = client.call(GetStorage)?;
        views.retain(|it| only.is_none_or(|name| it.name.eq_ignore_ascii_case(name)));
        let mut lines = Vec::new();
        for view in &views {
            for (node, state) in &view.nodes {
                let attempt = attempts.entry((view.name.clone(), node.clone()));
                if attempt
                    .or_default()
                    .is_pending(state, began.elapsed(), limit)
                {
                    lines.push(format!("{node}: {state}"));
                }
            }
        }
        if lines.is_empty() {
            return Ok(views);
        }
        progress.set_message(lines.join("\n  "));
        std::thread::sleep(POLL_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_reply_does_not_end_the_wait() {
        let (mut attempt, limit) = (Attempt::default(), Duration::from_secs(90));
        let silent = || MountState::Unknown("no reply".to_owned());
        for (second, state, is_pending) in [
            (0, MountState::Mounting, true),
            (10, silent(), true),
            (13, MountState::Mounting, true),
            (20, silent(), true),
            (25, MountState::Failed("no MDS".to_owned()), true),
            (26, silent(), false),
            (27, MountState::Mounted, false),
            (90, MountState::Mounting, false),
            (96, silent(), false),
        ] {
            let found = attempt.is_pending(&state, Duration::from_secs(second), limit);
            assert_eq!(found, is_pending, "{second}");
        }
    }
}
