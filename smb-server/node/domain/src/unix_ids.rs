//! The uids and gids that the directory has for the domain's accounts (RFC 2307).
//!
//! Each node reads them with `ldapsearch`, as the cluster's computer account, and keeps the last
//! answer in its data directory: it needs no controller to start. An account that is newer than
//! that answer is looked up at its logon.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    process::Command,
    sync::{Arc, Weak},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures::future::BoxFuture;
use holdfast_base::{
    current::Current,
    data::sealed,
    programs::{self, ProgramError},
};
use kerberos::MemoryFile;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{ClusterOption, Domain, Event};
use smb_server::access::{DomainIds, IdDirectory};
use smb_types::Sid;
use tokio::sync::Notify;

use super::adcli;

const FILE: &str = "domain-ids.ldif";
const REFRESH: Duration = Duration::from_secs(900);
const RETRY: Duration = Duration::from_secs(30);
const SEARCH_MAX: Duration = Duration::from_secs(120);
/// Lower ids belong to the system: no administrator of the directory gives them out.
const ID_FIRST: u32 = 1000;

/// The LDAP filter of all accounts that have an id.
const WITH_ID: &str = "(|(uidNumber=*)(&(objectClass=group)(gidNumber=*)))";

type Ids = BTreeMap<Sid, u32>;

/// The directory's answers, as LDIF.
#[derive(Default)]
struct Answers {
    /// The last complete reading.
    all: String,
    /// Lookups that ended after that reading began.
    newer: String,
}

struct Directory {
    store: Store,
    ids: Arc<DomainIds>,
    current: Current,
    answers: Mutex<Answers>,
    /// Starts a complete reading.
    changed: Arc<Notify>,
}

/// The table's way to the directory. It is weak, because the directory holds the table.
#[derive(Debug)]
struct Lookups(Weak<Directory>);

impl Directory {
    /// Changes the answers, and with them the ids of all sessions.
    fn update(&self, change: impl FnOnce(&mut Answers)) {
        let mut answers = self.answers.lock();
        change(&mut answers);
        let (users, groups) = parse(&format!("{}\n\n{}", answers.all, answers.newer));
        self.ids.set(users, groups);
        drop(answers);
        self.tell_sessions();
    }

    fn tell_sessions(&self) {
        if let Some(server) = &*self.current.read() {
            server.accounts_changed();
        }
    }

    /// Reads all ids, and stores them in `file` if they have changed.
    async fn read_all(&self, domain: &Domain, file: &Path) -> Result<(), String> {
        let (known, covered) = {
            let answers = self.answers.lock();
            (answers.all.clone(), answers.newer.len())
        };
        let text = search(domain, WITH_ID, |text| check_not_empty(text, &known)).await?;
        self.update(|answers| {
            answers.all.clone_from(&text);
            answers.newer.drain(..covered);
        });
        if text != known {
            let (users, groups) = parse(&text);
            let (users, groups) = (users.len(), groups.len());
            tracing::info!(users, groups, "read uids and gids from the directory");
            if let Err(error) = keep(file, &text).await {
                tracing::warn!(%error, "cannot store the uids and gids of the directory: check the data directory");
            }
        }
        Ok(())
    }

    async fn look_up(&self, sids: &[Sid]) {
        let Some(domain) = super::present(&self.store) else {
            return;
        };
        let any: Vec<_> = (sids.iter().map(|sid| format!("(objectSid={sid})"))).collect();
        let filter = format!("(&{WITH_ID}(|{}))", any.concat());
        match search(&domain, &filter, |_| Ok(())).await {
            Ok(text) if has_no_id(&text) => return,
            Ok(text) => self.update(|answers| answers.newer.extend([&text, "\n\n"])),
            Err(problem) => *self.ids.problem.lock() = Some(problem),
        }
        // The complete reading stores the new ids, or retries until the directory answers.
        self.changed.notify_one();
    }
}

