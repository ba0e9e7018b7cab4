//! Which server leads, or why none does. Each server is asked directly, so this needs no leader.

use super::own_faults::CHECK_HUNG_DISK;
use super::words::{argument, counted, listed, rfc3339, since, span};
use super::{Inquiry, ServerVitals};
use muster_api::explain::{ServerSummary, Severity};
use muster_gossip::MemberStatus;
use muster_model::{IncidentKind, Index, NodeId, majority};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// From this round trip on, the link between two servers counts as slow.
pub const SLOW_LINK: Duration = Duration::from_millis(100);
const SLOW_DISK: Duration = Duration::from_millis(100);
/// Twice the longest supported round trip.
const MAX_BEHIND: Duration = Duration::from_secs(2);

const MERGE_CLUSTERS: &str = "If some servers have started without their volumes, restart them with those, and empty no data_dir. \
    Otherwise save a snapshot of both, and restart the servers of the one to give up with an empty data_dir and without bootstrap.";

/// An incident that recurs at every election timeout is over once it is this old.
const MAX_OBSTACLE_AGE: Duration = Duration::from_secs(5);

/// Why servers that reach each other may never elect a leader.
struct ElectionObstacle {
    kind: IncidentKind,
    /// It follows the names of the servers.
    cause: &'static str,
    /// One way out, and what that loses.
    advice: &'static str,
}

const OBSTACLES: [ElectionObstacle; 4] = [
    ElectionObstacle {
        kind: IncidentKind::LogContradicted,
        cause: "left Raft to keep committed writes that a later leader lacked",
        advice: "Recover all servers with raft/peers.json. The newest log wins. The writes that it lacks leave the cluster, and stay in raft/replaced for 'muster operator raft salvage'.",
    },
    ElectionObstacle {
        kind: IncidentKind::ElectionBlocked,
        cause: "lost acknowledged entries, and no candidate has them",
        advice: "If a server is down or cut off, bring it back. Otherwise recover all servers with raft/peers.json: that loses the acknowledged writes that none of them has.",
    },
    ElectionObstacle {
        kind: IncidentKind::RecoveryIncomplete,
        cause: "found that only some servers have applied a raft/peers.json",
        advice: "Restart all servers that are left with one raft/peers.json that lists them all. That loses the writes that none of them has.",
    },
    ElectionObstacle {
        kind: IncidentKind::MissedRecovery,
        cause: "found that a recovery has left servers behind, and that recovery has no leader",
        advice: "Start the recovered servers. If they are gone for good, recover the others with raft/peers.json: that loses what was written since the first recovery.",
    },
];

/// A server that gossip or a Raft configuration lists.
#[derive(Debug, Clone)]
pub struct ServerEvidence {
    /// Its node ID.
    pub id: NodeId,
    /// Its node name.
    pub name: String,
    /// Its RPC address.
    pub address: SocketAddr,
    /// The version of Muster that it runs.
    pub version: String,
    /// Whether gossip lists it as alive.
    pub is_alive: bool,
    /// Its `bootstrap_expect`.
    pub expect: u32,
    /// Or why it did not respond.
    pub opinion: Result<RaftOpinion, String>,
    /// The kind of the error in `opinion`.
    pub failure: CallFailureKind,
    /// What it reports about itself; `None` if that is not known.
    pub vitals: Option<ServerVitals>,
}

/// How an RPC to a server has failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CallFailureKind {
    /// The TLS handshake has failed.
    TlsHandshake,
    /// It has answered with an error.
    Rejected,
    /// Neither a response nor an error has arrived.
    Timeout,
    /// Any other failure, or none.
    #[default]
    Other,
}

/// The leader and the voters, as one server knows them.
#[derive(Debug, Clone, Default)]
pub struct RaftOpinion {
    /// `None` if the server knows no leader.
    pub leader: Option<NodeId>,
    /// The voters of its Raft configuration.
    pub voters: BTreeSet<NodeId>,
    /// The index of the configuration.
    pub index: Index,
}

impl ServerEvidence {
    /// The leader that this server names; `None` if it knows none or did not respond.
    pub fn leader(&self) -> Option<NodeId> {
        self.opinion.as_ref().ok()?.leader
    }

