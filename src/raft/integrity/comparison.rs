//! The leader compares a hash of every server's state.
//!
//! The hashes must be of one index. In an idle cluster that is the last one. In a busy one the servers have moved on
//! when they are asked, so the leader proposes a *checkpoint*: the no-op command, which every release reads. Each
//! server keeps the state at that entry until it has hashed it. States are immutable, so nothing waits for the hash.

use super::Integrity;
use super::messages::{HashReply, IntegrityRequest, RepairReadiness, StateHash};
use super::outline::LogPoint;
use crate::handle::{Raft, RaftInner};
use crate::network::PeerError;
use crate::replica::ReplicaEvent;
use futures_util::future::join_all;
use muster_model::{
    IncidentKind, Index, Instant, Machine, NodeId, StateAgreement, Verification, VerifiedServer,
    VoterSets,
};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::{Command, State};
use openraft::rt::watch::WatchReceiver as _;
use siphasher::sip128::{Hasher128, SipHasher13};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::io;
use std::sync::Weak;
use std::time::Duration;

/// The time from one comparison to the next. With the comparison itself it stays within a minute.
const INTERVAL: Duration = Duration::from_secs(50);
/// The least time between comparisons, and from an election to the first.
const MIN_INTERVAL: Duration = Duration::from_secs(3);
/// How long a server that lags may take to reach an index.
const APPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// A checkpoint keeps deleted rows in memory, so one that nobody asks for is dropped.
const CHECKPOINT_LIFE: Duration = Duration::from_secs(20);
/// An unchanged state is hashed again at this many bytes per second, because memory rots too.
const IDLE_HASH_RATE: u64 = 256 << 10;
/// How often a server that is not in good standing looks at what it can do.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

type HashReplies = BTreeMap<NodeId, Result<HashReply, PeerError>>;

/// The hash that this server last reported.
#[derive(Clone, Copy)]
pub(super) struct KeptHash {
    pub hash: StateHash,
    reusable_until: Instant,
}

/// When the leader compares next.
#[derive(Default)]
struct ComparisonSchedule {
    term: u64,
    earliest: Instant,
    latest: Instant,
}

/// Compares the states on the leader, and acts on this server's standing.
pub(super) async fn watch_states<R: Runtime>(inner: Weak<RaftInner<R>>) -> Option<()> {
    let integrity = inner.upgrade()?.integrity.clone();
    let mut changes = inner.upgrade()?.leadership.clone();
    let mut schedule = ComparisonSchedule::default();

    loop {
        let raft = Raft(inner.upgrade()?);
        let is_settled = raft.act_on_standing().await;
        let mut pause = if is_settled { INTERVAL } else { POLL_INTERVAL };

        let leadership = *changes.borrow_and_update();
        if leadership.is_us() {
            pause = pause.min(raft.compare_if_due(leadership.term, &mut schedule).await);
        } else {
            integrity.incidents.close(IncidentKind::StateMismatch);
            integrity.notes().quarantined.clear();
        }
        drop(raft);

        let expired = integrity
            .notes()
            .checkpoint
            .take_if(|(_, at, _)| R::now().since(*at) > CHECKPOINT_LIFE);
        drop(expired);

        tokio::select! {
            biased;
            changed = changes.changed() => changed.ok()?,
            () = integrity.replica.changed.notified() => {}
            () = sleep::<R>(pause) => {}
        }
    }
}

impl<R: Runtime> Integrity<R> {
    /// Keeps the state at a checkpoint entry.
    pub(crate) fn keep_checkpoint(&self, index: Index, state: &State) {
        let previous = self
            .notes()
            .checkpoint
            .replace((index, R::now(), state.clone()));
        drop(previous);
    }

    /// Records that the state was replaced, so that it is compared soon.
    pub(crate) fn note_new_state(&self) {
        let mut notes = self.notes();
        notes.last_hash = None;
        notes.checkpoint = None;
        notes.is_announced = false;
        self.replica.changed.notify_one();
    }
}

impl<R: Runtime> Raft<R> {
    /// On the leader: has every server scrub its files, and compares their states.
    pub async fn verify_cluster(&self) -> Verification {
        let servers = self.configuration().servers.into_keys();
        let scrubs =
            servers.map(|id| async move { (id, self.ask(id, IntegrityRequest::Scrub).await) });
        let (scrubs, mut verification) =
            tokio::join!(biased; join_all(scrubs), self.compare_states(false));

        let mut scrubs = BTreeMap::from_iter(scrubs);
        for server in &mut verification.servers {
            match scrubs.remove(&server.id) {
                Some(Ok(damage)) => server.damage = damage,
                Some(Err(error)) => server.error = Some(error.to_string()),
                None => server.error = Some("it has only just joined".to_owned()),
            }
        }
        verification
    }

