//! Reliable RDMA connections for SMB Direct, over librdmacm and libibverbs.
//!
//! The libraries are loaded at run time: without them every call here fails, and the program runs.
//! Knows nothing of the packets.
#![allow(
    unsafe_code,
    reason = "rdma-core has a C interface; this crate is the one place that calls it"
)]

mod connection;
mod listener;
mod resources;

use std::{ffi::CStr, io};

use rdma_mummy_sys as sys;

pub use connection::{Connection, REGISTERED_BYTES};
pub use listener::{Listener, Request};

/// The names of this machine's RDMA devices.
///
/// # Errors
/// The libraries or the kernel's modules are missing.
pub fn devices() -> io::Result<Vec<String>> {
    let mut count = 0;
    // SAFETY: the list has `count` devices, whose names are C strings, until it is freed.
    unsafe {
        let list = resources::made(sys::ibv_get_device_list(&raw mut count))?.as_ptr();
        let devices = std::slice::from_raw_parts(list, usize::try_from(count).unwrap_or(0));
        let name = |device| CStr::from_ptr(sys::ibv_get_device_name(device));
        let names = devices.iter().map(|device| name(*device).to_string_lossy());
        let names = names.map(String::from).collect();
        sys::ibv_free_device_list(list);
        Ok(names)
    }
}
