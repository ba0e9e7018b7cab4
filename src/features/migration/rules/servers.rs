//! Chooses the Consul server that gets the requests.
//!
//! A response never changes the choice: Consul answers an ordinary rejection with 500, like a lack of a leader. Only a
//! probe says that a server works, and only a probe or a failed connection that it does not.

use super::exchange::{ConsulRequest, ConsulResponse};

/// What is known about a server, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsulHealth {
    /// It gets no request until it has answered a probe.
    Dead,
    /// It answers, and knows no leader.
    Leaderless,
    /// It answers with a leader, or has not been found to fail yet.
    Serving,
}

/// A server answers this by itself, even during an election, and needs no token for it.
pub fn probe() -> ConsulRequest {
    ConsulRequest::new("GET", "status/leader").with("stale", "")
}

/// The address of the leader that a response to [`probe`] names. It is empty without a leader.
pub fn named_leader(response: &ConsulResponse) -> Option<String> {
    Some(response.json().ok()?.as_str()?.to_owned())
}

impl ConsulHealth {
    /// What a response to [`probe`] shows.
    pub fn of(response: &ConsulResponse) -> ConsulHealth {
        let has_leader = named_leader(response).is_some_and(|it| !it.is_empty());
        if has_leader || response.is_rate_limited() {
            ConsulHealth::Serving
        } else {
            ConsulHealth::Leaderless
        }
    }
}

/// The servers, by their position among the addresses.
#[derive(Debug)]
pub struct ServerChoice {
    health: Vec<ConsulHealth>,
    current: usize,
}

impl ServerChoice {
    /// Counts all `servers` as serving, and begins with the first. Panics if there is none.
    pub fn new(servers: usize) -> ServerChoice {
        assert!(servers > 0);
        ServerChoice {
            health: vec![ConsulHealth::Serving; servers],
            current: 0,
        }
    }

    /// `None` while all are dead.
    pub fn current(&self) -> Option<usize> {
        (self.health[self.current] != ConsulHealth::Dead).then_some(self.current)
    }

    /// A connection or a probe has failed.
    pub fn failed(&mut self, server: usize) {
        self.set(server, ConsulHealth::Dead);
    }

    /// Updates the health of `server` from its response to a probe.
    pub fn probed(&mut self, server: usize, response: &ConsulResponse) {
        self.set(server, ConsulHealth::of(response));
    }

    /// The current server stays unless another is better, because the blocking queries wait there.
    fn set(&mut self, server: usize, health: ConsulHealth) {
        self.health[server] = health;

        let count = self.health.len();
        let first = self.current;
        for other in (1..count).map(|step| (first + step) % count) {
            if self.health[other] > self.health[self.current] {
                self.current = other;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ConsulResponse, ServerChoice};

    fn response(status: u16, body: &'static str) -> ConsulResponse {
        ConsulResponse {
            status,
            body: body.into(),
            ..ConsulResponse::default()
        }
    }

    #[test]
    fn a_dead_server_is_used_again_only_after_a_probe() {
        let mut choice = ServerChoice::new(3);
        choice.failed(1);
        choice.failed(0);
        assert_eq!(choice.current(), Some(2));

        choice.failed(2);
        assert_eq!(choice.current(), None);

        choice.probed(1, &response(200, r#""10.0.0.1:8300""#));
        assert_eq!(choice.current(), Some(1));
        choice.probed(0, &response(200, r#""10.0.0.1:8300""#));
        assert_eq!(
            choice.current(),
            Some(1),
            "an equal one is no reason to move"
        );
    }

    #[test]
    fn a_server_without_a_leader_is_the_last_choice() {
        let mut choice = ServerChoice::new(2);
        choice.probed(0, &response(429, "too many connections"));
        assert_eq!(choice.current(), Some(0));

        choice.probed(0, &response(200, r#""""#));
        assert_eq!(choice.current(), Some(1));

        choice.failed(1);
        assert_eq!(choice.current(), Some(0));
    }
}
