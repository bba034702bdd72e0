//! The limits of one node's SMB service, each with its name: values, bounds, and what the operator
//! hears when one refuses. The table for operators is docs/operations/limits.md.
//!
//! Counts nothing itself: the places are in `state`, beside what they limit.

use std::{net::IpAddr, time::Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{metrics as names, rate_limit::PerMinute};

/// Log lines of one limit per minute; further refusals are counted in the next line.
const LINES_PER_MINUTE: u32 = 6;
/// Fewest calls into the file system of one share that any node allows.
const SHARE_CALLS_MIN: usize = 4;
/// For so many descriptors of the SMB service, one call may be under way in each share.
const DESCRIPTORS_PER_CALL: usize = 32;

/// Why a set of limits is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// A limit is too low or too high.
    #[error("smb.limits.{name} must be {min} to {max}, but is {value}")]
    OutOfRange {
        /// The setting.
        name: &'static str,
        /// Its lowest value.
        min: usize,
        /// Its highest value.
        max: usize,
        /// The value that it has.
        value: usize,
    },
    /// A total is below the limit of one of its parts.
    #[error("smb.limits.{whole} must not be below smb.limits.{part}")]
    BelowPart {
        /// The setting for all together.
        whole: &'static str,
        /// The setting for one of them.
        part: &'static str,
    },
}

