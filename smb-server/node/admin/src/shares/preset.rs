//! A preset in the form of the records, for the first shares of a cluster that has no API yet.

use admin_api::shares::{Preset, ShareView};
use persistence_model::{ShareOption, ShareSettings};
use smb_backend::BackendError;
use smb_server::access::share_acl::{ShareAcl, ShareEntry, ShareRights};
use smb_types::Sid;

fn only_administrators() -> ShareAcl {
    ShareAcl::of(&[ShareEntry {
        sid: Sid::administrators(),
        rights: ShareRights::Full,
        denies: false,
    }])
}

/// Closes the empty directory of a share whose preset admits only administrators. Blocks.
///
/// # Errors
/// The file system fails.
pub fn close_directory(settings: &ShareSettings) -> Result<(), BackendError> {
    let descriptor = only_administrators().of_closed_directory();
    super::directory::close_if_unused(settings.path.as_ref(), &descriptor)
}

/// Turns the preset's settings on, and returns its options.
pub fn apply(preset: Preset, settings: &mut ShareSettings) -> Vec<ShareOption> {
    let view = ShareView::new("", preset.options());
    if preset.is_closed() {
        settings.security = only_administrators().encode();
    }
    settings.ca |= view.ca;
    if let Some(seconds) = view.ca_timeout.filter(|_| settings.ca_timeout_ms == 0) {
        settings.ca_timeout_ms = seconds * 1000;
    }
    settings.scaleout |= view.scaleout;
    settings.access_based_enumeration |= view.access_based_enumeration;
    super::features::to_records(&view).expect("a preset has valid values")
}
