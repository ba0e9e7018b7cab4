use super::command::MAX_EXPIRED;
use super::{
    AclCommand, AclLink, AclLinks, AclWrite, AuthCommand, AuthMethodSpec, BindType,
    BindingRuleSpec, PolicySpec, RoleSpec, TokenIds, TokenSpec, VerifiedLogin,
};
use crate::{Command, Stamped, State, snapshot};
use muster_acl::{Denial, GLOBAL_MANAGEMENT, Grant};
use muster_model::{AclId, Datacenter, FormatLevel, Secret, Timestamp};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

fn id(number: u128) -> AclId {
    AclId::from_u128(1_000 + number)
}

fn ids(number: u128) -> TokenIds {
    TokenIds {
        accessor: id(number),
        secret: Secret::new(&format!("secret-{number}")),
    }
}

fn apply_at(state: &mut State, second: u64, command: AclCommand) -> Result<bool, String> {
    let stamped = Stamped {
        optional: Default::default(),
        checksum: None,
        at: Timestamp::from_unix_nanos(second * 1_000_000_000),
        command: Command::Acl(command),
    };
    state.apply(state.last_change() + 1, &stamped).0.settled()
}

fn apply(state: &mut State, command: AclCommand) -> Result<bool, String> {
    apply_at(state, 0, command)
}

fn token(number: u128, links: AclLinks, ttl: Option<Duration>) -> AclCommand {
    AclCommand::CreateToken {
        ids: ids(number),
        spec: TokenSpec {
            links,
            ..TokenSpec::default()
        },
        ttl,
    }
}

fn policy(write: AclWrite, name: &str, datacenters: &[&str]) -> AclCommand {
    let datacenters = datacenters.iter().map(|name| (*name).to_owned()).collect();
    AclCommand::SetPolicy(
        write,
        PolicySpec {
            name: name.to_owned(),
            datacenters,
            ..PolicySpec::default()
        },
    )
}

fn named(name: &str) -> Vec<AclLink> {
    vec![AclLink {
        id: None,
        name: name.to_owned(),
    }]
}

fn resolve(state: &State, number: u128) -> Result<Grant, Denial> {
    state
        .acl()
        .resolve(&ids(number).secret, &Datacenter::parse("dc1").unwrap())
}

#[test]
fn a_bootstrap_works_once_and_once_more_for_each_reset() {
    let mut state = State::default();
    let mut bootstrap = |number, reset| {
        apply(
            &mut state,
            AclCommand::Bootstrap {
                ids: ids(number),
                reset,
            },
        )
    };
    bootstrap(1, None).unwrap();
    assert_eq!(
        bootstrap(2, None).unwrap_err(),
        "Permission denied: ACL bootstrap no longer allowed (reset index: 1)"
    );
    bootstrap(3, Some(1)).unwrap();
    assert_eq!(
        bootstrap(4, Some(1)).unwrap_err(),
        "Invalid bootstrap reset index (specified 1, reset index: 2)"
    );
    assert_eq!(
        [1, 2, 3, 4].map(|number| resolve(&state, number).is_ok()),
        [true, false, true, false]
    );
}

#[test]
fn a_link_follows_its_policy_and_never_passes_to_another_of_that_name() {
    let mut state = State::default();
    apply(&mut state, policy(AclWrite::Create(id(1)), "p", &[])).unwrap();
    let role = RoleSpec {
        name: "r".to_owned(),
        links: AclLinks {
            policies: named("P"),
            ..AclLinks::default()
        },
        ..RoleSpec::default()
    };
    apply(
        &mut state,
        AclCommand::SetRole(AclWrite::Create(id(2)), role),
    )
    .unwrap();
    apply(
        &mut state,
        token(
            3,
            AclLinks {
                roles: named("r"),
                ..AclLinks::default()
            },
            None,
        ),
    )
    .unwrap();
    for (change, policies, changed) in [
        (policy(AclWrite::Create(id(4)), "other", &[]), vec!["p"], 0),
        (policy(AclWrite::Update(id(1)), "p", &["dc2"]), vec![], 5),
        (
            policy(AclWrite::Update(id(1)), "renamed", &["dc2", "dc1"]),
            vec!["renamed"],
            6,
        ),
        (AclCommand::DeletePolicy(id(1)), vec![], 7),
        (policy(AclWrite::Create(id(5)), "p", &[]), vec![], 7),
    ] {
        apply(&mut state, change).unwrap();
        let grant = resolve(&state, 3).unwrap();
        assert_eq!(
            grant
                .policies
                .iter()
                .map(|policy| policy.name.as_str())
                .collect::<Vec<_>>(),
            policies
        );
        assert_eq!(grant.changed, changed);
    }
}

