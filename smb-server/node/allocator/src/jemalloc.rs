//! The program's allocator, for what all threads allocate and free all the time
//! (docs/design/data-path.md, Memory allocator).
#![cfg(all(target_arch = "x86_64", target_env = "gnu"))]

use std::{ffi::CStr, ptr};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// By itself jemalloc gives blocks of 8 MiB back at once, and the next long request has to get each
/// of its pages from the kernel again.
#[expect(unsafe_code, reason = "jemalloc reads a C string under this name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static SETTINGS: &[u8; 21] = b"oversize_threshold:0\0";

/// Lets the first arena keep long blocks, too: it is made before [`SETTINGS`] take effect. Starts
/// the background threads again, which began before `main` with all its capabilities.
pub(crate) fn configure() {
    // A refusal costs speed only.
    set(c"arena.0.oversize_threshold", usize::MAX);
    // The first call waits until the threads have exited.
    set(c"background_thread", false);
    set(c"background_thread", true);
}

/// Changes a setting that is a number or a switch; tells whether jemalloc took it.
fn set<N: Copy>(name: &CStr, mut value: N) -> bool {
    let (old, new) = (ptr::null_mut(), (&raw mut value).cast());
    #[expect(unsafe_code, reason = "a function of jemalloc")]
    // SAFETY: reads the name and so many bytes of the value; refuses a wrong name or length.
    let error = unsafe {
        tikv_jemalloc_sys::mallctl(name.as_ptr(), old, ptr::null_mut(), new, size_of::<N>())
    };
    error == 0
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// Pages that this thread has got from the kernel: `minflt` of proc_pid_stat(5).
    fn page_faults() -> usize {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let mut fields = stat.rsplit(") ").next().unwrap().split(' ');
        fields.nth(7).unwrap().parse().unwrap()
    }

    #[test]
    fn long_blocks_are_used_again_in_every_arena() {
        const BYTES: usize = 8 << 20;
        const BLOCKS: usize = 32;
        configure();
        for arena in [0_u32, 1] {
            // A machine with one processor has one arena.
            if !set(c"thread.arena", arena) {
                assert_ne!(arena, 0);
                continue;
            }
            let before = page_faults();
            for _ in 0..BLOCKS {
                drop(std::hint::black_box(vec![7_u8; BYTES]));
            }
            let faults = page_faults() - before;
            let faults_max = BLOCKS * (BYTES / 4096) / 2;
            assert!(faults < faults_max, "arena {arena}: {faults} page faults");
        }
    }
}