macro_rules! limits {
    ($($(#[doc = $doc:literal])* $field:ident $variant:ident: $default:expr, $min:expr, $max:expr;)*) => {
        /// Values of the limits, as in `[smb.limits]` of a node's configuration file.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct Limits {
            $($(#[doc = $doc])* pub $field: usize,)*
        }

        /// The name of a limit.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Limit {
            $($(#[doc = $doc])* $variant,)*
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl Limits {
            /// The value of a limit.
            #[must_use]
            pub const fn get(&self, limit: Limit) -> usize {
                match limit {
                    $(Limit::$variant => self.$field,)*
                }
            }

            /// Checks every value against its bounds, and those against each other that depend on
            /// each other.
            ///
            /// # Errors
            /// Names the limit and its bounds.
            pub fn check(&self) -> Result<(), LimitError> {
                $({
                    let (min, max): (usize, usize) = ($min, $max);
                    if !(min..=max).contains(&self.$field) {
                        let name = stringify!($field);
                        return Err(LimitError::OutOfRange { name, min, max, value: self.$field });
                    }
                })*
                self.check_pairs()
            }
        }

        impl Limit {
            /// Every limit.
            pub const EVERY: &[Self] = &[$(Self::$variant,)*];

            /// The name in the configuration file, in log lines and in metrics.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($field),)*
                }
            }
        }
    };
}

limits! {
    /// SMB connections.
    connections Connections: 16_384, 16, 1 << 20;
    /// SMB connections from one client address.
    connections_per_address ConnectionsPerAddress: 2048, 1, 1 << 20;
    /// Size of one message on an unauthenticated connection.
    message_bytes_before_logon MessageBytesBeforeLogon: 64 << 10, 8 << 10, 1 << 20;
    /// Total size of the messages above 4 KiB on unauthenticated connections.
    bytes_before_logon BytesBeforeLogon: 64 << 20, 1 << 20, 1 << 34;
    /// Logons in progress.
    logons_under_way LogonsUnderWay: 4096, 16, 1 << 20;
    /// Logons in progress on one connection.
    logons_under_way_per_connection LogonsUnderWayPerConnection: 64, 1, 1 << 16;
    /// Sessions on one connection.
    sessions_per_connection SessionsPerConnection: 1024, 1, 1 << 16;
    /// Channels of one session.
    // windows: 32.
    channels_per_session ChannelsPerSession: 32, 1, 1024;
    /// Tree connects of one session.
    trees_per_session TreesPerSession: 4096, 1, 1 << 16;
    /// Open handles.
    opens Opens: 1 << 20, 64, 1 << 24;
    /// Open handles of one user.
    opens_per_user OpensPerUser: 1 << 18, 1, 1 << 24;
    /// Open handles of one session.
    opens_per_session OpensPerSession: 1 << 16, 1, 1 << 24;
    /// Pending asynchronous requests on one connection.
    async_requests_per_connection AsyncRequestsPerConnection: 1024, 1, 1 << 16;
    /// Pending CHANGE_NOTIFY requests of one user.
    notify_requests_per_user NotifyRequestsPerUser: 1 << 14, 1, 1 << 20;
    /// Directories that one user watches.
    watched_directories_per_user WatchedDirectoriesPerUser: 1 << 14, 1, 1 << 20;
    /// Concurrent file system calls of one share, each with a thread.
    share_calls ShareCalls: 64, SHARE_CALLS_MIN, 1024;
    /// Requests that wait for one share whose storage has stood still for a second.
    share_requests_waiting ShareRequestsWaiting: 8192, 16, 1 << 20;
    /// Messages of 1 MiB in progress on one connection, or eight times as many small ones.
    messages_per_connection MessagesPerConnection: 512, 8, 1 << 13;
    /// Event streams of the admin API.
    event_watchers EventWatchers: 64, 1, 1024;
    /// Event streams of one token or local user.
    event_watchers_per_caller EventWatchersPerCaller: 16, 1, 1024;
}

impl Limits {
    fn check_pairs(&self) -> Result<(), LimitError> {
        let pairs = [
            (Limit::BytesBeforeLogon, Limit::MessageBytesBeforeLogon),
            (Limit::LogonsUnderWay, Limit::LogonsUnderWayPerConnection),
            (Limit::EventWatchers, Limit::EventWatchersPerCaller),
        ];
        for (whole, part) in pairs {
            if self.get(whole) < self.get(part) {
                return Err(LimitError::BelowPart {
                    whole: whole.name(),
                    part: part.name(),
                });
            }
        }
        Ok(())
    }

    /// The limits of a process that has `descriptors` file descriptors for its SMB service: a
    /// connection takes one, and so does an open. Connections get three quarters of them at most. A
    /// call into a file system may take some for a moment, out of what is kept from clients.
    #[must_use]
    pub fn within(mut self, descriptors: usize) -> Self {
        self.connections = self.connections.min(descriptors / 4 * 3).max(1);
        self.opens = self
            .opens
            .min(descriptors - self.connections.min(descriptors / 8))
            .max(1);
        self.share_calls = self
            .share_calls
            .min(descriptors / DESCRIPTORS_PER_CALL)
            .max(SHARE_CALLS_MIN);
        self
    }
}

impl Limit {
    /// What the operator can do about it.
    #[must_use]
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Connections | Self::ConnectionsPerAddress => {
                "if these clients are legitimate, raise it under [smb.limits] of the node's \
                 configuration; if not, block the address with a firewall"
            }
            Self::MessageBytesBeforeLogon
            | Self::BytesBeforeLogon
            | Self::LogonsUnderWay
            | Self::LogonsUnderWayPerConnection => {
                "no client needs that much to log on: check what this address is, and raise it under [smb.limits] only if it is legitimate"
            }
            Self::ShareCalls | Self::ShareRequestsWaiting => {
                "the file system of a share hangs or is too slow for its clients: check its mount and its disks"
            }
            Self::SessionsPerConnection
            | Self::ChannelsPerSession
            | Self::TreesPerSession
            | Self::Opens
            | Self::OpensPerUser
            | Self::OpensPerSession
            | Self::AsyncRequestsPerConnection
            | Self::NotifyRequestsPerUser
            | Self::WatchedDirectoriesPerUser
            | Self::MessagesPerConnection => {
                "check for an application on this client that leaks handles; raise it under [smb.limits] of the node's configuration if the client needs more"
            }
            Self::EventWatchers | Self::EventWatchersPerCaller => {
                "close unused event streams, or raise it under [smb.limits] of the node's \
                 configuration"
            }
        }
    }
}

/// Tells of refusals: a counter for each limit, and log lines that a flood cannot make many.
#[derive(Debug)]
pub(crate) struct Refusals {
    lines: Mutex<Vec<PerMinute>>,
}

impl Refusals {
    /// Makes the counters known, so that they are there before the first refusal.
    pub(crate) fn new(limits: &Limits) -> Self {
        for limit in Limit::EVERY {
            metrics::counter!(names::LIMIT_REFUSALS, "limit" => limit.name()).increment(0);
            let value = u32::try_from(limits.get(*limit)).unwrap_or(u32::MAX);
            metrics::gauge!(names::LIMIT, "limit" => limit.name()).set(f64::from(value));
        }
        Self {
            lines: Mutex::new(
                Limit::EVERY
                    .iter()
                    .map(|_| PerMinute::new(LINES_PER_MINUTE))
                    .collect(),
            ),
        }
    }

    /// A limit has refused a client, or closed a connection.
    pub(crate) fn report(&self, limits: &Limits, limit: Limit, address: IpAddr) {
        metrics::counter!(names::LIMIT_REFUSALS, "limit" => limit.name()).increment(1);
        let at = Limit::EVERY.iter().position(|other| *other == limit);
        let line = at.and_then(|at| self.lines.lock().get_mut(at)?.take(Instant::now()));
        if let Some(left_out) = line {
            let value = limits.get(limit);
            tracing::warn!(limit = limit.name(), value, %address, left_out, "a limit is reached: {}", limit.advice());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_within_their_bounds_and_fit_ten_thousand_clients() {
        let limits = Limits::default();
        assert_eq!(limits.check(), Ok(()));
        assert!(limits.connections > 10_000);
    }

    #[test]
    fn a_value_out_of_its_bounds_is_named() {
        let error = Limits {
            connections: 0,
            ..Limits::default()
        }
        .check()
        .unwrap_err()
        .to_string();
        assert!(
            error.contains("smb.limits.connections") && error.contains("16 to"),
            "{error}"
        );
        let error = Limits {
            logons_under_way: 32,
            ..Limits::default()
        }
        .check()
        .unwrap_err()
        .to_string();
        assert!(error.contains("logons_under_way_per_connection"), "{error}");
    }

    #[test]
    fn descriptors_are_shared_between_connections_and_opens() {
        let few = Limits::default().within(1000);
        assert_eq!((few.connections, few.opens), (750, 875));
        let many = Limits::default().within(1 << 22);
        assert_eq!(many, Limits::default());
        let some = Limits::default().within(50_000);
        assert_eq!((some.connections, some.opens), (16_384, 43_750));
    }

    #[test]
    fn names_differ() {
        let names: std::collections::BTreeSet<_> =
            Limit::EVERY.iter().map(|limit| limit.name()).collect();
        assert_eq!(names.len(), Limit::EVERY.len());
    }
}