    /// Whether this agent cannot reach it, but `leader` can. A leader itself has then answered through a follower.
    fn is_only_far(&self, leader: Option<&ServerEvidence>) -> bool {
        let reaches = |leader: &ServerEvidence| {
            leader.vitals.as_ref().is_some_and(|vitals| {
                leader.id == self.id || vitals.in_contact.contains(&self.name)
            })
        };
        self.opinion.is_err() && leader.is_some_and(reaches)
    }

    /// Whether a live server with another ID has its name, as after the loss of its data directory.
    fn is_replaced(&self, servers: &[ServerEvidence]) -> bool {
        let has_name = |other: &ServerEvidence| {
            other.name == self.name && other.id != self.id && other.is_alive
        };
        !self.is_alive && self.opinion.is_err() && servers.iter().any(has_name)
    }

    /// The incident that keeps it out of elections, if there is one.
    fn obstacle(&self) -> Option<&'static ElectionObstacle> {
        let reports = &self.vitals.as_ref()?.incidents;
        OBSTACLES.iter().find(|obstacle| {
            let mut of_kind = reports.iter().filter(|it| it.code == obstacle.kind.code());
            of_kind.any(|it| it.is_open || it.age < MAX_OBSTACLE_AGE.as_secs())
        })
    }

    fn is_disk_stalled(&self) -> bool {
        let pending = self.vitals.as_ref().and_then(|vitals| vitals.pending_fsync);
        pending > Some(MAX_BEHIND)
    }

    /// Whether it responds, but cannot acknowledge a write in time.
    fn is_stalled(&self) -> bool {
        self.vitals.as_ref().is_some_and(|vitals| {
            vitals.lacks_space || vitals.behind.max(vitals.pending_fsync) > Some(MAX_BEHIND)
        })
    }
}

impl Inquiry {
    /// Without `is_detailed` it tells only what `/v1/status/` and errors tell anyone. Returns the failure tolerance if
    /// writes can commit.
    pub fn explain_leader(
        &mut self,
        servers: &[ServerEvidence],
        is_detailed: bool,
    ) -> Option<usize> {
        let followers = |leader: &ServerEvidence| {
            servers
                .iter()
                .filter(|server| server.leader() == Some(leader.id))
                .count()
        };
        let voters_of = |server: &ServerEvidence| {
            server
                .opinion
                .as_ref()
                .ok()
                .map(|opinion| (opinion.index, opinion.voters.clone()))
        };
        let claimant = servers
            .iter()
            .filter(|server| followers(server) > 0)
            .max_by_key(|server| followers(server));
        let voters = claimant
            .and_then(voters_of)
            .or_else(|| servers.iter().filter_map(voters_of).max())
            .unwrap_or_default()
            .1;
        // Followers still name a leader for a moment after it has stepped down.
        let leader =
            claimant.filter(|server| server.opinion.is_err() || server.leader() == Some(server.id));
        let voting = || servers.iter().filter(|server| voters.contains(&server.id));
        let is_alone = servers.iter().filter(|it| it.is_alive).count() <= 1;
        if leader.is_none() && is_alone && self.is_shut_out() {
            self.explain_no_leader(&[], 0, 0);
            return None;
        }

        if is_detailed {
            servers
                .iter()
                .for_each(|server| self.judge_server(server, leader, servers));
            self.judge_links(servers);
            self.judge_elections();
            self.diagnosis.servers = servers
                .iter()
                .map(|server| ServerSummary {
                    replaced: server.is_replaced(servers),
                    ..summary(server, leader, &voters)
                })
                .collect();
        } else {
            self.could_not_ask(
                "the servers' names, links and disks: they need a token with operator:read"
                    .to_owned(),
            );
        }
        let Some(leader) = leader else {
            self.explain_no_leader(
                servers,
                voting().filter(|server| server.opinion.is_ok()).count(),
                voters.len(),
            );
            return None;
        };
        let is_apart = |server: &&ServerEvidence| {
            voters_of(server)
                .is_some_and(|(_, own)| own.contains(&server.id) && own.is_disjoint(&voters))
        };
        let apart: Vec<_> = servers
            .iter()
            .filter(|server| is_detailed && server.leader().is_some())
            .filter(is_apart)
            .collect();
        if !apart.is_empty() {
            self.add(
                Severity::Critical,
                "split-cluster",
                format!(
                    "A second cluster with its own leader has formed: {}.",
                    listed(apart.iter().map(|one| &one.name))
                ),
            )
            .advise(MERGE_CLUSTERS);
        } else if is_detailed && self.joins_foreign_cluster() {
            let summary =
                "This agent's retry_join leads to another cluster, which has data of its own.";
            self.add(Severity::Critical, "split-cluster", summary.to_owned())
                .advise(format!(
                    "If the address is wrong, correct it. Otherwise there are two. {MERGE_CLUSTERS}"
                ));
        }
        let name = if is_detailed {
            leader.name.clone()
        } else {
            leader.address.to_string()
        };
        let when = since(
            leader
                .vitals
                .as_ref()
                .and_then(|vitals| vitals.leader_since),
            self.now,
        );
        if leader.vitals.as_ref().is_some_and(|it| it.lacks_space) {
            let verdict = format!("{name} is the leader, but rejects writes: its disk is full.");
            self.add(Severity::Critical, "writes-stalled", verdict.clone())
                .advise("Free space there. Writes resume by themselves.");
            self.conclude(Severity::Critical, verdict);
            return None;
        }

        let following = voting().filter(|server| {
            server.leader() == Some(leader.id) || server.is_only_far(Some(leader))
        });
        let (reached, count) = (
            following.clone().count(),
            following.filter(|server| !server.is_stalled()).count(),
        );
        let share = format!("{count} of {}", counted(voters.len(), "voter"));
        let tolerance = count.saturating_sub(majority(voters.len()));
        let status = self.worst().max(if count < voters.len() {
            Severity::Warning
        } else {
            Severity::Ok
        });
        match (leader.opinion.is_ok() || leader.is_only_far(Some(leader))) && reached >= majority(voters.len()) {
            true if count < majority(voters.len()) => {
                let verdict = format!("{name} is the leader, but writes do not commit: only {share} can store them.");
                self.add(Severity::Critical, "writes-stalled", verdict.clone())
                    .advise("Repair the servers that are stalled or unreachable.");
                self.conclude(Severity::Critical, verdict);
                return None;
            }
            true => self.conclude(status, format!("{name} is the leader{when}, with {share}. The failure tolerance is {tolerance}.")),
            false => {
                self.conclude(status, format!("{name} is the last known leader. This agent reaches only {share}, and cannot confirm it."))
            }
        }
        Some(tolerance)
    }

