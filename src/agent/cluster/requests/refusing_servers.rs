//! Tracks servers that reject this agent's connections: wrong datacenter, no certificate, or an untrusted one.

use muster_model::Instant;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The last rejection of a connection. A request that finds no other server reports it as its cause.
#[derive(Debug, Default)]
pub(super) struct RefusingServers(Mutex<Option<LastRefusal>>);

#[derive(Debug)]
struct LastRefusal {
    at: Instant,
    logged: Instant,
    why: String,
}

impl RefusingServers {
    /// Records that the server at `from` rejected a connection.
    pub(super) fn note(&self, now: Instant, from: SocketAddr, why: &str) {
        let mut last = self.0.lock().expect("no panic while held");
        let logged = last
            .as_ref()
            .map(|last| last.logged)
            .filter(|logged| now.since(*logged) < LOG_INTERVAL);
        if logged.is_none() {
            tracing::warn!(%from, %why, "a server rejects this agent's connections");
        }
        *last = Some(LastRefusal {
            at: now,
            logged: logged.unwrap_or(now),
            why: why.to_owned(),
        });
    }

    /// The reason for a rejection within the last `time`, if any.
    pub(super) fn within(&self, now: Instant, time: Duration) -> Option<String> {
        let last = self.0.lock().expect("no panic while held");
        last.as_ref()
            .filter(|last| now.since(last.at) < time)
            .map(|last| last.why.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::RefusingServers;
    use muster_model::Instant;
    use std::time::Duration;

    #[test]
    fn a_refusal_explains_only_what_fails_soon_after_it() {
        let (servers, second) = (RefusingServers::default(), Duration::from_secs(1));
        let start = Instant::from_nanos(0) + second;
        assert_eq!(servers.within(start, second), None);
        servers.note(start, "127.0.0.1:8300".parse().unwrap(), "no certificate");
        assert_eq!(
            servers.within(start, second).as_deref(),
            Some("no certificate")
        );
        assert_eq!(servers.within(start + second, second), None);
    }
}
