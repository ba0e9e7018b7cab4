//! Streams: the TCP fallback ping and the push/pull sync. A sync narrows down the differences before it sends full
//! rows, so a quiet pool of any size exchanges only a few bytes.
//!
//! The frames, and each side's stage afterwards:
//!
//! | frame | dialer | listener | carries |
//! |---|---|---|---|
//! | `SyncOpening` | sends, `Asked` | `Waiting` for one of [`MAX_ANSWERED`] slots | a fingerprint of the whole table |
//! | `Told` | receives | sends, if it has any | user events that the dialer lacks |
//! | `Same` | done | sends, done | the tables are equal: the usual end |
//! | `Buckets` | receives | sends, `Offered` | a fingerprint for each of the 64 buckets |
//! | `Digests` | sends, `Compared` | receives | name, incarnation and state of members in buckets that differ |
//! | `Rows` | receives | sends, `Owed` | members newer at the listener, and names of those newer at the dialer |
//! | `Rows` | sends, done | receives, done | the requested members |
//!
//! A dialer that joins does not know the listener's release, so its opening has no label. If both read labels, the
//! listener ignores that opening and sends an `Introduction`, and the dialer repeats the opening with a label.
//!
//! Example: one of 1,000 members is newer at the dialer. That costs 64 fingerprints, about 16 digests and one row.

use super::clones::HAS_LEFT;
use super::difference::TableDifference;
use super::envelope::SenderLabel;
use super::frame::{self, BucketDigests, MemberRow, SyncFrame, SyncOpening};
use super::join_failure::{JoinFailureKind, SyncRefusal};
use super::machine::{Gossip, GossipOutput, StreamId};
use super::member::{MAX_TAG_BYTES, Profile, Versions};
use super::merge::Announcement;
use super::probe::AckPath;
use super::table::{BUCKETS, MAX_MEMBERS, SlotId};
use muster_model::{Instant, NodeName};
use rand::RngExt;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

/// Maximum inbound streams. Further ones are refused and counted.
pub const MAX_ACCEPTED: usize = 1024;

/// Maximum syncs served concurrently. Further ones queue, so that a mass join does not need a copy of the table per
/// joiner.
const MAX_ANSWERED: usize = 64;

/// Pools up to this size sync at the configured interval. Above it the interval grows logarithmically.
const SYNC_UNSCALED: usize = 32;

/// Delay of the sync that follows a change, as a fraction of the sync interval.
const COMPARE_AFTER: Range<f64> = 0.15..0.3;

/// The same for the WAN pool, where a join merges whole datacenters. A broadcast may use up its retransmissions before
/// the new members are known, so the sync runs sooner and with several peers.
const WAN_COMPARE_AFTER: Range<f64> = 0.03..0.05;
const WAN_SYNC_PEERS: usize = 3;

/// About how many bytes of rows go into one frame, far below [`frame::MAX_FRAME`].
const ROWS_FRAME: usize = 192 * 1024;

/// Upper bound on an encoded row: names have at most 512 bytes, and a tag takes at least two.
const MAX_ROW_BYTES: usize = MAX_TAG_BYTES * 4 + 512 + 64;

const _: () = assert!(
    ROWS_FRAME + MAX_ROW_BYTES < frame::MAX_FRAME,
    "a frame takes one more row after it counts as full"
);
const _: () = assert!(
    MAX_ANSWERED < MAX_ACCEPTED,
    "some streams can wait for a place"
);

/// Maximum frames sent in one burst: one for events, plus the rows of a full table.
pub const MAX_FRAMES_AT_ONCE: usize = 1 + MAX_MEMBERS.div_ceil(ROWS_FRAME / MAX_ROW_BYTES);

/// Why an outbound stream was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StreamPurpose {
    /// Periodic push/pull with a live member.
    Sync,
    /// Reconnecting to a missing member.
    Rejoin,
    /// One address of a join.
    Join { ticket: u64, addr: SocketAddr },
    /// The TCP fallback of a probe.
    FallbackPing { seq: u32, to: NodeName },
    /// Checking whether the holder of a contested name is still there.
    AskHolder { name: NodeName, addr: SocketAddr },
    /// Checking whether this agent is a clone of the one at `addr`.
    AskOriginal { addr: SocketAddr },
}