    fn explain_no_leader(&mut self, servers: &[ServerEvidence], responding: usize, voters: usize) {
        let present = servers.iter().filter(|server| server.opinion.is_ok());
        let expected: BTreeSet<u32> = present
            .clone()
            .map(|server| server.expect)
            .filter(|expect| *expect > 0)
            .collect();
        let joined = servers.iter().filter(|server| server.is_alive).count();
        let replaced = servers
            .iter()
            .filter(|server| server.is_replaced(servers))
            .count();

        let (code, verdict, next_step) = match (
            present.count(),
            Vec::from_iter(expected).as_slice(),
        ) {
            _ if let Some((verdict, advice)) =
                self.explain_failed_join().filter(|_| servers.is_empty()) =>
            {
                ("no-servers", verdict, advice)
            }
            _ if servers.is_empty() => (
                "no-servers",
                "No leader is known: this agent knows no server.".to_owned(),
                "Check retry_join, the gossip key and the gossip port. 'muster members' lists whom this agent has joined.",
            ),
            (0, _) => (
                "no-servers",
                format!(
                    "No leader is known: 0 of {} respond to this agent.",
                    counted(servers.len(), "server")
                ),
                if joined > 0 {
                    "Gossip still shows a server alive. Check the TLS settings on both sides and the path to its RPC port, and \
                     that it still runs."
                } else {
                    "Start the servers. If they run, check this agent's TLS settings and its path to their RPC port."
                },
            ),
            (responding, _) if voters == 0 && responding < joined => (
                "not-bootstrapped",
                format!(
                    "There is no leader, because the cluster has not formed: {} have joined, but this agent reaches the RPC \
                     port of only {responding}.",
                    counted(joined, "server")
                ),
                "Open the RPC port (8300 by default) between the servers, and check their TLS settings.",
            ),
            (_, [1]) if voters == 0 => (
                "not-bootstrapped",
                "There is no leader, because the cluster has not formed: bootstrap_expect is 1, and that server waits until \
                 a majority of its join addresses knows no cluster."
                    .to_owned(),
                "Start the agents at its join addresses. If there is no cluster, start it with -bootstrap.",
            ),
            (joined, expected) if voters == 0 => {
                let why = match expected {
                    [] => "no server has bootstrap_expect".to_owned(),
                    [expect] => format!(
                        "bootstrap_expect is {expect}, with {} joined",
                        counted(joined, "server")
                    ),
                    values => format!(
                        "the servers disagree on bootstrap_expect ({})",
                        listed(values.iter().map(u32::to_string))
                    ),
                };
                let next_step = "Give all servers the same bootstrap_expect, start that many, and check their retry_join.";
                (
                    "not-bootstrapped",
                    format!("There is no leader, because the cluster has not formed: {why}."),
                    next_step,
                )
            }
            _ if responding < majority(voters) && replaced > 0 => (
                "no-quorum",
                format!(
                    "There is no leader: the quorum is {}, and {replaced} of {voters} voters have come back with new IDs, so \
                     their data directories were lost.",
                    majority(voters)
                ),
                "Put their old data directories back, or see 'Recover from a lost majority' in docs/operate/recovery.md.",
            ),
            _ if responding < majority(voters) => (
                "no-quorum",
                format!(
                    "There is no leader: the quorum is {}, and this agent reaches {responding} of {voters} voters.",
                    majority(voters)
                ),
                "Start or reconnect the missing servers. If they are lost, see 'Recover from a lost majority' in docs/operate/recovery.md.",
            ),
            _ if let Some((names, obstacle)) = first_obstacle(servers) => (
                "election-deadlock",
                format!(
                    "There is no leader, although {responding} of {voters} voters respond: {names} {}.",
                    obstacle.cause
                ),
                obstacle.advice,
            ),
            _ if servers.iter().any(ServerEvidence::is_disk_stalled) => (
                "election-deadlock",
                format!(
                    "There is no leader, although {responding} of {voters} voters respond: a vote must be stored, and the disk of {} is stalled.",
                    listed(
                        servers
                            .iter()
                            .filter(|it| it.is_disk_stalled())
                            .map(|it| &it.name)
                    )
                ),
                CHECK_HUNG_DISK,
            ),
            _ => (
                "election",
                format!(
                    "There is no leader, although {responding} of {voters} voters respond: an election is under way."
                ),
                "Ask again in a few seconds. If it lasts, check the links between the servers and their disks.",
            ),
        };
        let verdict = match code {
            "not-bootstrapped" => verdict + &self.who_has_joined(servers),
            _ => verdict,
        };
        self.add(Severity::Critical, code, verdict.clone())
            .advise(next_step);
        self.conclude(Severity::Critical, verdict);

        if servers.len() <= 1 || code == "no-servers" {
            self.quote_own_log();
        }
    }