    /// Returns whether nothing is left to do.
    async fn act_on_standing(&self) -> bool {
        let replica = &self.0.replica;
        let saved = replica.save_standing().await;
        if let Err(error) = &saved {
            tracing::warn!(%error, "cannot write raft/standing; retrying");
        }

        let are_files_kept = self.finish_replacements().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot move the replaced files to raft/replaced; retrying");
            false
        });

        // A leader gets no append that would end its bar.
        let leadership = self.leadership();
        if leadership.is_us() {
            let committed = self.0.core.data_metrics().borrow_watched().local_committed;
            let committed = committed.map(LogPoint::of::<R>);
            replica.feed(ReplicaEvent::Replicated {
                term: leadership.term,
                held: committed,
                committed,
            });
        }

        let has_leader = self.leader_silence().is_some_and(|it| it < POLL_INTERVAL);
        replica.feed(ReplicaEvent::LeaderContact(has_leader));
        replica.step(|machine| machine.handle_timeout(R::now()));

        self.act_on_divergence().await;
        self.announce_state().await;

        let is_announced = self.0.integrity.notes().is_announced;
        saved.is_ok() && are_files_kept && is_announced && replica.standing() == Default::default()
    }

    /// Asks the leader to compare a new state, once this server has caught up.
    async fn announce_state(&self) {
        let Some(leader) = self.leadership().leader else {
            return;
        };
        let is_current = self.log_staleness().is_some_and(|age| age < APPLY_TIMEOUT);
        if !is_current || std::mem::replace(&mut self.0.integrity.notes().is_announced, true) {
            return;
        }

        let asked = self.ask::<()>(leader.id, IntegrityRequest::Compare).await;
        if asked.is_err() {
            self.0.integrity.notes().is_announced = false;
        }
    }

    /// Returns how long to sleep.
    async fn compare_if_due(&self, term: u64, schedule: &mut ComparisonSchedule) -> Duration {
        let now = R::now();
        if schedule.term != term {
            *schedule = ComparisonSchedule {
                term,
                earliest: now + MIN_INTERVAL,
                latest: now + MIN_INTERVAL,
            };
        }
        if std::mem::take(&mut self.0.integrity.notes().is_comparison_wanted) {
            schedule.latest = schedule.earliest;
        }
        if now < schedule.latest {
            return schedule.latest.since(now);
        }

        if self.configuration().servers.len() > 1 || self.is_quarantined() {
            self.compare_states(true).await;
        } else {
            self.0
                .integrity
                .incidents
                .close(IncidentKind::StateMismatch);
        }
        schedule.earliest = R::now() + MIN_INTERVAL;
        schedule.latest = schedule.earliest.max(now + INTERVAL);
        schedule.latest.since(R::now())
    }

    async fn compare_states(&self, may_reuse: bool) -> Verification {
        let _comparing = self.0.integrity.comparing.lock().await;
        let _change = ChangeInProgress;
        let (index, replies) = self.hashes_at_one_index(may_reuse).await;

        let configuration = self.configuration();
        let mut servers = Vec::new();
        for (&id, reply) in &replies {
            let Some(configured) = configuration.servers.get(&id) else {
                continue;
            };
            let hash = reply.as_ref().ok().and_then(|reply| reply.hash);
            servers.push(VerifiedServer {
                id,
                name: configured.server.name.to_string(),
                is_voter: configuration.voter_sets.everyone().contains(&id),
                hash: hash.map(|hash| hash.value),
                state: agreement_of(id, &replies, &configuration.voter_sets),
                damage: Vec::new(),
                error: match reply {
                    Ok(_) => hash
                        .is_none()
                        .then(|| format!("it has moved past index {index}")),
                    Err(error) => Some(error.to_string()),
                },
            });
        }

        let verification = Verification { index, servers };
        self.deliver_verdicts(&verification, &replies).await;
        verification
    }

    async fn hashes_at_one_index(&self, may_reuse: bool) -> (Index, HashReplies) {
        let applied = self.view().log;
        if self.stats().last_log_index == applied {
            let replies = self.hashes_at(applied, may_reuse).await;
            if replies.values().flatten().all(|reply| reply.hash.is_some()) {
                return (applied, replies);
            }
        }

        // If the log takes no entries, it does not move either.
        let proposed = self.propose(Command::Nothing).await;
        let checkpoint = self
            .0
            .integrity
            .notes()
            .checkpoint
            .as_ref()
            .map(|(index, ..)| *index);
        let index = proposed.ok().and(checkpoint).unwrap_or(self.view().log);
        (index, self.hashes_at(index, may_reuse).await)
    }

    async fn hashes_at(&self, index: Index, may_reuse: bool) -> HashReplies {
        let servers = self.configuration().servers.into_keys();
        let asked = servers.map(|id| async move {
            (
                id,
                self.ask(id, IntegrityRequest::Hash { index, may_reuse })
                    .await,
            )
        });
        BTreeMap::from_iter(join_all(asked).await)
    }

    async fn deliver_verdicts(&self, verification: &Verification, replies: &HashReplies) {
        let integrity = &self.0.integrity;
        let Verdicts {
            requests,
            quarantined,
            unrepaired,
        } = verdicts(&verification.servers, replies);
        {
            let mut notes = integrity.notes();
            notes.quarantined = quarantined;
            notes.reverted.retain(|id, _| replies.contains_key(id));
        }

        if !unrepaired.is_empty() {
            let detail = format!(
                "at index {}, on {}",
                verification.index,
                unrepaired.join(", ")
            );
            integrity
                .incidents
                .open(IncidentKind::StateMismatch, detail);
        } else if verification
            .servers
            .iter()
            .any(|server| server.state == StateAgreement::Agrees)
        {
            integrity.incidents.close(IncidentKind::StateMismatch);
        }

        // A verdict that gets lost is reached again by the next comparison.
        join_all(
            requests
                .into_iter()
                .map(|(id, request)| self.ask::<()>(id, request)),
        )
        .await;
    }

    pub(super) async fn hash_reply(&self, index: Index, may_reuse: bool) -> io::Result<HashReply> {
        self.applied_soon(index).await?;

        let kept = self.0.integrity.notes().last_hash;
        let hash = match kept {
            Some(kept)
                if may_reuse && kept.hash.index == index && R::now() < kept.reusable_until =>
            {
                Some(kept.hash)
            }
            Some(_) | None => self.hash_at(index).await?,
        };
        Ok(HashReply {
            hash,
            release: muster_model::VERSION.to_owned(),
            is_quarantined: self.is_quarantined(),
            repair: self.repair_readiness(),
        })
    }

    async fn hash_at(&self, index: Index) -> io::Result<Option<StateHash>> {
        let checkpoint = self
            .0
            .integrity
            .notes()
            .checkpoint
            .take_if(|(at, ..)| *at == index);
        let state = match (checkpoint, self.view()) {
            (Some((.., state)), _) => state,
            (None, view) if view.log == index => view.state.clone(),
            (None, _) => return Ok(None),
        };

        let (value, bytes) = R::spawn_blocking(move || hash_of(&state)).await?;
        let hash = StateHash { index, value };
        let reusable_until = R::now() + Duration::from_secs(bytes / IDLE_HASH_RATE);
        self.0.integrity.notes().last_hash = Some(KeptHash {
            hash,
            reusable_until,
        });
        Ok(Some(hash))
    }

    pub(super) async fn applied_soon(&self, index: Index) -> io::Result<()> {
        match timeout::<R, _>(APPLY_TIMEOUT, self.applied(index)).await {
            Ok(applied) => applied.map_err(io::Error::other),
            Err(_) => Err(io::Error::other(format!(
                "it has not applied entry {index} within {APPLY_TIMEOUT:?}"
            ))),
        }
    }
}

