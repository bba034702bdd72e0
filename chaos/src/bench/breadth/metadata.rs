//! The rows about streams, attributes, ACLs, previous versions and DFS links.

use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use bytes::Bytes;
use smb_proto::context::{CreateContextRequest, EaBuffer, TimeWarp};
use smb_proto::fsctl::code;
use smb_proto::info::{FileClass, FullEa};
use smb_proto::message::{query_info::InfoType, set_info::SetInfoRequest};
use smb_proto::security::{
    Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor, SecurityInformation,
};
use smb_types::{CreateDisposition, CreateOptions, FileId, FileTime, Sid};

use super::names::DOCUMENT;
use super::scene::{ALL, ONCE, READ, Scene, basic};
use super::{Kind, command};
use crate::bench::{Target, files::plan, opens::tree, smbd::make_public};

/// FileFsFullSizeInformation.
const FULL_SIZE: u8 = 7;
/// 2026-01-01 00:00:00 UTC. The snapshots follow it, a second apart.
const FIRST_SNAPSHOT: i64 = 1_767_225_600;

pub(super) async fn hold_file(scene: &mut Scene<'_>) -> Result<()> {
    scene.file = Some(scene.open(DOCUMENT, ALL, CreateDisposition::OpenIf).await?);
    Ok(())
}

async fn write_stream(scene: &Scene<'_>, name: &str, bytes: u32) -> Result<()> {
    let name = format!("{DOCUMENT}:{name}");
    let stream = scene
        .open(&name, ALL, CreateDisposition::OverwriteIf)
        .await?;
    (scene
        .tree
        .write(stream, 0, Bytes::from(vec![7; bytes as usize]), ONCE))
    .await?;
    scene.close(stream).await
}

pub(super) async fn stream(scene: &mut Scene<'_>) -> Result<()> {
    write_stream(scene, "Zone.Identifier", scene.size).await?;
    scene.read(&format!("{DOCUMENT}:Zone.Identifier")).await
}

pub(super) async fn add_streams(scene: &mut Scene<'_>) -> Result<()> {
    hold_file(scene).await?;
    for number in 0..scene.size {
        write_stream(scene, &number.to_string(), 1).await?;
    }
    Ok(())
}

async fn query(scene: &Scene<'_>, class: FileClass) -> Result<()> {
    let (file, class) = (scene.file()?, class.to_wire());
    let output = (scene
        .tree
        .query_info(file, InfoType::File, class, 1 << 16, ONCE))
    .await?;
    ensure!(
        output.len() >= 8 * scene.size as usize,
        "{} bytes",
        output.len()
    );
    Ok(())
}

pub(super) async fn list_streams(scene: &mut Scene<'_>) -> Result<()> {
    query(scene, FileClass::Stream).await
}

pub(super) async fn attributes(scene: &mut Scene<'_>) -> Result<()> {
    let attributes = Vec::from_iter((0..scene.size).map(|number| FullEa {
        flags: 0,
        name: format!("A{number}").into(),
        value: scene.done.to_le_bytes().into(),
    }));
    let list = EaBuffer { attributes }.to_bytes();
    scene.set(scene.file()?, FileClass::FullEa, list).await?;
    query(scene, FileClass::FullEa).await
}

pub(super) async fn hold_file_with_acl(scene: &mut Scene<'_>) -> Result<()> {
    hold_file(scene).await?;
    change_acl(scene).await
}

pub(super) async fn change_acl(scene: &mut Scene<'_>) -> Result<()> {
    let reader = |number| Ace::allow(Sid::new(5, &[21, 1, 2, 3, number]), READ, AceFlags::NONE);
    let mut entries = vec![Ace::allow(Sid::everyone(), ALL, AceFlags::NONE)];
    entries.extend((0..scene.size).map(|number| reader(1000 + number + scene.done % 2)));
    let descriptor = SecurityDescriptor {
        control: SecurityControl::DACL_PRESENT,
        dacl: Some(Acl::new(entries)),
        ..SecurityDescriptor::default()
    };
    let request = SetInfoRequest {
        info_type: InfoType::Security,
        additional_information: SecurityInformation::DACL.0,
        ..SetInfoRequest::file(0, scene.file()?, descriptor.to_bytes())
    };
    Ok(scene.tree.set_info(&request, ONCE).await?)
}

pub(super) async fn read_acl(scene: &mut Scene<'_>) -> Result<()> {
    let found = (scene
        .tree
        .query_security(scene.file()?, SecurityInformation::DACL))
    .await?;
    let entries = found.dacl.map_or(0, |acl| acl.entries.len());
    ensure!(entries > scene.size as usize, "{entries} entries");
    Ok(())
}

pub(super) async fn set_times(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene.open(DOCUMENT, ALL, CreateDisposition::Open).await?;
    scene.set(file, FileClass::Basic, basic(scene.done)).await?;
    scene.close(file).await
}

