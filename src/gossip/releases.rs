//! Keeps releases before [`PREVIOUS_RELEASE`] out of the LAN pool, without evicting one that is in it.
//!
//! Such an agent cannot join through this one, nor this one through it. But the previous release admits it. So it is a
//! member if a member of a supported release says so, and it stays one until it leaves or is reaped. The WAN pool
//! admits every release, so that an older datacenter is seen and reported.

use super::frame::{LastingCondition, MemberRow};
use super::join_failure::SyncRefusal;
use super::machine::{Gossip, GossipOutput};
use super::member::{JoinRefusal, Profile};
use muster_model::{Instant, NodeName, PREVIOUS_RELEASE, is_unsupported_release};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// An agent whose release does not share a cluster with this one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "member '{name}' at {addr} runs release {release}, and {} shares a cluster only with {PREVIOUS_RELEASE} or later. Upgrade \
     the agents through each release up to {PREVIOUS_RELEASE}, or stop all of them and start them on {0} \
     (docs/operate/upgrading.md)",
    muster_model::VERSION
)]
pub struct UnsupportedMember {
    name: NodeName,
    addr: SocketAddr,
    release: String,
}

impl Profile {
    /// Muster's release, from the tag `build`.
    pub fn release(&self) -> Option<&str> {
        let (_consul, release) = self.tags.get("build")?.split_once(':')?;
        Some(release)
    }

    /// Why the member's release does not share a cluster with this one, if it does not.
    pub fn unsupported(&self) -> Option<UnsupportedMember> {
        let release = self.release().filter(|it| is_unsupported_release(it))?;
        Some(UnsupportedMember {
            name: self.name.clone(),
            addr: self.addr,
            release: release.to_owned(),
        })
    }
}

impl Gossip {
    /// Names the members of an unsupported release from before this agent's restart. They are still members, even if
    /// no other agent is left to say so.
    pub fn tolerate(&mut self, members: BTreeMap<NodeName, SocketAddr>) {
        self.formerly_tolerated = members;
    }

    /// Fails for an agent of an unsupported release that is not a member yet.
    pub(super) fn vet_release(&self, profile: &Profile) -> Result<(), UnsupportedMember> {
        let is_wan = self.setup.datacenter.is_none();
        let Some(unsupported) = profile.unsupported().filter(|_| !is_wan) else {
            return Ok(());
        };

        let known = self.table.find(&profile.name).map(|id| &self.table[id]);
        let is_member = known.is_some_and(|slot| {
            self.tolerated.contains(&profile.name)
                && slot.profile.id() == profile.id()
                && slot.mark() != LastingCondition::Left
        });
        let was_member = self.formerly_tolerated.get(&profile.name) == Some(&profile.addr);
        if is_member || was_member {
            Ok(())
        } else {
            Err(unsupported)
        }
    }

    /// [`vet_release`](Gossip::vet_release) for the other end of a stream.
    pub(super) fn turn_away_unsupported(
        &mut self,
        now: Instant,
        peer: &Profile,
    ) -> Result<(), SyncRefusal> {
        let Err(unsupported) = self.vet_release(peer) else {
            return Ok(());
        };

        self.stats.refused += 1;
        if self.reply_limit.allows(now) {
            self.output(GossipOutput::TurnedAway(unsupported.clone()));
        }
        Err(SyncRefusal::from(&JoinRefusal::Release(unsupported)))
    }

    /// Whether the release of `profile` allows a rumor about it that came from the address `from`.
    pub(super) fn admits_rumored(&self, profile: &Profile, from: Option<SocketAddr>) -> bool {
        let witness = || self.table.find_addr(from?);

        self.vet_release(profile).is_ok()
            || witness().is_some_and(|slot| slot.profile.unsupported().is_none())
    }

    /// Whether `peer`, which has sent `rows`, is not known to be of an unsupported release.
    pub(super) fn is_supported_peer(&self, peer: &NodeName, rows: &[MemberRow]) -> bool {
        let sent = rows.iter().find(|row| row.profile.name == *peer);
        let known = self.table.find(peer).map(|id| &self.table[id].profile);

        let profile = sent.map(|row| &row.profile).or(known);
        profile.is_none_or(|profile| profile.unsupported().is_none())
    }

    /// Notes the release of a member that was just said to be alive, by its row in the table.
    pub(super) fn note_release(&mut self, profile: &Profile) {
        let Some(slot) = self.table.find(&profile.name).map(|id| &self.table[id]) else {
            return;
        };

        self.formerly_tolerated.remove(&profile.name);
        if slot.profile.unsupported().is_none() {
            self.tolerated.remove(&profile.name);
        } else if slot.mark().is_live() {
            self.tolerated.insert(profile.name.clone());
        }
    }
}
