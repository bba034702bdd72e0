//! The settings of a cluster for hardening, guests, Unix ids, the file audit log and transports.

use crate::{
    option_table::{Kind, SWITCH, list, option_table, size, word},
    options::ValueError,
};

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

const DIALECT: Kind<String> = Kind::words(DIALECTS, dialect);
const CIPHER_LIST: Kind<Vec<String>> = Kind::form("NAME,...", |text| {
    list(text, 16, |cipher| word(cipher, CIPHERS))
});
const CHECK_LIST: Kind<Vec<String>> = Kind::form("CHECK,...", |text| {
    list(text, 16, |check| word(check, crate::readiness::CHECKS))
});
const EXCEPTIONS: Kind<Vec<String>> = Kind::form("NAME|ADDRESS/BITS,...", |text| {
    list(text, EXCEPTIONS_MAX, |who| Ok(who.to_owned()))
});
const ID_MAPPING: Kind<String> = Kind::words(ID_MAPPINGS, |text| word(text, ID_MAPPINGS));
const OVERFLOW: Kind<String> = Kind::words(OVERFLOWS, |text| word(text, OVERFLOWS));
const AUDIT_SIZE: Kind<u64> = Kind::form("SIZE", audit_size);
const PORT: Kind<u16> = Kind::form("NUMBER", |text| text.parse().map_err(|_| ValueError::Port));
const CERTIFICATES: Kind<Vec<String>> = Kind::form("ENTRY,...", certificates);

option_table! {
    /// Further settings of a cluster.
    Policy,
    /// A change of [`Policy`]; what is left out stays as it is.
    PolicyChange {
        /// Refuse clients with only older SMB versions.
        min_dialect "min-dialect": String = "2.0.2", DIALECT, Access, "Oldest SMB version";
        /// Accept only these, the preferred one first: aes-128-gcm, aes-256-gcm, aes-128-ccm,
        /// aes-256-ccm. Empty: all.
        ciphers "ciphers": Vec<String> = [], CIPHER_LIST, Access, "Ciphers";
        /// Accept NTLM logons, which local users need. Off: only Kerberos logons.
        ntlm "ntlm": bool = true, SWITCH, Access, "Accept NTLM";
        /// Users and networks that may use NTLM while it is off, separated by commas.
        ntlm_exceptions "ntlm-exceptions": Vec<String> = [], EXCEPTIONS, Access, "NTLM exceptions";
        /// A logon with an unknown user name becomes a guest session.
        map_to_guest "map-to-guest": bool = false, SWITCH, Access, "Unknown users become guests";
        /// The uids and gids of domain accounts: computed from the SID as SSSD does, or uidNumber
        /// and gidNumber from the directory (rfc2307).
        id_mapping "id-mapping": String = "sssd", ID_MAPPING, Unix, "Unix ids of domain accounts";
        /// When the file audit log cannot be written: drop and count events, or refuse audited
        /// access.
        audit_overflow "audit-overflow": String = "drop", OVERFLOW, Audit, "When the file audit log is full";
        /// Send file audit events to syslog or the journal, too.
        audit_syslog "audit-syslog": bool = false, SWITCH, Audit, "File audit to syslog";
        /// Disk space of the file audit log on each node, in bytes, like 4G.
        audit_size "audit-size": u64 = 512_u64 << 20, AUDIT_SIZE, Audit, "Size of the file audit log";
        /// Let Macs read and change Unix modes.
        apple_nfs_aces "apple-nfs-aces": bool = false, SWITCH, Unix, "Macs may change Unix modes";
        /// Negotiate SMB compression. Off: refuse it on all shares.
        compression "compression": bool = true, SWITCH, Performance, "Allow SMB compression";
        /// The UDP port of SMB over QUIC. 0: the number of each node's SMB port.
        quic_port "quic-port": u16 = QUIC_PORT, PORT, Performance, "UDP port of SMB over QUIC";
        /// Accept only these QUIC client certificates: SHA-256 fingerprints, or issuer:COMMON NAME.
        /// Empty: all that the client CA has issued.
        quic_allow "quic-allow": Vec<String> = [], CERTIFICATES, Access, "Allowed QUIC client certificates";
        /// Refuse these QUIC client certificates, and close their connections.
        quic_deny "quic-deny": Vec<String> = [], CERTIFICATES, Access, "Denied QUIC client certificates";
        /// Let QUIC clients open named pipes, which list and manage shares, sessions and accounts.
        quic_pipes "quic-pipes": bool = false, SWITCH, Access, "Named pipes over QUIC";
        /// Failover readiness checks that this cluster deliberately does not pass: quorum, fence,
        /// shares, clients, pause.
        readiness_ignore "readiness-ignore": Vec<String> = [], CHECK_LIST, Audit, "Ignored readiness checks";
    }
}

