//! Responses and orders of events that running clusters seldom produce.

use super::bridge::{announce, cancel};
use super::copies::{AclCopies, QueryCopies};
use super::exchange::{ConsulIndex, ConsulResponse};
use super::limits::ConsulLimits;
use super::mirror::{CatalogMirror, MirrorSide, read_catalog, register};
use super::reads;
use muster_acl::{UnknownWords, parse_rules};
use muster_consul::acl::read_rule;
use muster_consul::record::ConsulRow;
use muster_model::AclId;
use muster_model::{FormatLevel, Instant, Key, NodeId, NodeName, Timestamp};
use muster_query::Query;
use muster_state::acl::{AclRow, AclRowId, AuthRow};
use muster_state::checks::CheckSpec;
use muster_state::migration::{MigrationCommand, MigrationSource, MigrationStep};
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, Command, Condition, KvCommand, RestoreCommand, Stamped, State};
use serde_json::{Value, json};

pub(super) fn apply(state: &mut State, command: Command) -> bool {
    let reply = state
        .apply(
            state.last_change() + 1,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::from_unix_nanos(0),
                command,
            },
        )
        .0;
    assert_eq!(
        State::decode(&state.encode()).unwrap().migration(),
        state.migration()
    );
    reply.settled().is_ok()
}

pub(super) fn step(state: &mut State, epoch: u64, step: MigrationStep) -> bool {
    apply(
        state,
        Command::Migration(Box::new(MigrationCommand { epoch, step })),
    )
}

/// The configuration of the client agent `web-1`.
pub(super) fn config(more: &str) -> muster_config::Config {
    let sources = muster_config::Sources {
        fragments: vec![format!(
            r#"node_name = "web-1" data_dir = "/data" bind_addr = "127.0.0.1" {more}"#
        )],
        ..muster_config::Sources::default()
    };
    muster_config::load(&sources, &muster_config::Host::default()).unwrap()
}

pub(super) fn following() -> State {
    let mut state = State::default();
    apply(&mut state, Command::RaiseFormat(FormatLevel::NEWEST));
    assert!(step(
        &mut state,
        0,
        MigrationStep::Start(MigrationSource::default(), false)
    ));
    state
}

#[test]
fn the_log_decides_between_a_start_and_a_write_and_between_an_abort_and_the_switch() {
    let put = || {
        Command::Kv(KvCommand::Put {
            key: Key::from("a"),
            value: "1".into(),
            flags: 0,
            condition: Condition::Always,
        })
    };
    let (mut used, mut state) = (State::default(), following());
    assert!(
        apply(&mut used, put())
            && !step(
                &mut used,
                0,
                MigrationStep::Start(MigrationSource::default(), false)
            )
    );
    assert!(!apply(&mut state, put()) && step(&mut state, 0, MigrationStep::Freeze(false)));
    let staged: Vec<u8> = used.archived().flatten().collect();
    apply(
        &mut state,
        Command::Restore(RestoreCommand::Begin {
            restore: 7,
            bytes: staged.len() as u64,
        }),
    );
    apply(
        &mut state,
        Command::Restore(RestoreCommand::Piece {
            restore: 7,
            offset: 0,
            bytes: staged.into(),
        }),
    );
    let mut aborted = state.clone();
    assert!(
        step(&mut aborted, 0, MigrationStep::Abort)
            && !step(&mut aborted, 1, MigrationStep::Activate(7))
            && aborted.is_following()
    );
    assert!(
        !step(&mut state, 0, MigrationStep::Activate(7)),
        "a step of another epoch"
    );
    assert!(
        step(&mut state, 1, MigrationStep::Activate(7))
            && !step(&mut state, 0, MigrationStep::Abort)
    );
    assert!(state.kv().len() == 1 && apply(&mut state, put()));
}

#[test]
fn an_empty_answer_needs_evidence() {
    let read = |status, index: Option<u64>| {
        reads::answer(
            &Query::KvGet {
                key: Key::from("a"),
            },
            &ConsulResponse {
                status,
                index: index.and_then(ConsulIndex::of_client),
                ..ConsulResponse::default()
            },
        )
    };
    assert_eq!(
        [(404, Some(5)), (404, None), (200, None), (500, Some(5))]
            .map(|(status, index)| read(status, index).is_ok()),
        [true, false, false, false]
    );
    assert!(read_catalog(ConsulRow(&json!([]))).is_err());
}

