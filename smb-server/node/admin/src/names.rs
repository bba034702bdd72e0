//! Names of a domain's accounts where operators write or read them; those of the cluster's own are
//! in the records.

use smb_auth::domain::{DomainControllers as _, DomainName};
use smb_server::principal::sid_of;
use smb_types::Sid;

use super::Admin;

impl Admin {
    /// What an operator calls an account: as it was written, or the SID that the domain has for it.
    pub(super) async fn meant(&self, who: &str) -> String {
        if self.store.with_state(|state| sid_of(state, who).is_ok()) {
            return who.to_owned();
        }
        let found = self.domain.sids_of(vec![who.to_owned()]).await;
        let found = found.into_iter().flatten().next();
        found.map_or_else(|| who.to_owned(), |name| name.sid.to_string())
    }

    /// Puts names in the place of SIDs that the domain knows.
    pub(super) async fn name_all(&self, shown: Vec<&mut String>) {
        let (places, sids): (Vec<_>, Vec<Sid>) = shown
            .into_iter()
            .filter_map(|text| {
                let sid = text.parse().ok().filter(Sid::is_of_domain)?;
                Some((text, sid))
            })
            .unzip();
        if sids.is_empty() {
            return;
        }
        for (place, name) in places.into_iter().zip(self.domain.names_of(sids).await) {
            if let Some(DomainName { domain, name, .. }) = name {
                *place = format!("{domain}\\{name}");
            }
        }
    }
}
