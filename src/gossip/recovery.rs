//! Tells a server that has missed a recovery by `peers.json` of it.
//!
//! The news is a tag of the recovered servers. If they stop before it has spread, the lost majority could return and
//! accept writes beside an agent that knows better. So each agent that does know sends the row to such a server.

use super::machine::Gossip;
use super::member::{EventKind, Profile};
use super::packet::Alive;
use super::table::SlotId;
use muster_model::Instant;

/// The tag in which a server names its epoch, after a recovery by `peers.json`.
pub const EPOCH_TAG: &str = "dc_epoch";

impl Profile {
    /// How many recoveries this server's log has been through.
    fn epoch(&self) -> u64 {
        let epoch = self.tags.get(EPOCH_TAG).and_then(|it| it.parse().ok());
        epoch.unwrap_or(0)
    }
}

impl Gossip {
    /// Sends the member `id` the row of the server with the latest epoch, if it is a server of an earlier one.
    pub(super) fn report_recovery(&mut self, now: Instant, id: SlotId) {
        let server = self.table[id].profile.clone();
        if self.setup.datacenter.is_none() || !server.may_hold_log() {
            return;
        }

        let members = self.table.live().iter().chain(self.table.gone()).copied();
        let recovered = members
            .filter(|other| self.table[*other].profile.epoch() > server.epoch())
            .max_by_key(|other| self.table[*other].profile.epoch());
        let Some(recovered) = recovered else {
            return;
        };

        // The row alone would say that a failed server is alive.
        self.correct(now, recovered, server.addr);
        let name = self.table[recovered].profile.name.clone();
        if let Some(opinion) = self.opinion(&name) {
            self.transmit(server.addr, None, Some(&opinion));
        }
    }

    /// Takes a later epoch from a stale message. A claim raises a member's incarnation, but does not carry its tags.
    pub(super) fn learn_recovery(&mut self, id: SlotId, alive: &Alive) {
        let slot = &self.table[id];
        let is_news = alive.profile.epoch() > slot.profile.epoch()
            && alive.profile.id() == slot.profile.id()
            && alive.profile.cluster() == slot.profile.cluster()
            && alive.incarnation == slot.incarnation;
        if !is_news {
            return;
        }

        let profile = alive.profile.clone();
        self.table.change(id, |n| n, |slot| slot.profile = profile);
        self.event(id, EventKind::Updated, Vec::new());
    }
}
