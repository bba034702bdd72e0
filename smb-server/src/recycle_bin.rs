//! The expiry of the recycle bins. The bins themselves are in `fs/recycle/`.

pub use crate::fs::recycle::{expire, run};
