//! Keeps the LAN pools of clusters with one datacenter name apart.
//!
//! Every message has a label with its sender's cluster, and is dropped by the agents of any other. A server also names
//! its cluster in a tag, which holds where an agent without a cluster passes its row on. A new agent takes the
//! cluster of the first agent that it joins or that asks for it, but not of one that only dials a reused address.

use super::claimants::Claimants;
use super::envelope::SenderLabel;
use super::frame::{LastingCondition, SyncFrame, SyncOpening};
use super::intents::Intents;
use super::join_failure::SyncRefusal;
use super::machine::{Gossip, RejoinKind};
use super::member::{IdentityConflict, JoinRefusal, Profile, Versions};
use super::order::CausalOrder;
use super::packet::{Claim, ClaimKind, Rumor};
use super::recent::RecentEvents;
use super::table::{LeaveIntent, ProbeVerdict, SlotId};
use super::wan::CLUSTER_TAG;
use muster_model::Instant;
use muster_model::simulation::if_planted;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

/// How many members are told that this agent leaves for another cluster. They spread it.
const LEAVE_WITNESSES: usize = 5;

impl Profile {
    /// The cluster whose log this server holds.
    pub fn cluster(&self) -> Option<u64> {
        u64::from_str_radix(self.tags.get(CLUSTER_TAG)?, 16).ok()
    }

    /// Whether the member is a server.
    pub fn is_server(&self) -> bool {
        self.tags.get("role") == Some("consul")
    }

    /// Whether this is a server that holds a log.
    pub fn may_hold_log(&self) -> bool {
        self.is_server() && self.cluster().is_some()
    }
}

impl SyncOpening {
    /// Whether the dialer reads labels. A joiner says so twice, so one flipped bit cannot hide it.
    pub(super) fn offers_labels(&self) -> bool {
        self.versions.reads_labels()
            || self
                .own
                .as_ref()
                .is_some_and(|own| own.profile.versions.reads_labels())
    }

    /// The newest gossip version that the dialer reads.
    pub(super) fn newest_version(&self) -> u8 {
        if self.offers_labels() {
            self.versions.max.max(Versions::LABELS)
        } else {
            self.versions.max
        }
    }
}

impl Gossip {
    /// The cluster of this LAN pool, once it is known.
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// The conflict with `peer`, if `theirs` is another cluster.
    pub(super) fn cluster_conflict(
        &self,
        theirs: Option<u64>,
        peer: &dyn Display,
    ) -> Option<IdentityConflict> {
        if_planted!("any-cluster" => return None);
        let ours = self.cluster?;
        let theirs = theirs.filter(|theirs| *theirs != ours)?;
        Some(IdentityConflict::Cluster {
            peer: peer.to_string(),
            theirs,
            name: self.setup.name.clone(),
            ours,
        })
    }

    /// Takes `cluster` as ours unless we have one. The WAN pool has none.
    pub(super) fn adopt_cluster(&mut self, cluster: Option<u64>) {
        if self.setup.datacenter.is_some() {
            self.cluster = self.cluster.or(cluster);
        }
    }

    /// The same, if `peer` is of this pool's kind and datacenter.
    pub(super) fn adopt_cluster_of(&mut self, peer: &Profile, cluster: Option<u64>) {
        if self.is_of_our_datacenter(peer) && self.vet_pool(peer).is_ok() {
            self.adopt_cluster(cluster);
        }
    }

    fn is_of_our_datacenter(&self, peer: &Profile) -> bool {
        peer.datacenter() == self.setup.datacenter
    }

    pub(super) fn admits_datagram(
        &mut self,
        now: Instant,
        from: SocketAddr,
        label: Option<SenderLabel>,
    ) -> bool {
        let Some(theirs) = label.and_then(|label| label.cluster) else {
            return true;
        };

        if let Some(conflict) = self.cluster_conflict(Some(theirs), &from) {
            self.report(now, &conflict.into());
            return false;
        }

        // A pool that formed before its cluster did learns the ID from its own members.
        if self.cluster.is_none()
            && self
                .table
                .find_addr(from)
                .is_some_and(|slot| slot.life != ProbeVerdict::Dead)
        {
            self.adopt_cluster(Some(theirs));
        }
        self.cluster.is_some()
    }

