//! The files of one node in a support bundle. None of them comes from the cluster database, which
//! holds the password hashes and keys.

use std::{collections::BTreeMap, process::Command, sync::Arc, time::Duration};

use admin_api::events::RecentEvent;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_base::{
    config::Config,
    peers::{PAGE_BYTES, PagedCall, PeerCall},
    process::logging,
    programs,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The text of each file, by its name.
pub type Files = BTreeMap<String, String>;

const JOURNAL_WAIT: Duration = Duration::from_secs(10);
const JOURNAL_BYTES_MAX: usize = 4 << 20;

/// The files that another node is fetching, as JSON, with the number of its request.
static FETCHED: Mutex<Option<(u32, Arc<[u8]>)>> = Mutex::new(None);

/// Asks for the next page of a node's files.
#[derive(Debug, Serialize, Deserialize)]
pub struct FilesPage {
    /// A random number, the same for all pages.
    pub id: u32,
    /// The bytes that the caller has already.
    pub offset: usize,
}

impl FilesPage {
    /// The page in Base64, which is empty at the end. None: another request has come between.
    pub async fn answer(
        &self,
        config: &Config,
        events: impl FnOnce() -> Vec<RecentEvent>,
    ) -> Option<String> {
        if self.offset == 0 {
            let mut files = of_machine(Some(config)).await;
            let events = serde_json::to_string_pretty(&events()).ok()?;
            files.insert("events.json".to_owned(), events);
            files.insert("log.txt".to_owned(), logging::recent());
            super::redact::redact(&mut files);
            *FETCHED.lock() = Some((self.id, serde_json::to_vec(&files).ok()?.into()));
        }
        let mut fetched = FETCHED.lock();
        let (_, all) = fetched.clone().filter(|(id, _)| *id == self.id)?;
        let rest = all.get(self.offset..)?;
        fetched.take_if(|_| rest.is_empty());
        Some(STANDARD.encode(&rest[..rest.len().min(PAGE_BYTES)]))
    }
}

/// The files that need no running node.
pub async fn of_machine(config: Option<&Config>) -> Files {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let (own, kernel) = (env!("CARGO_PKG_VERSION"), read("/proc/version"));
    let versions = format!("holdfast {own}\n{kernel}{}", read("/etc/os-release"));
    let config = config.and_then(|config| toml::to_string_pretty(config).ok());
    let files = [
        ("versions.txt", Some(versions)),
        ("holdfast.toml", config),
        ("journal.txt", Some(journal().await)),
    ];
    (files.into_iter())
        .filter_map(|(name, text)| Some((name.to_owned(), text?)))
        .collect()
}

/// The service's journal, which also has the messages of earlier processes.
async fn journal() -> String {
    let mut command = Command::new("journalctl");
    command.args([
        "--unit=holdfast",
        "--lines=10000",
        "--output=short-iso-precise",
        "--no-pager",
    ]);
    match programs::output(&command, &[], JOURNAL_WAIT).await {
        Ok(output) => {
            let all = [output.stdout, output.stderr].concat();
            String::from_utf8_lossy(&all[all.len().saturating_sub(JOURNAL_BYTES_MAX)..])
                .into_owned()
        }
        Err(error) => format!("journalctl {error}\n"),
    }
}

impl PeerCall for FilesPage {
    const NAME: &str = "support_files";
    type Reply = Option<String>;
}

impl PagedCall for FilesPage {
    type Item = u8;

    fn follow(&self, page: Self::Reply, items: &mut Vec<u8>) -> Result<Option<Self>, &'static str> {
        let page = page.ok_or("another support bundle is being collected; try again")?;
        STANDARD
            .decode_vec(&page, items)
            .or(Err("it is not Base64"))?;
        Ok((!page.is_empty()).then_some(Self {
            id: self.id,
            offset: items.len(),
        }))
    }
}
