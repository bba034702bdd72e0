//! The answering side.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use persistence::Store;
use serde_json::Value;

use super::{call::PeerCall, long_replies::LongReplies};

type Handler<S> =
    Box<dyn Fn(Arc<S>, Value) -> Option<BoxFuture<'static, Option<Vec<u8>>>> + Send + Sync>;

/// Passes each call to its handler, together with a state `S`.
pub struct Router<S> {
    state: Arc<S>,
    handlers: BTreeMap<&'static str, Handler<S>>,
    long_replies: LongReplies,
}

impl<S: Send + Sync + 'static> Router<S> {
    /// Creates a router without handlers.
    pub fn new(state: S) -> Self {
        Self {
            state: Arc::new(state),
            handlers: BTreeMap::new(),
            long_replies: LongReplies::default(),
        }
    }

    /// Adds the handler of a call. If it returns None, the caller gets an error.
    ///
    /// # Panics
    /// A call of that name has a handler already.
    #[must_use]
    pub fn on<C: PeerCall, F: Future<Output = Option<C::Reply>> + Send + 'static>(
        mut self,
        handler: fn(Arc<S>, C) -> F,
    ) -> Self {
        let untyped: Handler<S> = Box::new(move |state, fields| {
            let reply = handler(state, serde_json::from_value(fields).ok()?);
            Some(reply.map(|reply| serde_json::to_vec(&reply?).ok()).boxed())
        });
        assert!(
            self.handlers.insert(C::NAME, untyped).is_none(),
            "two calls are named {}",
            C::NAME
        );
        self
    }

    /// Answers calls from now on, on the current runtime. The replication thread must not run them:
    /// some handlers read files, and that thread renews the node lease.
    pub fn serve(self, store: &Store) {
        let (router, runtime) = (Arc::new(self), tokio::runtime::Handle::current());
        store.answer_programs(Arc::new(move |_, request| {
            let router = Arc::clone(&router);
            let reply = runtime.spawn(async move { router.answer(&request).await });
            // The empty reply matches no type.
            reply
                .map(|reply| reply.ok().flatten().unwrap_or_default())
                .boxed()
        }));
    }

    async fn answer(&self, request: &[u8]) -> Option<Vec<u8>> {
        if let Some(part) = self.long_replies.part(request) {
            return Some(part);
        }
        let (name, fields) = match serde_json::from_slice(request).ok()? {
            Value::String(name) => (name, Value::Null),
            Value::Object(call) => call.into_iter().next()?,
            _ => return None,
        };
        let reply = self.handlers.get(name.as_str())?(Arc::clone(&self.state), fields)?.await?;
        Some(self.long_replies.offer(reply))
    }
}
