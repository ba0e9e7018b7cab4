//! The servers of this datacenter, according to gossip and to heartbeats.

use arc_swap::{ArcSwap, ArcSwapOption};
use muster_config::DefaultPolicy;
use muster_gossip::{Member, MemberList, MemberStatus};
use muster_join::acl_mode::ACL_POLICY_TAG;
use muster_join::server_tags::{ServerTags, history_of};
use muster_model::simulation::if_planted;
use muster_model::{Datacenter, FormatLevel, Kinship, NodeId, NodeName, RaftHistory};
use muster_rpc::NodeClaim;
use muster_state::{CatalogCommand, Command, Reply};
use siphasher::sip::SipHasher13;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

/// The gossip tag of a `secure` server.
pub const SECURE_TAG: &str = "secure_mode";

/// A server, from its gossip tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerEntry {
    /// Its node ID.
    pub id: NodeId,
    /// Its node name.
    pub name: NodeName,
    /// Its RPC address.
    pub addr: SocketAddr,
    /// Its status as a member of the pool.
    pub status: MemberStatus,
    /// Its `bootstrap_expect`; 0 if it only joins.
    pub expect: u32,
    /// It never votes.
    pub read_replica: bool,
    /// The newest format level that it reads.
    pub format: FormatLevel,
    /// Its default policy, if it has ACLs enabled.
    pub acl_policy: Option<DefaultPolicy>,
    /// Whether it runs in `secure` mode.
    pub is_secure: bool,
}

impl ServerEntry {
    /// `None` if the member is not a server of `datacenter`, or its tags are invalid.
    pub fn of(member: &Member, datacenter: &Datacenter) -> Option<ServerEntry> {
        let ServerTags {
            port,
            expect,
            read_replica,
            format,
        } = ServerTags::of(member, datacenter)?;
        let policy = match member.tag(ACL_POLICY_TAG) {
            Some("deny") => DefaultPolicy::Deny,
            _ => DefaultPolicy::Allow,
        };

        Some(ServerEntry {
            acl_policy: (member.tag("acls") == Some("1")).then_some(policy),
            is_secure: member.tag(SECURE_TAG).is_some(),
            id: member.profile.id()?,
            name: member.name().clone(),
            addr: SocketAddr::new(member.addr().ip(), port),
            status: member.status,
            expect,
            read_replica,
            format,
        })
    }

    /// Whether its status is alive.
    pub fn is_alive(&self) -> bool {
        self.status == MemberStatus::Alive
    }
}

/// The list of servers, replaced atomically when gossip reports a change.
///
/// Each client agent ranks the servers in an order of its own (rendezvous hashing). It starts with the first, and fails
/// over to the next. So the agents of a lost server spread over all others, and nobody else moves.
#[derive(Debug, Default)]
pub struct Directory {
    servers: ArcSwap<Vec<ServerEntry>>,
    members: ArcSwap<MemberList>,
    /// The key of this agent's ranking.
    chance: u64,
    /// The live servers by rank, or else the failed ones, because gossip may be late.
    ranked: ArcSwap<Vec<ServerEntry>>,
    /// A client agent's current server.
    current: ArcSwapOption<SocketAddr>,
    /// The last server that has answered a heartbeat, until it misses one.
    answering: ArcSwapOption<SocketAddr>,
}

impl Directory {
    /// An empty directory. The random `chance` decides a client agent's ranking.
    pub fn new(chance: u64) -> Directory {
        Directory {
            chance,
            ..Directory::default()
        }
    }

    /// Whether a member of the LAN pool advertises `ip`.
    pub(crate) fn has_member_at(&self, ip: std::net::IpAddr) -> bool {
        self.members.load().has_address(ip)
    }

    /// Replaces the contents with `members`, without the servers of a rival of `history`.
    pub fn learn(&self, members: Arc<MemberList>, datacenter: &Datacenter, history: &RaftHistory) {
        let is_kin = |server: &&Member| {
            if_planted!("one-agent-history" => return true);
            history_of(server).kinship_to(history) != Kinship::Rival
        };
        let kin = members.servers().iter().filter(is_kin);
        let servers = Vec::from_iter(kin.filter_map(|it| ServerEntry::of(it, datacenter)));

        self.ranked.store(Arc::new(self.rank(&servers)));
        self.servers.store(Arc::new(servers));
        self.members.store(members);

        // A server that returns must not get all its agents back at once.
        let current = self
            .current_place(&self.ranked.load())
            .map(|(_, addr)| addr);
        self.current.store(current.map(Arc::new));
    }