    /// The missing server is often among the members, but without `server = true`.
    fn who_has_joined(&self, servers: &[ServerEvidence]) -> String {
        let alive = self
            .members
            .values()
            .filter(|it| it.status == MemberStatus::Alive);
        let (joined, clients): (Vec<_>, Vec<_>) = alive
            .map(|member| member.name().as_str())
            .partition(|name| servers.iter().any(|server| server.name == *name));

        let mut text = String::new();
        if !joined.is_empty() {
            text += &format!(" Joined as servers: {}.", listed(joined));
        }
        if !clients.is_empty() {
            text += &format!(" Joined without server = true: {}.", listed(clients));
        }
        text
    }

    fn judge_server(
        &mut self,
        server: &ServerEvidence,
        leader: Option<&ServerEvidence>,
        all: &[ServerEvidence],
    ) {
        let (name, vitals) = (&server.name, server.vitals.clone().unwrap_or_default());
        if server.is_replaced(all) {
            let summary = format!(
                "Server {name} is back with a new ID, as with an empty data directory. Raft still lists the old one, {}.",
                server.id
            );
            let advice = if leader.is_some() {
                "Autopilot replaces the old entry by itself."
            } else {
                "The new one cannot vote. See 'Recover from a lost majority' in docs/operate/recovery.md."
            };
            self.add(Severity::Warning, "server-replaced", summary)
                .about(name, "")
                .advise(advice);
        } else if let (Err(why), true) = (&server.opinion, server.is_only_far(leader)) {
            let other = if leader.is_some_and(|leader| leader.id == server.id) {
                "a follower"
            } else {
                "the leader"
            };
            self.add(
                Severity::Warning,
                "link-down",
                format!("This agent cannot reach server {name} ({why}), although {other} can."),
            )
            .advise("Check this agent's firewall, routes and TLS settings.");
        } else if let Err(why) = &server.opinion {
            let gossip = if server.is_alive {
                "Gossip still shows it alive"
            } else {
                "It has failed in gossip too"
            };
            let check = match server.failure {
                CallFailureKind::TlsHandshake => {
                    "It runs, but the TLS handshake fails. Check the certificates, the CA and the clocks on both sides."
                }
                CallFailureKind::Rejected => {
                    "Something answers at its RPC port, and rejects this agent. Correct what the error names."
                }
                CallFailureKind::Timeout => {
                    "Check whether its host is down, its process is frozen, or a firewall drops its packets."
                }
                CallFailureKind::Other => "Start it, or check its RPC port.",
            };
            let has_answered = matches!(
                server.failure,
                CallFailureKind::TlsHandshake | CallFailureKind::Rejected
            );
            let advice = if has_answered {
                check.to_owned()
            } else {
                format!(
                    "{check} If it is gone for good, run 'muster force-leave {}'.",
                    argument(name)
                )
            };
            self.add(
                Severity::Warning,
                "server-unreachable",
                format!(
                    "Server {name} at {} is unreachable ({why}). {gossip}.",
                    server.address
                ),
            )
            .about(name, "")
            .advise(advice);
        } else if leader
            .and_then(|leader| leader.vitals.as_ref())
            .is_some_and(|vitals| vitals.too_old.contains(name))
        {
            self.add(
                Severity::Warning,
                "server-too-old",
                format!(
                    "Server {name} is not added: release {} cannot read the cluster's format.",
                    server.version
                ),
            )
            .about(name, "")
            .advise("Upgrade it.");
        } else if server.leader().is_none() && (leader.is_some() || vitals.behind.is_some()) {
            let began = vitals.behind.map(|age| {
                muster_model::Timestamp::from_unix_nanos(
                    self.now
                        .as_unix_nanos()
                        .saturating_sub(age.as_nanos() as u64),
                )
            });
            self.add(
                Severity::Warning,
                "server-leaderless",
                format!(
                    "Server {name} responds, but has had no leader{}.",
                    since(began, self.now)
                ),
            )
            .about(name, "")
            .began(began)
            .advise(if server.is_disk_stalled() {
                CHECK_HUNG_DISK
            } else if leader.is_some() {
                "Check its link to the leader, and its log."
            } else {
                ""
            });
        } else if let Some(behind) = vitals.behind.filter(|behind| *behind > MAX_BEHIND) {
            let has_fast_disk = vitals
                .fsync
                .max(vitals.pending_fsync)
                .is_some_and(|it| it < SLOW_DISK);
            let (cause, advice) = if vitals.lacks_space {
                (
                    ", and its disk is full",
                    "Free space on the disk with data_dir.",
                )
            } else if server.is_disk_stalled() {
                (", and its disk is stalled", CHECK_HUNG_DISK)
            } else if has_fast_disk {
                (
                    ", although its disk is fast",
                    "Check the bandwidth of its link to the leader, and its CPU.",
                )
            } else {
                ("", "Check its disk, its CPU and its link to the leader.")
            };

            let summary = format!(
                "Server {name} lags {} behind the leader{cause}.",
                span(behind)
            );
            self.add(Severity::Warning, "server-lagging", summary)
                .about(name, "")
                .advise(advice);
        }
        if vitals.lacks_space {
            self.add(
                Severity::Warning,
                "no-space",
                format!("Server {name} has no space left for its log."),
            )
            .about(name, "")
            .advise("Free space on the disk with data_dir, or grow it.");
        }
        if let Some(pending) = vitals.pending_fsync.filter(|pending| *pending > MAX_BEHIND) {
            self.add(
                Severity::Warning,
                "slow-disk",
                format!(
                    "Server {name} has a stalled or slow disk: an fsync has been running for {}.",
                    span(pending)
                ),
            )
            .about(name, "")
            .advise(CHECK_HUNG_DISK);
        } else if let Some(fsync) = vitals.fsync.filter(|fsync| *fsync >= SLOW_DISK) {
            self.add(
                Severity::Warning,
                "slow-disk",
                format!("Server {name} has a slow disk: the median of its recent fsyncs is {}.", span(fsync)),
            )
            .about(name, "")
            .advise("Every write waits for a quorum's disks. Move data_dir to an SSD that no other program saturates.");
        }
    }

