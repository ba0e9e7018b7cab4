//! Repairs a log or a snapshot that does not open, from other servers (protocol-aware recovery, FAST 2018).
//!
//! It runs before Raft starts, so the server neither votes nor acknowledges anything meanwhile. It needs no leader, and
//! serves what it still has, because the other servers may be doing the same. The log stays as it is until its complete
//! replacement is at hand.

use super::messages::{self, IntegrityRequest, LogReport, ReportedConfiguration};
use super::outline::{LogOutline, LogPoint};
use super::peers::PeerClient;
use super::rebuild_plan::RebuildPlan;
use super::serve::{chunk_reply, entries_reply, offer_reply};
use crate::config::VOTE_TIMEOUT;
use crate::network::{HistoryCall, HistoryPeers, HistorySource, PeerCalls};
use crate::peers_file::{CLUSTER_FILE, epoch_of};
use crate::replica::{ReplicaStanding, load_history};
use crate::snapshot::SnapshotStore;
use crate::types::{Payload, Vote};
use crate::wal::{self, LogContents, LogSurvey, StoredEntry};
use crate::{method, replaced_files};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use muster_model::{IncidentKind, Index, Kinship, NodeId, RaftHistory};
use muster_rpc::{ClusterMark, Method};
use muster_runtime::{Incidents, Runtime, checked_file, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often a waiting server says what it waits for, and looks for more addresses.
const NOTICE_INTERVAL: Duration = Duration::from_secs(15);
/// The pause before a snapshot that could not be fetched is tried again.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(3);

/// How a server without a log refuses an RPC.
const REBUILDING: &str = "this server is rebuilding its log";

/// Whom a server counts as having voted for if that vote is lost.
pub(crate) const UNKNOWN_CANDIDATE: NodeId = NodeId::from_u128(0);

/// Why a rebuild has ended without a log.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// There is no server to rebuild from.
    #[error("no other server is known")]
    Alone,
    /// This server's disk has failed.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// What a rebuild waits for.
#[derive(Debug, thiserror::Error)]
enum RebuildObstacle {
    #[error("no server that answers has entry {0}, which may be committed")]
    Entry(Index),
    #[error("the end of the log is lost, and too few servers with a complete log answer")]
    End,
    #[error(
        "its last record is torn or damaged, so it waits up to {VOTE_TIMEOUT:?} for the voters that may have it"
    )]
    Doubt,
    #[error("its last vote is lost, and too few servers answer")]
    Vote,
}

/// A server whose files do not open.
pub struct LogRebuild<R: Runtime> {
    id: NodeId,
    survey: LogSurvey,
    vote: Option<Vote<R>>,
    standing: ReplicaStanding,
    history: RaftHistory,
    /// The last intact configuration entry.
    configuration: ReportedConfiguration,
    snapshots: SnapshotStore<R>,
    peers: PeerClient,
    incidents: Incidents,
}

/// What a rebuild has collected from other servers.
#[derive(Default)]
struct PeerFindings {
    /// The servers of this cluster, each at the address where it last answered or is configured.
    servers: BTreeMap<NodeId, SocketAddr>,
    /// Other addresses that may be those of servers.
    guesses: Vec<SocketAddr>,
    reports: Vec<LogReport>,
    entries: BTreeMap<LogPoint, StoredEntry>,
}

impl<R: Runtime> LogRebuild<R> {
    /// Reads what the Raft directory `disk` still holds.
    pub async fn open(
        id: NodeId,
        disk: R::Disk,
        transport: impl PeerCalls,
        incidents: Incidents,
    ) -> io::Result<LogRebuild<R>> {
        let (snapshots, recovery) = SnapshotStore::<R>::open(disk.clone()).await?;
        recovery.report(&incidents);
        drop(recovery);

        let survey = R::spawn_blocking(move || wal::survey(&disk)).await??;
        let vote = survey
            .vote
            .as_deref()
            .map(wal::decode_vote::<R>)
            .transpose()?;
        let voted = vote.map_or(0, |vote| vote.leader_id.term);
        let standing = ReplicaStanding::load(snapshots.disk(), voted)?;

        // The vote may be among what is lost.
        let mark: ClusterMark = checked_file::read_or_default(snapshots.disk(), CLUSTER_FILE);
        let terms = survey.entries.values().map(|entry| entry.id.term);
        let epoch = epoch_of(terms.fold(voted, u64::max)).max(mark.epoch);
        let history = load_history(snapshots.disk(), epoch);
        let transport =
            HistoryPeers::<R, _>::new(transport, HistorySource::Rebuild(history.clone()));

        let mut configuration = ReportedConfiguration::default();
        for entry in survey.entries.values().rev() {
            if let Payload::<R>::Membership(membership) =
                wal::decode_entry::<R>(entry.clone())?.payload
            {
                configuration = ReportedConfiguration::new(Some(entry.id.into()), &membership);
                break;
            }
        }

        Ok(LogRebuild {
            id,
            survey,
            vote,
            standing,
            history,
            configuration,
            snapshots,
            peers: PeerClient::new(transport),
            incidents,
        })
    }

