//! A context we do not know: kept as it came, so that it can be logged, ignored or sent.

/// Name and data of a context this crate does not interpret.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UnknownContext {
    /// Its name: four ASCII bytes or a GUID, usually.
    pub name: Vec<u8>,
    /// Its data.
    pub data: Vec<u8>,
}

impl UnknownContext {
    /// The data of the first such context with this name.
    #[must_use]
    pub fn find<'a>(contexts: &'a [super::CreateContextRequest], name: &[u8]) -> Option<&'a [u8]> {
        contexts.iter().find_map(|context| match context {
            super::CreateContextRequest::Unknown(other) if other.name == name => Some(&*other.data),
            _ => None,
        })
    }
}