    /// One finding for each pair of responding servers whose link is down or slow.
    fn judge_links(&mut self, servers: &[ServerEvidence]) {
        let mut links = BTreeMap::new();
        for (from, vitals) in servers
            .iter()
            .filter_map(|server| Some((&server.name, server.vitals.as_ref()?)))
        {
            for (to, link) in vitals.links.iter().filter(|(to, _)| {
                servers
                    .iter()
                    .any(|one| one.name == **to && one.opinion.is_ok())
            }) {
                let seen = (link, from, to, &vitals.link_advice);
                let worst = links.entry((from.min(to), from.max(to))).or_insert(seen);
                *worst = seen.max(*worst);
            }
        }
        for (link, from, to, advice) in links.into_values() {
            let (code, summary, next_step) = match link {
                Ok(time) if *time < SLOW_LINK => continue,
                Ok(time) => (
                    "slow-link",
                    format!(
                        "The link between {from} and {to} is slow: a round trip takes {}.",
                        span(*time)
                    ),
                    advice.as_ref().map_or(
                        "Every write waits for a round trip to a quorum. Check the link's load."
                            .to_owned(),
                        |text| format!("On {from}, {text}."),
                    ),
                ),
                Err(why) => (
                    "link-down",
                    format!("Server {from} cannot reach {to} ({why}), although this agent can."),
                    "Check the firewall, the routes and the TLS settings between them.".to_owned(),
                ),
            };
            self.add(Severity::Warning, code, summary).advise(next_step);
        }
    }
}

