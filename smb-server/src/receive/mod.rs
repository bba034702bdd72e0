//! Receiving (MS-SMB2 3.3.5): a file per message. This one only dispatches; `message` takes a whole
//! message through the checks of 3.3.5.2.

pub(crate) mod arrival;
mod caller;
pub mod cancel;
mod carry_out;
pub mod change_notify;
pub mod close;
pub mod context;
pub mod create;
pub mod echo;
pub mod flush;
pub mod ioctl;
mod listing_position;
pub mod lock;
pub mod logoff;
mod logon;
pub(crate) mod memory;
pub mod message;
pub mod negotiate;
pub mod oplock_break;
pub mod query_directory;
pub mod query_info;
mod quota;
mod rdma;
mod rdma_transform;
pub mod read;
mod refusals;
pub mod session_setup;
pub mod set_info;
mod storage_error;
pub mod tree_connect;
pub mod tree_disconnect;
mod verify;
pub mod write;

use smb_proto::Command;

pub use context::RequestContext;

use crate::{error::Refusal, send::Response};

/// Hands a request that has passed all checks to its handler.
pub(crate) async fn dispatch(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    match ctx.header.command {
        Command::SessionSetup => Box::pin(session_setup::handle(ctx)).await,
        Command::Logoff => Box::pin(logoff::handle(ctx)).await,
        Command::TreeConnect => Box::pin(tree_connect::handle(ctx)).await,
        Command::TreeDisconnect => Box::pin(tree_disconnect::handle(ctx)).await,
        Command::Create => Box::pin(create::handle(ctx)).await,
        Command::Close => Box::pin(close::handle(ctx)).await,
        Command::Flush => Box::pin(flush::handle(ctx)).await,
        Command::Read => read::handle(ctx).await,
        Command::Write => write::handle(ctx).await,
        Command::Lock => Box::pin(lock::handle(ctx)).await,
        Command::Ioctl => Box::pin(ioctl::handle(ctx)).await,
        Command::Echo => echo::handle(ctx).await,
        Command::QueryDirectory => Box::pin(query_directory::handle(ctx)).await,
        Command::ChangeNotify => Box::pin(change_notify::handle(ctx)).await,
        Command::QueryInfo => Box::pin(query_info::handle(ctx)).await,
        Command::SetInfo => Box::pin(set_info::handle(ctx)).await,
        Command::OplockBreak => Box::pin(oplock_break::handle(ctx)).await,
        Command::Negotiate => Err(ctx.disconnect("a second NEGOTIATE")),
        Command::Cancel => Err(ctx.disconnect("CANCEL inside a compound")),
        Command::ServerToClientNotification | Command::Unknown => {
            Err(Refusal::invalid("not a client's command"))
        }
    }
}
