use crate::rows::Rows;
use muster_model::{NodeId, SessionId};

/// The violations when agent n1 changes rows in this way.
fn checked(change: fn(&mut Rows)) -> Vec<&'static str> {
    let session = SessionId::from_u128(1);
    let before = Rows {
        nodes: [1, 2]
            .map(|n| (format!("n{n}"), Some(NodeId::from_u128(n))))
            .into(),
        services: ["n1", "n2"]
            .map(|node| ((node.into(), "web".into()), 5))
            .into(),
        checks: [(("n1".into(), "up".into()), ("web".into(), 5))].into(),
        sessions: [(session, "n1".into())].into(),
        holders: [("lock".into(), session)].into(),
    };
    let mut after = before.clone();
    change(&mut after);
    after
        .violations(&before, Some((NodeId::from_u128(1), "n1")))
        .map(|(id, _)| id)
        .collect()
}

#[test]
fn each_rule_of_rows_is_broken_by_its_own_mistake() {
    assert_eq!(checked(|rows| rows.checks.clear()), [""; 0]);
    assert_eq!(
        checked(|rows| drop(rows.services.pop_last())),
        ["C8-own-rows"]
    );
    assert_eq!(
        checked(|rows| drop(rows.services.pop_first())),
        ["C9-rows-have-owners"]
    );
    assert_eq!(
        checked(|rows| drop(rows.nodes.pop_last())),
        ["C9-rows-have-owners"]
    );
    assert_eq!(
        checked(|rows| _ = rows.nodes.insert("n3".into(), Some(NodeId::from_u128(1)))),
        ["C10-one-name"]
    );
    assert_eq!(checked(|rows| rows.sessions.clear()), ["L12-holder-exists"]);
}
