//! CANCEL: ends a request that waits (MS-SMB2 3.3.5.16). It has no response, uses no message id and
//! grants no credit.

use std::time::Duration;

use smb_proto::Header;

use super::verify::Verified;
use crate::state::Connection;

/// How long the next message waits for the answer to a cancelled request: one that a file system
/// holds up cannot be cancelled.
const ANSWER_WAIT: Duration = Duration::from_millis(50);

/// Cancels the request that `header` names; what is not found has ended already. A CANCEL that
/// is not authentic, or is of another session, is ignored.
///
/// Returns when a request that waited has its answer on its way: clients expect that before what
/// they send next is answered.
// MS-SMB2 3.3.5.16
// By AsyncId if the header carries one, else by MessageId.
pub(super) async fn handle(connection: &Connection, header: &Header, verified: &Verified) {
    let Some(session) = verified.session().filter(|_| verified.is_authentic()) else {
        return;
    };
    let found = connection.find_request(header.async_id(), header.message_id);
    let Some(request) = found.filter(|it| it.session_id == session.session_id.0) else {
        return;
    };
    request.cancel.cancel();
    if request.async_id().is_some() {
        let _ = tokio::time::timeout(ANSWER_WAIT, request.answered.notified()).await;
    }
}