    /// Handles one of the RPCs in [`method`].
    pub async fn handle_rpc(&self, method: Method, body: Bytes) -> Result<Bytes, String> {
        let call = HistoryCall::open(method, body)?;
        if call.method != method::INTEGRITY {
            return Err(REBUILDING.to_owned());
        }
        if let Some(theirs) = call.history
            && theirs.kinship_to(&self.history) != Kinship::Same
        {
            return Err(format!("this server's history is that of {}", self.history));
        }

        let replied = match messages::open_request(self.id, &call.body)? {
            IntegrityRequest::Report if self.standing.contradicted.is_none() => {
                let mut report = self.report();
                report.is_end_lost |= self.standing.lost.is_some();
                report.is_vote_lost |= self.standing.lost.is_some();
                Ok(messages::reply(&report))
            }
            IntegrityRequest::Entries(first) => {
                let entries = self
                    .survey
                    .entries
                    .range(first.index..)
                    .map(|(_, entry)| entry);
                Ok(entries_reply(first, entries))
            }
            IntegrityRequest::Snapshot(_) if !self.standing.is_quarantined() => {
                offer_reply(&self.snapshots)
            }
            IntegrityRequest::SnapshotChunk { last, offset } => {
                chunk_reply::<R>(self.snapshots.disk(), last, offset).await
            }
            _ => Err(io::Error::other(REBUILDING)),
        };
        replied.map_err(|error| error.to_string())
    }

