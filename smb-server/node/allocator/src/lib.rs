//! The memory allocator of the server and of the programs that measure it.
//!
//! The package and the system tests enable the feature `jemalloc`. Other builds use the C library's
//! allocator, because jemalloc takes minutes to compile.

#[cfg(feature = "jemalloc")]
mod jemalloc;

/// Whether this build has jemalloc.
pub const IS_JEMALLOC: bool = cfg!(all(
    feature = "jemalloc",
    target_arch = "x86_64",
    target_env = "gnu"
));

/// Sets the allocator up. A program that contains this call uses the allocator from its start.
/// The allocator's threads then have the capabilities of the calling thread.
pub fn configure() {
    #[cfg(all(feature = "jemalloc", target_arch = "x86_64", target_env = "gnu"))]
    jemalloc::configure();
}