/// A stream's position in the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
enum SyncStage {
    /// Outbound: connecting.
    Dialing,
    /// Outbound: first frame sent; awaiting the response.
    Asked { newcomer: bool },
    /// Outbound: digests sent at local incarnation `spoken`; awaiting rows.
    Compared { peer: NodeName, spoken: u64 },
    /// Inbound: awaiting the first frame.
    Accepted,
    /// Inbound: queued for a response.
    Waiting,
    /// Inbound: buckets sent; awaiting digests.
    Offered { peer: NodeName },
    /// Inbound: rows sent; awaiting the requested rows.
    Owed { peer: NodeName },
}

#[derive(Debug)]
struct SyncSession {
    purpose: Option<StreamPurpose>,
    stage: SyncStage,
    /// Whether the peer reads labels.
    is_labelled: bool,
}

/// The open streams.
#[derive(Debug, Default)]
pub(super) struct Syncs {
    sessions: BTreeMap<StreamId, SyncSession>,
    /// First frames of those in [`SyncStage::Waiting`], in order.
    waiting: VecDeque<(StreamId, SyncOpening)>,
    dialed: u64,
    accepted: usize,
    /// Sessions in a stage that [`SyncStage::is_answered`].
    answered: usize,
}

impl SyncStage {
    fn is_answered(&self) -> bool {
        match self {
            SyncStage::Offered { .. } | SyncStage::Owed { .. } => true,
            SyncStage::Dialing
            | SyncStage::Asked { .. }
            | SyncStage::Compared { .. }
            | SyncStage::Accepted
            | SyncStage::Waiting => false,
        }
    }
}

impl Syncs {
    fn remove(&mut self, id: StreamId) -> Option<SyncSession> {
        let session = self.sessions.remove(&id)?;
        self.accepted -= usize::from(session.purpose.is_none());
        self.answered -= usize::from(session.stage.is_answered());
        if session.stage == SyncStage::Waiting {
            self.waiting.retain(|(waiting, _)| *waiting != id);
        }
        Some(session)
    }

    fn advance(&mut self, id: StreamId, stage: SyncStage) {
        if let Some(session) = self.sessions.get_mut(&id) {
            self.answered -= usize::from(session.stage.is_answered());
            session.stage = stage;
            self.answered += usize::from(session.stage.is_answered());
        }
    }

    pub fn check_invariants(&self) {
        assert_eq!(
            self.accepted,
            self.sessions
                .values()
                .filter(|s| s.purpose.is_none())
                .count(),
            "accepted streams are counted"
        );
        assert!(
            self.accepted <= MAX_ACCEPTED,
            "accepted streams are bounded"
        );
        let in_stage = |is: fn(&SyncStage) -> bool| {
            self.sessions
                .values()
                .filter(|session| is(&session.stage))
                .count()
        };
        assert_eq!(
            self.answered,
            in_stage(SyncStage::is_answered),
            "answered syncs are counted"
        );
        assert_eq!(
            self.waiting.len(),
            in_stage(|stage| *stage == SyncStage::Waiting),
            "who waits is in the queue"
        );
        assert!(
            self.waiting.is_empty() || self.answered >= MAX_ANSWERED,
            "nobody waits while there is room"
        );
    }
}

impl Gossip {
    pub(super) fn sync_interval(&mut self) -> Duration {
        let interval = self.setup.tuning.push_pull_interval;
        let members = self.table.alive_count();
        // Every interval up to 32 members, every 2nd at 64, every 3rd at 128, to limit the pool's total sync rate.
        let doublings = (members as f64 / SYNC_UNSCALED as f64).log2().ceil() as u32;
        if members > SYNC_UNSCALED {
            interval * (doublings + 1)
        } else {
            interval
        }
    }

