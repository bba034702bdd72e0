//! What people do with many small files, beside smbd: copying them in and out, looking at them,
//! listing and deleting them. One client with one connection, as Explorer and `cp` work.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::json;
use smb_proto::Command;
use smb_proto::info::{DirectoryClass, FileClass, FileRenameInformation, RenameFlags};
use smb_proto::message::close::CloseRequest;
use smb_proto::message::query_info::{InfoType, QueryInfoRequest};
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, ShareAccess};

use super::beside::Servers;
use super::opens::tree;
use super::printer::{Printer, median, ratio};
use super::turns::in_turn;
use super::{BenchOptions, Section, Target};
use crate::client::{OpenPlan, Tree, Try};

/// Bytes of a file.
const FILE_BYTES: usize = 4 << 10;
/// Files that one server gets before the next one has its turn.
const FILES_OF_TURN: usize = 100;
/// FileAllInformation: what a client asks for when it looks at a file.
const ALL_INFORMATION: u8 = 18;

/// What is done with every file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// Made or overwritten with new data.
    CopyIn,
    /// Its information, in one message.
    Look,
    /// Read whole.
    CopyOut,
    /// Removed.
    Delete,
    /// As git clones a loose object: written under a temporary name, renamed, read, and checked out
    /// as a second file.
    Clone,
}

impl What {
    /// In this order: each finds what the one before has left.
    const EVERY: [Self; 5] = [
        Self::CopyIn,
        Self::Look,
        Self::CopyOut,
        Self::Delete,
        Self::Clone,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::CopyIn => "copy in",
            Self::Look => "look at",
            Self::CopyOut => "copy out",
            Self::Delete => "delete",
            Self::Clone => "as git clone",
        }
    }
}

/// Measures and prints.
pub(super) async fn files(options: &BenchOptions) -> anyhow::Result<()> {
    let (printer, scale) = (options.printer, &options.scale);
    printer.section(
        Section::Files,
        &["Files of 4 KiB per second, one after the other on one connection, signed; entries per second of listings; medians",
          "of rounds in turns with smbd. In brackets: ours to smbd's."],
    );
    let mut servers = Servers::start(Section::Files, options).await?;
    servers.add_continuously_available();
    let mut rates = vec![vec![Vec::new(); servers.targets.len()]; What::EVERY.len()];
    for round in 0..scale.rounds {
        let (dir, mut trees) = (format!("round-{round}"), Vec::new());
        for (target, _) in &servers.targets {
            let tree = tree(target).await?;
            make_directory(&tree, &dir).await?;
            trees.push(tree);
        }
        for (row, what) in What::EVERY.into_iter().enumerate() {
            let costs = with_all(&trees, what, &dir, scale.small_files).await?;
            for (place, took) in costs.into_iter().enumerate() {
                rates[row][place].push(f64::from(scale.small_files) / took.as_secs_f64());
            }
        }
        for tree in trees {
            tree.session.log_off().await?;
        }
    }
    for (what, rates) in What::EVERY.iter().zip(&rates) {
        let name = format!("{} {}", what.name(), scale.small_files);
        print(printer, &servers.targets, &name, rates);
    }
    for entries in scale.listings {
        let mut rates = vec![Vec::new(); servers.targets.len()];
        for (_, share) in &servers.targets {
            fill(&share.join(format!("list-{entries}")), *entries)?;
        }
        for round in 0..scale.rounds {
            for place in in_turn(rates.len(), round) {
                rates[place].push(list(&servers.targets[place].0, *entries).await?);
            }
        }
        print(
            printer,
            &servers.targets,
            &format!("list {entries}"),
            &rates,
        );
    }
    servers.stop().await
}

/// Does the same with each file at each server; gives the time of each.
async fn with_all(
    trees: &[Tree],
    what: What,
    dir: &str,
    files: u32,
) -> anyhow::Result<Vec<Duration>> {
    let mut took = vec![Duration::ZERO; trees.len()];
    for (turn, first) in (0..files).step_by(FILES_OF_TURN).enumerate() {
        for place in in_turn(trees.len(), turn) {
            let began = Instant::now();
            for number in (first..files).take(FILES_OF_TURN) {
                work(&trees[place], what, &format!("{dir}\\file-{number}.txt")).await?;
            }
            took[place] += began.elapsed();
        }
    }
    Ok(took)
}

fn print(printer: Printer, targets: &[(Target, PathBuf)], name: &str, rates: &[Vec<f64>]) {
    let medians: Vec<f64> = rates.iter().map(|rounds| median(rounds)).collect();
    let ours = medians.first().copied().unwrap_or_default();
    let mut text = format!("{name:<18}");
    for (place, ((target, _), rate)) in targets.iter().zip(&medians).enumerate() {
        text += &format!("   {} {rate:.0}", target.name);
        if place > 0 {
            text += &format!(" ({})", ratio(ours, *rate));
        }
    }
    let named: serde_json::Map<_, _> = (targets.iter().zip(&medians))
        .map(|((target, _), rate)| (target.name.clone(), json!(rate)))
        .collect();
    printer.row(
        Section::Files,
        &text,
        json!({"what": name, "per_second": named}),
    );
}

fn per_second(count: u32, began: Instant) -> f64 {
    f64::from(count) / began.elapsed().as_secs_f64()
}

