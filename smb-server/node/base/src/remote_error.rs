//! An error that has crossed the border of a process.

use serde::{Deserialize, Serialize};

/// The message of an error in another process: another node, or a child of this one. On the wire it
/// is a string, so that both ends need not know the same causes. Nothing branches on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{0}")]
pub struct RemoteError(String);

impl RemoteError {
    /// Keeps the message of an error, for a reply.
    pub fn of(error: impl std::fmt::Display) -> Self {
        Self(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_has_the_bytes_of_a_string() {
        let reply: Result<(), _> = Err(RemoteError::of("no key"));
        let json = r#"{"Err":"no key"}"#;
        assert_eq!(serde_json::to_string(&reply).unwrap(), json);
        assert_eq!(
            serde_json::from_str::<Result<(), RemoteError>>(json).unwrap(),
            reply
        );
    }
}
