//! The rows about names and folders.

use anyhow::{Result, ensure};
use smb_proto::context::{CreateContextRequest, UnknownContext};
use smb_proto::info::{DirectoryClass, FileClass, FileRenameInformation, RenameFlags};
use smb_proto::{message::query_info::InfoType, posix};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, NtStatus};

use super::scene::{ALL, ONCE, READ, Scene};
use crate::bench::files::{self, plan, query_all, rename};
use crate::bench::{opens::remove, smbd::make_public};
use crate::client::OpenPlan;

pub(super) const DOCUMENT: &str = "document.docx";

/// Moves the scene into a folder of its size. The rows of a share have that folder in common.
pub(super) async fn fill(scene: &mut Scene<'_>) -> Result<()> {
    scene.folder = format!("{} names", scene.size);
    if !scene.on_disk().exists() {
        make_public(&scene.on_disk())?;
        files::fill(&scene.on_disk(), scene.size)?;
    }
    Ok(())
}

pub(super) async fn fill_with_document(scene: &mut Scene<'_>) -> Result<()> {
    fill(scene).await?;
    scene.write(DOCUMENT).await
}

pub(super) async fn fill_as_mac(scene: &mut Scene<'_>) -> Result<()> {
    fill(scene).await?;
    let mut request = folder_plan(&scene.folder, READ, CreateDisposition::Open).request();
    (request.contexts).push(CreateContextRequest::Unknown(UnknownContext {
        name: b"AAPL".to_vec(),
        data: [1_u64, 7, 7].map(u64::to_le_bytes).concat(),
    }));
    let folder = scene.tree.create(&request, ONCE).await?.file_id;
    scene.close(folder).await
}

fn folder_plan(path: &str, access: AccessMask, disposition: CreateDisposition) -> OpenPlan {
    OpenPlan {
        options: CreateOptions::DIRECTORY_FILE,
        ..plan(path, access, disposition)
    }
}

/// One of the files of [`fill`], another at each step.
fn some_number(scene: &Scene<'_>) -> u32 {
    scene.done.wrapping_mul(7919) % scene.size
}

fn some_name(scene: &Scene<'_>) -> String {
    format!("a file of some length {:06}.docx", some_number(scene))
}

pub(super) async fn write_and_delete(scene: &mut Scene<'_>) -> Result<()> {
    let name = format!("new {}.txt", scene.done);
    scene.write(&name).await?;
    remove(&scene.tree, &scene.path(&name)).await
}

/// Makes a file, reads its Unix attributes and unlinks it, as a Linux mount with `posix` does.
pub(super) async fn as_unix(scene: &mut Scene<'_>) -> Result<()> {
    let mut request = plan(&scene.path("new"), ALL, CreateDisposition::Create).request();
    (request.contexts).push(CreateContextRequest::Unknown(UnknownContext {
        name: posix::TAG.to_vec(),
        data: 0o644_u32.to_le_bytes().to_vec(),
    }));
    let file = scene.tree.create(&request, ONCE).await?.file_id;
    (scene
        .tree
        .query_info(file, InfoType::File, posix::CLASS, 4096, ONCE))
    .await?;
    scene.set(file, FileClass::Disposition, vec![1]).await?;
    scene.close(file).await
}

pub(super) async fn read(scene: &mut Scene<'_>) -> Result<()> {
    scene.read(&some_name(scene)).await
}

pub(super) async fn other_case(scene: &mut Scene<'_>) -> Result<()> {
    scene.read(&some_name(scene).to_uppercase()).await
}

pub(super) async fn save(scene: &mut Scene<'_>) -> Result<()> {
    let [document, new, old] = [DOCUMENT, "new.tmp", "old.tmp"].map(|it| scene.path(it));
    scene.write("new.tmp").await?;
    rename(&scene.tree, &document, &old).await?;
    rename(&scene.tree, &new, &document).await?;
    remove(&scene.tree, &old).await?;
    scene.read(DOCUMENT).await
}

