//! Makes the shares that a recording uses, and the files that it finds without having made them.

use std::collections::{BTreeMap, BTreeSet};

use smb_proto::frame::Element;
use smb_proto::info::FileRenameInformation;
use smb_proto::message::create::{CreateRequest, CreateResponse};
use smb_proto::message::set_info::SetInfoRequest;
use smb_proto::message::tree_connect::{
    ShareCapabilities, ShareType, TreeConnectRequest, TreeConnectResponse,
};
use smb_proto::{Command, HEADER_SIZE, HeaderFlags};
use smb_types::{CreateAction, CreateOptions, FileAttributes, NtStatus};

use super::capture::Event;
use crate::client::{OpenPlan, Session, Tree, Try};
use crate::cluster::Cluster;

/// The share for a tree connect from before the recording.
pub(super) const EARLIER_SHARE: &str = "earlier";
const FILE_END_OF_FILE_INFORMATION: u8 = 20;

/// The share of each recorded session and tree id.
pub(super) type Shares = BTreeMap<(u64, u32), String>;

/// What the requests tell of one share.
#[derive(Default)]
struct Share {
    capabilities: Option<ShareCapabilities>,
    /// The folded paths whose state at the start is settled, and whether the recording makes them.
    seen: BTreeMap<String, bool>,
    /// What was there at the start, parents first: the size of a file, None for a directory.
    existing: Vec<(String, Option<u64>)>,
}

/// A CREATE, with its path relative to the share.
pub(super) fn create_request(element: &Element) -> Option<CreateRequest> {
    let mut request = CreateRequest::decode(&element.bytes)
        .ok()
        .filter(|_| element.header.command == Command::Create)?;
    if element.header.flags.contains(HeaderFlags::DFS_OPERATIONS) {
        let below = request.name.trim_start_matches('\\').splitn(3, '\\').nth(2);
        request.name = below.unwrap_or_default().to_owned();
    }
    Some(request)
}

impl Share {
    /// `found`: the path exists, with this size.
    fn note(&mut self, path: &str, found: Option<Option<u64>>) {
        let parents = path
            .match_indices('\\')
            .map(|(at, _)| (&path[..at], Some(None)));
        for (path, found) in parents
            .chain([(path, found)])
            .filter(|(path, _)| !path.is_empty())
        {
            let is_made = self.seen.entry(path.to_uppercase()).or_insert_with(|| {
                self.existing
                    .extend(found.map(|size| (path.to_owned(), size)));
                found.is_none()
            });
            if *is_made {
                return;
            }
        }
    }

    fn learn(&mut self, request: &Element, response: &Element) -> Option<()> {
        let status = response.header.status();
        if request.header.command == Command::SetInfo && status == NtStatus::SUCCESS {
            // MS-FSCC 2.4: the file information classes that give a name.
            let [_, _, 1, 10 | 11 | 65, ..] = request.bytes[HEADER_SIZE..] else {
                return None;
            };
            let info = SetInfoRequest::decode(&request.bytes).ok()?;
            let name = FileRenameInformation::decode(&info.buffer).ok()?.file_name;
            self.note(name.trim_start_matches('\\'), None);
        }
        let create = create_request(request)?;
        let wants_file = !create
            .create_options
            .contains(CreateOptions::DIRECTORY_FILE);
        let found = match status {
            NtStatus::SUCCESS => {
                let opened = CreateResponse::decode(&response.bytes).ok()?;
                let is_file = !opened.file_attributes.contains(FileAttributes::DIRECTORY)
                    || create.name.contains(':');
                (opened.create_action != CreateAction::Created)
                    .then_some(is_file.then_some(opened.end_of_file))
            }
            NtStatus::OBJECT_NAME_NOT_FOUND => None,
            NtStatus::OBJECT_NAME_COLLISION => Some(wants_file.then_some(0)),
            NtStatus::FILE_IS_A_DIRECTORY => Some(None),
            NtStatus::NOT_A_DIRECTORY => Some(Some(0)),
            _ => return None,
        };
        self.note(&create.name, found);
        Some(())
    }
}

fn share_name(request: &TreeConnectRequest, response: &TreeConnectResponse) -> String {
    match response.share_type {
        ShareType::Disk => request.share_name().to_lowercase(),
        ShareType::Pipe | ShareType::Print => "ipc$".to_owned(),
    }
}

/// The persistent id that a CREATE has got.
fn persistent_id(response: &Element) -> Option<u64> {
    let is_open =
        response.header.command == Command::Create && response.header.status() == NtStatus::SUCCESS;
    let opened = CreateResponse::decode(&response.bytes)
        .ok()
        .filter(|_| is_open)?;
    Some(opened.file_id.persistent)
}

