//! FSCTL_GET and SET_INTEGRITY_INFORMATION (MS-FSA 2.1.5.10): the checksums of the file system.

use std::sync::Arc;

use smb_proto::fsctl::{
    code,
    integrity::{self, Integrity, SetIntegrity, SetIntegrityEx},
};
use smb_proto::message::ioctl::IoctlRequest;

use super::output::{Output, unknown, whole};
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{self, FileOp},
    receive::RequestContext,
    state::Open,
};

pub(super) fn get(open: &Open, request: &IoctlRequest) -> Result<Output, Refusal> {
    let (file, names) = (open.view()?, open.tree.share.names().ok_or_else(unknown)?);
    let cluster_bytes = blocking(|| names.volume())?.cluster_bytes;
    let algorithm = if blocking(|| file.has_checksums())? {
        integrity::CRC32
    } else {
        integrity::NONE
    };
    let output = Integrity {
        algorithm,
        flags: 0,
        chunk_bytes: cluster_bytes,
        cluster_bytes,
    };
    whole(output.to_bytes(), request).map_err(|_| Refusal::invalid("no room for the output"))
}

pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let (on, keep) = if request.ctl_code == code::SET_INTEGRITY_INFORMATION {
        let algorithm = SetIntegrity::decode(&request.input)?.algorithm;
        (
            algorithm != integrity::NONE,
            algorithm == integrity::UNCHANGED,
        )
    } else {
        SetIntegrityEx::decode(&request.input).map(|input| (input.enable, input.keep))?
    };
    if keep {
        return fs::check_rights(open, FileOp::SetIntegrity);
    }
    fs::metadata::set_integrity(ctx, open, on).await
}
