//! The jobs of an office, with ordinary handles. Small files have 4 KiB, and lie three folders deep.

use std::cell::Cell;
use std::path::Path;
use std::time::Instant;

use futures::future::try_join_all;
use smb_proto::info::DirectoryClass;
use smb_types::{AccessMask, CreateDisposition, CreateOptions};

use super::disks::{IMAGE_MIB, MIB, hex_name, make_image};
use super::{Measured, Meter, repeat};
use crate::bench::files::{What, fill, make_directory, plan, work};
use crate::bench::{Target, opens::tree, smbd::make_public};
use crate::client::{OpenPlan, Tree, Try};

pub(super) const LARGE_FOLDER: &str = "many";
const LARGE_FOLDER_FILES: u32 = 3000;
/// The files that are read again and again, or deleted.
pub(super) const SAVED_FILES: usize = 40;

#[derive(Clone, Copy)]
pub(super) enum Job {
    Download,
    Save,
    SaveInLarge,
    SaveTogether,
    Read,
    Delete,
    List,
}

/// `share`: its directory. Through smbd, filling the large folder would take minutes.
pub(super) async fn make_files(target: &Target, share: &Path) -> anyhow::Result<()> {
    make_public(&share.join(LARGE_FOLDER))?;
    fill(&share.join(LARGE_FOLDER), LARGE_FOLDER_FILES)?;
    let tree = tree(target).await?;
    make_image(&tree, "image").await?;
    Ok(tree.session.log_off().await?)
}

async fn new_folder(tree: &Tree) -> anyhow::Result<String> {
    let mut path = hex_name();
    for below in ["", "\\a", "\\b"] {
        path += below;
        make_directory(tree, &path).await?;
    }
    Ok(path)
}

fn new_name(folder: &str) -> String {
    format!("{folder}\\File {}.txt", hex_name())
}

async fn save(tree: &Tree, folder: &str, until: Instant) -> anyhow::Result<f64> {
    let one = async |_| {
        work(tree, What::CopyIn, &new_name(folder))
            .await
            .map(|()| true)
    };
    repeat(until, one).await
}

impl Job {
    /// `share`: its directory.
    pub(super) async fn run(
        self,
        (target, share): (&Target, &Path),
        meter: &Meter<'_>,
    ) -> anyhow::Result<Measured> {
        let clients = if matches!(self, Self::SaveTogether) {
            8
        } else {
            1
        };
        let trees = try_join_all((0..clients).map(|_| tree(target))).await?;
        let tree = &trees[0];
        let measured = match self {
            Self::Download => {
                // smbd on the mount would read it from the kernel's page cache.
                let image = std::fs::File::open(share.join("image"))?;
                rustix::fs::fadvise(image, 0, None, rustix::fs::Advice::DontNeed)?;
                meter
                    .measure(async |until| download(tree, until).await)
                    .await
            }
            Self::List => meter.measure(async |_| list(tree).await).await,
            Self::Save | Self::SaveInLarge | Self::SaveTogether => {
                let folder = match self {
                    Self::SaveInLarge => LARGE_FOLDER.to_owned(),
                    _ => new_folder(tree).await?,
                };
                let all = async |until| {
                    let each = trees.iter().map(|tree| save(tree, &folder, until));
                    Ok(try_join_all(each).await?.iter().sum())
                };
                meter.measure(all).await
            }
            Self::Read | Self::Delete => {
                let folder = new_folder(tree).await?;
                let names = Vec::from_iter((0..SAVED_FILES).map(|_| new_name(&folder)));
                for name in &names {
                    work(tree, What::CopyIn, name).await?;
                }
                let one = async |number: u64| {
                    let (what, name) = match self {
                        Self::Read => (What::CopyOut, names.get(number as usize % SAVED_FILES)),
                        _ => (What::Delete, names.get(number as usize)),
                    };
                    let Some(name) = name else { return Ok(false) };
                    work(tree, what, name).await.map(|()| true)
                };
                meter.measure(async |until| repeat(until, one).await).await
            }
        };
        try_join_all(trees.iter().map(|tree| tree.session.log_off())).await?;
        measured
    }
}

/// Reads 1 MiB at depth 8.
async fn download(tree: &Tree, until: Instant) -> anyhow::Result<f64> {
    let (once, next) = (Try::default(), Cell::new(0));
    let request = plan("image", AccessMask::READ_DATA, CreateDisposition::Open).request();
    let file = tree.create(&request, once).await?.file_id;
    let read = async |_| {
        let at = next.replace(next.get() + 1);
        if at < IMAGE_MIB {
            tree.read(file, at * MIB, MIB as u32, once).await?;
        }
        Ok(at < IMAGE_MIB)
    };
    let lanes = try_join_all((0..8).map(|_| repeat(until, read))).await?;
    tree.close(file, once).await?;
    Ok(lanes.iter().sum())
}

async fn list(tree: &Tree) -> anyhow::Result<f64> {
    let plan = OpenPlan {
        options: CreateOptions::DIRECTORY_FILE,
        ..plan(LARGE_FOLDER, AccessMask::READ_DATA, CreateDisposition::Open)
    };
    let folder = tree.create(&plan.request(), Try::default()).await?.file_id;
    let entries = tree
        .list(folder, DirectoryClass::IdBothDirectory, "*")
        .await?;
    anyhow::ensure!(
        entries.len() >= LARGE_FOLDER_FILES as usize,
        "the listing lacks entries"
    );
    tree.close(folder, Try::default()).await?;
    Ok(entries.len() as f64)
}