#[test]
fn a_refused_change_changes_nothing() {
    let mut state = State::default();
    apply(&mut state, token(1, AclLinks::default(), None)).unwrap();
    let update = |secret, spec| AclCommand::UpdateToken {
        accessor: id(1),
        secret,
        spec,
    };
    let with_secret = |secret| AclCommand::CreateToken {
        ids: TokenIds { secret, ..ids(2) },
        spec: TokenSpec::default(),
        ttl: None,
    };
    let before = state.clone();
    for (change, expected) in [
        (with_secret(ids(1).secret), "SecretID is already in use"),
        (
            with_secret(Secret::new(&id(1).to_string())),
            "SecretID is already in use",
        ),
        (
            token(2, AclLinks::default(), Some(MINUTE / 6)),
            "cannot be less than 1m0s in the future (was 10s)",
        ),
        (
            token(2, AclLinks::default(), Some(MINUTE * 60 * 48)),
            "cannot be more than 24h0m0s in the future (was 48h0m0s)",
        ),
        (
            token(
                2,
                AclLinks {
                    roles: named("nope"),
                    ..AclLinks::default()
                },
                None,
            ),
            "No such ACL role with name \"nope\"",
        ),
        (
            update(Some(ids(2).secret), TokenSpec::default()),
            "Changing a tokens SecretID",
        ),
        (
            update(
                None,
                TokenSpec {
                    local: true,
                    ..TokenSpec::default()
                },
            ),
            "cannot toggle local mode",
        ),
        (
            update(
                None,
                TokenSpec {
                    expires: Some(Timestamp::default()),
                    ..TokenSpec::default()
                },
            ),
            "Cannot change expiration time",
        ),
        (
            policy(
                AclWrite::Update(GLOBAL_MANAGEMENT),
                "global-management",
                &[],
            ),
            "Changing the Rules for the builtin",
        ),
        (
            policy(AclWrite::Update(id(9)), "p", &[]),
            "cannot find policy",
        ),
    ] {
        let refusal = apply(&mut state, change).unwrap_err();
        assert!(refusal.contains(expected) && state == before, "{refusal}");
    }
}

#[test]
fn expired_tokens_are_deleted_and_the_last_ones_remembered() {
    let (mut state, last) = (State::default(), MAX_EXPIRED as u128);
    for number in 0..=last {
        apply(&mut state, token(number, AclLinks::default(), Some(MINUTE))).unwrap();
    }
    apply_at(&mut state, 59, AclCommand::DeleteExpired).unwrap();
    assert!(resolve(&state, 0).is_ok());
    for _ in 0..2 {
        apply_at(&mut state, 60, AclCommand::DeleteExpired).unwrap();
    }
    let state = State::decode(&state.encode()).unwrap();
    assert_eq!(resolve(&state, 0), Err(Denial::NotFound));
    assert_eq!(
        resolve(&state, last),
        Err(Denial::Expired {
            accessor: id(last),
            at: Timestamp::from_unix_nanos(60_000_000_000)
        })
    );
    assert_eq!(state.acl().next_expiry(), None);
}

