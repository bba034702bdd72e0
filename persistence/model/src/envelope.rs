//! The envelope of every stored value: bincode 2 with kind, version, length and checksum.
//!
//! Envelope, little-endian: magic `HFR1`, kind u8, reserved u8 (0), format version u16, payload
//! length u32, payload, CRC-32 of everything before it. A change of a stored type needs a new
//! format version of its kind, the old type in `upgrade/`, and golden bytes in `tests/golden`.

use serde::{Serialize, de::DeserializeOwned};

use crate::upgrade::level;

const MAGIC: [u8; 4] = *b"HFR1";
const HEADER_BYTES: usize = 12;
const CHECKSUM_BYTES: usize = 4;
/// Format version of every kind of record.
pub const FORMAT_VERSION: u16 = 1;
/// No payload is longer; decoding claims no more memory than this for one value.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// What an envelope holds. The number is also the first byte of a record's key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Kind {
    /// `Cluster`.
    Cluster = 1,
    /// `Node`.
    Node = 2,
    /// `Session`.
    Session = 3,
    /// `Open`.
    Open = 4,
    /// `FileState`.
    File = 5,
    /// `Share`.
    Share = 6,
    /// `User`.
    User = 7,
    /// `JoinToken`.
    Token = 8,
    /// `PendingDelete`.
    PendingDelete = 9,
    /// `Group`.
    Group = 10,
    /// `AdminToken`.
    AdminToken = 16,
    /// `ClientBlock`.
    Block = 17,
    /// `Domain`.
    Domain = 18,
    /// `Dates`.
    Dates = 19,
    /// `LockPage`. Written from format level 2 on.
    LockPage = 20,
    /// `Delegation`. Written from format level 3 on.
    Delegation = 21,
    /// `PublicAddress`. Written from format level 4 on.
    PublicAddress = 22,
    /// `ShareSnapshots`. Written from format level 5 on.
    Snapshots = 23,
    /// `ShadowSet`. Written from format level 5 on.
    ShadowSet = 24,
    /// `FenceSettings`. Written from format level 6 on.
    FenceSettings = 25,
    /// `NodeFence`. Written from format level 6 on.
    NodeFence = 26,
    /// `ShareOptions`. Written from format level 6 on.
    ShareOptions = 27,
    /// `FlushMark`. Written from format level 6 on.
    FlushMark = 28,
    /// `ClusterKey`. Written from format level 6 on.
    ClusterKey = 29,
    /// `ClusterOptions`. Written from format level 6 on.
    ClusterOptions = 30,
    /// `NodeMounts`. Written from format level 7 on.
    NodeMounts = 31,
    /// `CachedWrites`. Written from format level 7 on.
    CachedWrites = 32,
    /// `ShareVolume`. Written from format level 7 on.
    ShareVolume = 33,
    /// `KernelHandle`. Written from format level 7 on.
    KernelHandle = 34,
    /// The key of a file with many opens, and one `Lease` of it. Written from format level 8 on.
    Lease = 35,
    /// `HandleState`. Written from format level 8 on.
    HandleState = 36,
    /// The NEGOTIATE responses that connected clients keep. Written from format level 9 on.
    KeptOffers = 37,
    /// Which nodes have a Kerberos keytab. Written from format level 9 on.
    Keytabs = 38,
    /// Removed shares with snapshots. Written from format level 9 on.
    RemovedShares = 39,
    /// The volume ids of removed shares. Written from format level 9 on.
    FormerVolumes = 40,
    /// `Incidents`. Written from format level 9 on.
    Incidents = 41,
    /// `StorageHistory`. Written from format level 9 on.
    StorageHistory = 42,
    /// `JournalRecord`. Written from format level 9 on.
    Journal = 43,
    /// How many journals each share has had. Written from format level 9 on.
    JournalsBegun = 44,
    /// `AclStore`. Written from format level 9 on.
    AclStore = 45,
    /// `LateWriter`. Written from format level 9 on.
    LateWriter = 46,
    /// `UnfencedNode`. Written from format level 9 on.
    UnfencedNode = 47,
    /// `NodeWatchdog`. Written from format level 9 on.
    NodeWatchdog = 48,
    /// `ShareServers`. Written from format level 9 on.
    ShareServers = 49,
    /// `Freshness`. Written from format level 9 on.
    Freshness = 50,
    /// `FenceLock`. Written from format level 9 on.
    FenceLock = 51,
    /// `Device`. Written from format level 9 on.
    Device = 52,
    /// `Command`.
    Command = 64,
    /// `Applied`.
    Applied = 65,
}

