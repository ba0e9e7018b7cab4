use super::{
    AnswerByNode, Unprotected, answer_for, answer_from, authorize_write, rights_in_outage,
};
use crate::{
    Answer, BlockingDecision, Execution, HealthFilter, ListPlan, Query, ReaderRole, RowFilter,
    Rows, Selection, ServiceList, Wait,
};
use muster_acl::{Grant, GrantedPolicy, Resource, Rights};
use muster_api::{registration, txn};
use muster_config::{AclSettings, DefaultPolicy, DownPolicy};
use muster_model::{AclId, Key, Secret, Timestamp};
use muster_state::acl::AclCommand;
use muster_state::arbitrary::{a_catalog_command, a_command};
use muster_state::queries::{QuerySpec, ServiceQuery};
use muster_state::{Command, Condition, KvCommand, QueryCommand, RestoreCommand, Stamped, State};
use proptest::{collection::vec, prop_oneof, proptest, strategy::Strategy};
use std::sync::Arc;
use std::time::Duration;

/// Rights from a short form: `service:web:write node_prefix::read`.
pub(crate) fn rights(rules: &str) -> Rights {
    let words = rules
        .split_whitespace()
        .map(|rule| rule.split(':').collect::<Vec<_>>());
    let rules: String = words
        .map(|rule| format!("{} {:?} {{ policy = {:?} }}\n", rule[0], rule[1], rule[2]))
        .collect();
    let policies = vec![GrantedPolicy {
        name: "p".to_owned(),
        role: None,
        rules: rules.into(),
    }];
    Rights::of(
        Arc::new(Grant {
            policies,
            ..Grant::empty(AclId::from_u128(999))
        }),
        DefaultPolicy::Deny,
    )
}

pub(super) fn apply(state: &mut State, command: Command) {
    state
        .apply(
            state.last_change() + 1,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command,
            },
        )
        .0
        .settled()
        .unwrap();
}

