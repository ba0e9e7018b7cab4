//! An immutable member list for readers outside the state machine.
//!
//! A version shares all but O(log n) nodes with the previous one. Code that runs on every change must use the indexes
//! here, never a scan, or one join would cost every agent time in proportion to the pool.

use super::machine::Gossip;
use super::member::{Member, MemberStatus};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use muster_model::{NodeId, NodeName};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// All members of a pool at one moment, including the local node.
#[derive(Debug, Default)]
pub struct MemberList {
    by_name: OrdMap<NodeName, Member>,
    /// A dead member may share its ID with its successor. `None` sorts first, and serves as the start of a range.
    by_id: OrdSet<(NodeId, Option<NodeName>)>,
    servers: Vec<Member>,
    alive: usize,
    sorted: OnceLock<Arc<Vec<Member>>>,
}

impl MemberList {
    /// The list of these members.
    pub fn of(members: impl IntoIterator<Item = Member>) -> MemberList {
        let mut list = MemberList::default();
        for member in members {
            list.put(member);
        }
        list
    }

    fn put(&mut self, member: Member) {
        let name = member.name().clone();
        self.remove(&name);

        self.alive += usize::from(member.status == MemberStatus::Alive);
        if let Some(id) = member.profile.id() {
            self.by_id.insert((id, Some(name.clone())));
        }
        if member.profile.is_server() {
            let place = self.servers.partition_point(|it| *it.name() < name);
            self.servers.insert(place, member.clone());
        }
        self.by_name.insert(name, member);
    }

    fn remove(&mut self, name: &NodeName) {
        let Some(member) = self.by_name.remove(name) else {
            return;
        };

        self.alive -= usize::from(member.status == MemberStatus::Alive);
        if let Some(id) = member.profile.id() {
            self.by_id.remove(&(id, Some(name.clone())));
        }
        if member.profile.is_server() {
            self.servers.retain(|it| it.name() != name);
        }
    }

    /// The member with this name.
    pub fn get(&self, name: &NodeName) -> Option<&Member> {
        self.by_name.get(name)
    }

    /// The members with this node ID. A renamed agent has several.
    pub fn with_id(&self, id: NodeId) -> impl Iterator<Item = &Member> {
        let from_id = self.by_id.range((id, None)..);
        from_id
            .take_while(move |(found, _)| *found == id)
            .filter_map(|(_, name)| self.get(name.as_ref()?))
    }

    /// The failed member with this ID.
    pub fn failed(&self, id: NodeId) -> Option<&Member> {
        self.with_id(id)
            .find(|member| member.status == MemberStatus::Failed)
    }

    /// The servers in any status, sorted by name.
    pub fn servers(&self) -> &[Member] {
        &self.servers
    }

    /// The number of members in any status.
    pub fn count(&self) -> usize {
        self.by_name.len()
    }

    /// How many members are alive.
    pub fn alive_count(&self) -> usize {
        self.alive
    }

    /// Whether a member that has not left advertises `ip`. It visits them all.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        let mut members = self.by_name.values();
        members.any(|it| it.profile.addr.ip() == ip && it.status != MemberStatus::Left)
    }

    /// All members, sorted by name. The first call on each version copies them.
    pub fn sorted(&self) -> Arc<Vec<Member>> {
        let copy = || Arc::new(self.by_name.values().cloned().collect());
        self.sorted.get_or_init(copy).clone()
    }

    /// The members that differ from `earlier`, with `None` for those that are gone. It skips what the two share.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a MemberList,
    ) -> impl Iterator<Item = (&'a NodeName, Option<&'a Member>)> {
        earlier.by_name.diff(&self.by_name).map(|item| match item {
            DiffItem::Add(name, member)
            | DiffItem::Update {
                new: (name, member),
                ..
            } => (name, Some(member)),
            DiffItem::Remove(name, _) => (name, None),
        })
    }
}

impl Gossip {
    /// The current members. `previous` must be the result of the last call, and is ignored by the first.
    pub fn member_list(&mut self, previous: &MemberList) -> MemberList {
        let Some(changed) = self.table.take_changed() else {
            return MemberList::of(self.members());
        };

        let mut list = MemberList {
            by_name: previous.by_name.clone(),
            by_id: previous.by_id.clone(),
            servers: previous.servers.clone(),
            alive: previous.alive,
            sorted: OnceLock::new(),
        };
        for name in changed {
            match self.member(&name) {
                Some(member) => list.put(member),
                None => list.remove(&name),
            }
        }
        list
    }
}
