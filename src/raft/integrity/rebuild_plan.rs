//! Which log and which vote a damaged server may take in place of its own.
//!
//! The server has made promises: it holds the entries that it acknowledged, and it votes once in a term. A log keeps
//! the first if it has every committed entry that the old one had. By the argument for Raft's election restriction,
//! three logs do:
//!
//! - its own, with the holes filled;
//! - any log whose end is at least as new as that of its own;
//! - the newest log among *witnesses*: other servers with complete logs, of which every quorum contains one.
//!
//! Without one of these an entry may be committed and gone, and the server waits. For a lost vote it takes one for
//! nobody in the highest term that the witnesses know, so that it grants no other in a term that has had a leader.
//!
//! A *doubtful* end is probably a torn write, for which no witness may ever come. The server takes the newest log once
//! all voters have answered, or it has waited long enough. That record may also have been a vote, so it takes the
//! highest term too.

use super::messages::LogReport;
use super::outline::{LogOutline, LogPoint};
use muster_model::{NodeId, VoterSets};
use std::cmp::Reverse;

/// What a damaged server has learned.
pub(super) struct RebuildPlan<'a> {
    pub own: &'a LogReport,
    /// The last entry that it knows to be committed.
    pub committed: Option<LogPoint>,
    pub peers: &'a [LogReport],
    /// Whether the votes and acknowledgements from before its restart are too old to be counted by a silent server.
    pub has_outwaited_replies: bool,
    /// Whether its last record is either torn or damaged.
    pub is_end_doubtful: bool,
}