    /// Schedules a sync for when a change should have propagated. Broadcasts occasionally miss a member, and periodic
    /// syncs are rare in a large pool. If the tables agree it costs two small frames.
    pub(super) fn notice_change(&mut self, now: Instant) {
        if self.compared == self.table.lasting() {
            return;
        }
        self.compared = self.table.lasting();
        if self.timers.compare.is_none() && !self.table.live().is_empty() {
            let share = if self.table.own().profile.is_of_wan() {
                WAN_COMPARE_AFTER
            } else {
                COMPARE_AFTER
            };
            let backoff = self
                .setup
                .tuning
                .push_pull_interval
                .mul_f64(self.rng.random_range(share));
            self.timers.compare = Some(now + backoff);
        }
    }

    pub(super) fn begin_sync(&mut self) {
        if !self.departure.takes_part() {
            return;
        }
        for peer in self.random_live(
            if self.table.own().profile.is_of_wan() {
                WAN_SYNC_PEERS
            } else {
                1
            },
            None,
        ) {
            self.dial(self.table[peer].profile.addr, StreamPurpose::Sync);
        }
    }

    /// Syncs with a member that has something we lack.
    pub(super) fn fetch_from(&mut self, peer: &NodeName) {
        let found = self
            .table
            .find(peer)
            .filter(|id| self.table.live().contains(id));
        if let Some(id) = found.filter(|_| self.departure.takes_part()) {
            self.dial(self.table[id].profile.addr, StreamPurpose::Sync);
        }
    }

    pub(super) fn dial(&mut self, to: SocketAddr, purpose: StreamPurpose) -> StreamId {
        self.syncs.dialed += 1;
        let id = StreamId::Dialed(self.syncs.dialed);
        self.stats.syncs += u64::from(!matches!(
            purpose,
            StreamPurpose::FallbackPing { .. }
                | StreamPurpose::AskHolder { .. }
                | StreamPurpose::AskOriginal { .. }
        ));
        let is_labelled = match purpose {
            StreamPurpose::Join { .. } | StreamPurpose::Rejoin => false,
            StreamPurpose::AskOriginal { .. } => true,
            StreamPurpose::Sync
            | StreamPurpose::FallbackPing { .. }
            | StreamPurpose::AskHolder { .. } => self.table.reads_labels_at(to),
        };
        self.syncs.sessions.insert(
            id,
            SyncSession {
                purpose: Some(purpose),
                stage: SyncStage::Dialing,
                is_labelled,
            },
        );
        self.output(GossipOutput::Dial { id, to });
        id
    }

    pub(super) fn dial_fallback_ping(&mut self, seq: u32, target: &Profile) -> StreamId {
        self.dial(
            target.addr,
            StreamPurpose::FallbackPing {
                seq,
                to: target.name.clone(),
            },
        )
    }

    pub(super) fn stream_opened(&mut self, now: Instant, id: StreamId) {
        match id {
            StreamId::Accepted(_) if self.is_clone() => {
                self.output(GossipOutput::StreamClose { id })
            }
            StreamId::Accepted(_) if self.syncs.accepted >= MAX_ACCEPTED => {
                self.stats.streams_refused += 1;

                let reason = format!("that agent has {MAX_ACCEPTED} gossip connections, its limit");
                self.send_frame(id, &SyncFrame::Refused { reason });
                self.output(GossipOutput::StreamClose { id });
            }
            StreamId::Accepted(_) => {
                let twice = self.syncs.sessions.insert(
                    id,
                    SyncSession {
                        purpose: None,
                        stage: SyncStage::Accepted,
                        is_labelled: false,
                    },
                );
                assert!(twice.is_none(), "the driver numbers streams");
                self.syncs.accepted += 1;
            }
            StreamId::Dialed(_) => self.ask(now, id),
        }
    }

