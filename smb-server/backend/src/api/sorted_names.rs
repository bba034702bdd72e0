//! The names that a listing walks.

use std::{sync::Arc, time::Instant};

use crate::NameList;

/// How new the names for a listing must be.
#[derive(Clone, Copy, Debug)]
pub enum ListStage {
    /// As of now.
    Start,
    /// At least as new as those that have this [`SortedNames::cached_at`].
    Continue(Instant),
}

/// The names of a directory.
#[derive(Clone, Debug)]
pub struct SortedNames {
    /// Other listings may share it.
    pub list: Arc<NameList>,
    /// When the directory was read, if the backend keeps the list for [`ListStage::Continue`].
    pub cached_at: Option<Instant>,
}
