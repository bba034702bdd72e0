//! The settings of a cluster for hardening, guests, Unix ids, the file audit log and transports.

use crate::option_table::{list, option_table, size, switch, word};

/// The values of `min-dialect`.
pub const DIALECTS: &[&str] = &["2.0.2", "2.1", "3.0", "3.0.2", "3.1.1"];
/// The values of `ciphers`, in the order of their numbers in MS-SMB2 2.2.3.1.2.
pub const CIPHERS: &[&str] = &["aes-128-ccm", "aes-128-gcm", "aes-256-ccm", "aes-256-gcm"];
/// The values of `id-mapping`.
pub const ID_MAPPINGS: &[&str] = &["sssd", "rfc2307"];
/// The values of `audit-overflow`.
pub const OVERFLOWS: &[&str] = &["drop", "refuse"];
/// The default of `quic-port`.
pub const QUIC_PORT: u16 = 443;
/// The start of an entry of `quic-allow` or `quic-deny` that names an issuer's common name.
pub const ISSUER: &str = "issuer:";
const EXCEPTIONS_MAX: usize = 1000;

option_table! {
    /// Further settings of a cluster.
    Policy,
    /// A change of [`Policy`]; what is left out stays as it is.
    PolicyChange {
        /// The oldest dialect that is accepted.
        min_dialect "min-dialect": String = "2.0.2", dialect;
        /// The ciphers that are accepted, the preferred one first; empty: all.
        ciphers "ciphers": Vec<String> = [], |text| list(text, 16, |cipher| word(cipher, CIPHERS));
        /// NTLM logons are accepted.
        ntlm "ntlm": bool = true, switch;
        /// The users and networks that may use NTLM while it is off.
        ntlm_exceptions "ntlm-exceptions": Vec<String> = [], |text| list(text, EXCEPTIONS_MAX, |who| Ok(who.to_owned()));
        /// A logon with an unknown user name becomes a guest session.
        map_to_guest "map-to-guest": bool = false, switch;
        /// The uids and gids of domain accounts: sssd (computed from the SID) or rfc2307.
        id_mapping "id-mapping": String = "sssd", |text| word(text, ID_MAPPINGS);
        /// When the file audit log cannot keep up: drop events, or refuse access.
        audit_overflow "audit-overflow": String = "drop", |text| word(text, OVERFLOWS);
        /// File audit events go to syslog or the journal, too.
        audit_syslog "audit-syslog": bool = false, switch;
        /// Disk space of the file audit log on each node, in bytes.
        audit_size "audit-size": u64 = 512_u64 << 20, audit_size;
        /// Macs may read and change Unix permission bits.
        apple_nfs_aces "apple-nfs-aces": bool = false, switch;
        /// SMB compression is negotiated.
        compression "compression": bool = true, switch;
        /// The UDP port of SMB over QUIC; 0: the number of each node's SMB port.
        quic_port "quic-port": u16 = QUIC_PORT, |text: &str| text.parse().map_err(|_| "write a port from 0 to 65535".to_owned());
        /// The only QUIC client certificates that are accepted; empty: all of the client CA.
        quic_allow "quic-allow": Vec<String> = [], |text| list(text, EXCEPTIONS_MAX, certificate);
        /// The QUIC client certificates that are refused.
        quic_deny "quic-deny": Vec<String> = [], |text| list(text, EXCEPTIONS_MAX, certificate);
    }
}

/// Also as smb.conf and mount.cifs write it.
fn dialect(text: &str) -> Result<String, String> {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let known = match digits.as_str() {
        "202" | "20" => "2.0.2",
        // smb.conf(5): SMB2 means 2.1, and SMB3 means 3.1.1.
        "210" | "21" | "2" => "2.1",
        "300" | "30" => "3.0",
        "302" => "3.0.2",
        "311" => "3.1.1",
        "3" if text.len() > 1 => "3.1.1",
        _ => text,
    };
    word(known, DIALECTS)
}

fn audit_size(text: &str) -> Result<u64, String> {
    let bytes = size(text)
        .ok()
        .filter(|bytes| (32 << 20..=64 << 30).contains(bytes));
    bytes.ok_or_else(|| "write a size from 32M to 64G".to_owned())
}

/// `issuer:NAME`, or a SHA-256 fingerprint as OpenSSL or Windows prints it.
fn certificate(text: &str) -> Result<String, String> {
    match text.split_at_checked(ISSUER.len()) {
        Some((start, name)) if start.eq_ignore_ascii_case(ISSUER) && !name.trim().is_empty() => {
            return Ok(format!("{ISSUER}{}", name.trim()));
        }
        _ => {}
    }
    let digits = text.replace([':', ' ', '-'], "").to_ascii_lowercase();
    if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(digits);
    }
    Err("write SHA-256 fingerprints of 64 hex digits, or issuer:COMMON NAME".to_owned())
}