    /// Sends the first frame on an outbound stream.
    fn ask(&mut self, now: Instant, id: StreamId) {
        let Some(session) = self.syncs.sessions.get(&id) else {
            return;
        };
        // A node that joins with no live peers also counts as new, as in Serf, unless it was only cut off from its
        // cluster.
        let was_cut_off = self.cluster.is_some() && self.table.failed_count() > 0;
        let joins_alone = matches!(session.purpose, Some(StreamPurpose::Join { .. }))
            && self.table.live().is_empty();
        let newcomer = self.is_newcomer() || (joins_alone && !self.comes_back() && !was_cut_off);
        let open = |own| SyncOpening {
            from: self.setup.name.clone(),
            versions: Versions::OURS,
            own,
            root: self.table.root(),
            lore: self.lore(now),
        };
        let frame = match &session.purpose {
            Some(StreamPurpose::AskOriginal { addr }) => self.ping_for_original(now, *addr),
            Some(StreamPurpose::AskHolder { name, addr }) if session.is_labelled => {
                SyncFrame::PingOriginal {
                    to: name.clone(),
                    addr: *addr,
                    min_uptime: 0,
                }
            }
            Some(
                StreamPurpose::FallbackPing { to, .. } | StreamPurpose::AskHolder { name: to, .. },
            ) => SyncFrame::Ping { to: to.clone() },
            // A joining node includes its own row: the peer may have reaped it or marked it dead.
            Some(StreamPurpose::Join { .. } | StreamPurpose::Rejoin) => {
                SyncFrame::Open(open(Some(self.table.own().row(now, self.memory()))))
            }
            Some(StreamPurpose::Sync) | None => SyncFrame::Open(open(None)),
        };
        self.syncs.advance(id, SyncStage::Asked { newcomer });
        self.send_frame(id, &frame);
    }

    /// Handles a refused connection.
    pub(super) fn stream_refused(&mut self, now: Instant, id: StreamId, reason: &str) {
        let purpose = self
            .syncs
            .sessions
            .get(&id)
            .and_then(|session| session.purpose.clone());
        self.stream_lost(now, id, JoinFailureKind::ConnectionRefused, reason);
        // A refused connection proves that the process is gone, so its name may be reassigned. A timeout could be a
        // partition.
        if let Some(StreamPurpose::AskHolder { name, addr }) = purpose {
            self.holder_is_gone(now, &name, addr);
        }
    }

    /// Handles a stream that failed, or that the peer closed early.
    pub(super) fn stream_lost(
        &mut self,
        now: Instant,
        id: StreamId,
        kind: JoinFailureKind,
        reason: &str,
    ) {
        let Some(session) = self.syncs.remove(id) else {
            return;
        };
        if let Some(StreamPurpose::AskHolder { name, addr }) = &session.purpose {
            self.holder_is_silent(now, name, *addr);
        }
        self.conclude(session, Err((kind, reason)));
    }

    pub(super) fn abandon_all_streams(&mut self, reason: &str) {
        while let Some((&id, _)) = self.syncs.sessions.first_key_value() {
            self.abandon_stream(id, reason);
        }
    }

    /// Closes a stream that is no longer needed.
    pub(super) fn abandon_stream(&mut self, id: StreamId, reason: &str) {
        self.fail_stream(id, JoinFailureKind::Other, reason);
    }

    /// Closes a stream after one side has refused the other.
    fn close_refused(&mut self, id: StreamId, refusal: &SyncRefusal) {
        self.fail_stream(id, refusal.kind, &refusal.reason);
    }

    /// Closes an outbound stream whose listener has refused us.
    fn accept_refusal(
        &mut self,
        id: StreamId,
        purpose: Option<&StreamPurpose>,
        refusal: &SyncRefusal,
    ) {
        if let Some(StreamPurpose::Join { ticket, .. }) = purpose
            && refusal.kind == JoinFailureKind::NameTaken
        {
            self.rejoin.note_name_conflict(*ticket);
        }
        self.close_refused(id, refusal);
    }

    fn fail_stream(&mut self, id: StreamId, kind: JoinFailureKind, reason: &str) {
        if let Some(session) = self.syncs.remove(id) {
            self.output(GossipOutput::StreamClose { id });
            self.conclude(session, Err((kind, reason)));
        }
    }