/// The gravest obstacle to an election, and the servers that report it.
fn first_obstacle(servers: &[ServerEvidence]) -> Option<(String, &'static ElectionObstacle)> {
    OBSTACLES.iter().find_map(|obstacle| {
        let is_hit =
            |it: &&ServerEvidence| it.obstacle().is_some_and(|it| it.kind == obstacle.kind);
        let names: Vec<_> = servers.iter().filter(is_hit).map(|it| &it.name).collect();
        (!names.is_empty()).then(|| (listed(names), obstacle))
    })
}

fn summary(
    server: &ServerEvidence,
    leader: Option<&ServerEvidence>,
    voters: &BTreeSet<NodeId>,
) -> ServerSummary {
    let follows = if server.is_only_far(leader) {
        leader.map(|leader| leader.id)
    } else {
        server.leader()
    };
    let (vitals, voter, leads) = (
        server.vitals.as_ref(),
        voters.contains(&server.id),
        follows == Some(server.id),
    );
    let role = match follows {
        None if server.opinion.is_err() => "unreachable",
        None => "leaderless",
        Some(_) if leads => "leader",
        Some(_) if voter => "follower",
        Some(_) => "non-voter",
    };
    ServerSummary {
        name: server.name.clone(),
        id: server.id.to_string(),
        address: server.address.to_string(),
        role: role.to_owned(),
        voter,
        reachable: server.opinion.is_ok(),
        replaced: false,
        version: server.version.clone(),
        leader_since: vitals
            .and_then(|vitals| vitals.leader_since)
            .filter(|_| leads)
            .map(rfc3339),
        lag: if leads {
            Some(0)
        } else {
            leader.and_then(|leader| leader.vitals.as_ref()?.lags.get(&server.name).copied())
        },
        fsync_micros: vitals
            .and_then(|vitals| vitals.fsync)
            .map(|time| time.as_micros() as u64),
        load: vitals.map(|vitals| vitals.load),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_acl::Rights;
    use muster_model::Timestamp;

    fn server(number: u8, leader: Option<u128>, voters: &[u128]) -> ServerEvidence {
        let (leader, voters) = (
            leader.map(NodeId::from_u128),
            voters.iter().copied().map(NodeId::from_u128).collect(),
        );
        ServerEvidence {
            id: NodeId::from_u128(number.into()),
            name: format!("s{number}"),
            address: ([192, 0, 2, number], 8300).into(),
            version: "0.1.0".to_owned(),
            is_alive: true,
            expect: 0,
            opinion: Ok(RaftOpinion {
                leader,
                voters,
                index: 1,
            }),
            failure: CallFailureKind::Other,
            vitals: Some(ServerVitals::default()),
        }
    }

    fn summary(servers: &[ServerEvidence], code: &str) -> Option<String> {
        let mut inquiry = Inquiry::new(Timestamp::from_unix_nanos(0), Rights::UNRESTRICTED, &[]);
        inquiry.explain_leader(servers, true);
        inquiry
            .finish()
            .findings
            .into_iter()
            .find(|finding| finding.code == code)
            .map(|finding| finding.summary)
    }

    #[test]
    fn a_second_cluster_is_named_and_a_deposed_leader_is_not() {
        let with = |third| {
            summary(
                &[
                    server(1, Some(1), &[1, 2]),
                    server(2, Some(1), &[1, 2]),
                    third,
                ],
                "split-cluster",
            )
        };
        assert_eq!(
            with(server(3, Some(3), &[3])).as_deref(),
            Some("A second cluster with its own leader has formed: s3.")
        );
        assert_eq!(with(server(3, Some(3), &[1, 2, 3])), None);
    }

    #[test]
    fn a_deadlock_is_not_called_an_election() {
        let mut servers = [1, 2, 3].map(|number| server(number, None, &[1, 2, 3]));
        let mut report = |kind: IncidentKind, is_open, age| {
            let incident = muster_model::IncidentReport {
                code: kind.code().to_owned(),
                is_open,
                age,
                ..Default::default()
            };
            servers[1].vitals.as_mut().unwrap().incidents = vec![incident];
            summary(&servers, "election-deadlock")
        };

        let blocked = report(IncidentKind::ElectionBlocked, true, 60).unwrap();
        assert!(blocked.ends_with("s2 lost acknowledged entries, and no candidate has them."));
        assert!(report(IncidentKind::RecoveryIncomplete, false, 0).is_some());
        assert_eq!(report(IncidentKind::RecoveryIncomplete, false, 60), None);
        assert_eq!(report(IncidentKind::LogReverted, true, 0), None);
    }

    #[test]
    fn the_advice_on_an_unreachable_server_ignores_the_text_of_the_error() {
        let advice = |failure| {
            let lost = ServerEvidence {
                opinion: Err("certificate-host is silent".to_owned()),
                failure,
                ..server(2, None, &[])
            };
            let mut inquiry =
                Inquiry::new(Timestamp::from_unix_nanos(0), Rights::UNRESTRICTED, &[]);
            inquiry.explain_leader(&[server(1, None, &[1, 2]), lost], true);
            format!("{:?}", inquiry.finish().findings)
        };

        assert!(advice(CallFailureKind::TlsHandshake).contains("the TLS handshake fails"));
        assert!(advice(CallFailureKind::Timeout).contains("frozen"));
        assert!(advice(CallFailureKind::Other).contains("Start it"));
    }

    #[test]
    fn a_refused_join_explains_a_server_that_is_alone() {
        use muster_gossip::JoinFailureKind::{ConnectionRefused, NodeIdTaken, OtherCluster};

        let codes = |kind, own: ServerEvidence| {
            let lost = ServerEvidence {
                is_alive: false,
                opinion: Err(String::new()),
                ..server(2, None, &[])
            };
            let mut inquiry =
                Inquiry::new(Timestamp::from_unix_nanos(0), Rights::UNRESTRICTED, &[]);
            inquiry.join_failure = Some(crate::rules::JoinFailure {
                kind,
                attempt: None,
            });

            inquiry.explain_leader(&[own, lost], true);
            Vec::from_iter(inquiry.finish().findings.into_iter().map(|it| it.code))
        };

        assert_eq!(codes(NodeIdTaken, server(1, None, &[1, 2])), ["no-servers"]);
        assert_eq!(
            codes(ConnectionRefused, server(1, None, &[1, 2]))[0],
            "no-quorum"
        );
        assert_eq!(
            codes(OtherCluster, server(1, Some(1), &[1]))[0],
            "split-cluster"
        );
    }

    #[test]
    fn a_server_that_cannot_read_the_format_is_named() {
        let mut servers = [server(1, Some(1), &[1]), server(2, None, &[])];
        assert_eq!(summary(&servers, "server-too-old"), None);
        servers[0].vitals = Some(ServerVitals {
            too_old: vec!["s2".to_owned()],
            ..ServerVitals::default()
        });
        assert!(
            summary(&servers, "server-too-old")
                .is_some_and(|text| text.contains("s2 is not added: release 0.1.0"))
        );
    }
}