    fn rank(&self, servers: &[ServerEntry]) -> Vec<ServerEntry> {
        let status = if servers.iter().any(ServerEntry::is_alive) {
            MemberStatus::Alive
        } else {
            MemberStatus::Failed
        };
        let mut ranked = Vec::from_iter(servers.iter().filter(|it| it.status == status).cloned());

        let hasher = SipHasher13::new_with_keys(self.chance, 0);
        ranked.sort_by_key(|server| hasher.hash(server.name.as_str().as_bytes()));

        // A replaced server may be listed with the address of its successor.
        let mut addresses = BTreeSet::new();
        ranked.retain(|server| addresses.insert(server.addr));
        ranked
    }

    /// The place of the current server in `ranked`, and its address. The first stands in for one that is not there.
    fn current_place(&self, ranked: &[ServerEntry]) -> Option<(usize, SocketAddr)> {
        let current = self.current.load();
        let place = ranked
            .iter()
            .position(|it| Some(&it.addr) == current.as_deref());
        let place = place.unwrap_or(0);
        Some((place, ranked.get(place)?.addr))
    }

    /// All members of the pool, sorted by name.
    pub fn members(&self) -> Arc<Vec<Member>> {
        self.members.load().sorted()
    }

    /// The node that has this name in the pool, alive or failed.
    fn holder(&self, name: &NodeName) -> Option<NodeId> {
        let members = self.members.load();
        let holder = members
            .get(name)
            .filter(|it| it.status != MemberStatus::Left)?;
        holder.profile.id()
    }

    /// Another address at which the node that `claim` names is alive. A server is found under any name.
    pub fn rival_of(&self, claim: &NodeClaim) -> Option<SocketAddr> {
        let servers = self.servers.load();
        let server = servers
            .iter()
            .find(|server| server.id == claim.id && server.is_alive());
        let name = server.map_or(&claim.name, |server| &server.name);

        let members = self.members.load();
        let holder = members.get(name)?;
        let is_rival = holder.addr() != claim.addr
            && holder.status == MemberStatus::Alive
            && holder.profile.id() == Some(claim.id);
        is_rival.then(|| holder.addr())
    }

    /// All known servers, including failed and left ones, sorted by name.
    pub fn all(&self) -> Arc<Vec<ServerEntry>> {
        self.servers.load_full()
    }

    /// Refuses a registration under the name of another member.
    ///
    /// An agent that the pool rejects for a name conflict still learns of the servers. If the name's owner was
    /// partitioned and marked failed, the catalog would give its name away, and nobody could find it when it returns.
    pub fn refuse_taken_name(&self, command: &Command) -> Option<Reply> {
        let Command::Ordered {
            order,
            command: CatalogCommand::Register { node, .. },
        } = command
        else {
            return None;
        };
        let holder = self
            .holder(&node.name)
            .filter(|holder| *holder != order.node)?;
        Some(Reply::Refused(format!(
            "Node name {} is reserved by node ID {holder}, a member of the pool",
            node.name
        )))
    }

    /// The server with this ID, if it is alive.
    pub fn find(&self, id: NodeId) -> Option<ServerEntry> {
        self.servers
            .load()
            .iter()
            .find(|server| server.id == id && server.is_alive())
            .cloned()
    }

    /// The highest format level that all servers announce; the first level while none is known.
    pub fn format(&self) -> FormatLevel {
        let servers = self.servers.load();
        let staying = servers
            .iter()
            .filter(|server| server.status != MemberStatus::Left);
        staying
            .map(|server| server.format)
            .min()
            // A failed member may be older, and is turned away if it returns.
            .map_or(FormatLevel::PREVIOUS, |it| it.max(FormatLevel::PREVIOUS))
    }

    /// Like [`format`](Self::format), but the server at `addr` counts even if it has left gossip: it may still lead.
    pub(crate) fn format_including(&self, addr: SocketAddr) -> FormatLevel {
        let common = self.format();
        self.format_at(addr).map_or(common, |own| own.min(common))
    }

    /// Whether the servers run with `secure`.
    pub fn is_secure(&self) -> bool {
        self.servers.load().iter().any(|server| server.is_secure)
    }

    /// The format level that the server at `addr` has announced.
    pub fn format_at(&self, addr: SocketAddr) -> Option<FormatLevel> {
        self.servers
            .load()
            .iter()
            .filter(|server| server.addr == addr)
            .max_by_key(|server| server.is_alive())
            .map(|server| server.format)
    }

