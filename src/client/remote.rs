//! An async agent client for long-running commands, which classifies errors as transient or permanent.

use crate::message::{HttpRequest, HttpResponse, unanswered, unexpected};
use crate::target::QueryParams;
use muster_model::ErrorKind;
use muster_runtime::Runtime;
use std::io;
use std::time::Duration;

/// Timeout of a non-blocking request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request to the agent failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoteError {
    /// Transient: no response, or no leader.
    Passing(String),
    /// The session no longer exists.
    SessionGone,
    /// Permanent: retrying will not help.
    Lasting(String),
}

impl std::fmt::Display for RemoteError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RemoteError::Passing(why) | RemoteError::Lasting(why) => f.write_str(why),
            RemoteError::SessionGone => f.write_str("the session has expired or was destroyed"),
        }
    }
}

/// How requests reach an agent. The simulator has its own, so that it can run the protocol of `muster lock`.
pub trait AgentTransport: Clone + std::fmt::Display {
    /// The clock and timers on the caller's side.
    type Runtime: Runtime;
    /// Sends a request and waits up to `timeout` for the answer.
    fn send(
        &self,
        request: HttpRequest,
        timeout: Duration,
    ) -> impl Future<Output = io::Result<HttpResponse>>;
}

/// An agent and the target datacenter.
#[derive(Debug, Clone)]
pub struct RemoteAgent<T> {
    /// How the agent is reached.
    pub endpoint: T,
    /// The headers that go with each request.
    pub headers: Vec<(&'static str, String)>,
    datacenter: Option<String>,
}

impl<T: AgentTransport> std::fmt::Display for RemoteAgent<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.endpoint.fmt(f)
    }
}

impl<T: AgentTransport> RemoteAgent<T> {
    /// The agent at `endpoint`, with these headers in each request.
    pub fn new(
        endpoint: T,
        headers: Vec<(&'static str, String)>,
        datacenter: Option<String>,
    ) -> Self {
        RemoteAgent {
            endpoint,
            headers,
            datacenter,
        }
    }

    /// The ACL token that is sent.
    pub fn token(&self) -> Option<&str> {
        self.headers
            .iter()
            .find(|(name, _)| *name == "X-Consul-Token")
            .map(|(_, token)| token.as_str())
    }

    /// Sends a request with the default timeout.
    pub async fn ask(
        &self,
        method: &'static str,
        path: &str,
        query: QueryParams,
        body: Vec<u8>,
    ) -> Result<HttpResponse, RemoteError> {
        self.wait(method, path, query, body, Duration::ZERO).await
    }

    /// Sends a blocking query that may wait up to `wait`.
    pub async fn wait(
        &self,
        method: &'static str,
        path: &str,
        query: QueryParams,
        body: Vec<u8>,
        wait: Duration,
    ) -> Result<HttpResponse, RemoteError> {
        let QueryParams(query) = query.with_some("dc", self.datacenter.as_deref());
        let request = HttpRequest {
            method,
            target: format!("{path}{query}"),
            headers: self.headers.clone(),
            body,
        };
        // The agent adds up to a sixteenth of jitter to the wait.
        let timeout = TIMEOUT + wait + wait / 16;
        let sent = self.endpoint.send(request, timeout).await;
        classify(sent.map_err(|e| RemoteError::Passing(unanswered(self, &e)))?)
    }
}

/// Accepts 200 and 404, and classifies any other status as an error.
fn classify(response: HttpResponse) -> Result<HttpResponse, RemoteError> {
    match response.status {
        200 | 404 => Ok(response),
        _ if response.error_kind() == Some(ErrorKind::SessionNotFound) => {
            Err(RemoteError::SessionGone)
        }
        429 | 500.. => Err(RemoteError::Passing(unexpected(&response))),
        _ => Err(RemoteError::Lasting(unexpected(&response))),
    }
}

/// Whether a write's answer says that it took effect.
pub fn took_effect(response: &HttpResponse) -> bool {
    response.body.trim_ascii() == b"true"
}

#[cfg(test)]
mod tests {
    use super::{RemoteError, classify};
    use crate::HttpResponse;

    #[test]
    fn a_named_kind_overrules_the_message() {
        let is_gone = |name: &str, body: &str| {
            let response = HttpResponse {
                status: 500,
                error_name: Some(name.to_owned()),
                body: body.as_bytes().to_vec(),
                ..HttpResponse::default()
            };
            classify(response) == Err(RemoteError::SessionGone)
        };

        assert!(is_gone("session-not-found", "reworded"));
        for name in ["unavailable", "other", "of-a-newer-release"] {
            assert!(!is_gone(name, "key \"invalid session\""), "{name}");
        }
    }

    #[test]
    fn what_an_answer_means_depends_on_its_status_and_on_lost_sessions() {
        let answer = |status, body: &str| {
            classify(HttpResponse {
                status,
                body: body.as_bytes().to_vec(),
                ..HttpResponse::default()
            })
            .map(|r| r.status)
        };
        assert_eq!((answer(200, "true"), answer(404, "")), (Ok(200), Ok(404)));
        assert_eq!(
            answer(500, "raft apply failed: invalid session \"x\""),
            Err(RemoteError::SessionGone)
        );
        assert!(matches!(
            answer(500, "No cluster leader"),
            Err(RemoteError::Passing(_))
        ));
        assert!(matches!(answer(429, ""), Err(RemoteError::Passing(_))));
        assert!(matches!(
            answer(403, "Permission denied"),
            Err(RemoteError::Lasting(_))
        ));
    }
}