    /// Waits until other servers have supplied what is missing, and replaces the log. `guess` looks for more addresses,
    /// because those in the log may be lost or out of date.
    pub async fn run<'a>(
        &self,
        guess: impl Fn() -> BoxFuture<'a, Vec<SocketAddr>>,
    ) -> Result<(), RebuildError> {
        // Its log is the last copy of some writes, and the others' must not replace it.
        if self.standing.contradicted.is_some() {
            return Err(RebuildError::Alone);
        }

        // It has begun to follow a recovery, whose log it is about to fetch.
        if let Some(last) = self.report().outline.last()
            && epoch_of(last.term) < self.history.epoch()
        {
            replaced_files::keep(self.snapshots.disk(), last, self.survey.last_segment).await?;
        }

        let began = R::now();
        let mut notice_due = began;
        let mut found = PeerFindings::default();
        found.add_servers(&self.report().configuration);
        if let Some(membership) = self.snapshots.unverified_membership() {
            found.add_servers(&ReportedConfiguration::new(None, &membership));
        }

        loop {
            self.ask_servers(&mut found).await;
            let waited = R::now().since(began);
            let snapshot = self.snapshot();
            let obstacle = match self.assemble(&mut found, waited >= VOTE_TIMEOUT).await {
                Ok(contents) => return Ok(self.replace_log(contents).await?),
                Err(_) if self.snapshot() > snapshot => continue,
                Err(obstacle) => obstacle,
            };

            let is_notice_due = R::now() >= notice_due;
            if is_notice_due {
                found.guesses = guess().await;
                notice_due = R::now() + NOTICE_INTERVAL;
            }
            let knows_others = found.servers.keys().any(|id| *id != self.id);
            if !knows_others && (found.guesses.is_empty() || waited >= NOTICE_INTERVAL) {
                return Err(RebuildError::Alone);
            }
            if is_notice_due {
                tracing::warn!(
                    servers_answering = found.reports.len(),
                    "this server cannot start yet: {obstacle}. Start the other servers. If that is impossible, keep every data_dir and see 'muster operator raft salvage'"
                );
            }
            sleep::<R>(RETRY_PAUSE).await;
        }
    }

    fn snapshot(&self) -> Option<LogPoint> {
        let (meta, _) = self.snapshots.current()?;
        meta.last_log_id.map(LogPoint::of::<R>)
    }

    /// The last entry that a snapshot covers, or once did.
    fn base(&self) -> Option<LogPoint> {
        self.snapshot().max(self.survey.purged.map(LogPoint::from))
    }

    /// The intact entries after [`base`](Self::base). There are none if a snapshot has replaced the log.
    fn own_entries(&self) -> impl Iterator<Item = LogPoint> {
        let base = self.base();
        let entries = self
            .survey
            .entries
            .values()
            .map(|entry| LogPoint::from(entry.id));
        let is_replaced = base.is_some_and(|base| {
            entries
                .clone()
                .any(|entry| entry.index >= base.index && entry.contradicts(base))
        });
        entries
            .filter(move |entry| !is_replaced && base.is_none_or(|base| entry.index > base.index))
    }

    fn report(&self) -> LogReport {
        let outline: LogOutline = self
            .own_entries()
            .chain(self.base())
            .chain(self.snapshot())
            .collect();
        let voted = self.vote.map_or(0, |vote| vote.leader_id.term);

        let mut configuration = self.configuration.clone();
        if let Some((meta, _)) = self.snapshots.current() {
            let entry = meta.last_membership.log_id().map(LogPoint::of::<R>);
            if entry > configuration.entry {
                configuration =
                    ReportedConfiguration::new(entry, meta.last_membership.membership());
            }
        }

        LogReport {
            id: self.id,
            term: voted.max(outline.last().map_or(0, |last| last.term)),
            is_vote_lost: self.survey.is_vote_lost,
            is_end_lost: self.survey.is_end_lost,
            outline,
            snapshot: self.snapshot(),
            configuration,
        }
    }

    async fn ask_servers(&self, found: &mut PeerFindings) {
        let others = found.servers.iter().filter(|(id, _)| **id != self.id);
        let addresses: BTreeSet<_> = others
            .map(|(_, addr)| addr)
            .chain(&found.guesses)
            .copied()
            .collect();
        let asked = addresses
            .into_iter()
            .map(|addr| async move { Some((addr, self.peers.report_at(addr).await?)) });

        found.reports.clear();
        for (addr, report) in join_all(asked).await.into_iter().flatten() {
            let is_of_this_cluster = found.servers.contains_key(&report.id)
                || report.configuration.servers.contains_key(&self.id);
            if is_of_this_cluster && report.id != self.id {
                found.servers.insert(report.id, addr);
                found.add_servers(&report.configuration);
                found.reports.push(report);
            }
        }
    }

    /// Tries to put a whole log together. If that fails, it may have fetched a snapshot that helps the next attempt.
    async fn assemble(
        &self,
        found: &mut PeerFindings,
        has_outwaited_replies: bool,
    ) -> Result<LogContents, RebuildObstacle> {
        let own = self.report();
        let peers = found.reports.clone();
        let committed = self
            .own_entries()
            .filter(|entry| entry.index < self.survey.committed)
            .max()
            .max(self.base());
        let plan = RebuildPlan {
            own: &own,
            committed,
            peers: &peers,
            has_outwaited_replies,
            is_end_doubtful: self.survey.is_end_doubtful,
        };

        let mut missing = None;
        for log in plan.logs() {
            match self.collect_entries(&log, found).await {
                Ok(entries) => {
                    let term = plan.term().ok_or(RebuildObstacle::Vote)?;
                    return Ok(LogContents {
                        vote: self.vote_for(term, log.last()),
                        purged: own.snapshot.map(Into::into),
                        committed: committed.map_or(0, |last| last.index + 1),
                        entries,
                    });
                }
                Err(index) => missing = missing.or(Some(index)),
            }
        }

        let index = missing.ok_or(match own.is_end_lost {
            true => RebuildObstacle::End,
            false => RebuildObstacle::Doubt,
        })?;
        self.fetch_snapshot(index, found).await;
        Err(RebuildObstacle::Entry(index))
    }

    /// The encoded vote of a server that has seen `term`, and whose new log ends with `last`.
    fn vote_for(&self, term: u64, last: Option<LogPoint>) -> Vec<u8> {
        let last_term = last.map_or(0, |last| last.term);
        let term = term.max(last_term);

        // Beside a vote for an election's loser, the winner's entries would look like those of a second leader.
        let fits_log = |vote: &Vote<R>| vote.committed || vote.leader_id.term > last_term;
        match self.vote {
            Some(vote) if vote.leader_id.term >= term && (term == 0 || fits_log(&vote)) => {
                wal::encode_vote::<R>(&vote)
            }
            None if term == 0 => Vec::new(),
            Some(_) | None => wal::encode_vote::<R>(&Vote::<R>::new(term, UNKNOWN_CANDIDATE)),
        }
    }

    /// The entries of `log` after the snapshot, or the first index that nobody supplies.
    async fn collect_entries(
        &self,
        log: &LogOutline,
        found: &mut PeerFindings,
    ) -> Result<Vec<StoredEntry>, Index> {
        let after = |last: Option<LogPoint>| last.map_or(0, |last| last.index + 1);
        let mut entries = Vec::new();

        for index in after(self.snapshot())..after(log.last()) {
            let wanted = log.at(index).ok_or(index)?;
            let entry = match self.survey.entries.get(&index) {
                Some(own) if own.id.term == wanted.term => own.clone(),
                Some(_) | None => self.fetch_entry(wanted, found).await.ok_or(index)?,
            };
            entries.push(entry);
        }
        Ok(entries)
    }

    async fn fetch_entry(&self, wanted: LogPoint, found: &mut PeerFindings) -> Option<StoredEntry> {
        for report in &found.reports {
            if found.entries.contains_key(&wanted) {
                break;
            }
            let peer = (report.id, found.servers[&report.id]);
            for entry in self
                .peers
                .entries::<R>(peer, wanted)
                .await
                .unwrap_or_default()
            {
                found.entries.insert(entry.id.into(), entry);
            }
        }
        found.entries.get(&wanted).cloned()
    }

    /// Fetches a snapshot that covers `index`, if a server has one. Any will do, because snapshots are committed.
    async fn fetch_snapshot(&self, index: Index, found: &PeerFindings) {
        for report in &found.reports {
            if report.snapshot.is_none_or(|last| last.index < index) {
                continue;
            }

            let addr = found.servers[&report.id];
            let fetching = async {
                let (meta, file) = self
                    .peers
                    .snapshot::<R>((report.id, addr), index, self.snapshots.disk())
                    .await?;
                self.snapshots.adopt_received(meta, file).await
            };
            match fetching.await {
                Ok(file) if self.survey.damage.is_empty() => {
                    return self.incidents.record(
                        IncidentKind::SnapshotRepaired,
                        format!("fetched raft/{} from {addr}", file.name),
                    );
                }
                Ok(_) => {
                    return tracing::info!(%addr, "fetched a snapshot in place of entry {index}");
                }
                Err(error) => tracing::warn!(%error, %addr, "cannot fetch a snapshot"),
            }
            sleep::<R>(SNAPSHOT_PAUSE).await;
        }
    }

    async fn replace_log(&self, contents: LogContents) -> io::Result<()> {
        let is_fetched = |entry: &&StoredEntry| {
            self.survey
                .entries
                .get(&entry.id.index)
                .is_none_or(|own| own.id != entry.id)
        };
        let fetched = contents.entries.iter().filter(is_fetched).count();
        let detail = format!(
            "{fetched} of its {} entries came from other servers",
            contents.entries.len()
        );

        wal::rewrite::<R>(self.snapshots.disk(), &self.survey, contents).await?;

        // An ordinary power loss is no incident.
        if self.survey.is_end_doubtful && self.survey.damage.is_empty() {
            tracing::warn!("the log's last record was torn or damaged: {detail}");
        } else {
            self.incidents.record(IncidentKind::LogRepaired, detail);
        }
        Ok(())
    }
}

impl PeerFindings {
    fn add_servers(&mut self, configuration: &ReportedConfiguration) {
        for (id, server) in &configuration.servers {
            self.servers.entry(*id).or_insert(server.addr);
        }
    }
}