pub(super) async fn properties(scene: &mut Scene<'_>) -> Result<()> {
    query_all(&scene.tree, &scene.path(&some_name(scene))).await
}

async fn expect_missing(scene: &Scene<'_>, name: &str) -> Result<()> {
    let request = plan(&scene.path(name), READ, CreateDisposition::Open).request();
    let status = (scene.tree.create(&request, ONCE).await.err()).and_then(|it| it.status());
    ensure!(
        status == Some(NtStatus::OBJECT_NAME_NOT_FOUND),
        "{name}: {status:?}"
    );
    Ok(())
}

pub(super) async fn miss(scene: &mut Scene<'_>) -> Result<()> {
    expect_missing(scene, "desktop.ini").await
}

/// Any file of the folder could have this 8.3 name.
pub(super) async fn miss_short_name(scene: &mut Scene<'_>) -> Result<()> {
    expect_missing(scene, "AFI~1A2B.TMP").await
}

async fn find(scene: &Scene<'_>, pattern: &str, at_least: u32) -> Result<()> {
    let folder = scene.open_folder(READ).await?;
    let found = (scene
        .tree
        .list(folder, DirectoryClass::IdBothDirectory, pattern))
    .await?;
    ensure!(
        found.len() >= at_least as usize,
        "{pattern} has {} matches",
        found.len()
    );
    scene.close(folder).await
}

pub(super) async fn search(scene: &mut Scene<'_>) -> Result<()> {
    let pattern = format!("a file of some length {:05}*", some_number(scene) / 10);
    find(scene, &pattern, 10).await
}

pub(super) async fn list(scene: &mut Scene<'_>) -> Result<()> {
    find(scene, "*", scene.size).await
}

pub(super) async fn folder(scene: &mut Scene<'_>) -> Result<()> {
    let path = scene.path("new folder");
    let made = folder_plan(&path, READ, CreateDisposition::Create).request();
    scene
        .close(scene.tree.create(&made, ONCE).await?.file_id)
        .await?;
    let deleting = folder_plan(&path, AccessMask::DELETE, CreateDisposition::Open).request();
    let folder = scene.tree.create(&deleting, ONCE).await?.file_id;
    scene.set(folder, FileClass::Disposition, vec![1]).await?;
    scene.close(folder).await
}

pub(super) async fn move_out_and_back(scene: &mut Scene<'_>) -> Result<()> {
    rename(&scene.tree, &scene.path(DOCUMENT), DOCUMENT).await?;
    rename(&scene.tree, DOCUMENT, &scene.path(DOCUMENT)).await
}

/// A link has the same layout as a rename.
async fn give_name(scene: &Scene<'_>, file: FileId, class: FileClass, to: &str) -> Result<()> {
    let (flags, file_name, mut data) = (RenameFlags::default(), to.to_owned(), Vec::new());
    FileRenameInformation { flags, file_name }.encode(&mut data);
    scene.set(file, class, data).await
}

pub(super) async fn link(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene.open(DOCUMENT, ALL, CreateDisposition::Open).await?;
    give_name(scene, file, FileClass::Link, &scene.path("link")).await?;
    scene.close(file).await?;
    remove(&scene.tree, &scene.path("link")).await
}

pub(super) async fn rename_folder(scene: &mut Scene<'_>) -> Result<()> {
    let folder = scene.open_folder(AccessMask::DELETE).await?;
    give_name(scene, folder, FileClass::Rename, "renamed").await?;
    give_name(scene, folder, FileClass::Rename, &scene.folder).await?;
    scene.close(folder).await
}

pub(super) async fn nest(scene: &mut Scene<'_>) -> Result<()> {
    for _ in 1..scene.size {
        scene.folder += "\\d";
        files::make_directory(&scene.tree, &scene.folder).await?;
    }
    scene.write(DOCUMENT).await
}

pub(super) async fn read_nested(scene: &mut Scene<'_>) -> Result<()> {
    scene.read(DOCUMENT).await
}