    /// Records whether the server at `addr` has answered a heartbeat.
    pub fn note_answer(&self, addr: SocketAddr, has_answered: bool) {
        if has_answered {
            self.answering.store(Some(Arc::new(addr)));
        } else if self.answering.load().as_deref() == Some(&addr) {
            self.answering.store(None);
        }
    }

    /// Forgets the last answer, because no more heartbeats are sent to check it.
    pub fn forget_answer(&self) {
        self.answering.store(None);
    }

    /// The server that answers heartbeats, although gossip has declared it dead.
    pub fn answering(&self) -> Option<ServerEntry> {
        let addr = self.answering.load_full()?;
        let servers = self.servers.load();
        let found = servers
            .iter()
            .find(|server| server.addr == *addr && server.status == MemberStatus::Failed);
        found.cloned()
    }

    /// The server that follows `addr` among those that are alive or failed, wrapping around.
    pub fn server_after(&self, addr: SocketAddr) -> Option<SocketAddr> {
        let servers = self.servers.load();
        let addresses = || {
            let staying = servers.iter().filter(|it| it.status != MemberStatus::Left);
            staying.map(|server| server.addr)
        };
        let next = addresses().filter(|other| *other > addr).min();
        next.or_else(|| addresses().min())
    }

    /// The server for a client agent's subscription: a live one, one that answers, or else a failed one, because gossip
    /// may be late.
    pub fn preferred(&self) -> Option<ServerEntry> {
        let ranked = self.ranked.load();
        if !ranked.iter().any(ServerEntry::is_alive)
            && let Some(answering) = self.answering()
        {
            return Some(answering);
        }

        let (place, _) = self.current_place(&ranked)?;
        Some(ranked[place].clone())
    }

    /// The live server that this agent ranks first, unless that is its current one.
    pub fn better_server(&self) -> Option<SocketAddr> {
        let ranked = self.ranked.load();
        let (place, _) = self.current_place(&ranked)?;
        (place > 0 && ranked[0].is_alive()).then(|| ranked[0].addr)
    }

    /// The server for a client agent's requests: its current one, if that is alive or answers. Requests never wait for
    /// a server that is dead by all evidence.
    pub fn to_ask(&self) -> Option<ServerEntry> {
        let alive = self.preferred().filter(ServerEntry::is_alive);
        alive.or_else(|| self.answering())
    }

    /// Switches to the live server at `addr`.
    pub fn prefer(&self, addr: SocketAddr) {
        if self
            .ranked
            .load()
            .iter()
            .any(|it| it.addr == addr && it.is_alive())
        {
            self.current.store(Some(Arc::new(addr)));
        }
    }

