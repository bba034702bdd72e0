//! A CREATE request taken apart: every field checked by itself, the contexts checked against each
//! other.
//!
//! Knows nothing of files and records.

use persistence_model::{
    AppInstance, ReclaimKind, RequestedDurability, RequestedLease, RequestedOplock,
};
use smb_backend::{Ea, FileKind, RelPath};
use smb_proto::{
    context::{CreateContextResponse, CreateContexts, LeaseContext, MaximalAccessRequest},
    message::{create::CreateRequest, negotiate::Capabilities},
};
use smb_types::{
    AccessMask, CreateDisposition, CreateGuid, CreateOptions, FileAttributes, NtStatus,
    OplockLevel, ShareAccess,
};

use crate::{
    access::resolve,
    error::Refusal,
    fs::target::Target,
    state::{Negotiated, TreeConnect},
};

/// Attributes that a CREATE may carry: all that there are. Those that are not kept are passed over.
// MS-FSCC 2.6
const ATTRIBUTES_KNOWN: u32 = 0x5E_FFB7;
/// CreateOptions that are not defined.
const OPTIONS_UNKNOWN: u32 = 0xFF00_0000;
/// CreateOptions that are not served: opening by id, opportunistic filters, tree connections.
const OPTIONS_NOT_SUPPORTED: u32 = 0x0010_2080;
/// Highest impersonation level ("delegate").
const IMPERSONATION_MAX: u32 = 3;

/// DHnC or DH2C.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reconnect {
    /// FileId.Persistent of the lost handle.
    pub(crate) persistent: u64,
    /// Which context, and what it says.
    pub(crate) kind: ReclaimKind,
}

/// What a CREATE wants.
#[derive(Debug, Clone)]
pub(crate) struct CreateParams {
    pub(crate) target: Target,
    /// The file behind the symbolic link that `target` ends at, if the open keeps the link's name.
    pub(super) link_target: Option<RelPath>,
    /// `target` is a link or junction that the server does not follow, and is opened itself.
    pub(super) opens_reparse_point: bool,
    /// TWrp, in seconds since 1970.
    pub(crate) version: Option<u64>,
    /// DesiredAccess as sent.
    pub(crate) desired_access: AccessMask,
    /// With generic rights replaced; may have MAXIMUM_ALLOWED.
    pub(crate) access: AccessMask,
    pub(crate) share_access: ShareAccess,
    pub(crate) disposition: CreateDisposition,
    pub(crate) options: CreateOptions,
    pub(crate) attributes: FileAttributes,
    pub(crate) oplock: RequestedOplock,
    /// RqLs as sent, if it counts.
    pub(crate) lease: Option<LeaseContext>,
    pub(crate) durability: RequestedDurability,
    pub(crate) create_guid: Option<CreateGuid>,
    pub(crate) app_instance: Option<AppInstance>,
    pub(crate) reconnect: Option<Reconnect>,
    pub(crate) allocation: u64,
    pub(crate) eas: Vec<Ea>,
    pub(crate) security_descriptor: Option<Vec<u8>>,
    pub(crate) maximal_access: Option<MaximalAccessRequest>,
    pub(crate) on_disk_id: bool,
    /// The permission bits of the POSIX context; None: the open is not a POSIX one.
    pub(crate) posix_mode: Option<u32>,
    /// The answer to the AAPL context.
    pub(crate) apple: Option<CreateContextResponse>,
    /// A directory lease may be granted on this connection.
    directory_leases: bool,
}

impl CreateParams {
    /// What the files that this request makes are marked with. Its replay has the same mark.
    pub(super) fn creator(&self) -> u64 {
        (self.create_guid).map_or(1, |guid| 1 << 32 | u64::from(crc32fast::hash(&guid.0)))
    }