    fn finish(&mut self, id: StreamId) {
        if let Some(session) = self.syncs.remove(id) {
            self.output(GossipOutput::StreamClose { id });
            self.conclude(session, Ok(()));
        }
    }

    fn conclude(&mut self, session: SyncSession, outcome: Result<(), (JoinFailureKind, &str)>) {
        let failed = u64::from(outcome.is_err());
        match session.purpose {
            Some(StreamPurpose::Join { ticket, addr }) => {
                self.stats.syncs_failed += failed;
                self.join_outcome(ticket, addr, outcome);
            }
            Some(StreamPurpose::Sync | StreamPurpose::Rejoin) => self.stats.syncs_failed += failed,
            Some(
                StreamPurpose::FallbackPing { .. }
                | StreamPurpose::AskHolder { .. }
                | StreamPurpose::AskOriginal { .. },
            )
            | None => {}
        }
    }

    pub(super) fn send_frame(&mut self, id: StreamId, frame: &SyncFrame) {
        let session = self.syncs.sessions.get(&id);
        let bytes = if session.is_some_and(|session| session.is_labelled) {
            frame::encode_labelled(self.cluster, frame)
        } else {
            frame::encode(frame)
        };
        self.stats.frames_sent += 1;
        self.stats.frame_bytes_sent += bytes.len() as u64;
        self.output(GossipOutput::StreamSend {
            id,
            frame: bytes.into(),
        });
    }

    /// Settles which cluster the peer belongs to, before any of its frames can change the table.
    pub(super) fn screen_frame(
        &mut self,
        now: Instant,
        id: StreamId,
        label: Option<SenderLabel>,
        frame: SyncFrame,
    ) {
        let Some(session) = self.syncs.sessions.get_mut(&id) else {
            return;
        };
        let is_first = session.stage == SyncStage::Accepted;
        let is_join = matches!(session.purpose, Some(StreamPurpose::Join { .. }));
        let awaits_introduction =
            !session.is_labelled && matches!(session.stage, SyncStage::Asked { .. });
        let offers_labels = matches!(&frame, SyncFrame::Open(open) if open.offers_labels());
        session.is_labelled |= label.is_some() || offers_labels;

        let theirs = label.and_then(|label| label.cluster);
        if let Some(refusal) = self.refusal_of(now, label, &frame) {
            // Only an opening says which versions its sender reads.
            let version = match &frame {
                SyncFrame::Open(open) => open.newest_version(),
                _ => Versions::OURS.min,
            };
            self.send_frame(id, &refusal.frame(version));
            return self.close_refused(id, &refusal);
        }

        match frame {
            SyncFrame::Identify if is_first => {
                self.send_frame(id, &self.introduction());
                self.finish(id);
            }
            SyncFrame::Open(_) if is_first && offers_labels && label.is_none() => {
                self.send_frame(id, &self.introduction())
            }
            SyncFrame::Introduction { profile, .. } if awaits_introduction => {
                if !is_join && theirs.is_none() && !self.may_recruit(&profile) {
                    return self.abandon_stream(id, "another node has this address now");
                }
                if let Err(refusal) = self.turn_away_unsupported(now, &profile) {
                    return self.close_refused(id, &refusal);
                }
                self.adopt_cluster_of(&profile, theirs);
                self.ask(now, id);
            }
            SyncFrame::Open(ref open) => {
                if let Some(profile) = self.dialer_of(open) {
                    self.adopt_cluster_of(
                        &profile,
                        theirs.filter(|_| profile.unsupported().is_none()),
                    );
                } else if self.cluster.is_none() && theirs.is_some() {
                    // It may be meant for a previous owner of this address. The dialer comes back with its row if not.
                    self.send_frame(id, &self.introduction());
                    return self.finish(id);
                }
                self.stream_frame(now, id, frame);
            }
            SyncFrame::Introduction { profile, .. } => {
                self.finish(id);
                if self.may_recruit(&profile) {
                    self.dial(profile.addr, StreamPurpose::Rejoin);
                }
            }
            SyncFrame::Buckets { .. } => {
                self.adopt_cluster(theirs);
                self.stream_frame(now, id, frame);
            }
            frame => self.stream_frame(now, id, frame),
        }
    }

