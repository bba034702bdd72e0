//! Decides where a node keeps the ACLs of a share, or why it does not serve the share. Asks nothing
//! itself. Why: docs/design/security.md, Where ACLs are stored.

use persistence_model::{AclPlace, VolumeRefusal};
use smb_backend::{AclSample, AclSupport};

/// What a node knows about the ACLs of a share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) recorded: Option<AclPlace>,
    /// The place of a share that contains this one.
    pub(super) outer: Option<AclPlace>,
    pub(super) support: AclSupport,
    /// Empty if the place is recorded.
    pub(super) sample: &'a AclSample,
    /// The node may create files in the directory.
    pub(super) is_writable: bool,
    /// The share or its mount is read-only.
    pub(super) only_reads: bool,
    /// The upgrade has finished.
    pub(super) can_record: bool,
}

/// The result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Verdict {
    /// None: the file system has no place for ACLs, or the place is in doubt.
    pub(super) place: Option<AclPlace>,
    /// The place is to be recorded before the share is served.
    pub(super) records: bool,
    pub(super) refusal: Option<VolumeRefusal>,
}

impl Facts<'_> {
    pub(super) fn decide(&self) -> Verdict {
        let outer = self.outer.filter(|place| self.has(*place));
        let place = match self.recorded.or(outer) {
            None => self.place_on_disk(),
            known => Ok(known),
        };
        let (place, refusal) = match place {
            Err(refusal) => (None, Some(refusal)),
            Ok(place) => (place, place.and_then(|place| self.obstacle(place))),
        };
        // A node that cannot write shows nothing of where the other nodes write.
        let is_sure = place == Some(AclPlace::Protected) || (place.is_some() && self.is_writable);
        Verdict {
            place,
            records: self.recorded.is_none() && is_sure && self.can_record,
            refusal,
        }
    }

    const fn has(&self, place: AclPlace) -> bool {
        match place {
            AclPlace::Protected => self.support.has_protected,
            AclPlace::Unprotected => self.support.has_unprotected,
        }
    }

    fn obstacle(&self, place: AclPlace) -> Option<VolumeRefusal> {
        if !self.has(place) {
            return Some(VolumeRefusal::AclsNotReadable);
        }
        let may_write = place == AclPlace::Unprotected || self.support.may_protect;
        (!may_write && !self.only_reads).then_some(VolumeRefusal::AclsNotWritable)
    }

    fn place_on_disk(&self) -> Result<Option<AclPlace>, VolumeRefusal> {
        let found = (self.sample.has_protected, self.sample.unprotected.is_some());
        Ok(match (self.support.may_protect, found) {
            (true, (false, true)) => return Err(VolumeRefusal::AclsUntrusted),
            (true, _) | (false, (true, false)) => Some(AclPlace::Protected),
            // A share that was given to a service without root has its newer ACLs in `user.NTACL`.
            // Until the upgrade has finished, no command could end a refusal.
            (false, (true, true)) if !self.sample.is_given_away && self.can_record => {
                return Err(VolumeRefusal::AclsUntrusted);
            }
            (false, _) => Some(AclPlace::Unprotected).filter(|place| self.has(*place)),
        })
    }
}

#[cfg(test)]
mod tests {
    use AclPlace::{Protected, Unprotected};
    use VolumeRefusal::{AclsNotReadable, AclsNotWritable, AclsUntrusted};

    use super::*;

    fn sample(has_protected: bool, has_unprotected: bool) -> AclSample {
        AclSample {
            has_protected,
            unprotected: has_unprotected.then(|| "/srv/f".into()),
            is_given_away: false,
        }
    }

    fn facts(may_protect: bool, sample: &AclSample) -> Facts<'_> {
        Facts {
            recorded: None,
            outer: None,
            support: AclSupport {
                has_protected: true,
                may_protect,
                has_unprotected: true,
            },
            sample,
            is_writable: true,
            only_reads: false,
            can_record: true,
        }
    }

    fn result(facts: Facts<'_>) -> (Option<AclPlace>, Option<VolumeRefusal>) {
        let verdict = facts.decide();
        (verdict.place, verdict.refusal)
    }

    #[test]
    fn a_recorded_place_holds_whatever_the_capabilities_are() {
        let none = sample(false, false);
        let recorded = |place, may_protect| Facts {
            recorded: Some(place),
            ..facts(may_protect, &none)
        };
        let not_writable = (Some(Protected), Some(AclsNotWritable));
        assert_eq!(result(recorded(Protected, false)), not_writable);
        assert_eq!(
            result(recorded(Unprotected, true)),
            (Some(Unprotected), None)
        );
        let mut reader = recorded(Protected, false);
        reader.only_reads = true;
        assert_eq!(result(reader), (Some(Protected), None));
        reader.support.has_protected = false;
        assert_eq!(result(reader), (Some(Protected), Some(AclsNotReadable)));
    }

    #[test]
    fn without_a_record_the_disk_decides() {
        for (may_protect, (has_protected, has_unprotected), place, refusal) in [
            (true, (false, false), Some(Protected), None),
            (true, (true, false), Some(Protected), None),
            (true, (true, true), Some(Protected), None),
            (true, (false, true), None, Some(AclsUntrusted)),
            (false, (false, false), Some(Unprotected), None),
            (false, (false, true), Some(Unprotected), None),
            (false, (true, false), Some(Protected), Some(AclsNotWritable)),
            (false, (true, true), None, Some(AclsUntrusted)),
        ] {
            let sample = sample(has_protected, has_unprotected);
            let records = place.is_some();
            let expected = Verdict {
                place,
                records,
                refusal,
            };
            assert_eq!(facts(may_protect, &sample).decide(), expected, "{sample:?}");
        }
    }

    #[test]
    fn a_service_without_root_is_upgraded_with_both_kinds_of_acls() {
        let mut both = sample(true, true);
        let mut upgrading = facts(false, &both);
        upgrading.can_record = false;
        assert_eq!(result(upgrading), (Some(Unprotected), None));
        assert!(!upgrading.decide().records);
        both.is_given_away = true;
        assert_eq!(result(facts(false, &both)), (Some(Unprotected), None));
    }

    #[test]
    fn an_inner_share_follows_the_outer_one_if_its_mount_can() {
        let found = sample(false, true);
        let mut inner = facts(true, &found);
        inner.outer = Some(Unprotected);
        assert_eq!(result(inner), (Some(Unprotected), None));
        inner.outer = Some(Protected);
        (inner.support.has_protected, inner.support.may_protect) = (false, false);
        assert_eq!(result(inner), (Some(Unprotected), None));
    }
}