/// A tree connect from before the recording has the share in which its handles are reclaimed.
fn survey(events: &[Event], mut trees: Shares) -> (Shares, BTreeMap<String, Share>) {
    let (mut opened_in, mut shares) = (BTreeMap::new(), BTreeMap::<String, Share>::new());
    let (mut requests, mut pipes) = (BTreeMap::new(), BTreeSet::new());
    for event in events {
        let mut tree = (0, 0);
        for element in event.elements() {
            let (header, key) = (&element.header, (event.ends, element.header.message_id));
            if !header.is_related() {
                tree = (header.session_id, header.tree_id());
            }
            if header.command == Command::Ioctl
                && super::answer::pdu(&element.header, &element.bytes).is_some()
            {
                pipes.insert(tree);
            }
            if !matches!(
                header.command,
                Command::TreeConnect | Command::Create | Command::SetInfo
            ) {
                continue;
            }
            if !header.is_response() {
                requests.insert(key, (tree, element));
            } else if header.status() != NtStatus::PENDING
                && let Some((asked, request)) = requests.remove(&key)
            {
                if let Some(first) =
                    persistent_id(&element).and_then(|id| opened_in.insert(id, asked))
                    && super::answer::describe(&request).0 == "Reconnect"
                    && let Some(name) = trees.get(&asked).cloned()
                {
                    trees.entry(first).or_insert(name);
                }
                if header.command != Command::TreeConnect {
                    let name = trees.get(&asked).map_or(EARLIER_SHARE, String::as_str);
                    shares
                        .entry(name.to_owned())
                        .or_default()
                        .learn(&request, &element);
                } else if let Ok(request) = TreeConnectRequest::decode(&request.bytes)
                    && let Ok(response) = TreeConnectResponse::decode(&element.bytes)
                {
                    let name = share_name(&request, &response);
                    shares.entry(name.clone()).or_default().capabilities =
                        Some(response.capabilities);
                    trees.insert(tree, name);
                }
            }
        }
    }
    for tree in pipes {
        trees.entry(tree).or_insert_with(|| "ipc$".to_owned());
    }
    shares.remove("ipc$");
    shares.entry(EARLIER_SHARE.to_owned()).or_default();
    (trees, shares)
}

/// The files are made over SMB, so no recorded name reaches this machine's file system unchecked.
pub(super) async fn prepare(
    cluster: &Cluster,
    events: &[Event],
    options: &[String],
) -> anyhow::Result<Shares> {
    let (trees, shares) = survey(events, survey(events, Shares::new()).0);
    let (session, _) = Session::connect(cluster.nodes[0].smb, &cluster.identity(), 0).await?;
    for (number, (name, share)) in shares.iter().enumerate() {
        let is_plain = !name.starts_with('-') && !name.contains(['=', ',', '/']);
        anyhow::ensure!(is_plain, "the share name {name:?} cannot be used");
        let root = cluster.directory().join(format!("shares/replay-{number}"));
        std::fs::create_dir(&root)?;
        let has = |flag| share.capabilities.map(|it| it.contains(flag));
        let is_ca = has(ShareCapabilities::CONTINUOUS_AVAILABILITY) != Some(false);
        let mut set = vec!["share", "set", name, "provisioning=thin"];
        set.extend(is_ca.then_some("ca=on"));
        set.extend((has(ShareCapabilities::SCALEOUT) == Some(true)).then_some("scaleout=on"));
        set.extend(options.iter().map(String::as_str));
        // The cluster may have a share of this name already.
        cluster.command(0, &["share", "remove", name]).await?;
        for words in [
            &["share", "add", &format!("{name}={}", root.display())],
            &set[..],
        ] {
            let (code, said) = cluster.command(0, words).await?;
            anyhow::ensure!(code == Some(0), "holdfast {}: {said}", words.join(" "));
        }
        let tree = Tree::connect(&session, &cluster.net_name, name).await?;
        for (path, size) in &share.existing {
            let mut plan = OpenPlan::read_write(path);
            plan.options = size.map_or(CreateOptions::DIRECTORY_FILE, |_| plan.options);
            // What cannot be made shows as a difference later.
            let Ok(made) = tree.create(&plan.request(), Try::default()).await else {
                continue;
            };
            if let Some(size) = size {
                let end = SetInfoRequest::file(
                    FILE_END_OF_FILE_INFORMATION,
                    made.file_id,
                    size.to_le_bytes().to_vec(),
                );
                _ = tree.set_info(&end, Try::default()).await;
            }
            tree.close(made.file_id, Try::default()).await?;
        }
    }
    session.log_off().await?;
    Ok(trees)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_recording_does_not_make_exists_before() {
        let mut share = Share::default();
        share.note(r"vm\new", None);
        share.note(r"VM\NEW\inside", Some(Some(1)));
        share.note(r"vm\disk", Some(Some(7)));
        share.note(r"vm\disk", Some(Some(9)));
        assert_eq!(
            share.existing,
            [("vm".to_owned(), None), (r"vm\disk".to_owned(), Some(7))]
        );
    }
}
