//! The SMB client of the tests: `smb-client`, and its QUIC connections to test clusters.

pub mod quic;

pub use smb_client::*;
