//! The table of what a client does through SMB, and of the shares on which it does that.

use futures::future::LocalBoxFuture;

use super::scene::Scene;
use super::{data, metadata, names, sharing, witness};

/// A share with some features.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub(super) name: &'static str,
    pub(super) options: &'static [&'static str],
    /// The same in smb.conf, with `ROOT` for its directory. None: Samba lacks the feature, or needs
    /// another service for it.
    pub(super) in_samba: Option<&'static str>,
}

const fn share(
    name: &'static str,
    options: &'static [&'static str],
    in_samba: Option<&'static str>,
) -> Share {
    Share {
        name,
        options,
        in_samba,
    }
}

pub(super) const OFFICE: Share = share("office", &[], Some(""));
const CA: Share = share("servers", &["ca=on"], None);
const BIN: Share = share(
    "bin",
    &["recycle=on"],
    Some("vfs objects = recycle acl_xattr streams_xattr\n recycle:keeptree = yes"),
);
const FILTERED: Share = share(
    "filtered",
    &[
        "access-based-enumeration=on",
        "veto-files=*.exe",
        "hide-files=*.ini",
    ],
    Some("hide unreadable = yes\n veto files = /*.exe/\n hide files = /*.ini/"),
);
const AUDITED: Share = share("audited", &["audit=all"], None);
const LIMITED: Share = share("limited", &["max-bandwidth=100G", "max-iops=1000000"], None);
const LOCAL: Share = share("local", &["shared-use=on"], Some("kernel oplocks = yes"));
const MAC: Share = share(
    "mac",
    &["apple=on"],
    Some("vfs objects = acl_xattr fruit streams_xattr"),
);
const VERSIONS: Share = share(
    "versions",
    &[],
    Some(
        "vfs objects = shadow_copy2 acl_xattr streams_xattr\n shadow:snapdir = snapshots\n shadow:mountpoint = ROOT",
    ),
);
const DFS: Share = share("dfs", &["dfs-root=on"], Some("msdfs root = yes"));
const HOMES: Share = share("own", &["home-folders=on"], None);
const TOKENS: Share = share("tokens", &[], None);
const POSIX: Share = share("unix", &["posix=on"], Some("smb3 unix extensions = yes"));

pub(super) const SHARES: [Share; 13] = [
    OFFICE, CA, BIN, FILTERED, AUDITED, LIMITED, LOCAL, MAC, VERSIONS, DFS, HOMES, TOKENS, POSIX,
];

/// What the size of a row is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    /// That of the job. The unit is one part of it.
    Job,
    /// That of something beside the job. The unit is the job.
    Beside,
}

type Action = for<'a> fn(&'a mut Scene<'_>) -> LocalBoxFuture<'a, anyhow::Result<()>>;

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) share: Share,
    pub(super) size: Size,
    pub(super) usual: u32,
    /// What the size counts.
    pub(super) of: &'static str,
    pub(super) prepare: Action,
    /// The job. It leaves the scene as it has found it.
    pub(super) step: Action,
}

macro_rules! rows {
    ($($name:literal, $share:ident, $size:ident $usual:literal $of:literal, $prepare:path, $step:path;)+) => {
        &[$(Row {
            name: $name,
            share: $share,
            size: Size::$size,
            usual: $usual,
            of: $of,
            prepare: |scene| Box::pin($prepare(scene)),
            step: |scene| Box::pin($step(scene)),
        }),+]
    };
}

