//! The names by which the domain knows the cluster: clients mount by them.

use persistence_model::Domain;

/// Format 2 of MIT's keytabs, the only one that is written today.
const HEADER: [u8; 2] = [5, 2];

/// The host's name in the domain's DNS, and every host that the account has service keys for:
/// aliases, and names that were given to a hand-made account.
pub fn of(domain: &Domain) -> Vec<String> {
    let account = domain.account.trim_end_matches('$').to_lowercase();
    let mut names = vec![format!("{account}.{}", domain.realm.to_lowercase())];
    for host in hosts(&domain.keytab) {
        if !names.contains(&host) {
            names.push(host);
        }
    }
    names
}

/// The hosts of the service principals in a keytab. What cannot be read ends the list.
fn hosts(keytab: &[u8]) -> Vec<String> {
    let mut hosts = Vec::new();
    let Some(mut rest) = keytab.strip_prefix(&HEADER) else {
        return hosts;
    };
    while let Some((size, behind)) = rest.split_first_chunk() {
        let size = i32::from_be_bytes(*size);
        // An entry that was removed leaves a hole of a negative size.
        let length = usize::try_from(size.unsigned_abs()).unwrap_or(usize::MAX);
        let Some((entry, behind)) = behind.split_at_checked(length) else {
            break;
        };
        rest = behind;
        if size > 0 {
            hosts.extend(host(entry));
        }
    }
    hosts
}

/// The host of `service/host`; None for accounts.
fn host(entry: &[u8]) -> Option<String> {
    let (count, rest) = entry.split_first_chunk()?;
    let (_realm, rest) = text(rest)?;
    let (_service, rest) = text(rest)?;
    if u16::from_be_bytes(*count) != 2 {
        return None;
    }
    let (host, _) = text(rest)?;
    Some(String::from_utf8_lossy(host).to_lowercase())
}

/// A text with its length before it, and what follows.
fn text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of MIT's `ktutil`: `cifs/vmstore.example.com`, `FILES$`, `host/VMSTORE.example.com` and
    /// `cifs/disks`.
    const KEYTAB: &str = "\
        05020000004b0002000b4558414d504c452e434f4d0004636966730013766d73746f72652e6578616d706c65\
        2e636f6d000000016b2adf080300110010fbe3ccc2d768ec1cb91a0602aada25e20000000300000038000100\
        0b4558414d504c452e434f4d000646494c455324000000016b2adf08030011001018348a0b0789fc604da90f\
        8ea1091dec000000030000004b0002000b4558414d504c452e434f4d0004686f73740013564d53544f52452e\
        6578616d706c652e636f6d000000016b2adf080300110010298d6eee61de48ba865d369f669c2e2800000003\
        0000003d0002000b4558414d504c452e434f4d00046369667300056469736b73000000016b2adf0903001100\
        10cb58e47f9d0f17fd326c4df26a9f465c00000003";

    fn domain(keytab: Vec<u8>) -> Domain {
        Domain {
            realm: "EXAMPLE.COM".to_owned(),
            name: None,
            account: "FILES$".to_owned(),
            controller: None,
            keytab,
            password: None,
            next_password: None,
            password_set_unix_s: 0,
        }
    }

    #[test]
    fn names_are_those_of_the_account_and_of_its_service_keys() {
        let keytab = hex::decode(KEYTAB).unwrap();
        let names = of(&domain(keytab.clone()));
        assert_eq!(names, ["files.example.com", "vmstore.example.com", "disks"]);
        for end in 0..keytab.len() {
            _ = of(&domain(keytab[..end].to_vec()));
        }
    }
}
