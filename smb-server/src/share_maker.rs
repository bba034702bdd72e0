//! How the server has the program add a share that an administrator asks for over RPC.

use std::error::Error;

use futures::future::BoxFuture;

/// Makes shares: every node has to see the directory, which is no business of one that serves
/// clients.
pub trait ShareMaker: Send + Sync {
    /// Adds a share with a directory of the nodes; the error is for the log. The share has its
    /// security descriptor before any client can connect.
    fn add(
        &self,
        name: String,
        path: String,
        comment: String,
        security: Option<Vec<u8>>,
    ) -> BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>;
}
