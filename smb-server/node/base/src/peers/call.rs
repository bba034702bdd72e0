//! What a call between nodes is, and its JSON (docs/formats/peer-wire.md).

use persistence::AskError;
use persistence_model::NodeId;
use serde::{Serialize, de::DeserializeOwned};

/// The size of one page of a [`PagedCall`].
pub const PAGE_BYTES: usize = 32 << 10;

/// A request to another node. The JSON of a released call never changes.
pub trait PeerCall: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the call on the wire.
    const NAME: &str;
    /// What the node replies.
    type Reply: Serialize + DeserializeOwned + Send;
}

/// A call that versions before 0.5.0 make and answer page by page. New calls need no pages.
pub trait PagedCall: PeerCall {
    /// What the pages consist of.
    type Item;

    /// Adds a page to `items`, and returns the call for the next page, if there is one. `self` is
    /// the call for the first page.
    ///
    /// # Errors
    /// The reason why the reply is no page.
    fn follow(
        &self,
        page: Self::Reply,
        items: &mut Vec<Self::Item>,
    ) -> Result<Option<Self>, &'static str>;
}

/// Why a call has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request or the reply did not arrive.
    #[error(transparent)]
    Transport(#[from] AskError),
    /// The reply is empty, or of another type.
    #[error(
        "unexpected response from node {0}: it is stopping, or needs an upgrade to this version"
    )]
    Unexpected(NodeId),
    /// Only a part of the reply has arrived.
    #[error("the response from node {0} is incomplete: {1}")]
    Incomplete(NodeId, &'static str),
    /// The node was not asked.
    #[error("node {0} is down")]
    Down(NodeId),
    /// The request cannot be written as JSON, such as a path that is not UTF-8.
    #[error("invalid request: {0}")]
    Invalid(String),
}

impl PeerError {
    /// Tells whether a retry may succeed.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Transport(AskError::Unanswered { .. }))
    }
}

/// Writes a call as `"name"` if it has no fields, and otherwise as `{"name":fields}`.
///
/// # Errors
/// [`PeerError::Invalid`].
pub fn encode<C: PeerCall>(call: &C) -> Result<Vec<u8>, PeerError> {
    let fields =
        serde_json::to_string(call).map_err(|error| PeerError::Invalid(error.to_string()))?;
    let text = match fields.as_str() {
        "null" => format!("\"{}\"", C::NAME),
        _ => format!("{{\"{}\":{fields}}}", C::NAME),
    };
    Ok(text.into_bytes())
}

/// Returns the first items, at least one, that fit into a page, and whether more items follow.
pub fn first_page<T: Serialize>(items: impl IntoIterator<Item = T>) -> (Vec<T>, bool) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for item in items {
        bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
        if bytes > PAGE_BYTES && !page.is_empty() {
            return (page, true);
        }
        page.push(item);
    }
    (page, false)
}
