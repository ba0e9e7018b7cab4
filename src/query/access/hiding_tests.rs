//! Two states that differ only in rows that a token may not read give that token the same answers.

use super::tests::rights;
use super::{AnswerByNode, Unprotected, answer_for};
use crate::browse::{Browse, BrowseSubject};
use crate::{Execution, HealthFilter, Query, RowFilter, Rows, ServiceView};
use muster_acl::{Resource, Rights};
use muster_model::{Key, NodeId, NodeName, Secret, SessionId, Timestamp};
use muster_state::arbitrary::a_command;
use muster_state::queries::ServiceQuery;
use muster_state::{
    CatalogCommand, Command, Condition, KvCommand, Stamped, State, TxnRead, txn::NodeRef,
};
use proptest::{collection::vec, prop_assert_eq, proptest};

const NODES: [&str; 3] = ["a", "b", "A"];
const KEYS: [&str; 4] = ["", "a", "b", "ab"];

/// Every kind of query that reads keys or the catalog, with each of its parameters.
fn queries() -> Vec<Query> {
    let choices = [
        RowFilter::default(),
        RowFilter {
            tags: vec!["u".to_owned()],
            ..RowFilter::default()
        },
        RowFilter {
            health: HealthFilter::Passing,
            ..RowFilter::default()
        },
        RowFilter {
            node_meta: vec![("rack".to_owned(), "x".to_owned())],
            ..RowFilter::default()
        },
    ];
    let filters = [
        "ServiceMeta.k == v",
        "Address == `10.0.0.1`",
        "Meta.k == v",
        "Output == x",
        "Checks.Output == x",
    ];
    let choices = choices.into_iter().chain(filters.map(|filter| RowFilter {
        filter: filter.to_owned(),
        ..RowFilter::default()
    }));
    let mut all = vec![
        Query::WholeCatalog,
        Query::Sessions,
        Query::Session {
            id: SessionId::from_u128(1),
        },
        Query::Coordinates { nodes: None },
    ];
    let nodes = || {
        NODES
            .into_iter()
            .chain(["aa", "ab", "ba", "bb"])
            .map(str::to_owned)
    };
    for choice in choices {
        let choice = || choice.clone();
        all.extend([
            Query::CatalogNodes { choice: choice() },
            Query::CatalogServices { choice: choice() },
        ]);
        all.push(Query::ViewOf {
            token: Secret::new("t"),
            view: Box::new(ServiceView::Names(choice())),
        });
        all.extend(["any", "critical"].map(|state| Query::HealthState {
            state: state.to_owned(),
            choice: choice(),
        }));
        for node in nodes() {
            all.extend([
                Query::CatalogNode {
                    node: node.clone(),
                    choice: choice(),
                },
                Query::HealthNode {
                    node,
                    choice: choice(),
                },
            ]);
        }
        for service in ["s", "t"].map(|name| move || name.to_owned()) {
            all.push(Query::CatalogService {
                service: service(),
                choice: choice(),
            });
            all.push(Query::HealthService {
                service: service(),
                choice: choice(),
            });
            all.push(Query::HealthChecks {
                service: service(),
                choice: choice(),
            });
        }
    }
    all.extend(["s", "t"].map(|service| Query::HealthHistory {
        service: service.to_owned(),
    }));
    all.extend((0..3).map(|host| Query::AtAddress {
        address: [10, 0, 0, host].into(),
    }));
    all.extend(nodes().flat_map(|node| {
        [
            Query::WholeNode { node: node.clone() },
            Query::Coordinates {
                nodes: Some(vec![node]),
            },
        ]
    }));
    for (near, limit) in ["", "a", "b", "_ip", "_agent"]
        .into_iter()
        .flat_map(|near| [(near, 0), (near, 1)])
    {
        let execution = Execution {
            near: near.to_owned(),
            limit,
            agent: "a".to_owned(),
            client: "10.0.0.1".to_owned(),
            ..Execution::default()
        };
        all.push(Query::ExecutePrepared {
            name: "q".to_owned(),
            execution: execution.clone(),
        });
        all.push(Query::ExecuteForOther {
            query: Box::new(ServiceQuery {
                service: "s".to_owned(),
                ..ServiceQuery::default()
            }),
            execution,
        });
    }
    for key in KEYS.map(|key| move || Key::from(key)) {
        all.extend([
            Query::KvGet { key: key() },
            Query::KvList { prefix: key() },
            Query::KvKeys {
                prefix: key(),
                separator: "b".into(),
            },
        ]);
    }
    let mut subjects = vec![
        BrowseSubject::Services,
        BrowseSubject::Nodes,
        BrowseSubject::CheckChanges,
        BrowseSubject::Locks(None),
    ];
    subjects.extend([
        BrowseSubject::ServiceLike("x".to_owned()),
        BrowseSubject::NodeLike("x".to_owned()),
    ]);
    subjects.extend(KEYS.map(|key| BrowseSubject::Keys(key.into())));
    subjects.extend(["s", "t"].map(|service| BrowseSubject::InstancesOf(service.to_owned())));
    for node in NODES {
        subjects.push(BrowseSubject::InstancesOn(node.to_owned()));
        subjects.extend(
            [None, Some("p".to_owned())].map(|id| BrowseSubject::Checks(node.to_owned(), id)),
        );
    }
    for search in ["", "tag:u", "node:a", "b", "critical"] {
        let browse = |subject: &BrowseSubject| Browse {
            search: search.to_owned(),
            ..Browse::first(9, subject.clone())
        };
        all.extend(
            subjects
                .iter()
                .map(|subject| Query::Browse(Box::new(browse(subject)))),
        );
    }
    all.extend(
        txn_reads()
            .into_iter()
            .map(|read| Query::Txn { reads: vec![read] }),
    );
    all
}

