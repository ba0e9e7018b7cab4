//! Telling a client that there is no room for its connection.

use super::stream::ClientStream;
use crate::model::Instant;
use crate::runtime::{OpenFiles, Runtime, timeout};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;

/// Clients told at a time; more are closed without a word.
const MAX_CONNECTIONS: usize = 64;
/// How long a client has to take the answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Between two lines in the log that say that the agent is full.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const TOO_MANY_OF_CLIENT: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 65\r\nConnection: close\r\n\r\n\
    Too many connections from your address, please close some of them";

const AGENT_IS_FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 64\r\nRetry-After: 1\r\n\
    Connection: close\r\n\r\n\
    This agent has too many connections, try again or another agent\n";

/// As Go's server says it.
const PLAIN_TO_HTTPS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: 48\r\nConnection: close\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";

/// Why a connection is not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectReason {
    /// Its client has as many as it may.
    TooManyOfClient,
    /// All clients together have as many as they may, or as the process may have open files.
    AgentIsFull,
    /// It is in the clear, at the HTTPS port.
    PlainToHttps,
}

#[derive(Debug)]
pub(super) struct Rejector {
    places: Arc<Semaphore>,
    /// When the log last said that the agent is full, in nanoseconds of its clock; 0 if never.
    logged: AtomicU64,
}

impl Rejector {
    /// For a process that may have so many `files` open: clients that are told hold one each.
    pub(super) fn new(files: OpenFiles) -> Rejector {
        Rejector { places: Arc::new(Semaphore::new(files.at_most(MAX_CONNECTIONS, 16))), logged: AtomicU64::new(0) }
    }

    /// Answers and closes. What the client sends meanwhile is read, since closing on unread bytes would reset the
    /// answer away.
    pub(super) fn answer<R: Runtime>(&self, mut stream: ClientStream<R>, reason: RejectReason) {
        let answer = match reason {
            RejectReason::TooManyOfClient => TOO_MANY_OF_CLIENT,
            RejectReason::PlainToHttps => PLAIN_TO_HTTPS,
            RejectReason::AgentIsFull => {
                self.log(R::now());
                AGENT_IS_FULL
            }
        };
        let Ok(permit) = self.places.clone().try_acquire_owned() else { return };
        let telling = async move {
            stream.write_all(answer).await?;
            stream.shutdown().await?;
            let mut rest = [0; 1_024];
            while stream.read(&mut rest).await? > 0 {}
            std::io::Result::Ok(())
        };
        drop(R::spawn(async move {
            // Whether the client took it is its own affair.
            drop(timeout::<R, _>(TIMEOUT, telling).await);
            drop(permit);
        }));
    }

    fn log(&self, now: Instant) {
        let last = self.logged.load(Ordering::Relaxed);
        if last == 0 || now.since(Instant::from_nanos(last)) > LOG_INTERVAL {
            self.logged.store(now.as_nanos().max(1), Ordering::Relaxed);
            tracing::warn!(
                "http: clients have as many connections as the limit of open files allows; more are answered 503: raise LimitNOFILE or ulimit -n"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AGENT_IS_FULL, PLAIN_TO_HTTPS, TOO_MANY_OF_CLIENT};

    #[test]
    fn answers_are_as_long_as_they_say() {
        for answer in [AGENT_IS_FULL, TOO_MANY_OF_CLIENT, PLAIN_TO_HTTPS] {
            let text = std::str::from_utf8(answer).unwrap();
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())), "{text}");
        }
    }
}
