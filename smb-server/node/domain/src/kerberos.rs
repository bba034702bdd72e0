//! Kerberos where this build has it (feature `krb5`). A configuration that asks for it elsewhere is
//! refused.

use std::sync::Arc;

use dcerpc_rs::SecurityProvider;
use holdfast_base::{
    config::Config,
    exit::{CONFIG, Failure},
};
use persistence::Store;
use smb_auth::kerberos::KerberosProvider;
use witness::NtlmSecurity;

#[cfg(feature = "krb5")]
pub use {crate::ServiceKeys, ::kerberos::Keytab};

/// No keytab: this build has no Kerberos.
#[cfg(not(feature = "krb5"))]
#[derive(Clone)]
pub enum Keytab {}

/// No keys.
#[cfg(not(feature = "krb5"))]
#[derive(Clone)]
pub enum ServiceKeys {}

/// The keytab that the configuration names.
///
/// # Errors
/// It cannot be read, holds no key, or this build has no Kerberos.
pub fn keytab(config: &Config) -> Result<Option<Keytab>, Failure> {
    let Some(kerberos) = &config.kerberos else {
        return Ok(None);
    };
    #[cfg(feature = "krb5")]
    return match Keytab::open(&kerberos.keytab) {
        Ok(keytab) => Ok(Some(keytab)),
        Err(error) => {
            let path = kerberos.keytab.display();
            Err(Failure::new(
                CONFIG,
                format!(
                    "kerberos.keytab = {path}: {error}; put the keys of cifs/NAME into it, or \
                     specify another file"
                ),
            ))
        }
    };
    #[cfg(not(feature = "krb5"))]
    Err(Failure::new(
        CONFIG,
        format!(
            "kerberos.keytab = {}: this binary was built without Kerberos; build it without --no-default-features, or remove [kerberos]",
            kerberos.keytab.display()
        ),
    ))
}

/// The keys with which the node checks tickets, whatever the records say of them later; None: this
/// build has no Kerberos.
#[must_use]
pub fn service_keys(store: &Store, of_file: Option<Keytab>) -> Option<ServiceKeys> {
    #[cfg(feature = "krb5")]
    return Some(ServiceKeys::new(store.clone(), of_file));
    #[cfg(not(feature = "krb5"))]
    {
        let _ = store;
        of_file.map(|keytab| match keytab {})
    }
}

/// Who checks the tickets of SMB clients.
#[must_use]
pub fn for_smb(keys: Option<&ServiceKeys>) -> Option<Arc<dyn KerberosProvider>> {
    #[cfg(feature = "krb5")]
    return keys.map(|keys| Arc::new(keys.clone()) as Arc<dyn KerberosProvider>);
    #[cfg(not(feature = "krb5"))]
    keys.map(|keys| match *keys {})
}

/// Who checks RPC binds: Kerberos before what there was.
#[must_use]
pub fn before(keys: Option<&ServiceKeys>, ntlm: Arc<NtlmSecurity>) -> Arc<dyn SecurityProvider> {
    match keys {
        None => ntlm,
        #[cfg(feature = "krb5")]
        Some(keys) => Arc::new(witness::KerberosSecurity::new(keys.clone(), ntlm)),
        #[cfg(not(feature = "krb5"))]
        Some(keys) => match *keys {},
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keytab_that_cannot_be_used_is_refused_by_name() {
        let text = "name = \"n\"\ndata_dir = \"d\"\n[listen]\nsmb = [\"127.0.0.1:445\"]\nmapper = \"127.0.0.1:135\"\n\
                    witness = \"127.0.0.1:1\"\nadmin = \"127.0.0.1:2\"\nraft = \"127.0.0.1:3\"\n";
        let config: Config = toml::from_str(text).unwrap();
        assert!(matches!(keytab(&config), Ok(None)));
        let config: Config = toml::from_str(&format!(
            "{text}[kerberos]\nkeytab = \"/nowhere/a.keytab\"\n"
        ))
        .unwrap();
        let refused = keytab(&config).err().unwrap().to_string();
        assert!(
            refused.contains("/nowhere/a.keytab") && refused.contains("kerberos"),
            "{refused}"
        );
    }
}