    fn stream_frame(&mut self, now: Instant, id: StreamId, frame: SyncFrame) {
        let Some(session) = self.syncs.sessions.get(&id) else {
            return;
        };
        let (stage, purpose) = (session.stage.clone(), session.purpose.clone());
        // Follows the table in the module documentation. Any other frame is a protocol error and ends the stream.
        match (stage, frame) {
            (SyncStage::Accepted, SyncFrame::Ping { to }) => {
                if to == self.setup.name {
                    self.send_frame(id, &SyncFrame::Ack);
                }
                self.finish(id);
            }
            (
                SyncStage::Accepted,
                SyncFrame::PingOriginal {
                    to,
                    addr,
                    min_uptime,
                },
            ) => {
                let is_meant = to == self.setup.name && addr == self.setup.addr;
                if is_meant && self.departure.has_left() {
                    let reason = HAS_LEFT.to_owned();
                    self.send_frame(id, &SyncFrame::Refused { reason });
                } else if is_meant && self.uptime_millis(now) >= min_uptime {
                    self.send_frame(id, &SyncFrame::Ack);
                }
                self.finish(id);
            }
            (SyncStage::Asked { .. }, SyncFrame::Ack) => match purpose {
                Some(StreamPurpose::AskOriginal { addr }) => {
                    self.finish(id);
                    self.original_answers(now, addr);
                }
                Some(StreamPurpose::FallbackPing { seq, .. }) => {
                    self.finish(id);
                    self.handle_ack(now, seq, AckPath::Tcp);
                }
                Some(StreamPurpose::AskHolder { name, addr }) => {
                    self.finish(id);
                    self.holder_lives(now, &name, addr);
                }
                Some(StreamPurpose::Sync | StreamPurpose::Rejoin | StreamPurpose::Join { .. })
                | None => {}
            },
            (SyncStage::Accepted, SyncFrame::Open(open)) => {
                // Queued for `answer_waiting`, so that a mass join does not copy the table for every joiner at once.
                self.syncs.advance(id, SyncStage::Waiting);
                self.syncs.waiting.push_back((id, open));
            }
            (SyncStage::Asked { newcomer }, SyncFrame::Told(reported)) => {
                self.handle_missing_events(now, reported, newcomer)
            }
            (SyncStage::Asked { .. }, SyncFrame::Same) => {
                self.stats.syncs_same += 1;
                self.finish(id);
            }
            (SyncStage::Asked { .. }, SyncFrame::Refused { reason }) => {
                if matches!(purpose, Some(StreamPurpose::AskOriginal { .. })) && reason == HAS_LEFT
                {
                    self.succeed_original(now);
                }
                self.close_refused(id, &SyncRefusal::of_text(reason))
            }
            (SyncStage::Asked { .. }, SyncFrame::Rejected { code, reason }) => {
                self.accept_refusal(id, purpose.as_ref(), &SyncRefusal::of_code(code, reason))
            }
            (SyncStage::Asked { .. }, SyncFrame::Buckets { from, sums })
                if sums.len() == BUCKETS =>
            {
                self.compare_buckets(id, from, &sums)
            }
            (SyncStage::Offered { peer }, SyncFrame::Digests { buckets }) => {
                self.compare_digests(now, id, peer, &buckets)
            }
            (SyncStage::Compared { peer, spoken }, SyncFrame::Rows { rows, wanted, more }) => {
                // The listener may accept us even though we reject it.
                if let Some(row) = rows.iter().find(|row| row.profile.name == peer)
                    && let Err(refusal) = self.vet_listener(now, &row.profile)
                {
                    return self.close_refused(id, &refusal);
                }
                self.handle_rows(now, rows, &peer);
                // Rows may span several frames; only the last lists the rows that the listener wants.
                if more == 0 {
                    self.send_wanted_rows(now, id, &wanted, spoken);
                }
            }
            (
                SyncStage::Owed { peer },
                SyncFrame::Rows {
                    rows,
                    wanted: _,
                    more,
                },
            ) => {
                self.handle_rows(now, rows, &peer);
                if more == 0 {
                    self.finish(id);
                }
            }
            (_, _out_of_turn) => {
                self.stats.malformed += 1;
                self.abandon_stream(id, "a frame out of turn");
            }
        }
    }

