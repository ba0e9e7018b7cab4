//! Decides whether a cluster still has a leader, from the answers of a server's former peers. Sans-IO.
//!
//! Only a confirmed leader stops a recovery. All other answers just decide how long the server keeps asking: an outage
//! should not grow by the whole timeout when the peers are plainly gone.

use muster_config::RaftTuning;
use muster_model::{Instant, NodeId, majority};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Outlasts the election that stopping this server may have caused.
const MIN_INQUIRY: Duration = Duration::from_secs(2);
/// Allows for several elections, or for a handshake and a read on the longest supported link.
const MAX_INQUIRY: Duration = Duration::from_secs(10);

/// What a peer says about its cluster. The default stands for no answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerTestimony {
    /// The voters of its configuration.
    pub voters: BTreeSet<NodeId>,
    /// The address of its leader.
    pub leader: Option<SocketAddr>,
    /// Whether a quorum confirmed a leader after the peer was asked.
    pub is_confirmed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InquiryVerdict {
    Leader(SocketAddr),
    NoLeader,
    /// Without further answers, nothing changes before this time.
    OpenUntil(Instant),
}

pub(super) struct LeaderInquiry {
    /// The servers of the configuration that the file would replace.
    former: BTreeSet<NodeId>,
    /// The last answer from each address. `None` during the first attempt.
    answers: BTreeMap<SocketAddr, Option<PeerTestimony>>,
    earliest_end: Instant,
    latest_end: Instant,
}

impl LeaderInquiry {
    pub(super) fn new(
        now: Instant,
        tuning: &RaftTuning,
        former: BTreeSet<NodeId>,
        peers: &BTreeSet<SocketAddr>,
    ) -> LeaderInquiry {
        assert!(!former.is_empty(), "this server is one of them");

        LeaderInquiry {
            former,
            answers: peers.iter().map(|peer| (*peer, None)).collect(),
            earliest_end: now + tuning.scaled(MIN_INQUIRY),
            latest_end: now + tuning.scaled(MAX_INQUIRY),
        }
    }

    pub(super) fn record(&mut self, peer: SocketAddr, mut testimony: PeerTestimony) {
        assert!(testimony.leader.is_some() || !testimony.is_confirmed);
        assert!(self.confirmed_leader().is_none(), "the inquiry is over");

        // A lost server's address may have passed to an empty server, or to one of another cluster.
        if testimony.voters.is_disjoint(&self.former) {
            testimony = PeerTestimony::default();
        }

        let answer = self.answers.get_mut(&peer).expect("it was asked");
        *answer = Some(testimony);
    }

    pub(super) fn verdict(&self, now: Instant) -> InquiryVerdict {
        if let Some(leader) = self.confirmed_leader() {
            return InquiryVerdict::Leader(leader);
        }

        let end = if self.may_find_leader() {
            self.latest_end
        } else {
            self.earliest_end
        };
        if now >= end || self.answers.is_empty() {
            return InquiryVerdict::NoLeader;
        }
        InquiryVerdict::OpenUntil(end)
    }

    fn confirmed_leader(&self) -> Option<SocketAddr> {
        self.testimonies().find(|it| it.is_confirmed)?.leader
    }

    /// Whether a first answer is outstanding, a peer names a leader, or enough peers run to elect one.
    fn may_find_leader(&self) -> bool {
        let running = self.testimonies().count();
        let is_promising =
            |it: &PeerTestimony| it.leader.is_some() || running >= majority(it.voters.len());

        self.answers.values().any(Option::is_none) || self.testimonies().any(is_promising)
    }

    fn testimonies(&self) -> impl Iterator<Item = &PeerTestimony> {
        let answers = self.answers.values().flatten();
        answers.filter(|it| !it.voters.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::InquiryVerdict::{Leader, NoLeader, OpenUntil};
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn addr(server: u8) -> SocketAddr {
        ([10, 0, 0, server], 8300).into()
    }

    /// The inquiry of server 1.
    fn inquiry(servers: u8) -> LeaderInquiry {
        let tuning = RaftTuning {
            multiplier: 5,
            snapshot_threshold: 1,
            is_threshold_default: false,
            snapshot_interval: Duration::MAX,
            trailing_logs: 1,
            repairs_state: true,
            has_read_lease: false,
        };
        let former = (1..=u64::from(servers)).map(NodeId::from).collect();
        LeaderInquiry::new(at(0), &tuning, former, &(2..=servers).map(addr).collect())
    }

    fn leaderless() -> PeerTestimony {
        PeerTestimony {
            voters: (1..=3).map(NodeId::from).collect(),
            ..PeerTestimony::default()
        }
    }

    fn led(is_confirmed: bool) -> PeerTestimony {
        PeerTestimony {
            leader: Some(addr(3)),
            is_confirmed,
            ..leaderless()
        }
    }

    #[test]
    fn one_confirmation_is_enough() {
        let mut inquiry = inquiry(3);
        inquiry.record(addr(2), led(true));
        assert_eq!(inquiry.verdict(at(0)), Leader(addr(3)));
        assert_eq!(inquiry.verdict(at(60)), Leader(addr(3)));
    }

    #[test]
    fn a_server_without_peers_does_not_wait() {
        assert_eq!(inquiry(1).verdict(at(0)), NoLeader);
    }

    #[test]
    fn it_lasts_long_only_while_a_leader_may_turn_up() {
        let silent = PeerTestimony::default;
        let foreign = PeerTestimony {
            voters: [NodeId::from(9)].into(),
            ..led(true)
        };

        for (answers, end) in [
            (vec![silent(), silent()], 2),
            (vec![leaderless(), silent()], 2),
            (vec![leaderless(), foreign], 2),
            (vec![silent()], 10),
            (vec![leaderless(), leaderless()], 10),
            (vec![silent(), led(false)], 10),
        ] {
            let mut inquiry = inquiry(3);
            for (server, answer) in (2..).zip(&answers) {
                inquiry.record(addr(server), answer.clone());
            }

            assert_eq!(inquiry.verdict(at(1)), OpenUntil(at(end)), "{answers:?}");
            assert_eq!(inquiry.verdict(at(end)), NoLeader, "{answers:?}");
        }
    }
}
