//! The two attributes that hold ACLs, and the conversion between them.

use std::{cell::Cell, path::Path};

use lab::Need;
use smb_backend::{
    AclPass::{self, Copy, Count, Move},
    AclTally, Backend, DescriptorStore,
    DescriptorStore::{Protected, Unprotected},
    Label, PosixBackend, StoredDescriptor, UserAcls, convert_acls,
};

use crate::{descriptor, make, open, p, sh};

fn with(dir: &Path, store: DescriptorStore) -> PosixBackend {
    let backend = PosixBackend::open_root(dir).unwrap();
    backend.with_descriptor_store(store, Default::default())
}

fn small(number: u8) -> Vec<u8> {
    [&[1, 0, 0, 0x80][..], &[0; 16], &[number]].concat()
}

fn stored(dir: &Path, store: DescriptorStore, name: &str) -> StoredDescriptor {
    with(dir, store).security(&p(name)).unwrap().stored
}

fn set(dir: &Path, store: DescriptorStore, name: &str, descriptor: &[u8]) {
    let file = open(&with(dir, store), name);
    file.set_security_descriptor(descriptor).unwrap();
}

/// Makes a pass, and stops it before the file with this number. None: it was stopped.
fn pass(dir: &Path, how: (AclPass, DescriptorStore, UserAcls), files: u64) -> Option<AclTally> {
    let mut tally = AclTally::default();
    let share = PosixBackend::open_root(dir).unwrap();
    let done = convert_acls((&share, ""), how, &mut tally, &|it| it.files < files);
    done.ok().map(|()| tally)
}

#[test]
fn no_store_ignores_the_acls_of_the_other() {
    lab::require!(Need::SecurityAttributes);
    let dir = tempfile::tempdir().unwrap();
    sh(&dir, "touch old new");
    let dir = dir.path();
    set(dir, Protected, "old", &small(1));
    set(dir, Unprotected, "new", &small(2));
    for store in [Unprotected, DescriptorStore::Unsupported] {
        assert_eq!(stored(dir, store, "old"), StoredDescriptor::Bytes(small(1)));
    }
    for store in [Protected, DescriptorStore::Unsupported] {
        assert_eq!(stored(dir, store, "new"), StoredDescriptor::Damaged);
    }
    set(dir, Unprotected, "old", &small(3));
    assert_eq!(
        stored(dir, Protected, "old"),
        StoredDescriptor::Bytes(small(1))
    );
    assert_eq!(
        stored(dir, Unprotected, "old"),
        StoredDescriptor::Bytes(small(3))
    );
}

#[test]
fn a_conversion_keeps_every_acl_wherever_it_is_interrupted() {
    lab::require!(Need::SecurityAttributes);
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    // The second one fits only once into the attributes of a file on ext4.
    let acls = [small(1), [small(2), vec![0; 3000]].concat(), descriptor(3)];
    for (name, acl) in ["a", "b", "c"].into_iter().zip(&acls) {
        let file = make(&with(dir, Protected), name, b"data");
        file.set_security_descriptor(acl).unwrap();
        let labelled = file
            .extras()
            .unwrap()
            .set_label(Label::HomeOwner, Some(b"S-1-1"));
        labelled.unwrap();
    }
    sh(&temporary, "mkdir d; ln a d/link; touch plain");
    let value = xattr::get(dir.join("a"), "security.NTACL").unwrap();
    let in_force = Cell::new(Protected);
    let assert_all_apply = || {
        for (name, acl) in ["a", "b", "c", "d\\link"]
            .into_iter()
            .zip(acls.iter().cycle())
        {
            let file = open(&with(dir, in_force.get()), name);
            assert!(file.security().unwrap().stored == StoredDescriptor::Bytes(acl.clone()));
            let label = file.extras().unwrap().label(Label::HomeOwner).unwrap();
            assert_eq!(label.as_deref(), Some(&b"S-1-1"[..]));
        }
        assert_eq!(stored(dir, in_force.get(), "plain"), StoredDescriptor::None);
    };
    let repeat = |how| {
        let is_done = |files: &u64| {
            let done = pass(dir, how, *files);
            assert_all_apply();
            done.is_some()
        };
        assert_eq!((0..10).find(is_done), Some(7));
    };
    for (to, user, new, old) in [
        (Unprotected, UserAcls::Untrusted, "user", "security"),
        (Protected, UserAcls::InUse, "security", "user"),
    ] {
        repeat((Copy, to, user));
        in_force.set(to);
        repeat((Move, to, UserAcls::InUse));
        let of = |namespace| xattr::get(dir.join("a"), format!("{namespace}.NTACL")).unwrap();
        assert_eq!((of(new), of(old)), (value.clone(), None));
        assert_eq!(
            pass(dir, (Count, to, UserAcls::InUse), 10).unwrap().changed,
            0
        );
    }
}

#[test]
fn a_planted_attribute_becomes_an_acl_only_by_the_operators_choice() {
    lab::require!(Need::SecurityAttributes);
    for to in [Protected, Unprotected] {
        for (user, expected) in [
            (UserAcls::Discarded, StoredDescriptor::None),
            (UserAcls::Adopted, StoredDescriptor::Bytes(small(9))),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            sh(&temporary, "touch closed plain");
            let dir = temporary.path();
            set(dir, Protected, "closed", &small(1));
            set(dir, Unprotected, "closed", &small(9));
            set(dir, Unprotected, "plain", &small(9));
            let undecided = pass(dir, (Count, to, UserAcls::Undecided), 10).unwrap();
            assert_eq!(undecided.untrusted, 2);
            let found = pass(dir, (Copy, to, UserAcls::Untrusted), 10).unwrap();
            assert_eq!(found.untrusted_paths, ["/plain"]);
            assert_eq!(stored(dir, Protected, "plain"), StoredDescriptor::Damaged);
            pass(dir, (Copy, to, user), 10).unwrap();
            let later = if to == Protected {
                user
            } else {
                UserAcls::InUse
            };
            pass(dir, (Move, to, later), 10).unwrap();
            assert_eq!(stored(dir, to, "closed"), StoredDescriptor::Bytes(small(1)));
            assert_eq!(stored(dir, to, "plain"), expected);
        }
    }
}