    fn vet_listener(&mut self, now: Instant, listener: &Profile) -> Result<(), SyncRefusal> {
        self.vet_pool(listener)
            .map_err(|refusal| SyncRefusal::from(&refusal))?;
        self.turn_away_unsupported(now, listener)
    }

    /// Serves queued syncs while slots are free.
    pub(super) fn answer_waiting(&mut self, now: Instant) {
        while self.syncs.answered < MAX_ANSWERED
            && let Some((id, open)) = self.syncs.waiting.pop_front()
        {
            self.syncs.advance(id, SyncStage::Accepted);
            self.handle_open(now, id, open);
        }
    }

    fn handle_open(&mut self, now: Instant, id: StreamId, open: SyncOpening) {
        let newcomer = self.is_newcomer();
        // `own` is set only on a join. A plain sync can be rejected only for its version.
        let refusal = match (&open.own, Versions::OURS.newest_shared(open.versions)) {
            (_, None) => Some(SyncRefusal::new(
                JoinFailureKind::OtherVersions,
                "the gossip protocol versions do not meet",
            )),
            _ if !self.departure.takes_part() => Some(SyncRefusal::new(
                JoinFailureKind::Other,
                "this agent is leaving",
            )),
            (Some(own), _)
                if own.profile.name == self.setup.name
                    && !own.profile.same_place(&self.table.own().profile) =>
            {
                if own.profile.id() == self.table.own().profile.id() {
                    // A clone stands back once it knows where its original is.
                    self.correct(now, SlotId::SELF, own.profile.addr);
                }
                let reason = format!("node name {} is this agent's own", self.setup.name);
                Some(SyncRefusal::new(JoinFailureKind::SameName, reason))
            }
            (Some(own), Some(_)) => self.admit_joiner(now, own, &open).err(),
            (None, Some(_)) => None,
        };
        if let Some(refusal) = refusal {
            self.send_frame(id, &refusal.frame(open.newest_version()));
            return self.finish(id);
        }

        // Send events first: a dialer that receives `Same` closes the stream and would miss them.
        self.handle_event_summary(now, id, &open.from, &open.lore, newcomer);
        if open.root == self.table.root() {
            self.send_frame(id, &SyncFrame::Same);
            return self.finish(id);
        }
        self.syncs
            .advance(id, SyncStage::Offered { peer: open.from });
        let (from, sums) = (self.setup.name.clone(), self.table.sums().to_vec());
        self.send_frame(id, &SyncFrame::Buckets { from, sums });
    }

    /// Takes the row of a member that joins.
    fn admit_joiner(
        &mut self,
        now: Instant,
        own: &MemberRow,
        open: &SyncOpening,
    ) -> Result<(), SyncRefusal> {
        self.turn_away_unsupported(now, &own.profile)?;

        let Err(refusal) = self.handle_row(now, own.clone(), &open.from, Announcement::Broadcast)
        else {
            return Ok(());
        };
        self.claimants.note_direct(&own.profile);
        self.report(now, &refusal);
        Err(self.refusal_for_joiner(refusal))
    }

    fn compare_buckets(&mut self, id: StreamId, peer: NodeName, sums: &[u64]) {
        let differing = (0..BUCKETS).filter(|bucket| self.table.sums()[*bucket] != sums[*bucket]);
        let digests = |bucket: usize| {
            self.table
                .bucket(bucket)
                .map(|slot| slot.digest())
                .collect()
        };
        let buckets = differing
            .map(|bucket| BucketDigests {
                bucket: bucket as u8,
                digests: digests(bucket),
            })
            .collect();
        // If this sync makes us refute, `send_wanted_rows` adds our new row.
        let spoken = self.table.own().incarnation;
        self.syncs.advance(id, SyncStage::Compared { peer, spoken });
        self.send_frame(id, &SyncFrame::Digests { buckets });
    }

