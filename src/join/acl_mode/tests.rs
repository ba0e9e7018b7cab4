use super::{AclAnnouncement, ClusterAclMode, RaftSeat, ServerAcl};
use muster_config::{AclMode, AclSwitch};
use muster_gossip::{Doubt, Member, MemberStatus, Profile, Tags, Versions};
use muster_model::{Datacenter, NodeId, NodeName};
use proptest::prelude::*;

const CLUSTER: Option<u64> = Some(7);
const OPEN: &str = "---";
const ALLOW: &str = "s--";
const DENY: &str = "ss-";

fn id(n: usize) -> NodeId {
    NodeId::parse(&format!("00000000-0000-0000-0000-{:012}", n + 1)).unwrap()
}

/// Each word is a server: its tag `acl_mode`, or `old`, `old-allow` or `old-deny`. `!` marks one as failed, and `?` as
/// of another cluster.
fn servers(words: &str) -> Vec<ServerAcl> {
    let server = |(n, word): (usize, &str)| {
        let own = match word.trim_start_matches(['!', '?']) {
            "old" => vec![("format", "7"), ("acls", "0")],
            "old-allow" => vec![("format", "7"), ("acls", "1")],
            "old-deny" => vec![("format", "7"), ("acls", "1"), ("acl_policy", "deny")],
            tag => vec![("format", "8"), ("acl_mode", tag)],
        };
        let id = id(n).to_string();
        let common = [
            ("role", "consul"),
            ("dc", "dc1"),
            ("port", "1"),
            ("id", &id),
        ];
        let foreign = word
            .contains('?')
            .then_some((muster_gossip::CLUSTER_TAG, "8"));
        let pairs = common.into_iter().chain(own).chain(foreign);
        let profile = Profile {
            name: NodeName::parse(&format!("n{n}")).unwrap(),
            addr: "10.0.0.1:8301".parse().unwrap(),
            tags: Tags::parse(pairs.map(|(key, it)| (key.into(), it.into())).collect()).unwrap(),
            versions: Versions::OURS,
        };
        let member = Member {
            profile: profile.into(),
            status: [MemberStatus::Alive, MemberStatus::Failed][usize::from(word.contains('!'))],
            doubt: Doubt::Trusted,
            incarnation: 0,
        };
        ServerAcl::of(&member, &Datacenter::parse("dc1").unwrap(), CLUSTER)
    };
    words
        .split_whitespace()
        .enumerate()
        .filter_map(server)
        .collect()
}

/// The seat of the first server.
fn seat(voters: usize, leader: usize) -> RaftSeat {
    RaftSeat {
        id: id(0),
        voters: (0..voters).map(id).collect(),
        leader: Some(id(leader)),
        has_tokens: false,
    }
}

fn letters(mode: AclMode) -> String {
    String::from_iter(AclSwitch::ALL.map(|it| if mode.is_strict(it) { 's' } else { '-' }))
}

/// The mode of an agent that has seen these pools, one after the other.
fn after(seat: Option<&RaftSeat>, pools: &[&str]) -> String {
    let mut known = ClusterAclMode::default();
    for pool in pools {
        known.learn(CLUSTER, &servers(pool), seat);
    }
    letters(known.mode())
}

fn at_leader(pool: &str) -> String {
    after(Some(&seat(3, 0)), &[pool])
}

#[test]
fn a_majority_of_the_voters_tightens_the_mode() {
    assert_eq!(at_leader("--- ss- ss-"), DENY);
    assert_eq!(at_leader("---:0.0.0 sss sl-"), ALLOW);
    assert_eq!(at_leader("sss:1.1.0 !sss ss-"), "sss");
}

#[test]
fn a_minority_or_a_server_without_a_vote_tightens_nothing() {
    assert_eq!(at_leader("sss --- ---"), OPEN);
    assert_eq!(at_leader("sss ---"), OPEN, "nor while a voter is away");
    assert_eq!(at_leader("---:0.0.0 --- ss- ss- ss-"), OPEN);
    assert_eq!(after(None, &["--- --- ss-"]), OPEN);
}

#[test]
fn a_cluster_with_tokens_stays_closed_while_a_voter_is_away() {
    let seat = RaftSeat {
        has_tokens: true,
        ..seat(3, 0)
    };
    assert_eq!(after(Some(&seat), &["--- ss-"]), DENY);
}

#[test]
fn all_live_voters_together_loosen_the_mode() {
    assert_eq!(at_leader("sl-:1.1.0 sl-:1.1.0 sl-:1.1.0 ss-"), ALLOW);
    assert_eq!(at_leader("lll:1.1.1 lll:1.1.1 !sss:1.1.1"), OPEN);
}