impl RebuildPlan<'_> {
    /// The logs that it may take, the cheapest first. With a doubtful end, the newest first.
    pub(super) fn logs(&self) -> Vec<LogOutline> {
        let mut logs = Vec::new();
        let awaits_voters = self.voters().is_some() && !self.have_all_answered();
        if self.is_end_doubtful && awaits_voters && !self.has_outwaited_replies {
            return logs;
        }

        if !self.own.is_end_lost {
            logs.push(self.own.outline.clone());
        }

        let complete = || self.peers.iter().filter(|peer| !peer.is_end_lost);
        let newest = complete().filter_map(|peer| peer.outline.last()).max();
        let has_witnesses = self.has_witnesses(|peer| !peer.is_end_lost);
        for peer in complete() {
            let last = peer.outline.last();
            let covers_own = !self.own.is_end_lost && last >= self.own.outline.last();
            let covers_quorum = has_witnesses && last == newest;
            if (covers_own || covers_quorum) && last >= self.committed {
                logs.push(peer.outline.clone());
            }
        }

        for log in &mut logs {
            for report in self.reports() {
                log.learn_from(&report.outline);
            }
        }
        if self.is_end_doubtful {
            logs.sort_by_key(|log| Reverse(log.last()));
        }
        logs
    }

    /// The highest term in which it can have cast a vote that counts. `None` while that is unknown.
    pub(super) fn term(&self) -> Option<u64> {
        let highest = self.reports().map(|report| report.term).max();
        if !self.own.is_vote_lost {
            // The doubtful record may have been a vote.
            return match self.is_end_doubtful {
                true => highest,
                false => Some(self.own.term),
            };
        }

        // If the others have lost their votes too, they have restarted, and a term that none recalls left no trace.
        let is_known = self.have_all_answered() || self.has_witnesses(|peer| !peer.is_vote_lost);
        highest.filter(|_| is_known)
    }

    fn has_witnesses(&self, is_reliable: impl Fn(&LogReport) -> bool) -> bool {
        // A server without any log may have lost its disk.
        let is_witness = |id| {
            self.peer(id)
                .is_some_and(|peer| is_reliable(peer) && peer.outline.last().is_some())
        };
        let is_in_every_quorum = self
            .voters()
            .is_some_and(|voters| !voters.has_majority(|id| !is_witness(id)));
        is_in_every_quorum && (self.has_outwaited_replies || self.have_all_answered())
    }

    fn have_all_answered(&self) -> bool {
        let has_answered = |id: &NodeId| *id == self.own.id || self.peer(*id).is_some();
        self.voters()
            .is_some_and(|voters| voters.everyone().iter().all(has_answered))
    }

    /// The voters of the newest configuration that anyone knows.
    fn voters(&self) -> Option<VoterSets> {
        let newest = self
            .reports()
            .map(|report| &report.configuration)
            .max_by_key(|known| known.entry)?;
        newest.entry.map(|_| newest.voters())
    }

    fn peer(&self, id: NodeId) -> Option<&LogReport> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    fn reports(&self) -> impl Iterator<Item = &LogReport> {
        self.peers.iter().chain([self.own])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::integrity::messages::ReportedConfiguration;

    /// One of three voters. `log` has a digit for each entry's term, or `?` for a hole.
    fn report(id: u64, log: &str) -> LogReport {
        let point = |(index, term): (u64, char)| {
            Some(LogPoint {
                term: term.to_digit(10)?.into(),
                index,
            })
        };
        let outline: LogOutline = (0..).zip(log.chars()).filter_map(point).collect();
        LogReport {
            id: id.into(),
            term: outline.last().map_or(0, |last| last.term),
            is_vote_lost: log.ends_with('?'),
            is_end_lost: log.ends_with('?'),
            outline,
            snapshot: None,
            configuration: ReportedConfiguration {
                entry: Some(LogPoint::default()),
                voter_sets: vec![(1..=3).map(NodeId::from).collect()],
                servers: Default::default(),
            },
        }
    }

    /// The logs that the first server may take, and its term.
    fn plan(logs: &[&str]) -> (String, Option<u64>) {
        plan_with(logs, |_| {})
    }

    fn plan_with(logs: &[&str], change: fn(&mut RebuildPlan<'_>)) -> (String, Option<u64>) {
        let reports: Vec<_> = (1..).zip(logs).map(|(id, log)| report(id, log)).collect();
        let mut plan = RebuildPlan {
            own: &reports[0],
            committed: None,
            peers: &reports[1..],
            has_outwaited_replies: true,
            is_end_doubtful: false,
        };
        change(&mut plan);

        let spell = |log: &LogOutline| -> String {
            let terms = (0..=log.last().unwrap().index).map(|index| log.at(index));
            terms
                .map(|point| point.map_or("?".to_owned(), |point| point.term.to_string()))
                .collect()
        };
        (
            plan.logs().iter().map(spell).collect::<Vec<_>>().join(" "),
            plan.term(),
        )
    }

    #[test]
    fn a_hole_is_identified_only_by_a_log_that_shares_a_later_term() {
        assert_eq!(plan(&["1?133"]).0, "11133");
        assert_eq!(plan(&["1??33", "1223"]).0, "12233");
        assert_eq!(plan(&["1??33", "1111"]).0, "1??33");
    }

    #[test]
    fn entries_are_given_up_only_if_they_cannot_be_committed() {
        assert_eq!(plan(&["1?2", "1"]).0, "1?2");
        assert_eq!(plan(&["1?2", "1", "11"]).0, "1?2 11");
        assert_eq!(plan(&["1?2", "13"]).0, "1?2 13");
    }

    #[test]
    fn a_doubtful_end_waits_a_while_for_silent_voters_and_takes_the_newest_log() {
        let at_once = |logs| {
            plan_with(logs, |it| {
                (it.is_end_doubtful, it.has_outwaited_replies) = (true, false)
            })
        };
        assert_eq!(at_once(&["11", "1"]).0, "");
        assert_eq!(at_once(&["11", "1", "111"]).0, "111 11");

        let later = |logs| plan_with(logs, |it| it.is_end_doubtful = true);
        assert_eq!(later(&["11", "1"]), ("11".to_owned(), Some(1)));
        assert_eq!(later(&["11", "111"]).0, "111 11");
    }

    #[test]
    fn a_doubtful_end_may_hide_a_vote_in_the_highest_term() {
        let logs = ["11", "11", "113"];
        assert_eq!(plan(&logs).1, Some(1));
        assert_eq!(plan_with(&logs, |it| it.is_end_doubtful = true).1, Some(3));
    }

    #[test]
    fn a_lost_end_needs_a_witness_in_every_quorum() {
        assert_eq!(plan(&["11?", "112"]), (String::new(), None));
        assert_eq!(plan(&["11?", "112", "1?"]).0, "");
        assert_eq!(plan(&["11?", "112", ""]).0, "");
        assert_eq!(plan(&["11?", "112", "1123"]), ("1123".to_owned(), Some(3)));
    }
}
