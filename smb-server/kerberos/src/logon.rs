//! A keytab, and the logons that it accepts.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use netlogon::{Delegation, LogonInfo};
use smb_auth::SessionKey;
use smb_auth::kerberos::{
    KerberosAcceptor, KerberosError, KerberosLogon, KerberosProvider, KerberosStep,
};

use crate::gss::{Context, Credential, GssError, Leg};
use crate::krb5::MemoryFile;

/// The type of the PAC's buffer that holds [`LogonInfo`].
const LOGON_INFO: u32 = 1;

/// The type of the buffer that says through which services a user has come.
const DELEGATION: u32 = 11;

/// The keys of a service. Clones are the same keys; a key that is added to the file later counts,
/// too.
#[derive(Clone)]
pub struct Keytab {
    /// For protocols whose first message already does something.
    guarded: Arc<Credential>,
    /// For SMB: a repeated token does not give the key that the next message needs.
    plain: Arc<Credential>,
    /// The library reads it again at each logon.
    _file: Option<Arc<MemoryFile>>,
}

/// Where the keys of a service come from. They may change while it runs.
pub trait KeySource: Send + Sync {
    /// The keys that count now; None: there are none.
    fn keytab(&self) -> Option<Keytab>;
}

impl KeySource for Keytab {
    fn keytab(&self) -> Option<Keytab> {
        Some(self.clone())
    }
}

impl Keytab {
    /// Opens a keytab. It needs the key of `cifs/NAME` for every name that clients connect to.
    ///
    /// # Errors
    /// There is no such file, or no key in it.
    pub fn open(path: &Path) -> Result<Self, GssError> {
        let open = |replays| Credential::of_keytab(&path.to_string_lossy(), replays).map(Arc::new);
        Ok(Self {
            guarded: open(true)?,
            plain: open(false)?,
            _file: None,
        })
    }

    /// Takes the content of a keytab, which never comes to a disk.
    ///
    /// # Errors
    /// There is no key in it.
    pub fn of_content(content: &[u8]) -> Result<Self, GssError> {
        let file = MemoryFile::new(content).map_err(|error| GssError::of_file(&error))?;
        let keytab = Self::open(Path::new(&file.path()))?;
        Ok(Self {
            _file: Some(Arc::new(file)),
            ..keytab
        })
    }

    /// To accept contexts with; the library keeps what it has seen, against repeated tokens.
    #[must_use]
    pub fn credential(&self) -> &Credential {
        &self.guarded
    }
}

impl std::fmt::Debug for Keytab {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keytab(…)")
    }
}

impl KerberosProvider for Keytab {
    fn acceptor(&self) -> Option<Box<dyn KerberosAcceptor>> {
        Some(Box::new(Acceptor {
            credential: Arc::clone(&self.plain),
            context: Some(Context::default()),
        }))
    }
}

/// The server's end of one logon.
struct Acceptor {
    credential: Arc<Credential>,
    /// None: the logon has ended.
    context: Option<Context>,
}

impl KerberosAcceptor for Acceptor {
    // MS-SMB2 3.3.5.5.3
    fn step(&mut self, token: &[u8]) -> Result<KerberosStep, KerberosError> {
        let over = || KerberosError("the logon has ended".to_owned());
        let refused = |error: GssError| KerberosError(error.to_string());
        let mut context = self.context.take().ok_or_else(over)?;
        let token = match context.accept(&self.credential, token).map_err(refused)? {
            Leg::Continue(token) => {
                self.context = Some(context);
                return Ok(KerberosStep::Continue(token));
            }
            Leg::Done(token) => token,
        };
        let initiator = context.initiator().map_err(refused)?;
        let principal = initiator.text().map_err(refused)?;
        let pac = context.pac().map_err(refused)?;
        let info = pac.and_then(|pac| pac.buffer(LOGON_INFO)).ok_or_else(|| {
            KerberosError(format!(
                "{principal}: the ticket does not say who that is, or its checksum is wrong (no signed PAC): only accounts of an Active Directory domain can log on"
            ))
        })?;
        let account = LogonInfo::read(info)
            .and_then(|info| info.account(&principal))
            .map_err(|error| KerberosError(format!("{principal}: {error}")))?;
        let delegation = pac.and_then(|pac| pac.buffer(DELEGATION));
        let delegation = delegation.map(Delegation::read).transpose();
        let delegation =
            delegation.map_err(|error| KerberosError(format!("{principal}: {error}")))?;
        let session_key = SessionKey::new(&context.session_key().map_err(refused)?);
        Ok(KerberosStep::Done(Box::new(KerberosLogon {
            token,
            session_key,
            account,
            delegated_by: delegation.map_or_else(Vec::new, |info| info.services()),
            // One that has ended in this moment is valid no longer.
            valid_for: context
                .into_end()
                .map_err(refused)?
                .duration_since(SystemTime::now())
                .unwrap_or_default(),
        })))
    }
}