impl IdDirectory for Lookups {
    fn look_up(&self, sids: Vec<Sid>) -> BoxFuture<'static, ()> {
        let directory = self.0.upgrade();
        Box::pin(async move {
            if let Some(directory) = directory {
                directory.look_up(&sids).await;
            }
        })
    }
}

/// Keeps `ids` as the directory has them while `id-mapping=rfc2307` is set. What was read last is
/// there when this returns.
pub fn follow(
    store: Store,
    data_dir: &Path,
    ids: Arc<DomainIds>,
    current: Current,
) -> impl Future<Output = ()> + use<> {
    let (file, changed) = (data_dir.join(FILE), Arc::new(Notify::new()));
    let directory = Arc::new(Directory {
        store: store.clone(),
        ids: Arc::clone(&ids),
        current,
        answers: Mutex::default(),
        changed: Arc::clone(&changed),
    });
    directory.update(|answers| answers.all = kept(&file));
    ids.use_directory(Arc::new(Lookups(Arc::downgrade(&directory))));
    let waker = Arc::clone(&changed);
    store.observe(move |event| {
        if matches!(event, Event::SettingsChanged | Event::DomainChanged) {
            waker.notify_one();
        }
    });
    async move {
        loop {
            directory.tell_sessions();
            let is_on = store.with_state(|state| state.cluster_has(&ClusterOption::DirectoryIds));
            let Some(domain) = super::present(&store).filter(|_| is_on) else {
                *ids.problem.lock() = None;
                changed.notified().await;
                continue;
            };
            let answer = directory.read_all(&domain, &file).await;
            let pause = if answer.is_ok() { REFRESH } else { RETRY };
            *ids.problem.lock() = answer.err();
            _ = tokio::time::timeout(pause, changed.notified()).await;
        }
    }
}

fn has_no_id(ldif: &str) -> bool {
    let (users, groups) = parse(ldif);
    users.is_empty() && groups.is_empty()
}

/// A controller that is being restored, or that hides the attributes from the computer account,
/// answers with success and no entries.
fn check_not_empty(answer: &str, known: &str) -> Result<(), String> {
    if has_no_id(answer) || (parse(answer).0.is_empty() && !parse(known).0.is_empty()) {
        return Err("its answer has no account with a uidNumber".to_owned());
    }
    Ok(())
}

async fn keep(file: &Path, text: &str) -> io::Result<()> {
    let (file, text) = (file.to_owned(), text.to_owned());
    tokio::task::spawn_blocking(move || sealed::write(&file, &text)).await?
}

/// The last reading. A wrong id would give files to another user, so a doubtful file is not used.
fn kept(file: &Path) -> String {
    sealed::read(file).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "{FILE} is not used: the ids are read from the directory again");
        }
        String::new()
    })
}

/// The first answer of a controller that passes `check`.
async fn search(
    domain: &Domain,
    filter: &str,
    check: impl Fn(&str) -> Result<(), String>,
) -> Result<String, String> {
    let name = domain.realm.to_lowercase();
    let controllers = match &domain.controller {
        Some(only) => vec![only.clone()],
        None => adcli::controllers(&name).await?,
    };
    let mut answer = Err("DNS names no domain controller".to_owned());
    for controller in controllers {
        answer = search_at(&controller, &name, domain, filter).await;
        if let Ok(Err(because)) = answer.as_deref().map(&check) {
            answer = Err(format!("{controller}: {because}"));
        }
        if answer.is_ok() {
            break;
        }
    }
    answer
}