/// The hash and the length of a state's snapshot encoding.
pub(super) fn hash_of(state: &State) -> (u128, u64) {
    let mut hasher = SipHasher13::new();
    let mut bytes = 0;
    for section in state.sections() {
        hasher.write(&section);
        bytes += section.len() as u64;
    }
    (hasher.finish128().as_u128(), bytes)
}

fn agreement_of(server: NodeId, replies: &HashReplies, voters: &VoterSets) -> StateAgreement {
    let answer_of = |id: NodeId| {
        let reply = replies.get(&id)?.as_ref().ok()?;
        Some((reply.hash?, &reply.release))
    };
    let Some((hash, release)) = answer_of(server) else {
        return StateAgreement::Unknown;
    };
    if voters.has_majority(|id| answer_of(id).is_some_and(|(other, _)| other == hash)) {
        return StateAgreement::Agrees;
    }

    // Another release may encode an equal state differently, so it outvotes nobody.
    let mut agreement = StateAgreement::Unknown;
    for (other, _) in replies.keys().filter_map(|id| answer_of(*id)) {
        if voters.has_majority(|id| answer_of(id) == Some((other, release))) {
            return StateAgreement::Differs;
        }
        if other != hash {
            agreement = StateAgreement::Disputed;
        }
    }
    agreement
}

/// What follows from a comparison.
#[derive(Default)]
struct Verdicts {
    requests: Vec<(NodeId, IntegrityRequest)>,
    quarantined: BTreeSet<NodeId>,
    /// The names of the servers for which there is only an alarm.
    unrepaired: Vec<String>,
}