    /// Reads a request.
    ///
    /// # Errors
    /// Whatever status the first thing that is wrong deserves.
    // MS-SMB2 3.3.5.9
    pub(crate) fn read(
        request: &CreateRequest,
        negotiated: &Negotiated,
        tree: &TreeConnect,
        posix_mode: Option<u32>,
    ) -> Result<Self, Refusal> {
        let contexts = request.sorted_contexts();
        check_combinations(&contexts)?;
        let reconnect = reconnect(&contexts, negotiated, tree);
        let target = Target::of_client(&request.name, tree, posix_mode.is_some())?;
        // A reconnect carries any remains of the old request; they are not looked at.
        let access = match reconnect {
            Some(_) => AccessMask::NONE,
            None => checked_access(request, &target, tree)?,
        };
        let lease = lease(request, &contexts, negotiated);
        let mut options = request.create_options;
        options.set(CreateOptions::POSIX, posix_mode.is_some());
        if posix_mode.is_some() && access == AccessMask::WRITE_ATTRIBUTES {
            // linux: it sets the times of a symbolic link without this option.
            options |= CreateOptions::OPEN_REPARSE_POINT;
        }
        if tree.share.is_ca && negotiated.dialect.is_3x() {
            // MS-SMB2 3.3.5.9
            // What a continuously available share has answered must survive.
            options |= CreateOptions::WRITE_THROUGH;
        }
        Ok(Self {
            target,
            link_target: None,
            opens_reparse_point: false,
            version: version(&contexts),
            desired_access: request.desired_access,
            access,
            share_access: request.share_access,
            disposition: request.create_disposition,
            options,
            attributes: request.file_attributes,
            oplock: oplock(request, lease.as_ref()),
            lease,
            durability: durability(&contexts, negotiated, tree),
            create_guid: contexts
                .durable_request_v2
                .filter(|_| negotiated.dialect.is_3x())
                .map(|context| context.create_guid),
            app_instance: app_instance(&contexts, negotiated),
            reconnect,
            allocation: contexts.allocation_size.map_or(0, |context| context.bytes),
            eas: eas(&contexts)?,
            security_descriptor: contexts
                .security_descriptor
                .map(|context| context.to_bytes()),
            maximal_access: contexts.maximal_access.copied(),
            on_disk_id: contexts.on_disk_id.is_some(),
            posix_mode,
            apple: None,
            directory_leases: negotiated.has(Capabilities::DIRECTORY_LEASING),
        })
    }

    /// What may be cached of a file, or of a directory.
    // MS-SMB2 3.3.5.9.8, 3.3.5.9.11
    // Directories get leases of version 2 only, and no plain oplock.
    pub(crate) fn oplock_for(&self, is_directory: bool) -> RequestedOplock {
        match self.oplock {
            RequestedOplock::Lease(lease)
                if is_directory && !(self.directory_leases && lease.version == 2) =>
            {
                RequestedOplock::None
            }
            RequestedOplock::Level(_) if is_directory => RequestedOplock::None,
            other => other,
        }
    }

    /// Tells whether a directory is asked for.
    pub(crate) fn is_directory(&self) -> bool {
        self.options.contains(CreateOptions::DIRECTORY_FILE)
    }

    /// What a new name would be.
    pub(crate) fn kind(&self) -> FileKind {
        if self.is_directory() {
            FileKind::Directory
        } else {
            FileKind::File
        }
    }

    /// Tells whether the file may be changed by opening it.
    pub(crate) fn overwrites(&self) -> bool {
        self.disposition.overwrites()
    }
}

/// Which contexts may stand beside each other.
// MS-SMB2 3.3.5.9.7, 3.3.5.9.10, 3.3.5.9.12
fn check_combinations(contexts: &CreateContexts<'_>) -> Result<(), Refusal> {
    let (v1_new, v1_old) = (
        contexts.durable_request.is_some(),
        contexts.durable_reconnect.is_some(),
    );
    let (v2_new, v2_old) = (
        contexts.durable_request_v2.is_some(),
        contexts.durable_reconnect_v2.is_some(),
    );
    if v2_new && (v1_new || v1_old || v2_old) {
        return Err(Refusal::invalid("DH2Q beside another durable context"));
    }
    if v2_old && (v1_new || v1_old) {
        return Err(Refusal::invalid("DH2C beside another durable context"));
    }
    if !v1_old && !v2_old {
        return Ok(());
    }
    // Beside a reconnect only the lease counts, and DHnQ beside DHnC; anything else has no old
    // handle to belong to.
    let stray = contexts.ea_buffer.is_some()
        || contexts.security_descriptor.is_some()
        || contexts.allocation_size.is_some();
    if stray {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_NOT_FOUND,
            "a reconnect with contexts of a new file",
        ));
    }
    Ok(())
}

