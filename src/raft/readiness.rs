//! Whether a server counts towards its cluster's failure tolerance, so that another one may be restarted.

use super::Raft;
use muster_runtime::Runtime;
use std::time::Duration;

/// A server that has had all committed entries within this many election timeouts has caught up. So an election does
/// not make all servers unready.
const MAX_LAG_IN_ELECTIONS: u32 = 5;

/// Why a server is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// It is quarantined, or has lost acknowledged entries.
    #[error("this server's data is being repaired")]
    Damaged,
    /// It is behind, or there is no leader.
    #[error("this server has not caught up with a leader")]
    Behind,
    /// Autopilot has not promoted it, or it has just started and still honours a lease.
    #[error("this server does not vote yet")]
    NoVote,
}

#[derive(Debug, Clone, Copy)]
struct ReadinessFacts {
    is_intact: bool,
    /// Since it last held all that its leader had committed.
    lag: Option<Duration>,
    max_lag: Duration,
    /// In each set of voters of a committed configuration.
    is_voter: bool,
    is_fenced: bool,
    is_read_replica: bool,
}

impl ReadinessFacts {
    fn verdict(self) -> Result<(), NotReady> {
        if !self.is_intact {
            return Err(NotReady::Damaged);
        }

        // The configuration of a server that is behind may be outdated.
        if self.lag.is_none_or(|lag| lag > self.max_lag) {
            return Err(NotReady::Behind);
        }

        let votes = self.is_voter && !self.is_fenced;
        if !votes && !self.is_read_replica {
            return Err(NotReady::NoVote);
        }
        Ok(())
    }
}

impl<R: Runtime> Raft<R> {
    /// Whether this server has caught up and votes. A read replica need not vote.
    pub fn readiness(&self, is_read_replica: bool) -> Result<(), NotReady> {
        let stats = self.stats();
        let voter_sets = stats.configuration.voter_sets.sets();
        let is_committed = stats.configuration.index <= stats.commit_index;

        let facts = ReadinessFacts {
            is_intact: self.0.integrity.is_intact(),
            lag: self.last_contact(),
            max_lag: self.0.tuning.election_timeout().1 * MAX_LAG_IN_ELECTIONS,
            is_voter: is_committed && voter_sets.iter().all(|it| it.contains(&self.id())),
            is_fenced: self.0.election.is_fenced(),
            is_read_replica,
        };
        facts.verdict()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, NotReady, ReadinessFacts};

    #[test]
    fn a_server_is_ready_when_it_is_intact_has_caught_up_and_votes() {
        let verdict = |change: fn(&mut ReadinessFacts)| {
            let mut facts = ReadinessFacts {
                is_intact: true,
                lag: Some(Duration::from_secs(2)),
                max_lag: Duration::from_secs(2),
                is_voter: true,
                is_fenced: false,
                is_read_replica: false,
            };
            change(&mut facts);
            facts.verdict().err()
        };

        assert_eq!(verdict(|_| ()), None);
        assert_eq!(verdict(|it| it.is_intact = false), Some(NotReady::Damaged));
        assert_eq!(verdict(|it| it.lag = None), Some(NotReady::Behind));
        assert_eq!(verdict(|it| it.max_lag /= 2), Some(NotReady::Behind));
        assert_eq!(verdict(|it| it.is_voter = false), Some(NotReady::NoVote));
        assert_eq!(verdict(|it| it.is_fenced = true), Some(NotReady::NoVote));
        assert_eq!(
            verdict(|it| (it.is_voter, it.is_read_replica) = (false, true)),
            None
        );
    }
}
