//! Moves the security descriptors and labels of a tree to the other attribute namespace, byte for
//! byte. No client may use the tree while a pass changes it. Every pass can be repeated.

use rustix::fs::{self, Statx};

use super::{
    super::{
        PosixBackend,
        errno::error,
        large::walk::{Visitor, walk},
        node::Node,
        shared::Shared,
    },
    AclSupport, PROTECTED, UNPROTECTED,
};
use crate::{BackendError, DescriptorStore, Label, Result};

/// Most files that are named.
const NAMED_MAX: usize = 20;

/// What the attributes in the `user.` namespace are worth.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UserAcls {
    /// The server keeps its ACLs there, so they go before protected ones.
    InUse,
    /// Local users may have written them. A file that has no other ACL is counted, and stays.
    Untrusted,
    /// Nothing shows whether a server has written them. A file that has no equal protected ACL is
    /// counted, and stays.
    Undecided,
    /// The operator vouches for those of the files that have no other ACL.
    Adopted,
    /// The operator has them removed.
    Discarded,
}

/// One walk through the tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclPass {
    /// Changes nothing.
    Count,
    /// Copies to the new place. The old place stays valid.
    Copy,
    /// Copies what is still missing, and removes the old attributes.
    Move,
}

/// What a pass has found so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclTally {
    /// Files and directories.
    pub files: u64,
    /// Those that the conversion changes.
    pub changed: u64,
    /// Those with an ACL about which the operator must decide.
    pub untrusted: u64,
    /// The first of these.
    pub untrusted_paths: Vec<String>,
    /// Read-only mounts and subvolumes inside the tree that were left as they are.
    pub read_only: u64,
}

/// Makes one pass through the tree of a share, whose root is shown as `path`. `report` is called
/// before each file, and stops the pass by returning false.
///
/// # Errors
/// A file cannot be read or changed, or the pass was stopped.
pub fn convert_acls(
    (share, path): (&PosixBackend, &str),
    (pass, to, user): (AclPass, DescriptorStore, UserAcls),
    tally: &mut AclTally,
    report: &dyn Fn(&AclTally) -> bool,
) -> Result<()> {
    let share = &*share.shared;
    let mut converter = Converter {
        pass,
        protects: to == DescriptorStore::Protected,
        user,
        may_protect: AclSupport::at(&share.root)?.may_protect,
        tally,
        report,
    };
    walk(share, path.to_owned(), &mut converter)?;
    if pass == AclPass::Count || converter.tally.changed == 0 {
        return Ok(());
    }
    fs::syncfs(&share.root).map_err(|errno| error("syncfs", path, errno))?;
    // FUSE does not pass `syncfs` on.
    share.sync_directory(&share.root, path)
}

struct Converter<'a> {
    pass: AclPass,
    /// The new place is `security.`.
    protects: bool,
    user: UserAcls,
    may_protect: bool,
    tally: &'a mut AclTally,
    report: &'a dyn Fn(&AclTally) -> bool,
}

impl Visitor for Converter<'_> {
    fn examine(&mut self, _: &Shared, node: &Node, _: &Statx) -> Result<()> {
        if !(self.report)(self.tally) {
            return Err(node.error("converting ACLs", rustix::io::Errno::CANCELED));
        }
        self.tally.files += 1;
        let names = node.xattrs()?;
        let labels = [Label::HomeOwner, Label::Deletion].into_iter();
        let labels = labels.filter_map(|label| {
            let protected = DescriptorStore::Protected.label_xattr(label);
            protected.zip(DescriptorStore::Unprotected.label_xattr(label))
        });
        let mut is_changed = false;
        for (protected, user) in labels.chain([(PROTECTED, UNPROTECTED)]) {
            if names.iter().any(|name| name == protected || name == user) {
                is_changed |= self.convert(node, protected, user)?;
            }
        }
        self.tally.changed += u64::from(is_changed);
        Ok(())
    }

    fn failed(&mut self, error: BackendError) -> Result<()> {
        let BackendError::ReadOnly { .. } = error else {
            return Err(error);
        };
        self.tally.read_only += 1;
        Ok(())
    }
}

impl Converter<'_> {
    /// Converts one pair of attributes. Tells whether the conversion changes them.
    fn convert(&mut self, node: &Node, protected: &str, user: &str) -> Result<bool> {
        let is_descriptor = protected == PROTECTED;
        let (of_server, of_user) = (node.xattr_if_supported(protected)?, node.xattr(user)?);
        let needs_decision = match self.user {
            UserAcls::Untrusted => of_user.is_some() && of_server.is_none(),
            UserAcls::Undecided => of_user.is_some() && of_server != of_user,
            UserAcls::InUse | UserAcls::Adopted | UserAcls::Discarded => false,
        };
        if needs_decision && is_descriptor {
            self.tally.untrusted += 1;
            if self.tally.untrusted_paths.len() < NAMED_MAX {
                self.tally.untrusted_paths.push(node.path.clone());
            }
        }
        // An untrusted label has no effect, and is removed only where it would get one.
        if needs_decision && (is_descriptor || self.protects) {
            return Ok(false);
        }
        let valid = match self.user {
            UserAcls::InUse => of_user.as_ref().or(of_server.as_ref()),
            UserAcls::Adopted => of_server.as_ref().or(of_user.as_ref()),
            UserAcls::Untrusted | UserAcls::Undecided | UserAcls::Discarded => of_server.as_ref(),
        };
        let [(new, has), (old, had)] = match self.protects {
            true => [(protected, &of_server), (user, &of_user)],
            false => [(user, &of_user), (protected, &of_server)],
        };
        let copies = valid != has.as_ref();
        // A protected attribute that stays is hidden by its copy.
        let removes = had.is_some() && (self.protects || self.may_protect);
        if copies && self.pass != AclPass::Count {
            match valid {
                Some(value) if is_descriptor => node.set_descriptor_value(new, value)?,
                Some(value) => node.set_fixed_xattr(new, value)?,
                None => drop(node.remove_xattr(new)?),
            }
        }
        if removes && self.pass == AclPass::Move {
            node.remove_xattr(old)?;
        }
        Ok(copies || removes)
    }
}