    /// Switches to the next server if the current one is at `addr`.
    pub fn distrust(&self, addr: SocketAddr) {
        let ranked = self.ranked.load();
        if let Some((place, _)) = self.current_place(&ranked).filter(|(_, it)| *it == addr) {
            let next = &ranked[(place + 1) % ranked.len()];
            self.current.store(Some(Arc::new(next.addr)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Directory, ServerEntry};
    use muster_gossip::{Doubt, Member, MemberList, MemberStatus, Profile, Tags, Versions};
    use muster_model::{Datacenter, FormatLevel, NodeId, NodeName, RaftHistory};
    use muster_state::nodes::NodeSpec;
    use muster_state::{CatalogCommand, Command, NodeUpdate, WriteOrder};
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn dc() -> Datacenter {
        Datacenter::parse("dc1").unwrap()
    }

    fn id(n: u8) -> String {
        format!("00000000-0000-0000-0000-0000000000{n:02}")
    }

    fn member(n: u8, status: MemberStatus, tags: &[(&str, &str)]) -> Member {
        let own = [
            ("role", "consul"),
            ("dc", "dc1"),
            ("port", "8300"),
            ("id", &id(n)),
        ];
        let tags = own
            .iter()
            .chain(tags)
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        let addr = format!("10.0.0.{n}:8301").parse().unwrap();
        let name = NodeName::parse(&format!("n{n}")).unwrap();
        let profile = Profile {
            name,
            addr,
            tags: Tags::parse(tags).unwrap(),
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status,
            doubt: Doubt::Trusted,
            incarnation: 0,
        }
    }

    fn node(n: u8) -> NodeId {
        NodeId::parse(&id(n)).unwrap()
    }

    fn directory(members: &[Member]) -> Directory {
        let directory = Directory::new(0);
        directory.learn(
            Arc::new(MemberList::of(members.to_vec())),
            &dc(),
            &RaftHistory::default(),
        );
        directory
    }

    #[test]
    fn the_format_of_a_server_that_left_counts_only_for_requests_to_it() {
        let directory = directory(&[
            member(1, MemberStatus::Alive, &[("format", "5")]),
            member(2, MemberStatus::Left, &[("format", "4")]),
        ]);
        let level_for = |addr: &str| {
            directory
                .format_including(addr.parse().unwrap())
                .to_string()
        };

        assert_eq!(level_for("10.0.0.1:8300"), "5");
        assert_eq!(level_for("10.0.0.2:8300"), "4");
    }

    #[test]
    fn a_servers_tags_say_where_it_serves_and_what_it_waits_for() {
        let entry = ServerEntry::of(
            &member(1, MemberStatus::Alive, &[("port", "1234"), ("expect", "3")]),
            &dc(),
        )
        .unwrap();
        assert_eq!(
            (
                entry.addr.to_string().as_str(),
                entry.expect,
                entry.read_replica
            ),
            ("10.0.0.1:1234", 3, false)
        );
        let alone = ServerEntry::of(
            &member(1, MemberStatus::Alive, &[("bootstrap", "1")]),
            &dc(),
        )
        .unwrap();
        assert_eq!(alone.expect, 1);
        let replica =
            ServerEntry::of(&member(1, MemberStatus::Alive, &[("nonvoter", "1")]), &dc()).unwrap();
        assert!(replica.read_replica && replica.expect == 0);
    }

    #[test]
    fn all_read_what_the_oldest_reads_unless_it_has_left() {
        let server = |n, status, format| member(n, status, &[("format", format)]);
        let (new, old) = (
            server(1, MemberStatus::Alive, "22"),
            server(2, MemberStatus::Failed, "21"),
        );
        assert_eq!(directory(&[]).format(), FormatLevel::PREVIOUS);
        assert_eq!(
            directory(&[new.clone(), old]).format(),
            FormatLevel::new(21)
        );
        assert_eq!(
            directory(&[new.clone(), server(2, MemberStatus::Failed, "4")]).format(),
            FormatLevel::PREVIOUS
        );
        assert_eq!(
            directory(&[new, server(2, MemberStatus::Left, "21")]).format(),
            FormatLevel::new(22)
        );
    }

    #[test]
    fn clients_strangers_and_nonsense_are_no_servers() {
        for tags in [
            ("role", "node"),
            ("dc", "dc2"),
            ("port", "x"),
            ("port", "70000"),
            ("id", "x"),
        ] {
            assert_eq!(
                ServerEntry::of(&member(1, MemberStatus::Alive, &[tags]), &dc()),
                None,
                "{tags:?}"
            );
        }
    }

    #[test]
    fn only_a_living_server_is_found_by_its_id() {
        let directory = directory(&[
            member(1, MemberStatus::Alive, &[]),
            member(2, MemberStatus::Failed, &[]),
        ]);
        assert_eq!(
            directory
                .find(node(1))
                .map(|server| server.addr.to_string())
                .as_deref(),
            Some("10.0.0.1:8300")
        );
        assert_eq!(directory.find(node(2)), None);
        assert_eq!(directory.all().len(), 2);
    }

    #[test]
    fn a_client_agent_keeps_to_a_server_until_it_distrusts_it() {
        let directory = directory(&[1, 2, 3].map(|n| member(n, MemberStatus::Alive, &[])));
        let first = directory.preferred().unwrap();
        assert_eq!(directory.preferred().unwrap(), first);
        directory.distrust("10.9.9.9:8300".parse().unwrap());
        assert_eq!(
            directory.preferred().unwrap(),
            first,
            "another's fault is not its own"
        );
        directory.distrust(first.addr);
        assert_ne!(directory.preferred().unwrap(), first);
    }

    #[test]
    fn the_agents_of_a_lost_server_spread_and_only_they_want_to_return() {
        let pool = |first| {
            let statuses = [
                (1, first),
                (2, MemberStatus::Alive),
                (3, MemberStatus::Alive),
            ];
            Arc::new(MemberList::of(
                statuses.map(|(n, status)| member(n, status, &[])),
            ))
        };
        let agents = Vec::from_iter((0..900).map(Directory::new));
        let spread = |first| {
            agents
                .iter()
                .for_each(|agent| agent.learn(pool(first), &dc(), &RaftHistory::default()));
            [1, 2, 3].map(|n| {
                agents
                    .iter()
                    .filter(|it| it.to_ask().unwrap().id == node(n))
                    .count()
            })
        };

        let before = spread(MemberStatus::Alive);
        assert!(
            before.iter().all(|count| (250..350).contains(count)),
            "{before:?}"
        );

        let during = spread(MemberStatus::Failed);
        assert!(
            during[1..].iter().all(|count| (400..500).contains(count)),
            "{during:?}"
        );

        assert_eq!(
            spread(MemberStatus::Alive),
            during,
            "nobody moves by itself"
        );
        assert_eq!(
            agents.iter().filter_map(Directory::better_server).count(),
            before[0]
        );
    }

    #[test]
    fn the_living_come_first_and_the_failed_before_nobody() {
        let (alive, failed) = (
            member(2, MemberStatus::Alive, &[]),
            member(1, MemberStatus::Failed, &[]),
        );
        assert_eq!(
            directory(&[failed.clone(), alive]).preferred().unwrap().id,
            node(2)
        );
        assert_eq!(
            directory(&[failed]).preferred().unwrap().id,
            node(1),
            "gossip may be late"
        );
        assert_eq!(
            directory(&[member(1, MemberStatus::Left, &[])]).preferred(),
            None
        );
    }

    #[test]
    fn clients_are_made_wait_for_the_living_only() {
        let [alive, failed, left] = [
            (3, MemberStatus::Alive),
            (1, MemberStatus::Failed),
            (2, MemberStatus::Left),
        ]
        .map(|(n, status)| member(n, status, &[]));
        assert_eq!(
            directory(&[failed.clone(), left.clone(), alive])
                .to_ask()
                .map(|server| server.id),
            Some(node(3))
        );
        assert_eq!(directory(&[failed, left]).to_ask(), None);
        assert_eq!(directory(&[]).to_ask(), None);
    }

    #[test]
    fn an_agent_registers_itself_only_under_a_name_that_no_other_member_has() {
        let members = [
            (1, MemberStatus::Alive),
            (2, MemberStatus::Failed),
            (3, MemberStatus::Left),
        ]
        .map(|(n, status)| member(n, status, &[]));
        let directory = directory(&members);
        let refused = |name: &str, by: NodeId| {
            let name = NodeName::parse(name).unwrap();
            let node = NodeSpec {
                id: Some(by),
                name,
                address: String::new(),
                tagged_addresses: BTreeMap::new(),
                meta: BTreeMap::new(),
                optional: Default::default(),
            };
            let command = CatalogCommand::Register {
                node,
                update: NodeUpdate::Apply,
                service: None,
                checks: Vec::new(),
            };
            let order = WriteOrder {
                optional: Default::default(),
                node: by,
                life: 1,
                number: 1,
                open: Vec::new(),
            };
            directory
                .refuse_taken_name(&Command::Ordered { order, command })
                .is_some()
        };
        assert_eq!(
            ["n1", "n2", "n3", "n4"].map(|name| refused(name, node(9))),
            [true, true, false, false]
        );
        assert!(!refused("n2", node(2)), "its own");
    }

    #[test]
    fn the_servers_of_a_rival_history_get_no_requests() {
        let recovered = |n, id| {
            member(
                n,
                MemberStatus::Alive,
                &[("dc_epoch", "1"), ("dc_history", id)],
            )
        };
        let lost = member(3, MemberStatus::Alive, &[]);
        let members = MemberList::of([recovered(1, "1:a"), recovered(2, "1:b"), lost]);

        let directory = Directory::new(0);
        directory.learn(
            Arc::new(members),
            &dc(),
            &RaftHistory::default().recovered(0xb),
        );
        let known = Vec::from_iter(directory.all().iter().map(|server| server.id));
        assert_eq!(known, [node(2), node(3)]);
    }

    #[test]
    fn what_gossip_no_longer_knows_is_gone() {
        let directory = directory(&[member(1, MemberStatus::Alive, &[])]);
        directory.learn(
            Arc::new(MemberList::of([member(2, MemberStatus::Alive, &[])])),
            &dc(),
            &RaftHistory::default(),
        );
        assert_eq!(
            (
                directory.find(node(1)),
                directory.preferred().map(|server| server.id)
            ),
            (None, Some(node(2)))
        );
    }
}