fn verdicts(servers: &[VerifiedServer], replies: &HashReplies) -> Verdicts {
    let answered = || {
        servers
            .iter()
            .filter_map(|server| Some((server, replies[&server.id].as_ref().ok()?)))
    };

    // Nobody is quarantined unless this voter remains to lead.
    let sound_voter = answered()
        .find(|(server, reply)| {
            server.is_voter && server.state == StateAgreement::Agrees && !reply.is_quarantined
        })
        .map(|(server, _)| server.id);
    let is_repair_running = answered().any(|(_, reply)| reply.repair == RepairReadiness::Running);
    let mut free_donor = sound_voter.filter(|_| !is_repair_running);

    let mut verdicts = Verdicts::default();
    for (server, reply) in answered() {
        let may_quarantine = sound_voter.is_some() && reply.repair != RepairReadiness::Disabled;
        if reply.is_quarantined {
            verdicts.quarantined.insert(server.id);
        }

        let Some(hash) = reply.hash else { continue };
        match server.state {
            StateAgreement::Agrees if reply.is_quarantined => verdicts
                .requests
                .push((server.id, IntegrityRequest::Agrees(hash))),
            StateAgreement::Differs if may_quarantine => {
                let donor = free_donor.take_if(|_| reply.repair == RepairReadiness::Ready);
                verdicts
                    .requests
                    .push((server.id, IntegrityRequest::Differs { hash, donor }));
                verdicts.quarantined.insert(server.id);
            }
            StateAgreement::Differs | StateAgreement::Disputed => {
                verdicts.unrepaired.push(server.name.clone())
            }
            StateAgreement::Agrees | StateAgreement::Unknown => {}
        }
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;
    use StateAgreement::{Agrees, Differs, Disputed, Unknown};

    /// Voters with these hashes. Zero is one that does not answer.
    fn replies(hashes: &[u128]) -> HashReplies {
        let reply = |&value| match value {
            0 => Err(PeerError::Silent(String::new())),
            _ => Ok(HashReply {
                hash: Some(StateHash { index: 7, value }),
                release: "1".to_owned(),
                is_quarantined: false,
                repair: RepairReadiness::Ready,
            }),
        };
        (0..)
            .map(NodeId::from)
            .zip(hashes.iter().map(reply))
            .collect()
    }

    fn reply_of(replies: &mut HashReplies, server: u64) -> &mut HashReply {
        replies.get_mut(&server.into()).unwrap().as_mut().unwrap()
    }

    fn agreements(replies: &HashReplies) -> Vec<StateAgreement> {
        let voters = VoterSets::uniform(replies.keys().copied().collect());
        replies
            .keys()
            .map(|id| agreement_of(*id, replies, &voters))
            .collect()
    }

    /// For each server that is told that it differs, whether it may repair.
    fn turns(replies: &HashReplies) -> Vec<bool> {
        let server = |(&id, state)| VerifiedServer {
            id,
            name: String::new(),
            is_voter: true,
            hash: None,
            state,
            damage: Vec::new(),
            error: None,
        };
        let servers: Vec<_> = replies
            .keys()
            .zip(agreements(replies))
            .map(server)
            .collect();
        let turn = |(_, request)| match request {
            IntegrityRequest::Differs { donor, .. } => Some(donor.is_some()),
            _ => None,
        };
        verdicts(&servers, replies)
            .requests
            .into_iter()
            .filter_map(turn)
            .collect()
    }

    #[test]
    fn only_a_majority_of_the_same_release_outvotes_a_server() {
        assert_eq!(agreements(&replies(&[1, 1, 2])), [Agrees, Agrees, Differs]);
        assert_eq!(agreements(&replies(&[1, 2, 3])), [Disputed; 3]);
        assert_eq!(
            agreements(&replies(&[1, 2, 0])),
            [Disputed, Disputed, Unknown]
        );
        assert_eq!(agreements(&replies(&[1, 0, 0])), [Unknown; 3]);

        let mut mixed = replies(&[1, 1, 2]);
        reply_of(&mut mixed, 0).release = "2".to_owned();
        assert_eq!(agreements(&mixed), [Agrees, Agrees, Disputed]);
        assert!(turns(&mixed).is_empty());
    }

    #[test]
    fn one_server_is_repaired_at_a_time() {
        let mut two_differ = replies(&[1, 1, 1, 2, 3]);
        assert_eq!(turns(&two_differ), [true, false]);
        reply_of(&mut two_differ, 3).repair = RepairReadiness::Running;
        assert_eq!(turns(&two_differ), [false, false]);
        reply_of(&mut two_differ, 3).repair = RepairReadiness::BackingOff;
        assert_eq!(turns(&two_differ), [false, true]);
    }

    #[test]
    fn the_last_server_that_answers_is_not_quarantined() {
        let mut replies = replies(&[1, 1, 2]);
        reply_of(&mut replies, 0).is_quarantined = true;
        reply_of(&mut replies, 1).is_quarantined = true;
        assert!(turns(&replies).is_empty());
    }
}