    fn compare_digests(
        &mut self,
        now: Instant,
        id: StreamId,
        peer: NodeName,
        buckets: &[BucketDigests],
    ) {
        let mut difference = TableDifference::default();
        // `TableDifference::walk` relies on the order, and a peer may send anything.
        let ordered = buckets.is_sorted_by(|a, b| a.bucket < b.bucket)
            && buckets.iter().all(|b| {
                usize::from(b.bucket) < BUCKETS && b.digests.is_sorted_by(|a, b| a.name < b.name)
            });
        if !ordered {
            self.stats.malformed += 1;
            return self.abandon_stream(id, "digests out of order");
        }
        for theirs in buckets {
            let ours = self
                .table
                .bucket(usize::from(theirs.bucket))
                .map(|slot| slot.digest());
            difference.walk(ours, theirs.digests.iter().copied());
        }
        self.handle_own_digest(now, buckets);
        self.syncs.advance(id, SyncStage::Owed { peer });
        self.send_rows(now, id, &difference.ours, difference.wanted);
    }

    /// Refutes a wrong digest of the local node before rows are sent, so that they carry the refutation.
    fn handle_own_digest(&mut self, now: Instant, buckets: &[BucketDigests]) {
        let own = self.table.own().digest();
        let theirs = buckets
            .iter()
            .flat_map(|b| &b.digests)
            .find(|digest| digest.name == own.name)
            .copied();
        if let Some(theirs) = theirs
            && theirs.incarnation >= own.incarnation
            && theirs != own
            // A different profile is not refuted here: the row is exchanged, and `handle_own_alive` checks for a name
            // conflict.
            && theirs.profile == own.profile
            && self.departure.takes_part()
        {
            self.refute(now, theirs.incarnation);
        }
    }

    /// Ends the sync by sending the requested rows, plus our own if we were joining or have refuted meanwhile.
    fn send_wanted_rows(&mut self, now: Instant, id: StreamId, wanted: &[u64], spoken: u64) {
        let own = self.table.own();
        let mut rows = wanted.to_vec();
        if own.incarnation != spoken && !rows.contains(&own.name_hash) {
            rows.push(own.name_hash);
        }
        self.send_rows(now, id, &rows, Vec::new());
        self.finish(id);
    }

    /// Sends rows in as many frames as they need, at least one; the last carries `wanted`.
    fn send_rows(&mut self, now: Instant, id: StreamId, names: &[u64], wanted: Vec<u64>) {
        let memory = self.memory();
        let found = names.iter().filter_map(|name| self.table.find_hash(*name));
        let mut frames = vec![Vec::new()];
        let mut length = 0;
        for slot in found.map(|id| &self.table[id]) {
            let size = row_size(&slot.profile);
            // Start a new frame if this row does not fit. The estimate is an upper bound, so no frame exceeds the
            // limit.
            if length + size > ROWS_FRAME {
                frames.push(Vec::new());
                length = 0;
            }
            length += size;
            frames
                .last_mut()
                .expect("starts with one")
                .push(slot.row(now, memory));
        }
        let count = frames.len() as u32;
        let mut wanted = Some(wanted);
        for (n, rows) in frames.into_iter().enumerate() {
            let more = count - 1 - n as u32;
            self.stats.rows_sent += rows.len() as u64;
            let wanted = if more == 0 {
                wanted.take().unwrap_or_default()
            } else {
                Vec::new()
            };
            self.send_frame(id, &SyncFrame::Rows { rows, wanted, more });
        }
    }
}

/// Upper bound on the encoded size of a row.
fn row_size(profile: &Profile) -> usize {
    let tags: usize = profile
        .tags
        .as_map()
        .iter()
        .map(|(key, value)| key.len() + value.len() + 6)
        .sum();
    tags + profile.name.as_str().len() + 64
}