#[test]
fn an_archive_needs_the_new_format_only_if_it_has_acls() {
    let needs = |state: &State| {
        state
            .archived()
            .map(|section| snapshot::needs(&section))
            .max()
    };
    let mut state = State::default();
    assert_eq!(needs(&state), Some(FormatLevel::FIRST));
    apply(&mut state, AclCommand::Initialize(Some(ids(1)))).unwrap();
    assert_eq!(needs(&state), Some(FormatLevel::ACL));
    assert!(!format!("{state:?}").contains("secret-1"));
}

fn newest_state() -> State {
    let mut state = State::default();
    state.apply(
        1,
        &Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::default(),
            command: Command::RaiseFormat(FormatLevel::NEWEST),
        },
    );
    state
}

#[test]
fn later_limits_apply_only_once_every_server_has_them() {
    let create = |name| policy(AclWrite::Create(id(1)), name, &[]);
    for command in [
        create("team/web"),
        token(1, AclLinks::default(), Some(Duration::MAX)),
    ] {
        assert!(apply(&mut State::default(), command.clone()).is_err());
        apply(&mut newest_state(), command).unwrap();
    }
    for name in ["a/b/c", "/a", "Builtin/mine"] {
        assert!(
            apply(&mut newest_state(), create(name))
                .unwrap_err()
                .contains(name)
        );
    }
}

#[test]
fn a_login_needs_current_rules_and_its_token_ends_by_time_or_with_its_method() {
    let (mut state, text, name) = (newest_state(), String::new, || "m".to_owned());
    let auth = |state: &mut State, second, command| {
        let reply = apply_at(state, second, AclCommand::Auth(command));
        state.acl().check_invariants();
        assert_eq!(State::decode(&state.encode()).unwrap().acl(), state.acl());
        reply
    };
    let issue = |number, verified_at, policy| {
        let links = AclLinks {
            policies: named(policy),
            ..AclLinks::default()
        };
        AuthCommand::IssueToken(VerifiedLogin {
            ids: ids(number),
            method: name(),
            verified_at,
            description: text(),
            links,
        })
    };
    let method = AuthMethodSpec {
        name: "M".to_owned(),
        kind: text(),
        display_name: text(),
        description: text(),
        max_token_ttl: Some(MINUTE),
        token_locality: text(),
        config: Secret::new(""),
    };
    let rule = BindingRuleSpec {
        method: name(),
        description: text(),
        selector: text(),
        bind_type: BindType::Role,
        bind_name: text(),
        bind_variable: None,
    };
    auth(&mut state, 0, AuthCommand::SetMethod(method)).unwrap();
    auth(
        &mut state,
        0,
        AuthCommand::SetRule(AclWrite::Create(id(1)), rule),
    )
    .unwrap();
    let current = state.acl().auth().index();
    assert_eq!(
        auth(&mut state, 0, issue(1, current - 1, "global-management")),
        Ok(false)
    );
    assert!(
        auth(&mut state, 0, issue(1, current, "gone"))
            .unwrap_err()
            .contains("does not exist")
    );
    for (number, second) in [(1, 0), (2, 30)] {
        assert_eq!(
            auth(
                &mut state,
                second,
                issue(number, current, "global-management")
            ),
            Ok(true)
        );
    }
    assert!(
        apply(
            &mut state,
            AclCommand::CloneToken {
                original: id(1),
                ids: ids(3),
                description: text()
            }
        )
        .is_err()
    );
    assert_eq!(
        state.archived().map(|section| section[4]).max(),
        Some(FormatLevel::IDENTITY.version())
    );
    apply_at(&mut state, 60, AclCommand::DeleteExpired).unwrap();
    assert!(matches!(
        (resolve(&state, 1), resolve(&state, 2)),
        (Err(Denial::Expired { .. }), Ok(_))
    ));
    auth(&mut state, 60, AuthCommand::DeleteMethod(name())).unwrap();
    assert_eq!(
        (resolve(&state, 2), state.acl().auth().rules().count()),
        (Err(Denial::NotFound), 0)
    );
}
