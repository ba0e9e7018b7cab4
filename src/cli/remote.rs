//! The async client of long-running commands, over a real connection.

use super::client::QueryParams;
use super::http::{HttpAddress, HttpRequest, HttpResponse, round_trip, stream};
use muster_runtime::tokio::Tokio;
use std::io;
use std::time::Duration;

pub(super) use muster_client::remote::{AgentTransport, RemoteAgent, RemoteError, took_effect};

/// An agent at a real address.
pub(super) type HttpAgent = RemoteAgent<HttpAddress>;

impl AgentTransport for HttpAddress {
    type Runtime = Tokio;

    async fn send(&self, request: HttpRequest, timeout: Duration) -> io::Result<HttpResponse> {
        round_trip(self, request, timeout).await
    }
}

/// Passes an endless response to `print` as it arrives. The returned body is empty on success.
pub(super) async fn follow(
    agent: &HttpAgent,
    path: &str,
    query: QueryParams,
    print: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<HttpResponse> {
    let request = HttpRequest {
        method: "GET",
        target: format!("{path}{}", query.0),
        headers: agent.headers.clone(),
        body: Vec::new(),
    };
    stream(&agent.endpoint, request, print).await
}