    /// Why the sender of `frame` is rejected, if it belongs to another cluster.
    pub(super) fn refusal_of(
        &mut self,
        now: Instant,
        label: Option<SenderLabel>,
        frame: &SyncFrame,
    ) -> Option<SyncRefusal> {
        let theirs = label.and_then(|label| label.cluster);
        let conflict = match frame {
            // The listener's refusal of the repeated opening ends this stream, so that both sides report it.
            SyncFrame::Introduction { profile, .. } => {
                if let Some(conflict) = self.cluster_conflict(theirs, &profile.addr)
                    && self.is_of_our_datacenter(profile)
                {
                    self.rejoin.give_up(profile.addr);
                    self.report(now, &conflict.into());
                }
                return None;
            }
            SyncFrame::Refused { .. }
            | SyncFrame::NameTaken { .. }
            | SyncFrame::Rejected { .. } => return None,
            SyncFrame::Open(open) => {
                let conflict = self.cluster_conflict(theirs, &format_args!("'{}'", open.from))?;
                // A wrong datacenter is the better explanation.
                if let Some(own) = &open.own
                    && !self.is_of_our_datacenter(&own.profile)
                    && let Err(refusal) = self.vet(&own.profile)
                {
                    self.report(now, &refusal);
                    return Some(self.refusal_for_joiner(refusal));
                }
                conflict
            }
            _ => self.cluster_conflict(theirs, &"an agent")?,
        };

        let refusal = JoinRefusal::from(conflict);
        self.report(now, &refusal);
        Some(SyncRefusal::from(&refusal))
    }

    /// The sender of `open`, if it is joining or is a member.
    pub(super) fn dialer_of(&self, open: &SyncOpening) -> Option<Arc<Profile>> {
        match &open.own {
            Some(own) => Some(own.profile.clone()),
            None => self.member(&open.from).map(|member| member.profile),
        }
    }

    /// Whether an agent without a cluster, found at a member's address, is brought into this one. Only a server does
    /// that for a rebuilt node: the client agents of a lost cluster must not claim the servers that replace it.
    pub(super) fn may_recruit(&self, found: &Profile) -> bool {
        if self.cluster.is_none() {
            return true;
        }

        let is_server = self.table.own().profile.is_server();
        self.member(&found.name)
            .is_some_and(|known| is_server || known.profile.id() == found.id())
    }

    pub(super) fn introduction(&self) -> SyncFrame {
        let has_server = self
            .table
            .iter()
            .any(|slot| slot.mark() == LastingCondition::Here && slot.profile.may_hold_log());
        SyncFrame::Introduction {
            profile: self.table.own().profile.clone(),
            has_server,
        }
    }

    pub(super) fn set_cluster(&mut self, now: Instant, cluster: u64) {
        self.cluster = Some(cluster);
        self.drop_members(now, |profile| {
            profile.cluster().is_some_and(|theirs| theirs != cluster)
        });
    }

    pub(super) fn switch_cluster(&mut self, now: Instant, cluster: Option<u64>) {
        if !self.departure.takes_part() {
            return;
        }

        let incarnation = self.table.own().incarnation;
        let leave = Rumor::Claim(Claim {
            kind: ClaimKind::Left,
            about: self.setup.name.clone(),
            incarnation,
            by: self.setup.name.clone(),
        });
        for witness in self.random_live(LEAVE_WITNESSES, None) {
            self.transmit(self.table[witness].profile.addr, None, Some(&leave));
        }

        self.forget_pool(now, "this agent moves to another cluster");
        self.cluster = cluster;

        // If this agent ever returns, it is newer than its leave.
        self.refute(now, incarnation);
    }

    /// Drops all that was learned from the pool, so that none of it reaches the next one.
    pub(super) fn forget_pool(&mut self, now: Instant, reason: &str) {
        self.drop_members(now, |_| true);
        self.abandon_all_streams(reason);
        self.rejoin.give_up_all();
        self.relays.clear();
        self.claimants = Claimants::default();
        self.intents = Intents::default();

        self.broadcasts.clear();
        self.event_broadcasts.clear();
        self.timers.spread = None;

        self.events = RecentEvents::above(0);
        self.questions = RecentEvents::above(0);
        self.order = CausalOrder::default();
        self.setup.homecoming = RejoinKind::New;
    }

    /// Removes members from this table only: nothing is broadcast.
    fn drop_members(&mut self, now: Instant, is_dropped: impl Fn(&Profile) -> bool) {
        let others = self.table.live().iter().chain(self.table.gone()).copied();
        let dropped: Vec<SlotId> = others
            .filter(|id| is_dropped(&self.table[*id].profile))
            .collect();

        for id in dropped {
            self.unfile(id);
            self.table.change(
                id,
                |n| n,
                |slot| {
                    slot.life = ProbeVerdict::Dead;
                    slot.intent = LeaveIntent::Leave;
                    slot.suspicion = None;
                },
            );
            self.forget(now, id, Vec::new());
        }
    }
}
