//! Every decoder of smb-proto, for the fuzz targets and for tests of that crate: it may refuse the
//! bytes, it must not panic.

use bytes::Bytes;
use smb_proto::info::{self, DirectoryClass, DirectoryEntry};
use smb_proto::message as m;
use smb_proto::{Header, context, frame, fsctl, security, smb1, transform};

/// One or more messages as they come out of the stream, and the body of the first one as that of
/// every command.
pub(crate) fn messages(data: &[u8]) {
    let _ = frame::MessageKind::of(data);
    let _ = frame::split(&Bytes::copy_from_slice(data));
    let _ = transform::TransformHeader::decode(data);
    let _ = smb1::Smb1Negotiate::decode(data);
    let mut message = Vec::new();
    Header::request(smb_proto::Command::Echo, 1).encode(&mut message);
    message.extend_from_slice(data.get(message.len()..).unwrap_or_default());
    bodies(&message.into());
}

/// Decodes a message as each of the commands, requests and responses.
pub(crate) fn bodies(message: &Bytes) {
    macro_rules! all {
        ($($decode:path),* $(,)?) => {$( let _ = $decode(message); )*};
    }
    all!(
        m::negotiate::NegotiateRequest::decode,
        m::negotiate::NegotiateResponse::decode,
        m::session_setup::SessionSetupRequest::decode,
        m::session_setup::SessionSetupResponse::decode,
        m::logoff::LogoffRequest::decode,
        m::echo::EchoResponse::decode,
        m::cancel::CancelRequest::decode,
        m::tree_connect::TreeConnectRequest::decode,
        m::tree_connect::TreeConnectResponse::decode,
        m::create::CreateRequest::decode,
        m::create::CreateResponse::decode,
        m::close::CloseRequest::decode,
        m::close::CloseResponse::decode,
        m::flush::FlushRequest::decode,
        m::read::ReadRequest::decode,
        m::read::ReadResponse::decode,
        m::write::WriteRequest::decode,
        m::write::WriteResponse::decode,
        m::lock::LockRequest::decode,
        m::ioctl::IoctlRequest::decode,
        m::ioctl::IoctlResponse::decode,
        m::query_directory::QueryDirectoryRequest::decode,
        m::change_notify::ChangeNotifyRequest::decode,
        m::query_info::QueryInfoRequest::decode,
        m::query_info::QueryInfoResponse::decode,
        m::set_info::SetInfoRequest::decode,
        m::set_info::SetInfoResponse::decode,
        m::oplock_break::OplockBreakRequest::decode,
        m::oplock_break::OplockBreakResponse::decode,
        m::error_response::ErrorResponse::decode,
    );
}

/// What messages carry in their buffers: create contexts, information classes, FSCTL inputs.
pub(crate) fn buffers(data: &[u8]) {
    let _ = context::chain::decode_requests(data);
    let _ = context::chain::decode_responses(data);
    let _ = security::SecurityDescriptor::decode(data);
    let _ = m::error_response::SymlinkError::decode(data);
    for class in DirectoryClass::ALL {
        let _ = DirectoryEntry::decode_list(class, data);
    }
    let _ = info::full_ea::decode_list(data);
    let _ = info::full_ea::decode_names(data);
    let _ = info::FileAllInformation::decode(data);
    let _ = info::FileBasicInformation::decode(data);
    let _ = info::FileNameInformation::decode(data);
    let _ = info::FileRenameInformation::decode(data);
    let _ = info::FileRenameInformation::decode_ex(data);
    let _ = info::FileLinkInformation::decode(data);
    let _ = info::FileStreamInformation::decode_list(data);
    let _ = info::FileNotifyInformation::decode_list(data);
    let _ = info::fs::FileFsVolumeInformation::decode(data);
    let _ = info::fs::FileFsAttributeInformation::decode(data);
    let _ = fsctl::ValidateNegotiateRequest::decode(data);
    let _ = fsctl::NetworkInterface::decode_list(data);
    let _ = fsctl::CopychunkRequest::decode(data);
    let _ = fsctl::Snapshots::decode(data);
    let _ = fsctl::DfsReferralRequest::decode(data);
    let _ = fsctl::DfsReferralRequest::decode_ex(data);
    let _ = fsctl::DuplicateExtentsEx::decode(data);
    let _ = fsctl::TrimRequest::decode(data);
    let _ = fsctl::PipeWaitRequest::decode(data);
    let _ = fsctl::reparse_point::ReparseBuffer::decode(data).map(|buffer| buffer.junction());
    let _ = fsctl::offload::OffloadWriteRequest::decode(data);
    let _ = m::rdma_transform::RdmaTransform::decode(data);
    let _ = info::quota::QuotaQuery::decode(data);
    let _ = info::quota::QuotaEntry::decode_list(data);
    let _ = fsctl::ReparseData::decode(data);
}