#[test]
fn the_bridge_of_a_host_that_never_returns_ends() {
    let id = |name: &str| AclId::from_u128(name.len() as u128).to_string();
    let node = |name: &str| json!({"ID": id(name), "Node": name, "Services": [{"ID": name, "Service": name}], "Checks": [{"CheckID": "serfHealth", "Status": "passing"}]});
    let (mut state, at) = (following(), |seconds: u64| {
        Timestamp::from_unix_nanos(seconds * 1_000_000_000)
    });
    let round = |state: &mut State, seconds, names: &[&str]| {
        let consul = read_catalog(ConsulRow(&names.iter().copied().map(node).collect())).unwrap();
        let [muster, consul] = [state.catalog_rows(), consul.nodes].map(|nodes| MirrorSide {
            nodes,
            ..MirrorSide::default()
        });
        let [here, _] = CatalogMirror::default().plan(
            (Instant::ZERO, at(seconds)),
            &muster,
            &consul,
            &Default::default(),
        );
        assert!(step(
            state,
            0,
            MigrationStep::Mirror([here.writes, here.deletions].concat().concat())
        ));
        state
            .services()
            .iter()
            .map(|row| row.node().to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(round(&mut state, 0, &["consul", "web"]), "web");
    let bridge = announce(&state, &NodeName::parse("web").unwrap(), false, at(0))
        .unwrap()
        .unwrap();
    step(&mut state, 0, MigrationStep::Mirror(vec![bridge]));
    assert_eq!(round(&mut state, 1, &["consul", "web"]), "web web-moving");
    assert_eq!(round(&mut state, 299, &["consul"]), "web-moving");

    let mut cancelled = state.clone();
    let expiry = cancel(&state, &NodeName::parse("web").unwrap()).unwrap();
    step(&mut cancelled, 0, MigrationStep::Mirror(vec![expiry]));
    assert_eq!(round(&mut cancelled, 299, &["consul", "web"]), "web");

    assert_eq!(round(&mut state, 300, &["consul"]), "");
}

/// With the host's ID it would rename the host.
#[test]
fn a_bridge_has_no_node_id() {
    let mut state = following();
    let name = NodeName::parse("web").unwrap();
    let host = NodeSpec {
        id: Some(NodeId::from_u128(7)),
        name: name.clone(),
        address: "10.0.0.1".to_owned(),
        tagged_addresses: Default::default(),
        meta: Default::default(),
        optional: Default::default(),
    };
    let agent = register(host, vec![CheckSpec::serf_alive()]);
    assert!(apply(&mut state, Command::Catalog(agent)));

    let bridge = announce(&state, &name, true, Timestamp::default());
    assert!(matches!(bridge, Ok(Some(CatalogCommand::Register { node, .. })) if node.id.is_none()));
}

/// A node with a passing agent. Each instance is its ID, its tag, and its check's status and output.
fn node_with(name: &str, meta: &Value, instances: &[[&str; 4]]) -> Value {
    let services: Value = instances
        .iter()
        .map(|[id, tag, ..]| json!({"ID": id, "Service": id, "Tags": [tag]}))
        .collect();
    let checks = instances.iter().map(|[id, _, status, output]| json!({"CheckID": id, "ServiceID": id, "Status": status, "Output": output}));
    let agent = meta
        .is_null()
        .then(|| json!({"CheckID": "serfHealth", "Status": "passing"}));

    json!({"Node": name, "Meta": meta, "Services": services, "Checks": checks.chain(agent).collect::<Value>()})
}

#[test]
fn the_bridge_gives_way_instance_by_instance() {
    let side = |nodes: &[Value]| {
        let server = node_with("server", &Value::Null, &[["consul", "", "passing", "ok"]]);
        read_catalog(ConsulRow(&nodes.iter().cloned().chain([server]).collect())).unwrap()
    };
    let last_known = ["db", "job", "slow", "web"].map(|id| [id, "old", "passing", "ok"]);
    let mut mirror = CatalogMirror::default();

    let mut changes = |seconds: u64, instances: &[[&str; 4]]| {
        let marks = json!({"migrate-to": "muster", "migrate-until": "2100-01-01T00:00:00Z"});
        let mut muster = side(&[
            node_with("h", &Value::Null, instances),
            node_with("h-moving", &marks, &last_known),
        ]);
        let bridge = &mut muster.nodes.get_mut("h-moving").unwrap().node.0;
        bridge
            .meta
            .insert("migrate-origin".to_owned(), "bridge".to_owned());

        let now = (
            Instant::from_nanos(seconds * 1_000_000_000),
            Timestamp::from_unix_nanos(0),
        );
        let [here, _] = mirror.plan(now, &muster, &side(&[]), &Default::default());

        let words = [here.writes, here.deletions]
            .concat()
            .concat()
            .into_iter()
            .filter_map(|change| match change {
                CatalogCommand::Register { service, .. } => {
                    service.map(|it| format!("{}={}", it.id, it.tags[0]))
                }
                CatalogCommand::DeregisterService { service, .. } => Some(format!("-{service}")),
                _ => None,
            });
        words.collect::<Vec<_>>().join(" ")
    };

    let (unchecked, failed) = (
        ["db", "new", "critical", ""],
        ["web", "old", "critical", "refused"],
    );
    assert_eq!(
        changes(0, &[unchecked, failed, ["job", "old", "critical", ""]]),
        "db=new -web"
    );
    assert_eq!(
        changes(1, &[unchecked, failed]),
        "db=new -job -web",
        "job was deregistered"
    );
    assert_eq!(
        changes(10, &[unchecked, failed]),
        "db=new -job -slow -web",
        "the agent never had slow"
    );

    changes(11, &[["db", "old", "passing", ""]]);
    assert_eq!(
        changes(12, &[unchecked]),
        "-db -job -slow -web",
        "db was failed without a note"
    );
}

#[test]
fn an_unreadable_row_is_set_aside_and_denies_its_tokens() {
    let id = |number| AclId::from_u128(number);
    let unknown = json!([{"TemplateName": "builtin/future"}]);
    let rows = [
        (
            AclRowId::Policy(id(7)),
            json!({"ID": id(7).to_string(), "Name": "odd", "Rules": r#"service_prefix { policy = "read" }"#}),
        ),
        (
            AclRowId::Policy(id(8)),
            json!({"ID": id(8).to_string(), "Name": "plain", "Rules": r#"operator = "read""#}),
        ),
        (
            AclRowId::Policy(id(9)),
            json!({"ID": id(9).to_string(), "Name": "old", "Rules": r#"operator = "read""#, "Syntax": 1}),
        ),
        (
            AclRowId::Role(id(10)),
            json!({"ID": id(10).to_string(), "Name": "r", "TemplatedPolicies": unknown}),
        ),
        (
            AclRowId::Token(id(11)),
            json!({"AccessorID": id(11).to_string(), "SecretID": "s", "TemplatedPolicies": unknown}),
        ),
    ];
    let copies = AclCopies::parse(&rows).unwrap();

    let kinds = copies.rows.iter().map(|row| match row {
        AclRow::Policy(policy)
            if parse_rules(&policy.spec.rules, UnknownWords::Ignored).is_ok() =>
        {
            "grants"
        }
        AclRow::Policy(_) => "denies",
        AclRow::Role(_) => "role",
        AclRow::Token(_) => "token",
    });
    assert_eq!(
        Vec::from_iter(kinds),
        ["denies", "grants", "denies", "denies", "role"]
    );
    assert_eq!(copies.set_aside.len(), 4);

    let template = json!({"Type": "name_prefix_match", "Regexp": "("});
    let queries =
        QueryCopies::parse(&json!([{"ID": "a", "Template": template}, {"ID": "b"}])).unwrap();
    assert_eq!((queries.specs.len(), queries.set_aside.len()), (1, 1));

    let odd_check = json!({"CheckID": "c", "ServiceID": "a", "Status": 7});
    let services = json!([{"ID": "consul", "Service": "consul"}, {"ID": "a", "Service": "a"}, {"ID": "b", "Service": "b", "Kind": "typical"}]);
    let catalog = read_catalog(ConsulRow(
        &json!([{"Node": "n", "Services": services, "Checks": [odd_check]}, {"Node": ""}]),
    ))
    .unwrap();
    assert_eq!(
        Vec::from_iter(catalog.nodes["n"].services.keys()),
        ["b", "consul"]
    );
    assert_eq!(catalog.set_aside.len(), 2);
}

#[test]
fn nothing_in_the_http_api_of_consul_1_21_is_set_aside() {
    let answers: Value =
        serde_json::from_str(include_str!("../../../../tests/consul/answers-1.21.json")).unwrap();
    let rows = |list: &str, kind: fn(AclId) -> AclRowId| {
        let rows = answers[list].as_array().unwrap().iter().cloned();
        Vec::from_iter(rows.map(|row| (kind(AclId::from_u128(7)), row)))
    };

    let acls = AclCopies::parse(
        &[
            rows("acl/tokens", AclRowId::Token),
            rows("acl/roles", AclRowId::Role),
        ]
        .concat(),
    )
    .unwrap();
    let is_of_web = |row: &AclRow| matches!(row, AclRow::Token(it) if it.spec.links.templated.iter().any(|it| it.name == "web-1"));
    assert!(acls.set_aside.is_empty() && acls.rows.iter().any(is_of_web));

    let rule = read_rule(ConsulRow(&answers["acl/binding-rules"][1])).unwrap();
    assert!(
        matches!(&rule[..], [AuthRow::Rule(_, it)] if it.spec.bind_variable.as_deref() == Some("${value.s}"))
    );

    assert!(
        QueryCopies::parse(&answers["query"])
            .unwrap()
            .set_aside
            .is_empty()
    );
    assert!(
        read_catalog(ConsulRow(&answers["internal/ui/nodes"]))
            .unwrap()
            .set_aside
            .is_empty()
    );
}

#[test]
fn the_shares_of_connections_fit_any_limit() {
    for limit in 20..2_000 {
        let shares = ConsulLimits::parse(&json!({"HTTPMaxConnsPerClient": limit})).shares();
        let all = [
            shares.requests,
            shares.renewals,
            shares.polls,
            shares.watches,
        ];
        assert!(
            !all.contains(&0) && all.iter().sum::<usize>() + 6 < limit,
            "{limit}: {shares:?}"
        );
    }
    assert!(
        ConsulLimits::parse(&json!({"HTTPMaxConnsPerClient": 19}))
            .check()
            .is_err()
    );
}
