//! The create contexts of Apple's and the POSIX extensions, for the fuzz targets and for tests of
//! smb-proto. Each input is tried as a chain of contexts and as the data of one context.

use smb_proto::apple::ServerQuery;
use smb_proto::context::{CreateContextRequest, CreateContextResponse, UnknownContext, chain};
use smb_proto::posix::{self, FileType, PosixInformation};

fn chains(name: &[u8], data: &[u8]) -> impl Iterator<Item = Vec<CreateContextRequest>> {
    let single = CreateContextRequest::Unknown(UnknownContext {
        name: name.to_vec(),
        data: data.to_vec(),
    });
    (chain::decode_requests(data).into_iter()).chain([vec![single]])
}

fn assert_round_trip(response: CreateContextResponse) {
    let (sent, mut bytes) = (vec![response], Vec::new());
    chain::encode_responses(&sent, &mut bytes);
    assert_eq!(chain::decode_responses(&bytes).ok(), Some(sent));
}

/// The AAPL context, and the response to it.
pub(crate) fn aapl(data: &[u8]) {
    for contexts in chains(b"AAPL", data) {
        if let Ok(Some(query)) = ServerQuery::find(&contexts) {
            assert_round_trip(query.answer(query.client, data.len() > 24, "Model"));
        }
    }
}

/// The POSIX context, and the response to it. The input is also a reparse point, from which the
/// response takes the type of the file.
pub(crate) fn posix(data: &[u8]) {
    let file_type = FileType::of_reparse_point(data).unwrap_or_default();
    for contexts in chains(&posix::TAG, data) {
        if let Ok(Some(mode)) = posix::requested_mode(&contexts) {
            let information = PosixInformation {
                file_type,
                mode,
                ..PosixInformation::default()
            };
            assert_round_trip(information.context());
        }
    }
}