fn reconnect(
    contexts: &CreateContexts<'_>,
    negotiated: &Negotiated,
    tree: &TreeConnect,
) -> Option<Reconnect> {
    if let Some(context) = contexts
        .durable_reconnect_v2
        .filter(|_| negotiated.dialect.is_3x())
    {
        let persistent = context.is_persistent();
        let by_create_guid =
            persistent && tree.share.is_ca && negotiated.has(Capabilities::PERSISTENT_HANDLES);
        let kind = ReclaimKind::V2 {
            create_guid: context.create_guid,
            persistent,
            by_create_guid,
        };
        return Some(Reconnect {
            persistent: context.file_id.persistent,
            kind,
        });
    }
    contexts.durable_reconnect.map(|context| Reconnect {
        persistent: context.file_id.persistent,
        kind: ReclaimKind::V1,
    })
}

fn version(contexts: &CreateContexts<'_>) -> Option<u64> {
    let time = contexts.time_warp?.timestamp;
    (time.0 != 0).then(|| time.to_unix().0.cast_unsigned())
}

/// Checks the fields of a request that is no reconnect; gives the rights that it asks for.
fn checked_access(
    request: &CreateRequest,
    target: &Target,
    tree: &TreeConnect,
) -> Result<AccessMask, Refusal> {
    check_fields(request)?;
    let (access, options) = (resolve(request.desired_access)?, request.create_options);
    check_options(
        options,
        access,
        request.create_disposition,
        target,
        request.file_attributes,
    )?;
    let is_home_folder =
        !tree.root.is_root() && target.path == tree.root && target.stream.is_none();
    if is_home_folder && options.contains(CreateOptions::DELETE_ON_CLOSE) {
        return Err(Refusal::new(NtStatus::CANNOT_DELETE, "the root of a share"));
    }
    Ok(access)
}

fn check_fields(request: &CreateRequest) -> Result<(), Refusal> {
    if request.impersonation_level > IMPERSONATION_MAX {
        return Err(Refusal::new(
            NtStatus::BAD_IMPERSONATION_LEVEL,
            "ImpersonationLevel",
        ));
    }
    if request.share_access.0 & !ShareAccess::ALL.0 != 0 {
        return Err(Refusal::invalid("ShareAccess has unknown bits"));
    }
    if request.file_attributes.0 & !ATTRIBUTES_KNOWN != 0 {
        return Err(Refusal::invalid("FileAttributes has unknown bits"));
    }
    Ok(())
}

// MS-FSA 2.1.5.1
fn check_options(
    options: CreateOptions,
    access: AccessMask,
    disposition: CreateDisposition,
    target: &Target,
    attributes: FileAttributes,
) -> Result<(), Refusal> {
    if options.0 & OPTIONS_UNKNOWN != 0 {
        return Err(Refusal::invalid("CreateOptions has unknown bits"));
    }
    if options.0 & OPTIONS_NOT_SUPPORTED != 0 {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "CreateOptions asks for what is not served",
        ));
    }
    if options.contains(CreateOptions::DIRECTORY_FILE) {
        if options.contains(CreateOptions::NON_DIRECTORY_FILE) {
            return Err(Refusal::invalid("a directory and no directory at once"));
        }
        if disposition.overwrites() {
            return Err(Refusal::invalid("directories cannot be overwritten"));
        }
        if attributes.contains(FileAttributes::TEMPORARY)
            && disposition == CreateDisposition::Create
        {
            return Err(Refusal::invalid("directories cannot be temporary"));
        }
        if target.stream.is_some() || target.data_type {
            return Err(Refusal::new(
                NtStatus::NOT_A_DIRECTORY,
                "a stream is no directory",
            ));
        }
    }
    if target.trailing_separator && options.contains(CreateOptions::NON_DIRECTORY_FILE) {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_INVALID,
            "a file's name does not end with a separator",
        ));
    }
    if options.contains(CreateOptions::DELETE_ON_CLOSE)
        && !access.intersects(AccessMask::DELETE | AccessMask::MAXIMUM_ALLOWED)
    {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "DELETE_ON_CLOSE without DELETE",
        ));
    }
    Ok(())
}

