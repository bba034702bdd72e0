//! The keys with which a node checks tickets.

use std::sync::Arc;

use kerberos::{KeySource, Keytab};
use parking_lot::Mutex;
use persistence::Store;
use smb_auth::kerberos::{KerberosAcceptor, KerberosProvider};

/// Those of the cluster's account in its domain; without one, those of the keytab that the node's
/// configuration names. Clones are the same.
#[derive(Clone)]
pub struct ServiceKeys(Arc<KeySources>);

struct KeySources {
    store: Store,
    of_file: Option<Keytab>,
    of_domain: Mutex<Option<OfDomain>>,
}

/// What was made of the record's keytab when it was last looked at.
struct OfDomain {
    content: Vec<u8>,
    keytab: Option<Keytab>,
}

impl ServiceKeys {
    /// Reads the records for each ticket, so that no node goes on with other keys than they say.
    #[must_use]
    pub fn new(store: Store, of_file: Option<Keytab>) -> Self {
        Self(Arc::new(KeySources {
            store,
            of_file,
            of_domain: Mutex::default(),
        }))
    }
}

impl KeySource for ServiceKeys {
    fn keytab(&self) -> Option<Keytab> {
        let KeySources {
            store,
            of_file,
            of_domain,
        } = &*self.0;
        let mut known = of_domain.lock();
        let changed = store.with_state(|state| {
            let content = state.domain().map(|domain| &domain.keytab);
            let is_known = content == known.as_ref().map(|known| &known.content);
            (!is_known).then(|| content.cloned())
        });
        if let Some(content) = changed {
            *known = content.map(|content| {
                let keytab = Keytab::of_content(&content);
                if let Err(error) = &keytab {
                    tracing::error!(%error, "the keys of the cluster's computer account cannot be \
                        used: join the domain again (holdfast domain join)");
                }
                OfDomain {
                    keytab: keytab.ok(),
                    content,
                }
            });
        }
        match &*known {
            Some(of_domain) => of_domain.keytab.clone(),
            None => of_file.clone(),
        }
    }
}

impl KerberosProvider for ServiceKeys {
    fn acceptor(&self) -> Option<Box<dyn KerberosAcceptor>> {
        self.keytab()?.acceptor()
    }

    fn has_own_keys(&self) -> bool {
        self.0.of_file.is_some()
    }
}

impl std::fmt::Debug for ServiceKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServiceKeys(…)")
    }
}