pub(super) async fn reparse_point(scene: &mut Scene<'_>) -> Result<()> {
    /// Of WSL, without data: a socket.
    const POINT: [u8; 8] = [0x23, 0, 0, 0x80, 0, 0, 0, 0];
    let mut plan = plan(&scene.path("point"), ALL, CreateDisposition::OpenIf);
    plan.options |= CreateOptions::OPEN_REPARSE_POINT;
    let file = scene.tree.create(&plan.request(), ONCE).await?.file_id;
    for (code, input) in [
        (code::SET_REPARSE_POINT, &POINT[..]),
        (code::GET_REPARSE_POINT, &[]),
        (code::DELETE_REPARSE_POINT, &POINT),
    ] {
        scene.tree.fsctl(file, code, input, ONCE).await?;
    }
    scene.close(file).await
}

pub(super) async fn free_space(scene: &mut Scene<'_>) -> Result<()> {
    let folder = scene.open_folder(READ).await?;
    (scene
        .tree
        .query_info(folder, InfoType::FileSystem, FULL_SIZE, 32, ONCE))
    .await?;
    scene.close(folder).await
}

/// Gives the share as many snapshots as the scene's size. Each has the document.
pub(super) async fn add_snapshots(scene: &mut Scene<'_>) -> Result<()> {
    "files".clone_into(&mut scene.folder);
    make_public(&scene.on_disk())?;
    scene.write(DOCUMENT).await?;
    for number in 0..scene.size {
        let (minute, second) = (number / 60, number % 60);
        let name = format!("snapshots/@GMT-2026.01.01-00.{minute:02}.{second:02}");
        let snapshot = scene.root.join(name);
        if snapshot.exists() {
            continue;
        }
        make_public(&snapshot.join(&scene.folder))?;
        std::fs::write(snapshot.join(&scene.folder).join(DOCUMENT), "old")?;
        if let Kind::Ours(cluster) = scene.server.kind {
            let time = format!("2026-01-01 00:{minute:02}:{second:02}");
            let (share, path) = (&scene.targets[0].share, snapshot.to_string_lossy());
            command(cluster, &["snapshot", "add", share, &time, &path]).await?;
        }
    }
    Ok(())
}

/// Lists the snapshots and opens the document in each, as Explorer's property page does.
pub(super) async fn versions(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene.open(DOCUMENT, READ, CreateDisposition::Open).await?;
    (scene
        .tree
        .fsctl(file, code::SRV_ENUMERATE_SNAPSHOTS, &[], ONCE))
    .await?;
    scene.close(file).await?;
    for number in 0..scene.size {
        let timestamp = FileTime::from_unix(FIRST_SNAPSHOT + i64::from(number), 0);
        let mut request = plan(&scene.path(DOCUMENT), READ, CreateDisposition::Open).request();
        (request.contexts).push(CreateContextRequest::TimeWarp(TimeWarp { timestamp }));
        let version = scene.tree.create(&request, ONCE).await?;
        ensure!(version.end_of_file == 3, "this is not the old version");
        scene.close(version.file_id).await?;
    }
    Ok(())
}

pub(super) async fn add_links(scene: &mut Scene<'_>) -> Result<()> {
    let names = (0..scene.size).map(|number| format!("link{number}"));
    match scene.server.kind {
        Kind::Ours(cluster) => {
            let links = Vec::from_iter(names.map(|name| format!("{name}=//other/share")));
            let option = format!("dfs-links={}", links.join(","));
            command(cluster, &["share", "set", &scene.targets[0].share, &option]).await?;
        }
        Kind::Samba(_) | Kind::Clustered => {
            for link in names
                .map(|it| scene.root.join(it))
                .filter(|it| !it.is_symlink())
            {
                symlink("msdfs:other\\share", link)?;
            }
        }
    }
    let pipes = Target {
        share: "IPC$".to_owned(),
        ..scene.targets[0].clone()
    };
    scene.others.push(tree(&pipes).await?);
    Ok(())
}

pub(super) async fn referral(scene: &mut Scene<'_>) -> Result<()> {
    const NO_FILE: FileId = FileId {
        persistent: u64::MAX,
        volatile: u64::MAX,
    };
    let (target, link) = (&scene.targets[0], scene.done % scene.size);
    let path = format!("\\{}\\{}\\link{link}\0", target.address.ip(), target.share);
    // The highest version of referrals that the client knows.
    let words = std::iter::once(4).chain(path.encode_utf16());
    let input = Vec::from_iter(words.flat_map(u16::to_le_bytes));
    (scene.others[0].fsctl(NO_FILE, code::DFS_GET_REFERRALS, &input, ONCE)).await?;
    Ok(())
}
