//! A preset in the form of the records, for the first shares of a cluster that has no API yet.

use admin_api::shares::{Preset, ShareView};
use persistence_model::{ShareOption, ShareSettings};

/// Turns the preset's settings on, and returns its options.
pub fn apply(preset: Preset, settings: &mut ShareSettings) -> Vec<ShareOption> {
    let view = ShareView::new("", preset.options());
    settings.ca |= view.ca;
    if let Some(seconds) = view.ca_timeout.filter(|_| settings.ca_timeout_ms == 0) {
        settings.ca_timeout_ms = seconds * 1000;
    }
    settings.scaleout |= view.scaleout;
    settings.access_based_enumeration |= view.access_based_enumeration;
    super::features::to_records(&view).expect("a preset has valid values")
}
