//! The C library's allocator, which the database uses: a node that has moved gigabytes stays small
//! (docs/design/data-path.md, Memory allocator).

/// Sets it so that it gives back what the database has freed. Larger blocks are mapped one by one,
/// whatever was freed before; and there are two arenas, for each keeps what it once held.
pub fn configure() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        /// From this size on a block is mapped by itself: the library's own value, which it raises
        /// with what it sees unless it is set.
        const MAPPED_BYTES_MIN: libc::c_int = 128 << 10;
        const ARENAS_MAX: libc::c_int = 2;
        #[expect(unsafe_code, reason = "a function of the C library")]
        // SAFETY: takes two numbers, and a lock of its own; refuses what it does not know.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN);
            libc::mallopt(libc::M_ARENA_MAX, ARENAS_MAX);
        }
    }
}