async fn search_at(
    controller: &str,
    name: &str,
    domain: &Domain,
    filter: &str,
) -> Result<String, String> {
    let keytab = MemoryFile::new(&domain.keytab).map_err(|error| error.to_string())?;
    let realm = &domain.realm;
    let settings = format!(
        "[libdefaults]\ndefault_realm = {realm}\ndns_canonicalize_hostname = false\n\
         [realms]\n{realm} = {{\nkdc = {controller}\n}}\n"
    );
    let settings = MemoryFile::new(settings.as_bytes()).map_err(|error| error.to_string())?;
    let mut command = Command::new("ldapsearch");
    command
        .env("KRB5_CONFIG", settings.path_for_children())
        .env("LC_ALL", "C")
        .env("KRB5CCNAME", "MEMORY:")
        .env("KRB5_CLIENT_KTNAME", keytab.path_for_children())
        .args(["-LLL", "-Q", "-N", "-Y", "GSSAPI", "-O", "minssf=56"])
        .args(["-o", "ldif-wrap=no", "-o", "nettimeout=10"])
        .args(["-E", "pr=1000/noprompt"])
        .args(["-H", &format!("ldap://{controller}")])
        .args(["-b", &format!("DC={}", name.replace('.', ",DC="))])
        .arg(filter)
        .args(["objectSid", "uidNumber", "gidNumber"]);
    let output = programs::output(&command, &[], SEARCH_MAX).await;
    let output = output.map_err(|error| match error {
        ProgramError::TimedOut(_) => format!("{controller} does not answer"),
        error if error.is_missing() => {
            "ldapsearch is not installed (Debian: apt install ldap-utils \
                                    libsasl2-modules-gssapi-mit)"
                .to_owned()
        }
        error => format!("ldapsearch {error}"),
    })?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "{controller}: {}",
            complaint.split_whitespace().collect::<Vec<_>>().join(" ")
        ));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    // Comments carry the cookies of the pages, which differ each time.
    Ok(text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| [line, "\n"])
        .collect())
}

/// The users and the groups in LDIF (RFC 2849).
fn parse(ldif: &str) -> (Ids, Ids) {
    let (mut users, mut groups) = (Ids::new(), Ids::new());
    for entry in ldif.split("\n\n") {
        let value = |name| entry.lines().find_map(|line| line.strip_prefix(name));
        let sid = value("objectSid:: ")
            .and_then(|text| Sid::from_bytes(&BASE64_STANDARD.decode(text).ok()?));
        // A user's gidNumber is not used: the primary group of Windows counts.
        let (table, id) = match value("uidNumber: ") {
            Some(uid) => (&mut users, Some(uid)),
            None => (&mut groups, value("gidNumber: ")),
        };
        let id = id
            .and_then(|id| id.parse().ok())
            .filter(|id| (ID_FIRST..u32::MAX).contains(id));
        table.extend(sid.map(|(sid, _)| sid).zip(id));
    }
    (users, groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sid(rid: u32) -> Sid {
        Sid::new(5, &[21, 1, 2, 3, rid])
    }

    fn entry(rid: u32, rest: &str) -> String {
        let sid = BASE64_STANDARD.encode(sid(rid).to_bytes());
        format!("dn: CN=x\nobjectSid:: {sid}\n{rest}\n\n")
    }

    #[test]
    fn an_answer_without_users_does_not_replace_the_table() {
        let group = entry(513, "gidNumber: 5000");
        let both = entry(1104, "uidNumber: 5001") + &group;
        for (answer, known) in [("", ""), ("", &*both), (&*group, &*both)] {
            assert!(check_not_empty(answer, known).is_err(), "{answer:?}");
        }
        for (answer, known) in [(&*both, ""), (&*both, &*both), (&*group, &*group)] {
            assert_eq!(check_not_empty(answer, known), Ok(()));
        }
    }

    #[test]
    fn users_and_groups_get_their_ids_and_nobody_becomes_root() {
        let ldif = [
            (1104, "uidNumber: 5001\ngidNumber: 7"),
            (513, "gidNumber: 5000"),
            (500, "uidNumber: 0"),
            (9, "uidNumber: -1"),
        ];
        let ldif = ldif.map(|(rid, rest)| entry(rid, rest)).concat();
        assert_eq!(
            parse(&ldif),
            ([(sid(1104), 5001)].into(), [(sid(513), 5000)].into())
        );
    }
}
