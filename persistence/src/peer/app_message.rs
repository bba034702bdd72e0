//! What the programs above the stores ask each other, over the connections that the nodes have
//! anyway: both ends have shown certificates.
//!
//! The bytes are the program's own: this room looks only at their length. Nothing of it is in the
//! log, and no leader is needed.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use persistence_model::NodeId;

use crate::peer::rpc::{Answer, Call};
use crate::replica::local_node::LocalNode;

/// Longest question and longest answer, bytes. Longer data are asked for in pieces.
pub const PROGRAM_BYTES_MAX: usize = 48 << 10;

/// Answers the questions of other nodes' programs.
pub type ProgramHandler = Arc<dyn Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Why a node's program gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// It may have got the question and acted.
    #[error("node {node} did not answer: {because}")]
    Unanswered {
        /// The node.
        node: NodeId,
        /// What the replication says.
        because: String,
    },
    /// Its program does not answer such questions.
    #[error("node {node} runs a version that does not support the request: upgrade it")]
    NotUnderstood {
        /// The node.
        node: NodeId,
    },
    /// Nothing was asked.
    #[error("the request has {bytes} bytes, at most {PROGRAM_BYTES_MAX} are allowed")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
}

/// Questions to and from the programs above the stores.
pub(crate) struct AppMessages {
    node: Arc<LocalNode>,
    /// Addresses a question to this kind of handler.
    call: fn(Vec<u8>) -> Call,
    handler: OnceLock<ProgramHandler>,
}

impl AppMessages {
    pub(crate) fn of_programs(node: Arc<LocalNode>) -> Self {
        Self {
            node,
            call: |question| Call::Program { question },
            handler: OnceLock::new(),
        }
    }

    pub(crate) fn of_services(node: Arc<LocalNode>) -> Self {
        Self {
            call: |question| Call::Service { question },
            ..Self::of_programs(node)
        }
    }

    /// Only the first handler counts.
    pub(crate) fn handle_with(&self, handler: ProgramHandler) {
        if self.handler.set(handler).is_err() {
            tracing::warn!("second handler for requests of other nodes ignored");
        }
    }

    pub(crate) async fn ask(
        &self,
        node: NodeId,
        question: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, AskError> {
        if question.len() > PROGRAM_BYTES_MAX {
            return Err(AskError::TooLong {
                bytes: question.len(),
            });
        }
        let call = (self.call)(question);
        let unanswered = |because| AskError::Unanswered { node, because };
        match self.node.call(node, &call, timeout).await {
            Ok(Answer::Program { answer }) => Ok(answer),
            Ok(Answer::NotMine) => Err(unanswered("it is starting or stopping".to_owned())),
            Ok(_) => Err(AskError::NotUnderstood { node }),
            Err(error) => Err(unanswered(error.to_string())),
        }
    }

    pub(crate) async fn answer(&self, from: NodeId, question: Vec<u8>) -> Answer {
        let Some(handler) = self.handler.get() else {
            return Answer::NotMine;
        };
        let answer = handler(from, question).await;
        if answer.len() > PROGRAM_BYTES_MAX {
            tracing::error!(
                bytes = answer.len(),
                "reply to another node not sent: too long"
            );
            return Answer::NotMine;
        }
        Answer::Program { answer }
    }
}
