//! What can be wrong with the values of a form.

use admin_api::{options::OptionError, shares::UnknownPreset};

/// Why the values of a form make no request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormError {
    #[error("the password is empty, or the two passwords differ")]
    Password,
    #[error("nothing was saved, because “{0}” is empty: enter a number")]
    Emptied(&'static str),
    #[error("{0:?} is not an IP address")]
    Address(String),
    #[error("write the address with its prefix length, like 192.0.2.20/24")]
    NoPrefix,
    #[error("{0:?} is not a valid size: write it like 500M or 20G")]
    Size(String),
    #[error("{text:?} is not a valid {name}")]
    Field { text: String, name: String },
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error(transparent)]
    Preset(#[from] UnknownPreset),
}
