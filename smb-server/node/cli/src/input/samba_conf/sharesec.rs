//! Share permissions as `sharesec --view-all` prints them. Samba keeps them outside smb.conf.

use std::collections::BTreeMap;

use admin_api::shares::EntryView;
use smb_types::upcase::upcase;

use super::SambaError;

/// sharesec(1): the letters of a mask.
const LETTERS: [(char, u32); 6] = [
    ('R', 0x0012_0089),
    ('W', 0x0012_0116),
    ('X', 0x0012_00A0),
    ('D', 0x0001_0000),
    ('P', 0x0004_0000),
    ('O', 0x0008_0000),
];

/// The entries of each share, by its name in upper case. Accounts are SIDs.
pub(crate) type Permissions = BTreeMap<String, Vec<EntryView>>;

pub(crate) fn parse(text: &str) -> Result<Permissions, SambaError> {
    let (mut all, mut share) = (Permissions::new(), String::new());
    for line in text.lines().map(str::trim) {
        if let Some(name) = line
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            share = upcase(name);
            all.entry(share.clone()).or_default();
        } else if let Some(text) = line.strip_prefix("ACL:") {
            let entry = entry(text).ok_or_else(|| SambaError::Permission(line.to_owned()))?;
            all.entry(share.clone()).or_default().push(entry);
        }
    }
    Ok(all)
}

/// `SID:ALLOWED/0x0/READ`.
fn entry(text: &str) -> Option<EntryView> {
    let (who, rest) = text.rsplit_once(':')?;
    let (kind, mask) = (rest.split('/').next()?, rest.rsplit('/').next()?);
    let of_letter = |letter| {
        LETTERS
            .iter()
            .find(|(known, _)| *known == letter)
            .map(|(_, bits)| *bits)
    };
    let rights = match mask {
        "FULL" | "CHANGE" | "READ" => mask.to_lowercase(),
        _ if mask.starts_with("0x") => mask.to_owned(),
        _ => format!(
            "{:#x}",
            mask.chars()
                .try_fold(0, |all, letter| Some(all | of_letter(letter)?))?
        ),
    };
    let denies = match kind {
        "ALLOWED" => false,
        "DENIED" => true,
        _ => return None,
    };
    Some(EntryView {
        who: who.to_owned(),
        rights,
        denies,
    })
}
