//! Builds a tree at random, through an SMB server and with local commands.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::Permissions,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use chaos::{
    client::{OpenPlan, Tree, Try},
    rng::Rng,
};
use smb_proto::{
    message::{create::CreateRequest, query_info::InfoType, set_info::SetInfoRequest},
    security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor, SecurityInformation},
};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, NtStatus, ShareAccess, Sid};

use super::model::{DELETE, Model, POSIX_ACL, Person, READ, StoredAcl, Unix, WRITE};

const FILE_MODES: [u32; 7] = [0o600, 0o640, 0o644, 0o660, 0o666, 0o444, 0o604];
const DIRECTORY_MODES: [u32; 8] = [0o700, 0o750, 0o755, 0o770, 0o777, 0o1777, 0o1777, 0o711];
/// "Read and execute", "Modify" and "Full control".
const RIGHTS: [u32; 3] = [0x0012_00A9, 0x0013_01BF, 0x001F_01FF];

pub(super) fn request(path: &Path, access: AccessMask) -> CreateRequest {
    CreateRequest {
        name: path.to_str().unwrap().replace('/', "\\"),
        desired_access: access,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Open,
        ..CreateRequest::default()
    }
}

/// Opens and closes. False: the server has refused.
pub(super) async fn is_granted(tree: &Tree, request: &CreateRequest) -> bool {
    match tree.create(request, Try::default()).await {
        Ok(opened) => tree.close(opened.file_id, Try::default()).await.is_ok(),
        Err(error) if error.status() == Some(NtStatus::ACCESS_DENIED) => false,
        Err(error) => panic!("{}: {error}", request.name),
    }
}

pub(super) struct Builder {
    pub(super) root: PathBuf,
    pub(super) people: Vec<(Person, Tree)>,
    pub(super) administrator: Tree,
    pub(super) rng: Rng,
    pub(super) acls: BTreeMap<u64, StoredAcl>,
    /// What was done, for a failure's message.
    pub(super) history: Vec<String>,
    /// The rules that the server's changes on disk have broken.
    pub(super) broken: BTreeSet<&'static str>,
}

