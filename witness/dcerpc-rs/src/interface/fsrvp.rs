//! The File Server Remote VSS Protocol (MS-FSRVP), declared: backup programs have a file server
//! make shadow copies of its shares.

use uuid::{Uuid, uuid};

use crate::ndr::NoParameters;
use crate::syntax::SyntaxId;

/// The interface, on the pipe `FssagentRpc`.
pub const FSRVP: SyntaxId = SyntaxId::new(uuid!("a8e0653c-2744-4389-a61d-7373df8b2292"), 1, 0);

/// Return values.
// MS-FSRVP 2.2.4
pub mod status {
    /// E_ACCESSDENIED.
    pub const ACCESSDENIED: u32 = 0x8007_0005;
    /// E_INVALIDARG.
    pub const INVALIDARG: u32 = 0x8007_0057;
    /// FSRVP_E_BAD_STATE.
    pub const BAD_STATE: u32 = 0x8004_2301;
    /// FSRVP_E_OBJECT_NOT_FOUND.
    pub const OBJECT_NOT_FOUND: u32 = 0x8004_2308;
    /// FSRVP_E_NOT_SUPPORTED.
    pub const NOT_SUPPORTED: u32 = 0x8004_230C;
    /// FSRVP_E_OBJECT_ALREADY_EXISTS.
    pub const OBJECT_ALREADY_EXISTS: u32 = 0x8004_230D;
    /// FSRVP_E_SHADOW_COPY_SET_IN_PROGRESS.
    pub const SHADOW_COPY_SET_IN_PROGRESS: u32 = 0x8004_2316;
    /// FSRVP_E_UNSUPPORTED_CONTEXT.
    pub const UNSUPPORTED_CONTEXT: u32 = 0x8004_231B;
    /// FSSAGENT_E_TIMEOUT.
    pub const TIMEOUT: u32 = 0x8004_2500;
    /// FSRVP_E_SHADOWCOPYSET_ID_MISMATCH.
    pub const SHADOWCOPYSET_ID_MISMATCH: u32 = 0x8004_2501;
    /// FSRVP_E_WAIT_FAILED.
    pub const WAIT_FAILED: u32 = 0xFFFF_FFFF;
}

crate::ndr_structures! {
    /// FSSAGENT_SHARE_MAPPING_1.
    pub struct ShareMapping {
        /// ShadowCopySetId.
        pub set: Uuid,
        /// ShadowCopyId.
        pub copy: Uuid,
        /// ShareNameUNC.
        pub share: Option<String>,
        /// ShadowCopyShareName.
        pub exposed: Option<String>,
        /// CreationTimestamp, a FILETIME.
        pub created: u64,
    }
}

crate::ndr_unions! {
    /// FSSAGENT_SHARE_MAPPING.
    pub enum MappingDetail(default: true) {
        /// See [`ShareMapping`].
        1 => Level1(Option<ShareMapping>),
    }
}

crate::ndr_parameters! {
    /// The answer of most operations.
    pub struct StatusAnswer {
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// GetSupportedVersion, out.
    pub struct VersionAnswer {
        /// MinVersion.
        pub min: u32,
        /// MaxVersion.
        pub max: u32,
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// SetContext, in.
    pub struct ContextRequest {
        /// A context with its attributes.
        pub context: u32,
    }

    /// Names a set.
    pub struct SetRequest {
        /// ShadowCopySetId.
        pub set: Uuid,
    }

    /// Names a set for work that takes time.
    pub struct TimedRequest {
        /// ShadowCopySetId.
        pub set: Uuid,
        /// TimeOutInMilliseconds.
        pub timeout_ms: u32,
    }

    /// A new set or copy.
    pub struct IdAnswer {
        /// Its id.
        pub id: Uuid,
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// AddToShadowCopySet, in.
    pub struct AddRequest {
        /// ClientShadowCopyId.
        pub client_copy: Uuid,
        /// ShadowCopySetId.
        pub set: Uuid,
        /// The share as a UNC path.
        pub share: String,
    }

    /// Names a share.
    pub struct PathRequest {
        /// The share as a UNC path.
        pub share: String,
    }

    /// IsPathSupported, out.
    pub struct SupportedAnswer {
        /// SupportedByThisProvider.
        pub supported: u32,
        /// OwnerMachineName.
        pub owner: Option<String>,
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// IsPathShadowCopied, out.
    pub struct CopiedAnswer {
        /// ShadowCopyPresent.
        pub present: u32,
        /// ShadowCopyCompatibility.
        pub compatibility: u32,
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// GetShareMapping, in.
    pub struct MappingRequest {
        /// ShadowCopyId.
        pub copy: Uuid,
        /// ShadowCopySetId.
        pub set: Uuid,
        /// The share as a UNC path.
        pub share: String,
        /// Level.
        pub level: u32,
    }

    /// GetShareMapping, out.
    pub struct MappingAnswer {
        /// ShareMapping.
        pub mapping: MappingDetail,
        /// 0, or one of [`status`].
        pub status: u32,
    }

    /// DeleteShareMapping, in.
    pub struct DeleteRequest {
        /// ShadowCopySetId.
        pub set: Uuid,
        /// ShadowCopyId.
        pub copy: Uuid,
        /// The share as a UNC path.
        pub share: String,
    }
}

crate::interface! {
    syntax: FSRVP;
    /// The operations of a shadow copy agent.
    server: pub FsrvpServer;
    /// The agent as an interface.
    stub: pub FsrvpStub;
    /// Calls of the agent.
    client: pub FsrvpCalls;
    /// GetSupportedVersion.
    0 => version(NoParameters) -> VersionAnswer;
    /// SetContext.
    1 => set_context(ContextRequest) -> StatusAnswer;
    /// StartShadowCopySet.
    2 => start(SetRequest) -> IdAnswer;
    /// AddToShadowCopySet.
    3 => add(AddRequest) -> IdAnswer;
    /// CommitShadowCopySet.
    4 => commit(TimedRequest) -> StatusAnswer;
    /// ExposeShadowCopySet.
    5 => expose(TimedRequest) -> StatusAnswer;
    /// RecoveryCompleteShadowCopySet.
    6 => recovery_complete(SetRequest) -> StatusAnswer;
    /// AbortShadowCopySet.
    7 => abort(SetRequest) -> StatusAnswer;
    /// IsPathSupported.
    8 => is_supported(PathRequest) -> SupportedAnswer;
    /// IsPathShadowCopied.
    9 => is_copied(PathRequest) -> CopiedAnswer;
    /// GetShareMapping.
    10 => mapping(MappingRequest) -> MappingAnswer;
    /// DeleteShareMapping.
    11 => delete_mapping(DeleteRequest) -> StatusAnswer;
    /// PrepareShadowCopySet.
    12 => prepare(TimedRequest) -> StatusAnswer;
}
