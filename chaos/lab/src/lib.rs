//! What tests need from their machine, the namespaces in which they run, and their fuzz corpora.

pub mod fuzz;
mod namespaces;
mod needs;

pub use namespaces::{Namespaces, assert_passed, isolated};
pub use needs::{Need, has_all, lacks};

/// Returns from the calling test, as a counted skip, unless this machine has each [`Need`].
#[macro_export]
macro_rules! require {
    ($($need:expr),+ $(,)?) => {
        if !$crate::has_all(&[$($need),+]) {
            return;
        }
    };
}
