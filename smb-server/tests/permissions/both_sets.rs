//! The cases of files with an ACL and Unix permissions that the seeded trees of `chaos` lack.

use smb_backend::{NewPermissions, UnixBasis};

use super::*;

const READ: AccessMask = AccessMask::READ_DATA;

fn allowing(owner: Sid, admitted: &[Sid]) -> SecurityDescriptor {
    let all = |sid: &Sid| Ace::allow(sid.clone(), ALL, AceFlags::NONE);
    SecurityDescriptor {
        owner: Some(owner),
        control: SecurityControl::DACL_PRESENT,
        ..list(admitted.iter().map(all).collect())
    }
}

/// Stores an ACL as 0.5.0 did.
fn store_without_record(world: &World, path: &str, descriptor: &SecurityDescriptor) {
    let how = OpenHow::existing(Want::PATH_ONLY);
    let file = world.disk.open(&p(path), &how).unwrap().file;
    let bytes = descriptor.to_bytes();
    let new = NewPermissions {
        basis: UnixBasis::Unrecorded,
        ..NewPermissions::of(&bytes)
    };
    file.set_permissions(&new).unwrap();
}

pub(super) async fn an_acl_without_a_record_yields_to_a_closed_mode(world: World) {
    let (mut alice, mut bob) = (world.alice().await, world.bob().await);
    let both = allowing(world.sid("alice"), &[world.sid("alice"), world.sid("bob")]);
    store_without_record(&world, "", &both);
    let root = world.disk.open(&p(""), &OpenHow::existing(Want::PATH_ONLY));
    (root.unwrap().file.set_owner(None, None, Some(0o700))).unwrap();
    for (name, kind, mode, for_bob) in [
        ("untouched", FileKind::File, 0o644, OK),
        ("closed", FileKind::File, 0o600, DENIED),
        ("folder", FileKind::Directory, 0o755, OK),
        ("closed folder", FileKind::Directory, 0o700, DENIED),
    ] {
        world.on_disk(name, kind, (0, 0), mode);
        store_without_record(&world, name, &both);
        let access = READ | AccessMask::WRITE_DATA | AccessMask::DELETE;
        assert_eq!(try_open(&mut alice, name, access).await, OK, "{name}");
        assert_eq!(try_open(&mut bob, name, access).await, for_bob, "{name}");
    }
    // 0.5.0 let the files of a sticky directory inherit its write permission.
    world.on_disk("tmp", FileKind::Directory, (0, 0), 0o1777);
    world.on_disk(r"tmp\f", FileKind::File, (0, 0), 0o644);
    store_without_record(&world, r"tmp\f", &both);
    let write = AccessMask::WRITE_DATA;
    assert_eq!(try_open(&mut alice, r"tmp\f", write).await, OK);
    assert_eq!(try_open(&mut bob, r"tmp\f", write).await, DENIED);
    assert_eq!(try_open(&mut bob, r"tmp\f", READ).await, OK);
}

pub(super) async fn only_a_new_acl_opens_a_file_below_a_closed_folder(world: World) {
    world.member("Administrators", "alice", true);
    let (mut alice, mut bob) = (world.alice().await, world.bob().await);
    world.on_disk("d", FileKind::Directory, (0, 0), 0o700);
    world.on_disk(r"d\f", FileKind::File, (0, 0), 0o644);
    let hers = allowing(world.sid("alice"), &[world.sid("alice")]);
    let (options, existing) = (CreateOptions::NONE, CreateDisposition::Open);
    let (dacl, owner) = (SecurityInformation::DACL, SecurityInformation::OWNER);
    let folder = create(&mut alice, "d", ALL, options, existing).await;
    let set = set_security(&mut alice, folder.unwrap(), dacl, &hers);
    assert_eq!(set.await, OK);
    assert_eq!(try_open(&mut bob, r"d\f", READ).await, DENIED);

    // Explorer passes the folder's ACL on, and keeps the entries that are not inherited.
    let file = create(&mut alice, r"d\f", ALL, options, existing).await;
    let file = file.unwrap();
    let shown = get_security(&mut alice, file, dacl).await.unwrap();
    let is_for_all =
        |ace: &&Ace| matches!(&ace.kind, AceKind::Allowed { sid, .. } if *sid == Sid::everyone());
    let entries = shown.dacl.unwrap().entries;
    let for_all = entries.iter().find(is_for_all).unwrap();
    assert!(for_all.flags.contains(AceFlags::INHERITED));

    assert_eq!(set_security(&mut alice, file, owner, &hers).await, OK);
    assert_eq!(try_open(&mut bob, r"d\f", READ).await, DENIED);
    let his = allowing(world.sid("alice"), &[world.sid("bob")]);
    assert_eq!(set_security(&mut alice, file, dacl, &his).await, OK);
    assert_eq!(try_open(&mut bob, r"d\f", READ).await, OK);

    // The mode is closed to users, and still open enough for `chmod 600` to be a change.
    assert_eq!(world.disk.security(&p(r"d\f")).unwrap().mode, 0o640);
    let how = OpenHow::existing(Want::PATH_ONLY);
    let on_disk = world.disk.open(&p(r"d\f"), &how).unwrap().file;
    on_disk.set_owner(None, None, Some(0o600)).unwrap();
    assert_eq!(try_open(&mut bob, r"d\f", READ).await, DENIED);
}