impl Builder {
    pub(super) fn model(&self) -> Model {
        Model::read(&self.root, &self.acls)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.rng.between(0, limit - 1)
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.below(all.len() as u64)).unwrap()].clone()
    }

    fn person(&mut self) -> usize {
        self.pick(&Vec::from_iter(0..self.people.len()))
    }

    /// Any file or directory outside the recycle bin.
    fn object(&mut self, model: &Model, is_directory: Option<bool>) -> Option<PathBuf> {
        let all = model.objects.iter().filter(|(path, object)| {
            !path.starts_with(".recycle") && is_directory.is_none_or(|it| it == object.is_directory)
        });
        let all: Vec<_> = all.map(|(path, _)| path.clone()).collect();
        (!all.is_empty()).then(|| self.pick(&all))
    }

    pub(super) async fn step(&mut self) {
        let model = self.model();
        let directory = self.object(&model, Some(true)).unwrap();
        let (new, is_directory) = (
            directory.join(format!("n{}", self.below(1 << 30))),
            self.below(5) < 2,
        );
        let old = self.object(&model, None).unwrap();
        let (file, is_root) = (self.object(&model, Some(false)), old.as_os_str().is_empty());
        let (on_disk, new_on_disk) = (self.root.join(&old), self.root.join(&new));
        let done = match (self.below(20), file) {
            (0..4, _) => self.create_by_smb(&new, is_directory).await,
            (4..7, _) => self.create_locally(&new, is_directory),
            (7..10, _) => self.set_acl(&old).await,
            (10..13, _) if !is_root => self.chmod(&old),
            (13, _) if !is_root => self.chown(&old),
            (14, _) if !is_root => self.set_posix_acl(&old),
            (15, _) if !new.starts_with(&old) => {
                std::fs::rename(on_disk, new_on_disk).unwrap();
                format!("mv {old:?} {new:?}")
            }
            (16, Some(file)) => {
                std::fs::hard_link(self.root.join(&file), new_on_disk).unwrap();
                format!("ln {file:?} {new:?}")
            }
            (17, Some(file)) => {
                let link = self.root.join(new.file_name().unwrap());
                std::os::unix::fs::symlink(&file, link).unwrap();
                format!("ln -s {file:?} {:?}", new.file_name())
            }
            (18, Some(file)) => self.delete(&file).await,
            (19, Some(file)) => self.write_to_setuid(&file).await,
            _ => return,
        };
        self.history.push(done);
    }

    /// Notes the ACL that the server has just stored, if it has.
    async fn note_acl(&mut self, path: &Path) {
        let on_disk = self.root.join(path);
        let inode = std::fs::metadata(&on_disk).unwrap().ino();
        if rustix::fs::getxattr(&on_disk, "security.NTACL", &mut [0_u8; 0][..]).is_err() {
            self.acls.remove(&inode);
            return;
        }
        let (tree, mut open) = (&self.administrator, request(path, AccessMask::READ_CONTROL));
        open.create_options = CreateOptions::OPEN_FOR_BACKUP_INTENT;
        let file = tree.create(&open, Try::default()).await.unwrap().file_id;
        let parts = SecurityInformation::OWNER | SecurityInformation::DACL;
        let descriptor = tree.query_security(file, parts).await.unwrap();
        tree.close(file, Try::default()).await.unwrap();
        self.acls.insert(inode, (descriptor, Unix::of(&on_disk)));
        let object = &self.model().objects[path];
        for (who, _) in self.people.iter().filter(|it| it.0.uid != object.unix.uid) {
            let leaks = |right| {
                object.unix.allows(who, right) && object.acl_allows(who, right) == Some(false)
            };
            if leaks(READ) || leaks(WRITE) {
                self.broken
                    .insert("the mode on disk grants more than the ACL");
            }
        }
    }

    /// smbd opens no directory that its user cannot read, so only a creation asks for this right.
    pub(super) async fn may_add_file(&self, tree: &Tree, directory: &Path) -> bool {
        let path = directory.join("added");
        let mut create = request(&path, AccessMask::READ_ATTRIBUTES);
        create.create_disposition = CreateDisposition::Create;
        let is_made = is_granted(tree, &create).await;
        assert_eq!(std::fs::remove_file(self.root.join(path)).is_ok(), is_made);
        is_made
    }

    async fn create_by_smb(&mut self, path: &Path, is_directory: bool) -> String {
        let creator = self.person();
        let mut create = request(path, READ);
        create.create_disposition = CreateDisposition::Create;
        if is_directory {
            create.create_options = CreateOptions::DIRECTORY_FILE;
        }
        let (who, tree) = &self.people[creator];
        let (name, is_made) = (who.name, is_granted(tree, &create).await);
        if is_made {
            self.note_acl(path).await;
            if !is_directory {
                std::fs::write(self.root.join(path), "data").unwrap();
            }
            let parent = &self.model().objects[path.parent().unwrap()];
            let is_sticky = parent.acl.is_none() && parent.unix.is_sticky();
            for (other, tree) in self.people.iter().filter(|it| it.0.name != name) {
                let deletes =
                    other.uid != parent.unix.uid && is_granted(tree, &request(path, DELETE)).await;
                if is_sticky && (deletes || is_granted(tree, &request(path, WRITE)).await) {
                    self.broken
                        .insert("a user changes another's file in a sticky directory");
                }
            }
        }
        format!("{name} creates {path:?} (directory: {is_directory}): {is_made}")
    }

    fn create_locally(&mut self, path: &Path, is_directory: bool) -> String {
        let on_disk = self.root.join(path);
        match is_directory {
            true => std::fs::create_dir(&on_disk).unwrap(),
            false => std::fs::write(&on_disk, "data").unwrap(),
        }
        self.acls
            .remove(&std::fs::metadata(&on_disk).unwrap().ino());
        format!("create, {}, {}", self.chown(path), self.chmod(path))
    }

    fn chmod(&mut self, path: &Path) -> String {
        let on_disk = self.root.join(path);
        let mode = match on_disk.is_dir() {
            true => self.pick(&DIRECTORY_MODES),
            false => self.pick(&FILE_MODES),
        };
        std::fs::set_permissions(on_disk, Permissions::from_mode(mode)).unwrap();
        format!("chmod {mode:o} {path:?}")
    }

    fn chown(&mut self, path: &Path) -> String {
        let [owner, group] = [self.person(), self.person()];
        let (uid, gid) = (self.people[owner].0.uid, self.people[group].0.gid);
        std::os::unix::fs::chown(self.root.join(path), Some(uid), Some(gid)).unwrap();
        format!("chown {uid}:{gid} {path:?}")
    }

    /// Names one user and one group, and keeps the mode.
    fn set_posix_acl(&mut self, path: &Path) -> String {
        let (on_disk, [user, group]) = (self.root.join(path), [self.person(), self.person()]);
        let mode = std::fs::metadata(&on_disk).unwrap().mode();
        let (uid, gid) = (self.people[user].0.uid, self.people[group].0.gid);
        let [of_user, of_group] = [(); 2].map(|()| self.pick(&[0, 5, 7]));
        let mut value = 2_u32.to_le_bytes().to_vec();
        for (tag, bits, id) in [
            (1, mode >> 6, u32::MAX),
            (2, of_user, uid),
            (4, mode >> 3, u32::MAX),
            (8, of_group, gid),
            (16, mode >> 3, u32::MAX),
            (32, mode, u32::MAX),
        ] {
            value.extend([tag | (bits & 7) << 16, id].map(u32::to_le_bytes).concat());
        }
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(&on_disk, POSIX_ACL, &value, flags).unwrap();
        format!("setfacl u:{uid}:{of_user},g:{gid}:{of_group} {path:?}")
    }

    fn any_sid(&mut self) -> Sid {
        let at = self.person();
        let Person { uid, gid, .. } = self.people[at].0;
        let (user, group) = (Sid::unix_user(uid), Sid::unix_group(gid));
        self.pick(&[user.clone(), user, group, Sid::everyone()])
    }

    async fn set_acl(&mut self, path: &Path) -> String {
        let flags = match self.root.join(path).is_dir() {
            true => AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT,
            false => AceFlags::NONE,
        };
        let mut entries = Vec::new();
        if self.below(5) == 0 {
            let denied = self.pick(&[READ, WRITE]);
            entries.push(Ace::deny(self.any_sid(), denied, flags));
        }
        for _ in 0..=self.below(3) {
            let rights = AccessMask(self.pick(&RIGHTS));
            entries.push(Ace::allow(self.any_sid(), rights, flags));
        }
        let done = format!("set the ACL of {path:?}: {entries:?}");
        let descriptor = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT | SecurityControl::DACL_PROTECTED,
            dacl: Some(Acl::new(entries)),
            ..SecurityDescriptor::default()
        };
        let (tree, mut open) = (&self.administrator, request(path, AccessMask::WRITE_DAC));
        open.create_options = CreateOptions::OPEN_FOR_BACKUP_INTENT;
        let file_id = tree.create(&open, Try::default()).await.unwrap().file_id;
        let set = SetInfoRequest {
            info_type: InfoType::Security,
            information_class: 0,
            additional_information: SecurityInformation::DACL.0,
            file_id,
            buffer: descriptor.to_bytes(),
        };
        tree.set_info(&set, Try::default()).await.unwrap();
        tree.close(file_id, Try::default()).await.unwrap();
        self.note_acl(path).await;
        done
    }

    async fn delete(&mut self, path: &Path) -> String {
        let at = self.person();
        let (who, tree) = &self.people[at];
        let delete = OpenPlan::deleting(&request(path, DELETE).name).request();
        let is_done = is_granted(tree, &delete).await;
        format!("{} deletes {path:?}: {is_done}", who.name)
    }

    async fn write_to_setuid(&mut self, path: &Path) -> String {
        let (on_disk, at) = (self.root.join(path), self.person());
        let mode = || std::fs::metadata(&on_disk).unwrap().mode();
        let before = mode();
        std::fs::set_permissions(&on_disk, Permissions::from_mode(before | 0o4000)).unwrap();
        let (who, tree) = &self.people[at];
        if let Ok(opened) = tree.create(&request(path, WRITE), Try::default()).await {
            let written = tree.write(opened.file_id, 0, b"new"[..].into(), Try::default());
            written.await.unwrap();
            tree.close(opened.file_id, Try::default()).await.unwrap();
            if mode() != before {
                self.broken.insert("a write keeps setuid");
            }
        }
        std::fs::set_permissions(&on_disk, Permissions::from_mode(before)).unwrap();
        format!("{} writes to {path:?} with setuid", who.name)
    }
}