pub(super) fn register(node: &str, rest: &str) -> Command {
    Command::Catalog(
        registration::parse_registration(
            format!(r#"{{"Node":"{node}","Address":"10.0.0.1",{rest}}}"#).as_bytes(),
        )
        .unwrap()
        .command,
    )
}

fn transaction(ops: &str) -> Command {
    let txn::Txn::Changes(ops) =
        txn::parse(ops.as_bytes(), txn::TxnLimits { ops: 64, value: 64 }).unwrap()
    else {
        panic!("it writes")
    };
    Command::Txn(ops)
}

fn put(key: &str) -> Command {
    Command::Kv(KvCommand::Put {
        key: key.into(),
        value: "1".into(),
        flags: 0,
        condition: Condition::Always,
    })
}

pub(super) fn read(query: &Query, state: &State, rights: &Rights) -> Answer {
    answer_for(query, state, rights, &Unprotected).unwrap()
}

#[test]
fn a_write_to_the_catalog_needs_the_right_on_all_that_it_replaces() {
    let (mut state, id) = (
        State::default(),
        r#""ID":"11111111-2222-3333-4444-555555555555""#,
    );
    apply(
        &mut state,
        register(
            "n",
            &format!(
                r#"{id},"Service":{{"Service":"db"}},"Checks":[{{"Name":"own"}},{{"Name":"c","ServiceID":"db"}}]"#
            ),
        ),
    );
    let web = r#""Service":{"Service":"web"}"#;
    let with_check = |name: &str| {
        register(
            "n",
            &format!(r#"{web},"Check":{{"Name":"{name}","ServiceID":"web"}}"#),
        )
    };
    let check = r#"{"Check":{"Verb":"set","Check":{"Node":"n","CheckID":"x","Name":"x","ServiceID":"web"}}}"#;
    for (command, needed) in [
        (with_check("new"), "service:web"),
        (with_check("c"), "service:web service:db"),
        (with_check("own"), "service:web node:n"),
        (
            register("new", &format!(r#"{web},"SkipNodeUpdate":true"#)),
            "service:web node:new",
        ),
        (
            register("n", &format!(r#"{web},"NodeMeta":{{"a":"b"}}"#)),
            "service:web node:n",
        ),
        (
            register("n", r#""Service":{"ID":"db","Service":"web"}"#),
            "service:web service:db",
        ),
        (register("renamed", id), "node:renamed node:n"),
        (register("N", r#""NodeMeta":{}"#), "node:N node:n"),
        (
            transaction(&format!(
                r#"[{{"Node":{{"Verb":"delete","Node":{{"Node":"mine",{id}}}}}}}]"#
            )),
            "node:n",
        ),
        (
            transaction(&format!(
                r#"[{{"Service":{{"Verb":"set","Node":"n",{web}}}}},{check}]"#
            )),
            "service:web",
        ),
    ] {
        for lacking in needed.split(' ').chain([""]) {
            let rules: String = needed
                .split(' ')
                .map(|one| format!("{one}:{} ", if one == lacking { "read" } else { "write" }))
                .collect();
            assert_eq!(
                authorize_write(&command, &state, &rights(&rules)).is_ok(),
                lacking.is_empty(),
                "{rules}: {command:?}"
            );
        }
    }
}

#[test]
fn no_client_can_issue_the_token_of_a_login() {
    use muster_state::acl::{AuthCommand, TokenIds, VerifiedLogin};
    let ids = TokenIds {
        accessor: Default::default(),
        secret: muster_model::Secret::new("s"),
    };
    let login = VerifiedLogin {
        ids,
        method: String::new(),
        verified_at: 0,
        description: String::new(),
        links: Default::default(),
    };
    let command = Command::Acl(AclCommand::Auth(AuthCommand::IssueToken(login)));
    assert!(authorize_write(&command, &State::default(), &rights("key_prefix::write")).is_err());
}

proptest! {
    #[test]
    fn a_token_that_only_reads_changes_nothing(commands in vec(a_command(), 1..40)) {
        let mut state = State::default();
        let reader = rights("key_prefix::read node_prefix::read service_prefix::read session_prefix::read query_prefix::read");
        for (index, command) in (1..).zip(commands) {
            let needs_no_permission = matches!(command, Command::Acl(AclCommand::Bootstrap { .. }) | Command::WebLogin(_));
            let (allowed, before) = (authorize_write(&command, &state, &reader).is_ok(), state.clone());
            state.apply(index, &Stamped { optional: Default::default(), checksum: None, at: Timestamp::default(), command });
            assert!(!allowed || needs_no_permission || state == before);
        }
    }
}

#[test]
fn a_blocking_query_sleeps_through_what_its_token_may_not_see() {
    let rights = rights("key_prefix:open:read node_prefix:open:read service:web:read");
    let instance = |node: &str| register(node, r#""Service":{"Service":"web"}"#);
    let cases: [(Query, fn(&str) -> Command); 4] = [
        (
            Query::KvList {
                prefix: Key::default(),
            },
            put,
        ),
        (
            Query::KvKeys {
                prefix: Key::default(),
                separator: "/".into(),
            },
            put,
        ),
        (
            Query::KvChanges {
                prefix: Key::default(),
                after: 1,
            },
            put,
        ),
        (
            Query::HealthService {
                service: "web".to_owned(),
                choice: RowFilter::default(),
            },
            instance,
        ),
    ];
    for (query, write) in cases {
        let (mut state, mut wait) = (State::default(), Wait::new(1));
        let changes = [
            write("open1"),
            write("hidden"),
            Command::Kv(KvCommand::DeleteTree {
                prefix: "hidden".into(),
            }),
            write("open2"),
        ];
        let sent = changes.map(|change| {
            apply(&mut state, change);
            wait.look(state.last_change(), &read(&query, &state, &rights)) == BlockingDecision::Send
        });
        assert_eq!(sent, [false, false, false, true], "{query:?}");
    }
}

#[test]
fn a_filter_expression_learns_nothing_about_hidden_rows() {
    let mut state = State::default();
    apply(&mut state, register("hidden", r#""NodeMeta":{"pin":"7"}"#));
    let guess = |pin| Query::CatalogNodes {
        choice: RowFilter {
            filter: format!("Meta.pin == \"{pin}\""),
            ..RowFilter::default()
        },
    };
    let [right, wrong] = [7, 8].map(|pin| read(&guess(pin), &state, &rights("")));
    assert!(right == wrong && right.filtered && *right.rows == Rows::Nodes(Vec::new()));
}

#[test]
fn a_prepared_query_uses_its_token_without_showing_it_and_its_limit_counts_visible_instances() {
    let (mut state, rights) = (
        State::default(),
        rights("node:n7:read service:web:read query_prefix::read"),
    );
    (0..20).for_each(|n| {
        apply(
            &mut state,
            register(&format!("n{n}"), r#""Service":{"Service":"web"}"#),
        )
    });
    for (name, token, instances) in [("plain", "", 1), ("mighty", "s3cret", 2)] {
        let service = ServiceQuery {
            service: "web".to_owned(),
            ..ServiceQuery::default()
        };
        let (id, name) = (
            AclId::from_u128(instances as u128).to_string(),
            format!("{name}.q"),
        );
        let query = QuerySpec {
            name: name.clone(),
            token: token.to_owned(),
            service,
            ..QuerySpec::default()
        };
        apply(
            &mut state,
            Command::Query(QueryCommand::Create {
                id: id.clone(),
                query,
            }),
        );
        let execute = Query::ExecutePrepared {
            name: name.clone(),
            execution: Execution {
                limit: 2,
                ..Execution::default()
            },
        };
        assert!(
            matches!(read(&execute, &state, &rights).rows.into_rows(), Rows::Executed(Ok(found)) if found.instances.len() == instances)
        );
        for query in [
            Query::PreparedQueries { id: None },
            Query::PreparedQueries { id: Some(id) },
            Query::ExplainPrepared {
                name,
                segment: String::new(),
            },
            Query::PreparedBelow {
                name: "q".to_owned(),
            },
        ] {
            assert!(
                !format!("{:?}", read(&query, &state, &rights)).contains("s3cret"),
                "{query:?}"
            );
        }
    }
}

#[test]
fn the_down_policy_decides_once_the_ttl_is_over() {
    // For a token within its TTL, one beyond it, and an unknown one.
    for (down_policy, role, expected) in [
        (
            DownPolicy::ExtendCache,
            ReaderRole::Client,
            ["own", "own", "500"],
        ),
        (
            DownPolicy::AsyncCache,
            ReaderRole::Client,
            ["own", "own", "500"],
        ),
        (DownPolicy::Deny, ReaderRole::Client, ["own", "403", "500"]),
        (DownPolicy::Allow, ReaderRole::Client, ["own", "all", "all"]),
        (DownPolicy::Allow, ReaderRole::Server, ["own", "own", "500"]),
    ] {
        let settings = AclSettings {
            down_policy,
            token_ttl: Duration::from_secs(30),
            ..AclSettings::default()
        };
        let known = [Some(30), Some(31), None]
            .map(|age| age.map(|age| (rights(""), Duration::from_secs(age))));
        let verdicts =
            known.map(
                |known| match rights_in_outage(&settings, role, &Secret::new("t"), known) {
                    Some(Ok(rights)) if rights.allows(Resource::Acl.read(), "") => "management",
                    Some(Ok(rights)) if rights.allows(Resource::Key.write(), "k") => "all",
                    Some(Ok(_)) => "own",
                    Some(Err(_)) => "403",
                    None => "500",
                },
            );
        assert_eq!(verdicts, expected, "{down_policy:?} on a {role:?}");
    }
}

/// A client that watches one query across states.
#[derive(Default)]
struct ListFollower {
    list: Option<Arc<ServiceList>>,
    selection: Selection,
    by_node: AnswerByNode,
}

impl ListFollower {
    /// Compares the incremental result with a fresh one. Returns the number of rows copied and checked.
    fn follow(&mut self, query: &Query, state: &State, rights: &Rights) -> usize {
        if let Some(scan) = query.node_scan(state, true) {
            let (answer, visited) = self.by_node.update(scan, state, rights);
            assert_eq!(answer, read(query, state, rights), "{query:?}");
            return visited;
        }
        let Some((subject, choice)) = query.large_list(state) else {
            return 0;
        };
        let (list, copied) = match self.list.take() {
            Some(known) if known.is_of(state) => (known, 0),
            known => {
                let (list, copied) = ListPlan::new(subject, known, state).carry_out(state);
                (Arc::new(list), copied)
            }
        };
        let judged = self.selection.rows_to_judge(&list.instances);
        let (answer, selection) = answer_from(&list, state, choice, rights, &self.selection);
        assert_eq!(answer, read(query, state, rights), "{query:?}");
        (self.list, self.selection) = (Some(list), selection);
        copied + judged
    }
}

proptest! {
    #[test]
    fn an_updated_answer_is_the_one_that_is_made_again(
        commands in vec(prop_oneof![6 => a_catalog_command().prop_map(Command::Catalog), 1 => a_command()], 1..80),
        steps in vec(-2..6_isize, 60),
    ) {
        muster_model::simulation::switches(|run| run.rare.insert("shared-answer"));
        let mut states = vec![State::default()];
        for (command, index) in commands.into_iter().zip(1..) {
            let mut state = states[states.len() - 1].clone();
            state.apply(index, &Stamped { optional: Default::default(), checksum: None, at: Timestamp::default(), command });
            states.push(state);
        }
        let choices = [
            RowFilter::default(),
            RowFilter { tags: vec!["u".to_owned()], ..RowFilter::default() },
            RowFilter { health: HealthFilter::Passing, ..RowFilter::default() },
            RowFilter { node_meta: vec![("rack".to_owned(), "x".to_owned())], ..RowFilter::default() },
        ];
        let queries = choices.map(|choice| {
            let (service, choice) = (|| "S".to_owned(), || choice.clone());
            [
                Query::HealthService { service: service(), choice: choice() },
                Query::CatalogService { service: service(), choice: choice() },
                Query::HealthChecks { service: service(), choice: choice() },
                Query::HealthState { state: "any".to_owned(), choice: choice() },
                Query::HealthState { state: "critical".to_owned(), choice: choice() },
                Query::CatalogNodes { choice: choice() },
                Query::CatalogServices { choice: choice() },
            ]
        });
        let without_a = rights("service:s:read node_prefix::read node:a:deny");
        let like = |grant: Grant| Rights::of(Arc::new(grant), DefaultPolicy::Deny);
        let grant = || Grant::clone(without_a.grant().unwrap());
        let others = [like(Grant { accessor: muster_acl::ANONYMOUS_TOKEN, ..grant() }), like(Grant { changed: 30, ..grant() })];
        for rights in [Rights::UNRESTRICTED, without_a.clone()].into_iter().chain(others) {
            for query in queries.iter().flatten() {
                let (mut follower, mut at) = (ListFollower::default(), 0_usize);
                for step in &steps {
                    at = at.saturating_add_signed(*step) % states.len();
                    follower.follow(query, &states[at], &rights);
                }
            }
        }
    }
}

fn tagged(number: usize, per_node: usize, tag: &str) -> Command {
    register(
        &format!("n{}", number / per_node),
        &format!(r#""Service":{{"ID":"{number}","Service":"web","Tags":["{tag}"]}}"#),
    )
}

fn large_service(per_node: usize, tag: &str) -> (State, Query) {
    let mut state = State::default();
    (0..2_000).for_each(|number| {
        apply(
            &mut state,
            tagged(number, per_node, if number % 2 == 0 { tag } else { "old" }),
        )
    });
    let choice = RowFilter {
        tags: vec!["primary".to_owned()],
        ..RowFilter::default()
    };
    (
        state,
        Query::HealthService {
            service: "web".into(),
            choice,
        },
    )
}

#[test]
fn an_update_visits_the_rows_near_a_change_until_that_is_forgotten() {
    for (per_node, rights) in [
        (2_000, Rights::UNRESTRICTED),
        (
            1,
            rights("service:web:read node_prefix::read node_prefix:n1:deny"),
        ),
    ] {
        let (mut state, query) = large_service(per_node, "primary");
        let [mut awake, mut late] = [(); 2].map(|()| ListFollower::default());
        assert_eq!(
            [&mut awake, &mut late].map(|follower| follower.follow(&query, &state, &rights)),
            [4_000; 2]
        );
        for changed in 1..=130 {
            let before = state.clone();
            apply(&mut state, tagged(7, per_node, &changed.to_string()));
            // Also back: another thread may come with an older view.
            for state in [&state, &before, &state] {
                assert!((2..=128).contains(&awake.follow(&query, state, &rights)));
            }
        }
        assert_eq!(
            late.follow(&query, &state, &rights),
            4_000,
            "a service of 2,000 remembers 124 changes at most"
        );
    }
}

#[test]
fn a_filter_over_the_catalog_visits_the_changed_node_until_that_is_forgotten() {
    let (mut state, _) = large_service(20, "primary");
    let query = Query::CatalogServices {
        choice: RowFilter {
            filter: "new in ServiceTags".to_owned(),
            ..RowFilter::default()
        },
    };
    let follow = |follower: &mut ListFollower, state: &State| {
        follower.follow(&query, state, &Rights::UNRESTRICTED)
    };
    let [mut awake, mut late] = [(); 2].map(|()| ListFollower::default());
    assert_eq!(
        [follow(&mut awake, &state), follow(&mut late, &state)],
        [2_100; 2]
    );
    for changed in 0..200 {
        apply(
            &mut state,
            tagged(changed / 2 * 7, 20, ["new", "gone"][changed % 2]),
        );
        assert_eq!(follow(&mut awake, &state), 21);
    }
    assert_eq!(follow(&mut late, &state), 2_100);
    // One command that changes more nodes than are remembered.
    let set = |number: usize| {
        let node = if number == 0 { 0 } else { 1 + number % 99 };
        format!(
            r#"{{"Service":{{"Verb":"set","Node":"n{node}","Service":{{"Service":"s{number}","Tags":["new"]}}}}}}"#
        )
    };
    let ops = format!("[{}]", (0..200).map(set).collect::<Vec<_>>().join(","));
    let txn::Txn::Changes(ops) = txn::parse(
        ops.as_bytes(),
        txn::TxnLimits {
            ops: 200,
            value: 64,
        },
    )
    .unwrap() else {
        panic!("it writes")
    };
    state.apply(
        state.last_change() + 1,
        &Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::default(),
            command: Command::Txn(ops),
        },
    );
    assert_eq!(follow(&mut awake, &state), 2_300);
}

#[test]
fn hidden_nodes_take_little_memory_and_are_told_of_until_the_last_is_gone() {
    let mut state = State::default();
    (0..500).for_each(|number| apply(&mut state, tagged(number, 1, "t")));
    let (query, rights) = (
        Query::CatalogNodes {
            choice: RowFilter::default(),
        },
        rights("node_prefix:n1:read node_prefix:n2:read"),
    );
    let (mut follower, mut scans) = (ListFollower::default(), 0);
    follower.follow(&query, &state, &rights);
    let mut with_one_node = ListFollower::default();
    with_one_node.follow(&query, &state, &self::rights("node:n1:read"));
    assert!(with_one_node.by_node.bytes() < 8_000);
    let hidden: Vec<_> = state
        .nodes()
        .names()
        .filter(|name| !name.starts_with("n1") && !name.starts_with("n2"))
        .cloned()
        .collect();
    for name in hidden {
        let node = muster_model::NodeName::parse(&name).unwrap();
        apply(
            &mut state,
            Command::Catalog(muster_state::CatalogCommand::DeregisterNode {
                node,
                only_id: None,
            }),
        );
        scans += usize::from(follower.follow(&query, &state, &rights) > 1);
    }
    assert_eq!(
        (scans, read(&query, &state, &rights).filtered),
        (4, false),
        "one scan for 64 of the 278"
    );
}

#[test]
fn a_list_from_before_a_restore_is_not_updated() {
    // Both have the same indexes, and other rows.
    let ((mut state, query), (other, _)) =
        (large_service(20, "primary"), large_service(20, "other"));
    let mut follower = ListFollower::default();
    follower.follow(&query, &state, &Rights::UNRESTRICTED);
    let archive: Vec<u8> = other.archived().flatten().collect();
    let begin = RestoreCommand::Begin {
        restore: 1,
        bytes: archive.len() as u64,
    };
    let steps = [
        begin,
        RestoreCommand::Piece {
            restore: 1,
            offset: 0,
            bytes: archive.into(),
        },
        RestoreCommand::Commit { restore: 1 },
    ];
    for (step, log) in steps.into_iter().zip(3_000..) {
        state
            .apply(
                log,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::default(),
                    command: Command::Restore(step),
                },
            )
            .0
            .settled()
            .unwrap();
    }
    let mut second = ListFollower {
        list: follower.list.clone(),
        ..ListFollower::default()
    };
    assert_eq!(
        follower.follow(&query, &state, &Rights::UNRESTRICTED),
        4_000
    );
    state.apply(
        4_000,
        &Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::default(),
            command: tagged(7, 20, "primary"),
        },
    );
    assert_eq!(second.follow(&query, &state, &Rights::UNRESTRICTED), 4_000);
}

#[test]
fn a_token_begins_only_its_own_web_logins() {
    use muster_state::web_logins::WebLoginCommand;

    let grant = Grant::empty(AclId::from_u128(7));
    let rights = Rights::of(grant.into(), DefaultPolicy::Allow);
    let may_begin = |owner| {
        let begin = WebLoginCommand::Begin {
            id: [0; 32],
            owner: AclId::from_u128(owner),
            sealed: "sealed".into(),
            life: Duration::MAX,
        };
        let command = Command::WebLogin(Box::new(begin));
        authorize_write(&command, &State::default(), &rights).is_ok()
    };

    assert!(may_begin(7) && !may_begin(8));
}
