//! How long a failed attempt to add an address keeps a node from getting it.

use std::time::Duration;

/// So long another machine may still answer for an address: its system removes it by itself.
const OTHER_MAX: Duration = Duration::from_secs(6);
/// After this time a hindrance is looked at again that only an attempt can show.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// The same after a timeout, while no node has the address: an attempt then disturbs no client.
const AGAIN_SOON: Duration = Duration::from_secs(1);

/// Why an address was not added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// Another machine answers for it: perhaps not for long.
    Taken(String),
    /// The attempt has timed out.
    Late(String),
    /// It cannot be done here.
    Impossible(String),
}

impl Refusal {
    /// Tells whether it still counts at this age. `is_held`: some node has the address.
    pub(super) fn counts(&self, age: Duration, is_held: bool) -> bool {
        age <= match self {
            Self::Late(_) if !is_held => AGAIN_SOON,
            _ => OTHER_MAX + AGAIN_AFTER,
        }
    }

    /// Why this node cannot have the address. `None`: it goes on trying.
    pub(super) fn hindrance(&self, age: Duration) -> Option<String> {
        match self {
            Self::Taken(by) => {
                (age > OTHER_MAX).then(|| format!("another machine uses it (MAC address {by})"))
            }
            Self::Late(because) | Self::Impossible(because) => Some(because.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the owner of a failover storage can have its address.
    #[test]
    fn a_timeout_is_soon_forgotten_only_if_no_node_has_the_address() {
        let (late, age) = (Refusal::Late("slow".into()), Duration::from_secs(2));
        assert_eq!(late.hindrance(Duration::ZERO).as_deref(), Some("slow"));
        assert!(late.counts(Duration::ZERO, false));
        assert!(!late.counts(age, false));
        assert!(late.counts(age, true));
        assert!(Refusal::Impossible("port in use".into()).counts(age, false));
    }
}
