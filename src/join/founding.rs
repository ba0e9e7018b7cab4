//! Whether a server with `bootstrap_expect = 1` may form a cluster, by what its join addresses say.
//!
//! It may be a member whose disk was replaced, and the others may be out of reach. One answer is too little, because
//! that agent may have been rebuilt too. So a majority of the listed agents, with this one, must know no cluster.

use muster_model::NodeName;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// How many agents an obstacle names.
const MAX_NAMED: usize = 8;

/// The answers of the listed agents.
#[derive(Debug, Clone)]
pub struct FoundingPoll {
    own_name: NodeName,
    /// By name, because an agent may be listed under several addresses.
    without_cluster: BTreeSet<NodeName>,
    in_cluster: BTreeSet<NodeName>,
    /// Addresses, and entries whose lookup has failed.
    silent: BTreeSet<String>,
}

impl FoundingPoll {
    /// A poll in which only this server has answered.
    pub fn new(own_name: NodeName) -> FoundingPoll {
        FoundingPoll {
            without_cluster: BTreeSet::from([own_name.clone()]),
            own_name,
            in_cluster: BTreeSet::new(),
            silent: BTreeSet::new(),
        }
    }

    /// Counts an agent's answer.
    pub fn add_answer(&mut self, name: NodeName, knows_cluster: bool) {
        if name == self.own_name && !knows_cluster {
            return;
        }

        if knows_cluster {
            self.in_cluster.insert(name);
        } else {
            self.without_cluster.insert(name);
        }
    }

    /// Counts an address or a lookup that has not answered.
    pub fn add_silence(&mut self, target: String) {
        self.silent.insert(target);
    }

    /// What this server waits for. `None` if it may form a cluster.
    pub fn obstacle(&self) -> Option<String> {
        let agreed = self.without_cluster.len();
        let listed = agreed + self.in_cluster.len() + self.silent.len();
        if 2 * agreed > listed {
            return None;
        }

        let silent = self.silent.iter().map(|it| format!("no answer from {it}"));
        let members = self.in_cluster.iter().map(|it| format!("{it} knows one"));
        let reasons = Vec::from_iter(members.chain(silent).take(MAX_NAMED));
        Some(format!(
            "{agreed} of {listed} agents know no cluster, and {} must: {}",
            listed / 2 + 1,
            reasons.join(", ")
        ))
    }
}

/// Those of one name's addresses that stand for different agents. A host may have one in each family.
pub fn of_one_family(mut addrs: Vec<SocketAddr>, own: SocketAddr) -> Vec<SocketAddr> {
    let is_own_family = |addr: &SocketAddr| addr.is_ipv4() == own.is_ipv4();
    if addrs.iter().any(is_own_family) {
        addrs.retain(is_own_family);
    }
    addrs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn obstacle(answers: &[(&str, bool)], silent: &[&str]) -> Option<String> {
        let name = |text| NodeName::parse(text).unwrap();
        let mut poll = FoundingPoll::new(name("own"));
        answers
            .iter()
            .for_each(|(it, knows)| poll.add_answer(name(it), *knows));
        silent
            .iter()
            .for_each(|it| poll.add_silence((*it).to_owned()));
        poll.obstacle()
    }

    #[test]
    fn a_server_that_lists_nobody_else_starts_at_once() {
        assert_eq!(obstacle(&[], &[]), None);
        assert_eq!(obstacle(&[("own", false)], &[]), None);
    }

    #[test]
    fn a_majority_must_know_no_cluster() {
        assert_eq!(obstacle(&[("b", false)], &["c"]), None);
        assert!(obstacle(&[], &["b"]).is_some());
        assert!(obstacle(&[("b", false), ("b", false)], &["c", "d"]).is_some());
        assert_eq!(
            obstacle(&[("b", true)], &["c"]).unwrap(),
            "1 of 3 agents know no cluster, and 2 must: b knows one, no answer from c"
        );
    }

    #[test]
    fn a_host_with_both_families_counts_once() {
        let [v4, v6] = ["10.0.0.2:8301", "[fd00::2]:8301"].map(|it| it.parse().unwrap());
        assert_eq!(of_one_family(vec![v6, v4], v4), [v4]);
        assert_eq!(of_one_family(vec![v6], v4), [v6]);
    }
}
