//! Files and text that operators write: user lists, passwords, paths, smb.conf.

pub mod samba_conf;
pub mod secret;
pub(crate) mod typed_path;
pub mod user_list;
