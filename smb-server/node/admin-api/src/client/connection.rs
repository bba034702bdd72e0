//! One request per connection, asynchronous.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    Method, Request, StatusCode,
    body::Incoming,
    client::conn::http1,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    Endpoint,
    error::{ClientError, ErrorKind},
};
use crate::{
    Secret,
    answer::{Gaps, Problem},
    call::Call,
};

/// Longest answer that is not streamed, bytes.
pub const ANSWER_BYTES_MAX: usize = 1 << 30;

/// A stream of either kind.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// An endpoint and the token to present.
#[derive(Debug, Clone)]
pub struct Connection {
    /// Where to connect.
    pub endpoint: Endpoint,
    /// Token if there is one.
    pub token: Option<Secret>,
}

/// The head of an answer, and its body as a stream.
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The body.
    pub body: Incoming,
    /// What it lacks, and whether it may be old.
    pub gaps: Gaps,
    endpoint: String,
}

impl Connection {
    /// Sends a request.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        body: &[u8],
    ) -> Result<Answer, ClientError> {
        let stream = self.endpoint.connect().await?;
        let broken = |e: hyper::Error| {
            ClientError::new(
                ErrorKind::Unreachable,
                format!("{} does not answer: {e}", self.endpoint),
            )
        };
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(broken)?;
        // The task ends with the answer, which also reports its errors.
        tokio::spawn(async move { drop(connection.await) });
        let answer = sender
            .send_request(self.request(method, path, body)?)
            .await
            .map_err(broken)?;
        let mut gaps = Gaps::default();
        gaps.add(answer.headers());
        Ok(Answer {
            status: answer.status(),
            body: answer.into_body(),
            gaps,
            endpoint: self.endpoint.to_string(),
        })
    }

    /// Sends a request and reads the whole answer.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub async fn whole(
        &self,
        method: Method,
        path: &str,
        body: &[u8],
    ) -> Result<Bytes, ClientError> {
        self.ask(method, path, body)
            .await?
            .accepted()
            .await?
            .whole()
            .await
    }

    /// Sends a request, and decodes its response.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub async fn call<C: Call<Reply: DeserializeOwned>>(
        &self,
        call: C,
    ) -> Result<C::Reply, ClientError> {
        match call.body() {
            Some(body) => self.post(&call.target(), &body).await,
            None => self.get(&call.target()).await,
        }
    }

    /// GET.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.decode(&self.whole(Method::GET, path, &[]).await?)
    }

    /// POST.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = encode(body)?;
        self.decode(&self.whole(Method::POST, path, &body).await?)
    }

    /// Reads the body of an answer.
    ///
    /// # Errors
    /// The answer has another type.
    pub fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body).map_err(|e| {
            ClientError::new(
                ErrorKind::Refused,
                format!("invalid response from {}: {e}", self.endpoint),
            )
        })
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: &[u8],
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let bad = |e: &dyn std::fmt::Display| {
            ClientError::new(
                ErrorKind::Refused,
                format!("{path} is not a valid request path: {e}"),
            )
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.endpoint.host());
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        if let Some(token) = &self.token {
            let mut value = HeaderValue::from_str(&format!("Bearer {}", token.expose()))
                .map_err(|e| bad(&e))?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        request
            .body(Full::new(Bytes::copy_from_slice(body)))
            .map_err(|e| bad(&e))
    }
}

/// The body of a request.
///
/// # Errors
/// It cannot be JSON.
pub fn encode(body: &impl Serialize) -> Result<Vec<u8>, ClientError> {
    serde_json::to_vec(body).map_err(|e| ClientError::new(ErrorKind::Refused, e.to_string()))
}

impl Answer {
    /// The node that has answered, in words.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Turns an error status into a failure.
    ///
    /// # Errors
    /// The error text of the node.
    pub async fn accepted(self) -> Result<Self, ClientError> {
        if self.status.is_success() {
            return Ok(self);
        }
        let status = self.status;
        let body = self.whole().await.unwrap_or_default();
        let plain = || String::from_utf8_lossy(&body).trim().to_owned();
        let problem = serde_json::from_slice::<Problem>(&body);
        let no_majority = problem.as_ref().is_ok_and(|problem| problem.no_majority);
        let said = problem.map_or_else(|_| plain(), |problem| problem.error);
        let kind = match status.as_u16() {
            _ if no_majority => ErrorKind::NoMajority,
            401 | 403 => ErrorKind::NotPermitted,
            408 | 503 => ErrorKind::Unreachable,
            _ => ErrorKind::Refused,
        };
        Err(ClientError::new(
            kind,
            if said.is_empty() {
                status.to_string()
            } else {
                said
            },
        ))
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The body is incomplete, or too long.
    pub async fn whole(self) -> Result<Bytes, ClientError> {
        let whole = Limited::new(self.body, ANSWER_BYTES_MAX).collect().await;
        whole.map(|body| body.to_bytes()).map_err(|e| {
            ClientError::new(
                ErrorKind::Unreachable,
                format!("the response from {} is truncated: {e}", self.endpoint),
            )
        })
    }
}