#[test]
fn nothing_less_loosens_it() {
    for pool in [
        "---:1.1.0 ---:1.1.0 ---:1.1.0",
        "lll:1.1.0 lll:1.1.0 ---:1.1.0",
        "lll:1.1.0 lll:1.1.0 ss-:1.1.0",
        "lll:1.1.0 !lll:1.1.0 !lll:1.1.0",
        "lll:1.1.0",
        "lll:1.1.0 lll:0.0.0 lll:0.0.0",
    ] {
        assert_eq!(at_leader(pool), DENY, "{pool}");
    }
}

#[test]
fn a_follower_leaves_the_decision_to_the_leader() {
    let pool = "lll:1.1.0 lll:1.1.0 lll:1.1.0";
    assert_eq!(after(Some(&seat(3, 1)), &[pool]), DENY);
}

#[test]
fn beside_the_previous_release_the_same_rules_hold() {
    let follower = seat(3, 1);
    let at_follower = |pools: &[&str]| after(Some(&follower), pools);
    let closed = "--- old-deny old-deny";

    assert_eq!(at_follower(&[closed]), DENY);
    assert_eq!(at_follower(&["--- old old-deny"]), OPEN);
    assert_eq!(at_follower(&[closed, "--- old old"]), DENY);
    assert_eq!(at_follower(&[closed, "sl- old-allow old-allow"]), ALLOW);
    assert_eq!(after(None, &["old old old-deny"]), DENY);
    assert_eq!(after(None, &["old-deny", "old-allow"]), ALLOW);
}

#[test]
fn a_forming_cluster_is_closed_before_its_first_leader() {
    let founder = RaftSeat {
        leader: None,
        ..seat(0, 0)
    };
    assert_eq!(after(Some(&founder), &["--- ss-"]), DENY);
    assert_eq!(after(None, &["--- ss- ss-", "---", ""]), DENY);
    assert_eq!(after(None, &["ss-", "ss- ---:0.0.0 ---"]), OPEN);
}

#[test]
fn the_mode_outlasts_the_servers_but_not_the_cluster() {
    let mut known = ClusterAclMode::default();
    known.learn(CLUSTER, &servers("ss-:1.1.0"), None);
    known.learn(None, &[], None);
    known.learn(CLUSTER, &servers("lll:0.0.0 ?lll:2.2.0"), None);
    assert_eq!(letters(known.mode()), DENY);
    assert_eq!(
        known.epochs_of(None),
        None,
        "a server that has lost its log"
    );

    known.learn(Some(8), &servers("---"), None);
    assert_eq!(known, ClusterAclMode::default());
}

#[test]
fn an_open_cluster_has_nothing_to_store_or_announce() {
    let mut known = ClusterAclMode::default();
    known.learn(CLUSTER, &servers("--- --- old"), Some(&seat(3, 0)));

    assert_eq!(known, ClusterAclMode::default());
    assert_eq!(AclAnnouncement::default().tag(), None);
}

#[test]
fn the_last_epoch_is_strict() {
    assert_eq!(after(Some(&seat(1, 0)), &["lll:4294967295.0.0"]), ALLOW);
}

proptest! {
    #[test]
    fn a_tag_round_trips(tag in "[sl-]{3}(:[1-9][0-9]{0,3}(\\.[0-9]){2})?") {
        let parsed = AclAnnouncement::parse(&tag).unwrap();
        prop_assert_eq!(parsed.tag().unwrap_or(OPEN.to_owned()), tag);
    }

    #[test]
    fn agents_agree_whatever_the_order(mut pools in prop::collection::vec("[sl-]{3}:[0-5]\\.[0-5]\\.[0-5]", 1..6)) {
        let mode = |pools: &[String]| after(None, &Vec::from_iter(pools.iter().map(String::as_str)));
        let forwards = mode(&pools);
        pools.reverse();
        prop_assert_eq!(mode(&pools), forwards);
    }

    #[test]
    fn the_same_files_change_the_mode_once(pool in "(!?[sl-]{3}:1\\.2\\.1 ){1,5}") {
        let mut known = ClusterAclMode::default();
        let mut servers = servers(&pool);
        known.learn(CLUSTER, &servers, Some(&seat(3, 0)));
        let decided = known;

        servers.iter_mut().for_each(|it| it.announcement.epochs = decided.epochs);
        known.learn(CLUSTER, &servers, Some(&seat(3, 0)));
        prop_assert_eq!(known, decided);
    }
}
