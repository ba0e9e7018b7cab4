use super::{BootstrapObstacle, founders};
use crate::support::directory::ServerEntry;
use muster_gossip::MemberStatus;
use muster_model::{FormatLevel, NodeId, NodeName};

fn server(n: u64, expect: u32) -> ServerEntry {
    ServerEntry {
        acl_policy: None,
        is_secure: false,
        id: NodeId::from(n),
        name: NodeName::parse(&format!("s{n}")).unwrap(),
        addr: ([10, 0, 0, n as u8], 8300).into(),
        status: MemberStatus::Alive,
        expect,
        read_replica: false,
        format: FormatLevel::FIRST,
    }
}

fn proposed(known: &[ServerEntry], us: u64, expect: u32) -> Result<Vec<u64>, BootstrapObstacle> {
    founders(known, NodeId::from(us), expect).map(|set| {
        set.iter()
            .map(|server| server.id.as_u128() as u64)
            .collect()
    })
}

#[test]
fn servers_that_only_join_count_towards_the_number() {
    // The server that expects three happens to have the highest ID.
    let known = [server(1, 0), server(2, 0), server(3, 3)];
    assert_eq!(proposed(&known, 3, 3), Ok(vec![3, 1, 2]));
    assert_eq!(
        proposed(&known[1..], 3, 3),
        Err(BootstrapObstacle::TooFew { here: 2, expect: 3 })
    );
}

#[test]
fn the_first_of_those_that_expect_a_number_proposes() {
    let known = [server(1, 0), server(2, 3), server(3, 3), server(4, 0)];
    assert_eq!(proposed(&known, 2, 3), Ok(vec![2, 3, 1, 4]));
    assert_eq!(proposed(&known, 3, 3), Err(BootstrapObstacle::NotOurs));
}

#[test]
fn two_expectations_form_nothing_whoever_else_is_there() {
    let known = [server(1, 3), server(2, 0), server(3, 0), server(4, 2)];
    let disagreement = |n: u64, theirs, ours| {
        Err(BootstrapObstacle::Disagreement {
            server: server(n, 0).name,
            theirs,
            ours,
        })
    };
    assert_eq!(proposed(&known, 1, 3), disagreement(4, 2, 3));
    assert_eq!(proposed(&known, 4, 2), disagreement(1, 3, 2));
}

#[test]
fn neither_the_dead_nor_replicas_count() {
    let replica = ServerEntry {
        read_replica: true,
        ..server(2, 0)
    };
    let failed = ServerEntry {
        status: MemberStatus::Failed,
        ..server(3, 0)
    };
    assert_eq!(
        proposed(&[server(1, 3), replica, failed, server(4, 0)], 1, 3),
        Err(BootstrapObstacle::TooFew { here: 2, expect: 3 })
    );
}

#[test]
fn a_server_that_expects_itself_alone_begins_alone() {
    assert_eq!(
        proposed(&[server(1, 0), server(2, 1), server(3, 0)], 2, 1),
        Ok(vec![2])
    );
}
