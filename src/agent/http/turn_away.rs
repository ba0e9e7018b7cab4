//! Rejects connections with an HTTP error.

use super::stream::ClientStream;
use muster_runtime::{OpenFiles, Runtime, timeout};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;

/// Rejections in progress. Further connections are closed without a response.
const MAX_CONNECTIONS: usize = 64;
/// How long a client has to read the response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the response waits for the request. HTTP clients discard a response that arrives before they have sent one.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

const TOO_MANY_OF_CLIENT: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 65\r\nConnection: close\r\n\r\n\
    Too many connections from your address, please close some of them";

const AGENT_IS_FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 64\r\nRetry-After: 1\r\n\
    Connection: close\r\n\r\n\
    This agent has too many connections, try again or another agent\n";

const OUT_OF_MEMORY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 174\r\nRetry-After: 1\r\n\
    Connection: close\r\n\r\n\
    too many connections and waiting queries: they take all that the memory limit of this agent leaves them; \
    retry later, spread the clients over more agents, or raise that limit";

/// The response of Go's server.
const PLAIN_TO_HTTPS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: 48\r\nConnection: close\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectReason {
    /// The per-client limit is reached.
    TooManyOfClient,
    /// The total limit is reached.
    AgentIsFull,
    /// The limit on open files is reached.
    OutOfFiles,
    /// Not even the reserve has memory for it.
    OutOfMemory,
    /// A plaintext request on the HTTPS port.
    PlainToHttps,
}

#[derive(Debug)]
pub(super) struct Rejector {
    places: Arc<Semaphore>,
    /// By [`RejectReason`].
    counts: [AtomicU64; 5],
}

/// The HTTP server's connections, and those that it has rejected since its start.
#[derive(Debug)]
pub struct ConnectionCounts {
    pub open: usize,
    pub max: usize,
    pub max_per_client: usize,
    pub over_total: u64,
    pub over_per_client: u64,
    pub out_of_files: u64,
}

impl Rejector {
    /// Sized by the limit on open `files`, because each rejection holds one.
    pub(super) fn new(files: OpenFiles) -> Rejector {
        Rejector {
            places: Arc::new(Semaphore::new(files.at_most(MAX_CONNECTIONS, 16))),
            counts: Default::default(),
        }
    }

    pub(super) fn count(&self, reason: RejectReason) {
        self.counts[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn total(&self, reason: RejectReason) -> u64 {
        self.counts[reason as usize].load(Ordering::Relaxed)
    }

    /// Sends the error and closes. The request is drained, because closing with unread data would reset the connection
    /// and lose the response.
    pub(super) fn answer<R: Runtime>(&self, mut stream: ClientStream<R>, reason: RejectReason) {
        let answer = match reason {
            RejectReason::TooManyOfClient => TOO_MANY_OF_CLIENT,
            RejectReason::OutOfMemory => OUT_OF_MEMORY,
            RejectReason::PlainToHttps => PLAIN_TO_HTTPS,
            RejectReason::AgentIsFull | RejectReason::OutOfFiles => AGENT_IS_FULL,
        };
        self.count(reason);

        let Ok(permit) = self.places.clone().try_acquire_owned() else {
            return;
        };
        let telling = async move {
            let mut rest = [0; 1_024];
            // A plaintext request on the HTTPS port has been read already.
            if reason != RejectReason::PlainToHttps {
                let _may_be_silent = timeout::<R, _>(REQUEST_TIMEOUT, stream.read(&mut rest)).await;
            }

            stream.write_all(answer).await?;
            stream.shutdown().await?;
            while stream.read(&mut rest).await? > 0 {}
            std::io::Result::Ok(())
        };
        drop(R::spawn(async move {
            // It does not matter whether the client read it.
            drop(timeout::<R, _>(TIMEOUT, telling).await);
            drop(permit);
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::{AGENT_IS_FULL, OUT_OF_MEMORY, PLAIN_TO_HTTPS, TOO_MANY_OF_CLIENT};

    #[test]
    fn answers_are_as_long_as_they_say() {
        for answer in [
            AGENT_IS_FULL,
            OUT_OF_MEMORY,
            TOO_MANY_OF_CLIENT,
            PLAIN_TO_HTTPS,
        ] {
            let text = std::str::from_utf8(answer).unwrap();
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(
                head.contains(&format!("Content-Length: {}\r\n", body.len())),
                "{text}"
            );
        }
    }
}