/// Also as smb.conf and mount.cifs write it.
fn dialect(text: &str) -> Result<String, ValueError> {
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

fn audit_size(text: &str) -> Result<u64, ValueError> {
    let bytes = size(text)
        .ok()
        .filter(|bytes| (32 << 20..=64 << 30).contains(bytes));
    bytes.ok_or(ValueError::AuditSize)
}

/// The attribute and the value in a part of a distinguished name, such as `O=Example`.
fn attribute(part: &str) -> Option<(&str, &str)> {
    let (name, value) = part.split_once('=')?;
    let name = name.trim();
    let is_name = !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphabetic());
    is_name.then_some((name, value.trim()))
}

/// The common name of an issuer that is written as that alone, or as a distinguished name.
#[must_use]
pub fn common_name(issuer: &str) -> Option<&str> {
    let issuer = issuer.trim();
    let separator = if issuer.starts_with('/') { '/' } else { ',' };
    let mut attributes = issuer.split(separator).filter_map(attribute).peekable();
    let name = match attributes.peek() {
        None => issuer,
        Some(_) => {
            attributes
                .find(|(name, _)| name.eq_ignore_ascii_case("CN"))?
                .1
        }
    };
    Some(name).filter(|name| !name.is_empty())
}

fn issuer_of(entry: &str) -> Option<&str> {
    let (start, name) = entry.trim().split_at_checked(ISSUER.len())?;
    start.eq_ignore_ascii_case(ISSUER).then_some(name)
}

/// The commas of a distinguished name do not end an entry.
fn certificates(text: &str) -> Result<Vec<String>, ValueError> {
    let mut entries: Vec<String> = Vec::new();
    for part in text.split(',').filter(|part| !part.trim().is_empty()) {
        let continues =
            |last: &str| issuer_of(last).and_then(attribute).is_some() && attribute(part).is_some();
        match entries.last_mut() {
            Some(last) if continues(last) => last.extend([",", part]),
            _ => entries.push(part.to_owned()),
        }
    }
    let entries: Result<Vec<_>, _> = entries.iter().map(|it| certificate(it.trim())).collect();
    list(&entries?.join(","), EXCEPTIONS_MAX, |it| Ok(it.to_owned()))
}

/// `issuer:NAME`, or a SHA-256 fingerprint as OpenSSL or Windows prints it.
fn certificate(text: &str) -> Result<String, ValueError> {
    if let Some(issuer) = issuer_of(text) {
        let attributes = issuer.split([',', '/']).filter_map(attribute);
        let names = attributes
            .filter(|(name, _)| name.eq_ignore_ascii_case("CN"))
            .count();
        let name = common_name(issuer).filter(|_| names <= 1);
        let name = name.ok_or(ValueError::Issuer)?;
        return Ok(format!("{ISSUER}{name}"));
    }
    let digits = text.replace([':', ' ', '-'], "").to_ascii_lowercase();
    if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(digits);
    }
    Err(ValueError::Certificate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_is_read_as_tools_print_it() {
        for issuer in [
            "Laptops CA",
            "CN=Laptops CA",
            "DC=com, DC=example, CN=Laptops CA",
            "cn = Laptops CA, O = Example",
            "/O=Example/CN=Laptops CA",
        ] {
            let read = certificates(&format!("Issuer: {issuer}, issuer:Phones")).unwrap();
            assert_eq!(read, ["issuer:Laptops CA", "issuer:Phones"]);
        }
        for wrong in [
            "issuer:",
            "issuer:O=Example",
            "issuer:CN=A,CN=B",
            "issuer:A,CN=B",
            "CN=A",
        ] {
            assert!(certificates(wrong).is_err(), "{wrong}");
        }
    }
}