/// The lease context, if it counts.
// MS-SMB2 3.3.5.9
// Only with level 0xFF; on 2.1 version 1 only; earlier dialects have no leases.
fn lease(
    request: &CreateRequest,
    contexts: &CreateContexts<'_>,
    negotiated: &Negotiated,
) -> Option<LeaseContext> {
    // A reconnect speaks of the lease it has, whatever level it asks for.
    let reconnects =
        contexts.durable_reconnect.is_some() || contexts.durable_reconnect_v2.is_some();
    let context = contexts.lease.filter(|_| {
        (reconnects || request.requests_lease()) && negotiated.has(Capabilities::LEASING)
    })?;
    (negotiated.dialect.is_3x() || context.v2.is_none()).then_some(*context)
}

fn oplock(request: &CreateRequest, lease: Option<&LeaseContext>) -> RequestedOplock {
    match (request.oplock_level(), lease) {
        (Some(OplockLevel::None), _) | (None, None) => RequestedOplock::None,
        (Some(level), _) => RequestedOplock::Level(level),
        (None, Some(lease)) => RequestedOplock::Lease(RequestedLease {
            key: lease.key,
            state: lease.state,
            parent_key: lease.parent_key(),
            epoch: lease.v2.map_or(0, |v2| v2.epoch),
            version: lease.version(),
        }),
    }
}

// MS-SMB2 3.3.5.9.6, 3.3.5.9.10
fn durability(
    contexts: &CreateContexts<'_>,
    negotiated: &Negotiated,
    tree: &TreeConnect,
) -> RequestedDurability {
    if let Some(context) = contexts
        .durable_request_v2
        .filter(|_| negotiated.dialect.is_3x())
    {
        let timeout_ms = context.timeout_ms;
        let persistent = context.is_persistent()
            && tree.share.is_ca
            && negotiated.has(Capabilities::PERSISTENT_HANDLES);
        return if persistent {
            RequestedDurability::Persistent { timeout_ms }
        } else {
            RequestedDurability::V2 { timeout_ms }
        };
    }
    if contexts.durable_request.is_some() {
        RequestedDurability::V1
    } else {
        RequestedDurability::None
    }
}

// MS-SMB2 3.3.5.9.13, 3.3.5.9.15
fn app_instance(contexts: &CreateContexts<'_>, negotiated: &Negotiated) -> Option<AppInstance> {
    let id = contexts
        .app_instance_id
        .filter(|_| negotiated.dialect.is_3x())?
        .id;
    let version = contexts
        .app_instance_version
        .filter(|_| negotiated.dialect == smb_types::Dialect::Smb311);
    Some(AppInstance {
        id,
        version: version.map(|version| (version.high, version.low)),
    })
}

fn eas(contexts: &CreateContexts<'_>) -> Result<Vec<Ea>, Refusal> {
    let Some(buffer) = contexts.ea_buffer else {
        return Ok(Vec::new());
    };
    let ea = |full: &smb_proto::info::full_ea::FullEa| {
        let name = String::from_utf8(full.name.clone()).map_err(|_| {
            Refusal::new(NtStatus::EA_LIST_INCONSISTENT, "the name of an attribute")
        })?;
        Ok(Ea {
            name,
            value: full.value.clone(),
        })
    };
    buffer.attributes.iter().map(ea).collect()
}
