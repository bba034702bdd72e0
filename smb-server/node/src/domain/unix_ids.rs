//! The uids and gids that the directory has for the domain's accounts (RFC 2307).
//!
//! Each node reads them with `ldapsearch`, as the cluster's computer account, and keeps the last
//! answer in its data directory: it needs no controller to start.

use std::{collections::BTreeMap, io, path::Path, process::Stdio, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use kerberos::MemoryFile;
use persistence::Store;
use persistence_model::{ClusterOption, Domain, Event};
use smb_server::access::DomainIds;
use smb_types::Sid;
use tokio::{process::Command, sync::Notify};

use super::adcli;
use crate::service::smb_service::Current;

const FILE: &str = "domain-ids.ldif";
const REFRESH: Duration = Duration::from_secs(900);
const RETRY: Duration = Duration::from_secs(30);
const SEARCH_MAX: Duration = Duration::from_secs(120);
/// Lower ids belong to the system: no administrator of the directory gives them out.
const ID_FIRST: u32 = 1000;

type Ids = BTreeMap<Sid, u32>;

/// Keeps `ids` as the directory has them while `id-mapping=rfc2307` is set. What was read last is
/// there when this returns.
pub(crate) fn follow(
    store: Store,
    data_dir: &Path,
    ids: Arc<DomainIds>,
    current: Current,
) -> impl Future<Output = ()> + use<> {
    let (file, changed) = (data_dir.join(FILE), Arc::new(Notify::new()));
    let mut known = std::fs::read_to_string(&file).unwrap_or_default();
    let (users, groups) = parse(&known);
    ids.set(users, groups);
    let waker = Arc::clone(&changed);
    store.observe(move |event| {
        if matches!(event, Event::SettingsChanged | Event::DomainChanged) {
            waker.notify_one();
        }
    });
    async move {
        let tell_sessions = || {
            current
                .read()
                .iter()
                .for_each(|server| server.accounts_changed())
        };
        loop {
            tell_sessions();
            let is_on = store.with_state(|state| state.cluster_has(&ClusterOption::DirectoryIds));
            let Some(domain) = super::present(&store).filter(|_| is_on) else {
                *ids.problem.lock() = None;
                changed.notified().await;
                continue;
            };
            let answer = search(&domain).await;
            if let Some(text) = answer.as_ref().ok().filter(|text| **text != known) {
                let (users, groups) = parse(text);
                tracing::info!(
                    users = users.len(),
                    groups = groups.len(),
                    "read uids and gids from the directory"
                );
                ids.set(users, groups);
                tell_sessions();
                known.clone_from(text);
                if let Err(error) = keep(&file, text).await {
                    tracing::warn!(%error, "cannot store the uids and gids of the directory: check the data directory");
                }
            }
            let pause = if answer.is_ok() { REFRESH } else { RETRY };
            *ids.problem.lock() = answer.err();
            _ = tokio::time::timeout(pause, changed.notified()).await;
        }
    }
}

async fn keep(file: &Path, text: &str) -> io::Result<()> {
    let new = file.with_extension("new");
    tokio::fs::write(&new, text).await?;
    tokio::fs::File::open(&new).await?.sync_all().await?;
    tokio::fs::rename(new, file).await
}

/// The answer of the first controller that gives one.
async fn search(domain: &Domain) -> Result<String, String> {
    let name = domain.realm.to_lowercase();
    let controllers = match &domain.controller {
        Some(only) => vec![only.clone()],
        None => adcli::controllers(&name).await?,
    };
    let mut answer = Err("DNS names no domain controller".to_owned());
    for controller in controllers {
        answer = search_at(&controller, &name, domain).await;
        if answer.is_ok() {
            break;
        }
    }
    answer
}

async fn search_at(controller: &str, name: &str, domain: &Domain) -> Result<String, String> {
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
        .arg("(|(uidNumber=*)(&(objectClass=group)(gidNumber=*)))")
        .args(["objectSid", "uidNumber", "gidNumber"])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(SEARCH_MAX, command.output()).await;
    let output = output.map_err(|_| format!("{controller} does not answer"))?;
    let output = output.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => "ldapsearch is not installed (Debian: apt install ldap-utils \
                                    libsasl2-modules-gssapi-mit)"
            .to_owned(),
        _ => format!("cannot run ldapsearch: {error}"),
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

    #[test]
    fn users_and_groups_get_their_ids_and_nobody_becomes_root() {
        let sid = |rid| Sid::new(5, &[21, 1, 2, 3, rid]);
        let entry = |rid, rest| {
            format!(
                "dn: CN=x\nobjectSid:: {}\n{rest}\n\n",
                BASE64_STANDARD.encode(sid(rid).to_bytes())
            )
        };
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