impl Kind {
    /// The kinds of records.
    pub const RECORDS: [Self; 47] = [
        Self::Cluster,
        Self::Node,
        Self::Session,
        Self::Open,
        Self::File,
        Self::Share,
        Self::User,
        Self::Token,
        Self::PendingDelete,
        Self::Group,
        Self::AdminToken,
        Self::Block,
        Self::Domain,
        Self::Dates,
        Self::LockPage,
        Self::Delegation,
        Self::PublicAddress,
        Self::Snapshots,
        Self::ShadowSet,
        Self::FenceSettings,
        Self::NodeFence,
        Self::ShareOptions,
        Self::FlushMark,
        Self::ClusterKey,
        Self::ClusterOptions,
        Self::NodeMounts,
        Self::CachedWrites,
        Self::ShareVolume,
        Self::KernelHandle,
        Self::Lease,
        Self::HandleState,
        Self::KeptOffers,
        Self::Keytabs,
        Self::RemovedShares,
        Self::FormerVolumes,
        Self::Incidents,
        Self::StorageHistory,
        Self::Journal,
        Self::JournalsBegun,
        Self::AclStore,
        Self::LateWriter,
        Self::UnfencedNode,
        Self::NodeWatchdog,
        Self::ShareServers,
        Self::Freshness,
        Self::FenceLock,
        Self::Device,
    ];
}

/// Bytes that are not what they should be.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// Shorter than the envelope says.
    #[error("the value is cut off")]
    Truncated,
    /// Not one of ours.
    #[error("the magic is wrong")]
    Magic,
    /// A different kind of value.
    #[error("kind {found} instead of {expected:?}")]
    Kind {
        /// The kind asked for.
        expected: Kind,
        /// The kind found.
        found: u8,
    },
    /// Written by a newer program.
    #[error("format version {0} is not known")]
    Version(u16),
    /// Damaged.
    #[error("the checksum is wrong")]
    Checksum,
    /// The payload does not decode.
    #[error("the payload makes no sense: {0}")]
    Payload(String),
    /// The key is not a record's key, or does not fit its record.
    #[error("the key makes no sense")]
    Key,
}

/// Wraps a value into its envelope.
pub(crate) fn encode<T: Serialize>(kind: Kind, value: &T) -> Vec<u8> {
    encode_as(kind, FORMAT_VERSION, value)
}

pub(crate) fn encode_as<T: Serialize>(kind: Kind, version: u16, value: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&[kind as u8, 0]);
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    bincode::serde::encode_into_std_write(value, &mut out, bincode::config::standard())
        .expect("writing to memory, and our types have no unsupported shape");
    let length = u32::try_from(out.len() - HEADER_BYTES).expect("a record is far below 4 GiB");
    out[8..HEADER_BYTES].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32fast::hash(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Opens an envelope of the expected kind.
pub(crate) fn decode<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T, DecodeError> {
    decode_payload(open(kind, bytes)?.1)
}

/// Checks an envelope; gives its format version and the payload.
pub(crate) fn open(kind: Kind, bytes: &[u8]) -> Result<(u16, &[u8]), DecodeError> {
    let header = bytes.get(..HEADER_BYTES).ok_or(DecodeError::Truncated)?;
    if header[..4] != MAGIC {
        return Err(DecodeError::Magic);
    }
    if header[4] != kind as u8 {
        return Err(DecodeError::Kind {
            expected: kind,
            found: header[4],
        });
    }
    let version = u16::from_le_bytes([header[6], header[7]]);
    let newest = if kind == Kind::Command {
        level::NEWEST
    } else {
        FORMAT_VERSION
    };
    if !(FORMAT_VERSION..=newest).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let length = u32::from_le_bytes([header[8], header[9], header[10], header[11]]) as usize;
    if length > PAYLOAD_BYTES_MAX || bytes.len() != HEADER_BYTES + length + CHECKSUM_BYTES {
        return Err(DecodeError::Truncated);
    }
    let (body, checksum) = bytes.split_at(HEADER_BYTES + length);
    if crc32fast::hash(body).to_le_bytes() != checksum {
        return Err(DecodeError::Checksum);
    }
    Ok((version, &body[HEADER_BYTES..]))
}

pub(crate) fn decode_payload<T: DeserializeOwned>(payload: &[u8]) -> Result<T, DecodeError> {
    match decode_start(payload)? {
        (value, []) => Ok(value),
        _ => Err(DecodeError::Payload("bytes are left over".into())),
    }
}

/// Decodes the value at the start of a payload; also gives the bytes after it.
pub(crate) fn decode_start<T: DeserializeOwned>(payload: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    let config = bincode::config::standard().with_limit::<{ PAYLOAD_BYTES_MAX }>();
    let (value, used) = bincode::serde::decode_from_slice::<T, _>(payload, config)
        .map_err(|e| DecodeError::Payload(e.to_string()))?;
    Ok((value, &payload[used..]))
}