fn txn_reads() -> Vec<TxnRead> {
    let mut all = Vec::new();
    for key in KEYS.map(|key| move || Key::from(key)) {
        all.extend([
            TxnRead::Get { key: key() },
            TxnRead::GetOrEmpty { key: key() },
            TxnRead::GetTree { prefix: key() },
        ]);
        all.extend([
            TxnRead::CheckNotExists { key: key() },
            TxnRead::CheckIndex {
                key: key(),
                index: 1,
            },
        ]);
    }
    for name in NODES {
        let node = || NodeName::parse(name).unwrap();
        all.push(TxnRead::Node {
            node: NodeRef {
                id: None,
                name: name.to_owned(),
            },
        });
        all.extend(["p", "q"].map(|id| TxnRead::Service {
            node: node(),
            service: id.to_owned(),
        }));
        all.extend(["c", "d"].map(|id| TxnRead::Check {
            node: node(),
            check: id.to_owned(),
        }));
    }
    all.extend([0xaa, 0xbb].map(|id| TxnRead::Node {
        node: NodeRef {
            id: Some(NodeId::from_u128(id << 120)),
            name: String::new(),
        },
    }));
    all
}

fn apply(state: &mut State, command: Command) {
    state.apply(
        state.last_change() + 1,
        &Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::default(),
            command,
        },
    );
}

/// `state` without all that `rights` may not read.
fn without_hidden(state: &State, rights: &Rights) -> State {
    let (mut bare, hides) = (state.clone(), |resource: Resource, name: &[u8]| {
        !rights.allows(resource.read(), name)
    });
    for (name, node) in state
        .nodes()
        .names()
        .zip(state.nodes().iter())
        .map(|(name, row)| (name, row.spec.name.clone()))
    {
        for service in state
            .services()
            .on(name)
            .filter(|row| hides(Resource::Service, row.name().as_bytes()))
        {
            apply(
                &mut bare,
                Command::Catalog(CatalogCommand::DeregisterService {
                    node: node.clone(),
                    service: service.id().to_owned(),
                }),
            );
        }
        if hides(Resource::Node, node.as_str().as_bytes()) {
            apply(
                &mut bare,
                Command::Catalog(CatalogCommand::DeregisterNode {
                    node,
                    only_id: None,
                }),
            );
        }
    }
    for entry in state
        .kv()
        .below(&Key::default())
        .filter(|entry| hides(Resource::Key, &entry.key))
    {
        apply(
            &mut bare,
            Command::Kv(KvCommand::Delete {
                key: entry.key.clone(),
                condition: Condition::Always,
            }),
        );
    }
    bare
}

/// The status and body of a result, from each code path that can produce it.
fn seen(query: &Query, state: &State, rights: &Rights) -> Result<(Rows, Option<Rows>), String> {
    let rows = answer_for(query, state, rights, &Unprotected)
        .map_err(|denial| denial.to_string())?
        .rows
        .into_rows();
    let by_node = query.node_scan(state, true).map(|scan| {
        AnswerByNode::default()
            .update(scan, state, rights)
            .0
            .rows
            .into_rows()
    });
    let differing = by_node.filter(|by_node| *by_node != rows);
    Ok((rows, differing))
}

proptest! {
    #[test]
    fn hidden_rows_change_no_answer(commands in vec(a_command(), 10..60), rules in vec(0..3_usize, 7)) {
        muster_model::simulation::switches(|run| run.rare.insert("shared-answer"));
        let mut state = State::default();
        commands.into_iter().for_each(|command| apply(&mut state, command));
        let names = ["node:a", "node:b", "service:s", "service:S", "service:t", "key_prefix:a", "key_prefix:b"];
        let rules: String = names.iter().zip(rules).map(|(name, rule)| format!("{name}:{} ", ["read", "read", "deny"][rule])).collect();
        let rights = rights(&rules.replace("service:S:deny", ""));
        let bare = without_hidden(&state, &rights);
        for query in queries() {
            // `service:read` alone shows a service's name and tags, wherever it runs.
            let shows_names = |query: &Query| matches!(query, Query::CatalogServices { choice } if choice.takes_all());
            if !shows_names(&query) && !matches!(&query, Query::ViewOf { view, .. } if shows_names(&view.query())) {
                prop_assert_eq!(seen(&query, &state, &rights), seen(&query, &bare, &rights), "{:?} with {}", query, rules);
            }
        }
    }
}
