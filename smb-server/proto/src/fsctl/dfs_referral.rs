//! FSCTL_DFS_GET_REFERRALS and _EX (MS-DFSC 2.2.2 to 2.2.5).

use crate::error::DecodeError;
use crate::utf16;
use crate::wire::{Put, Reader, len_u16, len_u32};

/// Asks where a path leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DfsReferralRequest {
    /// MaxReferralLevel.
    pub max_referral_level: u16,
    /// RequestFileName.
    pub file_name: String,
    /// SiteName (EX only).
    pub site_name: Option<String>,
}

impl DfsReferralRequest {
    /// Decodes the input of the plain form: the name ends at its NUL or with the buffer.
    pub fn decode(buf: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(buf);
        let max_referral_level = r.u16()?;
        let name = r.rest();
        let (units, _) = name.as_chunks();
        let name = units.split(|unit| *unit == [0, 0]).next();
        Ok(Self {
            max_referral_level,
            file_name: utf16::decode(name.unwrap_or_default().as_flattened(), "DFS path")?,
            site_name: None,
        })
    }

    /// Decodes the input of the EX form.
    pub fn decode_ex(buf: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(buf);
        let (max_referral_level, flags, length) = (r.u16()?, r.u16()?, r.len32()?);
        let mut data = Reader::new(r.bytes(length)?);
        let mut text = |what| {
            let n = data.len16()?;
            utf16::decode(data.bytes(n)?, what).map(|s| s.trim_end_matches('\0').to_owned())
        };
        let file_name = text("DFS path")?;
        let site_name = if flags & 1 != 0 {
            Some(text("DFS site")?)
        } else {
            None
        };
        Ok(Self {
            max_referral_level,
            file_name,
            site_name,
        })
    }

    /// Appends the input of the plain form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.max_referral_level);
        utf16::encode(&self.file_name, out);
        out.put_u16(0);
    }

    /// Appends the input of the EX form.
    pub fn encode_ex(&self, out: &mut Vec<u8>) {
        let mut data = Vec::new();
        for s in [Some(&self.file_name), self.site_name.as_ref()]
            .into_iter()
            .flatten()
        {
            data.put_u16(len_u16(utf16::byte_len(s)));
            utf16::encode(s, &mut data);
        }
        out.put_u16(self.max_referral_level);
        out.put_u16(u16::from(self.site_name.is_some()));
        out.put_u32(len_u32(data.len()));
        out.put_bytes(&data);
    }
}

/// Where a DFS root or link leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DfsReferralResponse {
    /// The beginning of the requested path that the targets replace.
    pub path: String,
    /// The path is that of a root, not of a link.
    pub is_root: bool,
    /// Seconds for which a client may keep the answer.
    pub time_to_live_s: u32,
    /// Each like `\server\share`, in the order in which clients try them.
    pub targets: Vec<String>,
}

impl DfsReferralResponse {
    /// The output in the newest version up to `level`; version 4 adds nothing that is used here.
    // MS-DFSC 2.2.4, 2.2.5.1 to 2.2.5.3
    #[must_use]
    pub fn to_bytes(&self, level: u16) -> Vec<u8> {
        let text = |text: &str| utf16::to_bytes(&format!("{text}\0"));
        let version = level.clamp(1, 3);
        let entry_bytes: usize = if version == 2 { 22 } else { 34 };
        let mut out = Vec::new();
        out.put_u16(len_u16(utf16::byte_len(&self.path)));
        out.put_u16(len_u16(self.targets.len()));
        // ReferralServers and StorageServers.
        out.put_u32(if self.is_root || version == 1 { 3 } else { 2 });
        let mut strings = text(&self.path);
        let mut to_strings = entry_bytes.saturating_mul(self.targets.len());
        for target in self.targets.iter().map(|target| text(target)) {
            out.put_u16(version);
            out.put_u16(len_u16(if version == 1 {
                target.len().saturating_add(8)
            } else {
                entry_bytes
            }));
            out.put_u16(self.is_root.into());
            out.put_u16(0);
            if version == 1 {
                out.put_bytes(&target);
                continue;
            }
            if version == 2 {
                // Proximity.
                out.put_u32(0);
            }
            out.put_u32(self.time_to_live_s);
            for offset in [0, 0, strings.len()] {
                out.put_u16(len_u16(to_strings.saturating_add(offset)));
            }
            if version == 3 {
                // ServiceSiteGuid.
                out.put_zeros(16);
            }
            strings.put_bytes(&target);
            to_strings = to_strings.saturating_sub(entry_bytes);
        }
        if version > 1 {
            out.put_bytes(&strings);
        }
        out
    }
}
