//! The client of the admin API as commands use it: blocking, for the node that arguments name.

mod body;
mod confirm;
mod endpoint;

use std::{
    io::{BufRead as _, IsTerminal as _},
    time::Duration,
};

use admin_api::{
    Secret,
    answer::Gaps,
    call::Call,
    client::{Answer, ClientError, Connection, Endpoint, encode},
};
use axum::body::Bytes;
use futures::StreamExt as _;
use holdfast_base::exit::{Failure, UNAVAILABLE};
use hyper::Method;
use serde::{Serialize, de::DeserializeOwned};
use tokio::runtime::Runtime;

use crate::{
    command::{args::At, output::warn},
    input::secret,
};

pub use body::BodyReader;
pub use confirm::confirm;
pub use endpoint::{endpoint_of, tls_to};

/// Timeout for an answer: a change may wait for a leader election.
pub const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Timeout for an operation that waits for every node.
pub const PATIENCE_MAX: Duration = Duration::from_secs(240);

/// Requests of [`AdminClient::for_each`] that are under way together.
const AT_ONCE: usize = 32;

/// A blocking client.
pub struct AdminClient {
    connection: Connection,
    limit: Duration,
    /// Always there; taken by `drop`, which must not block.
    runtime: Option<Runtime>,
}

impl AdminClient {
    /// For the node named by the arguments.
    ///
    /// # Errors
    /// The configuration or a file is missing or bad.
    pub fn of(at: &At) -> Result<Self, Failure> {
        let endpoint = endpoint_of(at)?;
        let token = token_of(at, &endpoint)?;
        Self::new(Connection { endpoint, token }, ANSWER_MAX)
    }

    /// The same with the longer timeout.
    ///
    /// # Errors
    /// The configuration or a file is missing or bad.
    pub fn patient(at: &At) -> Result<Self, Failure> {
        let mut client = Self::of(at)?;
        client.limit = PATIENCE_MAX;
        Ok(client)
    }