pub(super) const ROWS: &[Row] = rows! {
    "new file, deleted", OFFICE, Beside 200 "names", names::fill, names::write_and_delete;
    "open and read", OFFICE, Beside 200 "names", names::fill, names::read;
    "Office save", OFFICE, Beside 200 "names", names::fill_with_document, names::save;
    "properties", OFFICE, Beside 200 "names", names::fill, names::properties;
    "missing name", OFFICE, Beside 200 "names", names::fill, names::miss;
    "name in another case", OFFICE, Beside 200 "names", names::fill, names::other_case;
    "short name", OFFICE, Beside 200 "names", names::fill, names::miss_short_name;
    "search for a prefix", OFFICE, Beside 200 "names", names::fill, names::search;
    "listing", OFFICE, Job 200 "names", names::fill, names::list;
    "new folder, deleted", OFFICE, Beside 200 "names", names::fill, names::folder;
    "move between folders", OFFICE, Beside 200 "names", names::fill_with_document, names::move_out_and_back;
    "hard link", OFFICE, Beside 200 "names", names::fill_with_document, names::link;
    "folder renamed", OFFICE, Beside 200 "names", names::fill, names::rename_folder;
    "deep path", OFFICE, Job 1 "folders", names::nest, names::read_nested;
    "upload", OFFICE, Job 64 "KiB", data::nothing, data::upload;
    "download", OFFICE, Job 64 "KiB", data::upload, data::download;
    "server-side copy", OFFICE, Job 64 "KiB", data::upload, data::copy;
    "hole punched", OFFICE, Job 64 "KiB", data::sparse, data::punch;
    "allocated ranges", OFFICE, Job 10 "ranges", data::scatter, data::ranges;
    "stream", OFFICE, Job 30 "bytes", metadata::hold_file, metadata::stream;
    "streams listed", OFFICE, Job 1 "streams", metadata::add_streams, metadata::list_streams;
    "extended attributes", OFFICE, Job 1 "attributes", metadata::hold_file, metadata::attributes;
    "ACL read", OFFICE, Job 1 "entries", metadata::hold_file_with_acl, metadata::read_acl;
    "ACL changed", OFFICE, Job 1 "entries", metadata::hold_file, metadata::change_acl;
    "times and attributes set", OFFICE, Beside 200 "names", names::fill_with_document, metadata::set_times;
    "reparse point", OFFICE, Beside 200 "names", names::fill_with_document, metadata::reparse_point;
    "free space", OFFICE, Beside 200 "names", names::fill, metadata::free_space;
    "lock and unlock", OFFICE, Beside 30 "locks", sharing::hold_locks, sharing::lock;
    "lock, file at two nodes", OFFICE, Beside 30 "locks", sharing::hold_locks_elsewhere, sharing::lock;
    "open of a shared file", OFFICE, Beside 10 "handles", sharing::hold_same_file, sharing::open_shared;
    "open beside other files", OFFICE, Beside 50 "handles", sharing::hold_other_files, sharing::open_own;
    "lease break", OFFICE, Job 1 "leases", sharing::prepare_breaks, sharing::break_leases;
    "change notification", OFFICE, Job 1 "watchers", sharing::watch, sharing::notify;
    "logon", OFFICE, Beside 2 "sessions", sharing::hold_sessions, sharing::log_on;
    "durable handle reclaimed", OFFICE, Job 2 "handles", data::nothing, sharing::reclaim;
    "ca: persistent open", CA, Beside 50 "handles", sharing::hold_other_files, sharing::open_own;
    "ca: Office save", CA, Beside 200 "names", names::fill_with_document, names::save;
    "ca: lock and unlock", CA, Beside 30 "locks", sharing::hold_locks, sharing::lock;
    "ca: upload", CA, Job 64 "KiB", data::nothing, data::upload;
    "recycle bin", BIN, Beside 200 "names", names::fill, names::write_and_delete;
    "filtered listing", FILTERED, Job 200 "names", names::fill, names::list;
    "audited read", AUDITED, Beside 200 "names", names::fill, names::read;
    "download within limits", LIMITED, Job 64 "KiB", data::upload, data::download;
    "shared-use: new file", LOCAL, Beside 200 "names", names::fill, names::write_and_delete;
    "Mac listing", MAC, Job 200 "names", names::fill_as_mac, names::list;
    "previous versions", VERSIONS, Job 1 "snapshots", metadata::add_snapshots, metadata::versions;
    "DFS referral", DFS, Beside 1 "links", metadata::add_links, metadata::referral;
    "home folder logon", HOMES, Beside 200 "homes", sharing::add_homes, sharing::log_on;
    "ODX copy", TOKENS, Job 64 "KiB", data::upload, data::copy_by_token;
    "POSIX: new file, deleted", POSIX, Beside 200 "names", names::fill, names::as_unix;
    "witness registration", CA, Beside 2 "clients", witness::add_clients, witness::come_and_go;
    "witness: client moved", CA, Beside 2 "clients", witness::add_clients, witness::move_client;
};