/// Puts files into a directory without the server.
pub(super) fn fill(directory: &Path, entries: u32) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    for number in 0..entries {
        std::fs::File::create(directory.join(format!("a file of some length {number:06}.docx")))?;
    }
    Ok(())
}

pub(super) async fn make_directory(tree: &Tree, path: &str) -> anyhow::Result<()> {
    let plan = OpenPlan {
        options: CreateOptions::DIRECTORY_FILE,
        ..OpenPlan::read_write(path)
    };
    let made = tree.create(&plan.request(), Try::default()).await?;
    tree.close(made.file_id, Try::default()).await?;
    Ok(())
}

pub(super) fn plan(path: &str, access: AccessMask, disposition: CreateDisposition) -> OpenPlan {
    OpenPlan {
        desired_access: access | AccessMask::READ_ATTRIBUTES | AccessMask::SYNCHRONIZE,
        share_access: ShareAccess::ALL,
        disposition,
        ..OpenPlan::read_write(path)
    }
}

pub(super) async fn work(tree: &Tree, what: What, path: &str) -> anyhow::Result<()> {
    let again = Try::default();
    match what {
        What::CopyIn => {
            let plan = plan(path, AccessMask::WRITE_DATA, CreateDisposition::OverwriteIf);
            let file = tree.create(&plan.request(), again).await?.file_id;
            let data = Bytes::from(vec![7; FILE_BYTES]);
            tree.write(file, 0, data, again).await?;
            tree.close(file, again).await?;
        }
        What::Clone => {
            let (temporary, object) = (format!("{path}.tmp"), format!("{path}.object"));
            Box::pin(work(tree, What::CopyIn, &temporary)).await?;
            rename(tree, &temporary, &object).await?;
            Box::pin(work(tree, What::CopyOut, &object)).await?;
            Box::pin(work(tree, What::CopyIn, path)).await?;
            query_all(tree, path).await?;
        }
        What::Look => query_all(tree, path).await?,
        What::CopyOut => {
            let plan = plan(path, AccessMask::READ_DATA, CreateDisposition::Open);
            let file = tree.create(&plan.request(), again).await?.file_id;
            let data = tree
                .read(file, 0, u32::try_from(FILE_BYTES)?, again)
                .await?;
            anyhow::ensure!(data.len() == FILE_BYTES, "{path} has {} bytes", data.len());
            tree.close(file, again).await?;
        }
        What::Delete => {
            let plan = OpenPlan::deleting(path);
            let file = tree.create(&plan.request(), again).await?.file_id;
            tree.close(file, again).await?;
        }
    }
    Ok(())
}

/// CREATE, SET_INFO and CLOSE, as Explorer and `mv` rename a file. A missing one is made.
pub(super) async fn rename(tree: &Tree, from: &str, to: &str) -> anyhow::Result<()> {
    let plan = plan(from, AccessMask::DELETE, CreateDisposition::OpenIf);
    let file = tree.create(&plan.request(), Try::default()).await?.file_id;
    let mut data = Vec::new();
    FileRenameInformation {
        flags: RenameFlags::REPLACE_IF_EXISTS,
        file_name: to.to_owned(),
    }
    .encode(&mut data);
    let request = SetInfoRequest::file(FileClass::Rename.to_wire(), file, data);
    tree.set_info(&request, Try::default()).await?;
    tree.close(file, Try::default()).await?;
    Ok(())
}

/// CREATE, QUERY_INFO and CLOSE in one message, as clients look at a file.
pub(super) async fn query_all(tree: &Tree, path: &str) -> anyhow::Result<()> {
    /// The file that the element before has opened.
    const THAT: FileId = FileId {
        persistent: u64::MAX,
        volatile: u64::MAX,
    };
    let plan = plan(path, AccessMask::READ_ATTRIBUTES, CreateDisposition::Open);
    let (mut create, mut query, mut close) = (Vec::new(), Vec::new(), Vec::new());
    plan.request().encode(&mut create);
    QueryInfoRequest::new(InfoType::File, ALL_INFORMATION, 4096, THAT).encode(&mut query);
    CloseRequest {
        flags: 0,
        file_id: THAT,
    }
    .encode(&mut close);
    let elements = vec![
        (Command::Create, create),
        (Command::QueryInfo, query),
        (Command::Close, close),
    ];
    let connection = &tree.session.connection;
    for reply in connection.call_compound(tree.tree_id, elements).await? {
        reply.succeeded("an element of a compound")?;
    }
    Ok(())
}

/// Lists a directory as Explorer does, for about as long each time; gives entries per second.
async fn list(target: &Target, entries: u32) -> anyhow::Result<f64> {
    let tree = tree(target).await?;
    let plan = OpenPlan {
        options: CreateOptions::DIRECTORY_FILE,
        ..plan(
            &format!("list-{entries}"),
            AccessMask::READ_DATA,
            CreateDisposition::Open,
        )
    };
    let times = (100_000 / entries).clamp(1, 500);
    let began = Instant::now();
    for _ in 0..times {
        let directory = tree.create(&plan.request(), Try::default()).await?.file_id;
        let found = tree
            .list(directory, DirectoryClass::IdBothDirectory, "*")
            .await?;
        anyhow::ensure!(
            found.len() >= usize::try_from(entries)?,
            "a listing has {} of {entries} entries",
            found.len()
        );
        tree.close(directory, Try::default()).await?;
    }
    let rate = per_second(entries * times, began);
    tree.session.log_off().await?;
    Ok(rate)
}
