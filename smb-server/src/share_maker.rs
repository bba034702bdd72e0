//! How the server has the program add a share that an administrator asks for over RPC.

use std::error::Error;

use futures::future::BoxFuture;

/// Makes shares: every node has to see the directory, which is no business of one that serves
/// clients.
pub trait ShareMaker: Send + Sync {
    /// Adds a share with a directory of the nodes; the error is for the log.
    fn add(
        &self,
        name: String,
        path: String,
        comment: String,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Adds a share that has this security descriptor before any client can connect. The default
    /// fails with [`std::io::ErrorKind::Unsupported`]: the server then calls [`Self::add`], and sets
    /// the descriptor afterwards.
    fn add_with_permissions(
        &self,
        _name: String,
        _path: String,
        _comment: String,
        _security: Vec<u8>,
    ) -> BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>> {
        let unsupported = std::io::Error::from(std::io::ErrorKind::Unsupported);
        Box::pin(std::future::ready(Err(unsupported.into())))
    }
}