    /// For a given endpoint.
    ///
    /// # Errors
    /// The runtime cannot be started.
    pub fn new(connection: Connection, limit: Duration) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime =
            runtime.map_err(|e| Failure::new(UNAVAILABLE, format!("cannot start threads: {e}")))?;
        Ok(Self {
            connection,
            limit,
            runtime: Some(runtime),
        })
    }

    /// Adds to the timeout of each request.
    pub(crate) fn wait_longer(&mut self, more: Duration) {
        self.limit += more;
    }

    /// Sends a request, and decodes its response.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub fn call<C: Call<Reply: DeserializeOwned>>(&self, call: C) -> Result<C::Reply, Failure> {
        match call.body() {
            Some(body) => self.post(&call.target(), &body),
            None => self.get(&call.target()),
        }
    }

    /// A GET whose response is gathered from the nodes. Also returns those that it lacks.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub fn gather<C: Call<Reply: DeserializeOwned>>(
        &self,
        call: C,
    ) -> Result<(C::Reply, Gaps), Failure> {
        self.limited(async {
            let answer = self.accepted(Method::GET, &call.target(), &[]).await?;
            let gaps = Gaps {
                stale: None,
                ..answer.gaps.clone()
            };
            Ok((self.connection.decode(&answer.whole().await?)?, gaps))
        })
    }

    /// GET.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        Ok(self
            .connection
            .decode(&self.whole(Method::GET, path, &[])?)?)
    }

    /// POST.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let body = encode(body)?;
        Ok(self
            .connection
            .decode(&self.whole(Method::POST, path, &body)?)?)
    }

    /// GET of a streamed answer. Fails only after a longer silence.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub fn stream(&self, path: &str) -> Result<BodyReader<'_>, Failure> {
        let answer = self.limited(self.accepted(Method::GET, path, &[]))?;
        Ok(BodyReader::new(self.runtime(), answer.body, ANSWER_MAX))
    }

    /// GET of an answer of lines, until `each` returns false.
    ///
    /// # Errors
    /// The node cannot be reached, refuses, or falls silent.
    pub fn get_lines(
        &self,
        path: &str,
        each: impl FnMut(&str) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        self.lines(self.stream(path)?, each)
    }

    /// An answer of JSON lines, until `each` returns false. With a body, the request is a POST.
    pub fn values<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&impl Serialize>,
        mut each: impl FnMut(T) -> bool,
    ) -> Result<(), Failure> {
        let method = body.map_or(Method::GET, |_| Method::POST);
        let body = body.map(encode).transpose()?.unwrap_or_default();
        let answer = self.limited(self.accepted(method, path, &body))?;
        let reader = BodyReader::new(self.runtime(), answer.body, ANSWER_MAX);
        self.lines(reader, |line| {
            Ok(each(self.connection.decode(line.as_bytes())?))
        })
    }

    fn lines(
        &self,
        body: BodyReader<'_>,
        mut each: impl FnMut(&str) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        for line in std::io::BufReader::new(body).lines() {
            let line = line.map_err(|e| {
                Failure::new(
                    UNAVAILABLE,
                    format!("{} stopped answering: {e}", self.connection.endpoint),
                )
            })?;
            if !each(&line)? {
                break;
            }
        }
        Ok(())
    }

    /// Does something for each item over this client's connection, some at a time. The results come
    /// in the order of the items.
    pub fn for_each<'a, I, T, F: Future<Output = Result<T, Failure>>>(
        &'a self,
        items: impl IntoIterator<Item = I>,
        work: impl Fn(&'a Connection, I) -> F,
    ) -> Vec<Result<T, Failure>> {
        let works = items.into_iter().map(|item| {
            let asked = work(&self.connection, item);
            async move {
                let answered = tokio::time::timeout(self.limit, asked).await;
                answered.unwrap_or_else(|_| Err(self.late()))
            }
        });
        let done = futures::stream::iter(works).buffered(AT_ONCE).collect();
        self.runtime().block_on(done)
    }

    fn whole(&self, method: Method, path: &str, body: &[u8]) -> Result<Bytes, Failure> {
        self.limited(async { self.accepted(method, path, body).await?.whole().await })
    }

    /// Says so when the answer comes from records that may be old.
    async fn accepted(
        &self,
        method: Method,
        path: &str,
        body: &[u8],
    ) -> Result<Answer, ClientError> {
        let answer = self.connection.ask(method, path, body).await?;
        let answer = answer.accepted().await?;
        if let Some(because) = &answer.gaps.stale {
            warn(&format!(
                "warning, this data from {} may be stale: {because}",
                answer.endpoint()
            ));
        }
        Ok(answer)
    }

    fn limited<T>(
        &self,
        asked: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, Failure> {
        let answered = self
            .runtime()
            .block_on(async { tokio::time::timeout(self.limit, asked).await });
        Ok(answered.map_err(|_| self.late())??)
    }

    fn late(&self) -> Failure {
        Failure::new(
            UNAVAILABLE,
            format!(
                "{} does not answer within {} s",
                self.connection.endpoint,
                self.limit.as_secs()
            ),
        )
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only drop takes the runtime")
    }
}

impl Drop for AdminClient {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The token named by the arguments, or typed at the terminal for a TLS endpoint.
///
/// # Errors
/// It cannot be read.
pub fn token_of(at: &At, endpoint: &Endpoint) -> Result<Option<Secret>, Failure> {
    // Standard input and the terminal give it only once, and a command may need several clients.
    static TOKEN: std::sync::OnceLock<Result<Option<Secret>, Failure>> = std::sync::OnceLock::new();
    TOKEN.get_or_init(|| read_token(at, endpoint)).clone()
}

fn read_token(at: &At, endpoint: &Endpoint) -> Result<Option<Secret>, Failure> {
    match (&at.token_file, endpoint) {
        (Some(file), _) => secret::of_file(file).map(Some),
        (None, _) if at.token_stdin => secret::of_stdin().map(Some),
        (None, Endpoint::Tls(_)) if std::io::stdin().is_terminal() => {
            secret::ask_or_nothing(&format!("Admin token for {endpoint} (empty for none): "))
        }
        (None, _) => Ok(None),
    }
}
