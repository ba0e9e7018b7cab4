use super::{
    Access, Authorizer, Disposition, Grant, GrantedPolicy, Permission, PolicyTemplate, Resource,
    Rights, Rule, RuleScope, UnknownWords, parse_rules,
};
use muster_config::DefaultPolicy;
use muster_model::{AclId, Timestamp};
use proptest::prelude::{Strategy, proptest};
use proptest::{collection::vec, sample::select};
use std::sync::Arc;

fn grant(policies: &[String]) -> Arc<Grant> {
    let policies = policies
        .iter()
        .map(|rules| GrantedPolicy {
            name: "p".to_owned(),
            role: None,
            rules: rules.as_str().into(),
        })
        .collect();
    Arc::new(Grant {
        policies,
        ..Grant::empty(AclId::from_u128(0xa1 << 120))
    })
}

fn rights(rules: &str, default: DefaultPolicy) -> Rights {
    Rights::of(grant(&[rules.to_owned()]), default)
}

/// Reference implementation: a literal transcription of the documented precedence.
fn naive(rules: &[Rule], default: DefaultPolicy, asked: Permission, name: &str) -> bool {
    let places = [(RuleScope::Exact, name)].into_iter().chain(
        (0..=name.len())
            .rev()
            .map(|end| (RuleScope::Prefix, &name[..end])),
    );
    for (scope, name) in places {
        let here = rules.iter().filter(|rule| {
            rule.resource == asked.resource && rule.scope == scope && rule.name == name
        });
        let message: Vec<&str> = here.map(|rule| rule.disposition.as_str()).collect();
        for (word, gives) in [
            ("deny", ""),
            ("write", "read list write"),
            ("list", "read list"),
            ("read", "read"),
        ] {
            if message.contains(&word) {
                return gives.contains(asked.access.as_str());
            }
        }
    }
    default == DefaultPolicy::Allow && asked.resource != Resource::Acl
}

fn a_permission() -> impl Strategy<Value = Permission> {
    let words = vec![
        "key:read",
        "key:list",
        "key:write",
        "service:read",
        "service:write",
        "acl:read",
        "acl:write",
        "operator:write",
    ];
    select(words).prop_map(|word| {
        word.split_once(':')
            .map(|(resource, access)| Permission::parse(resource, access).unwrap())
            .unwrap()
    })
}

fn a_rule() -> impl Strategy<Value = Rule> {
    (
        a_permission(),
        select(vec![RuleScope::Exact, RuleScope::Prefix]),
        "[ab]{0,3}",
        0..4,
    )
        .prop_map(|(gives, scope, name, denies)| {
            let (scope, name) = if gives.resource.has_names() {
                (scope, name)
            } else {
                (RuleScope::Prefix, String::new())
            };
            Rule {
                resource: gives.resource,
                scope,
                name,
                disposition: if denies == 0 {
                    Disposition::Deny
                } else {
                    Disposition::Allow(gives.access)
                },
            }
        })
}

fn a_default() -> impl Strategy<Value = DefaultPolicy> {
    select(vec![DefaultPolicy::Allow, DefaultPolicy::Deny])
}

proptest! {
    #[test]
    fn verdicts_and_explanations_agree_with_a_naive_reference(
        rules in vec(a_rule(), 0..40),
        default in a_default(),
        queries in vec((a_permission(), "[abc]{0,4}"), 20),
    ) {
        let grant = grant(&rules.iter().map(Rule::to_string).collect::<Vec<_>>());
        let rights = Rights::of(grant.clone(), default);
        for (asked, name) in queries {
            let expected = naive(&rules, default, asked, &name);
            assert_eq!(rights.allows(asked, &name), expected, "{asked} on {name:?}");
            let deciding: Vec<Rule> = grant.matches(asked.resource, &name).unwrap().into_iter().take(1).map(|one| one.rule).collect();
            assert_eq!(naive(&deciding, default, asked, &name), expected, "{deciding:?} explains {asked} on {name:?}");
            assert!(!rights.reads_all(asked.resource) || naive(&rules, default, asked.resource.read(), &name));
        }
    }

    #[test]
    fn a_tree_may_be_deleted_if_each_key_in_it_may(rules in vec(a_rule(), 0..12), default in a_default(), prefix in "[ab]{0,2}") {
        // No rule contains `c`, so that key represents every key that no longer rule matches.
        let names = rules.iter().map(|rule| &rule.name).chain([&prefix]).filter(|name| name.starts_with(&prefix));
        let each = names.flat_map(|name| [name.clone(), format!("{name}c")]).all(|key| naive(&rules, default, Resource::Key.write(), &key));
        assert_eq!(Authorizer::new(&rules, default).unwritable_below(prefix.as_bytes()).is_none(), each);
    }
}

#[test]
fn every_way_to_write_a_rule_means_the_same() {
    let rule = Rule {
        resource: Resource::Key,
        scope: RuleScope::Prefix,
        name: "${x}".to_owned(),
        disposition: Disposition::Allow(Access::List),
    };
    for text in [
        "# why\r\nkey_prefix \"${x}\" {\r\n  policy = \"list\"\r\n}\r\n",
        "# why\rkey_prefix \"${x}\" {\r  policy = \"list\"\r}\r",
        r#""key_prefix" "${x}" { "policy" = "list", }"#,
        r#"key_prefix = { "${x}" = { Policy = "LIST" } } operator = """#,
        r#"{"key_prefix": {"${x}": {"policy": "list"}}}"#,
        "\u{feff}{\"key_prefix\": [{\"${x}\": [{\"policy\": \"list\"}]}], \"node\": null}",
    ] {
        assert_eq!(
            parse_rules(text, UnknownWords::Refused),
            Ok(vec![rule.clone()]),
            "{text}"
        );
    }
}

#[test]
fn an_error_names_line_column_and_the_nearest_word() {
    for (text, expected) in [
        (
            "# keyz_prefix\n keyz_prefix \"a\" { policy = \"deny\" }",
            "line 2, column 2: unknown resource \"keyz_prefix\"; did you mean key_prefix?",
        ),
        (
            "key \"a\" { policy = \"read\" }\nkey \"b\" { policy = \"wirte\" }",
            "line 2, column 20: Invalid key policy: \"wirte\"; did you mean write?",
        ),
        (
            "{\"key\": {\"a:b\":\n{\"polcy\": \"read\"}}}",
            "line 2, column 2: unknown attribute \"polcy\"; did you mean policy?",
        ),
        (
            "acl = \"list\"",
            "line 1, column 7: Invalid acl policy: \"list\"; expected one of read, write, deny",
        ),
        (
            "node { policy = \"read\" }",
            "line 1, column 8: a rule has the form node \"NAME\"",
        ),
        (
            "node \"a\" {}",
            "line 1, column 6: Invalid node policy: none is given",
        ),
        (
            "key \"a\" {",
            "line 1, column 10: expected a key or }, found the end",
        ),
    ] {
        let error = parse_rules(text, UnknownWords::Refused)
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(
        parse_rules("keyz \"a\" { policy = \"read\" }", UnknownWords::Ignored),
        Ok(Vec::new())
    );
}

#[test]
fn mesh_and_intentions_follow_other_rules_unless_they_have_their_own() {
    let rules = r#"operator = "write" peering = "read" service "a" { policy = "write" } service "b" { policy = "read" intentions = "write" }"#;
    let rights = rights(rules, DefaultPolicy::Deny);
    assert!(
        rights.allows(Resource::Mesh.write(), "") && !rights.allows(Resource::Peering.write(), "")
    );
    assert!(
        rights.allows(Resource::Intention.read(), "a")
            && !rights.allows(Resource::Intention.write(), "a")
    );
    assert!(rights.allows(Resource::Intention.write(), "b"));
}

#[test]
fn a_denial_names_accessor_permission_and_resource() {
    let denial = rights("", DefaultPolicy::Deny)
        .require(Resource::Key.write(), "app/x")
        .unwrap_err();
    let accessor = "a1000000-0000-0000-0000-000000000000";
    assert_eq!(
        denial.to_string(),
        format!(
            "Permission denied: token with AccessorID '{accessor}' lacks permission 'key:write' on \"app/x\""
        )
    );
}

#[test]
fn a_token_ends_at_its_time_and_says_when() {
    let at = |nanos| move || Timestamp::from_unix_nanos(nanos);
    let rights = Rights::of(
        Arc::new(Grant {
            expires: Some(at(60_000_000_000)()),
            ..Grant::empty(AclId::default())
        }),
        DefaultPolicy::Allow,
    );
    assert!(rights.clone().unexpired(at(59_999_999_999)).is_ok());
    let text = rights
        .unexpired(at(60_000_000_000))
        .unwrap_err()
        .to_string();
    assert!(
        text.starts_with("ACL not found") && text.ends_with("expired at 1970-01-01T00:01:00Z"),
        "{text}"
    );
}

#[test]
fn a_policy_that_cannot_be_read_allows_nothing() {
    assert!(!rights("key {", DefaultPolicy::Allow).allows(Resource::Key.read(), "a"));
}

#[test]
fn templates_make_sound_rules_and_take_only_names() {
    for template in PolicyTemplate::ALL {
        assert!(
            parse_rules(&template.rules("web"), UnknownWords::Refused)
                .unwrap()
                .len()
                >= 2
        );
        assert_eq!(template.check_name("web").is_ok(), template.takes_name());
        assert!(template.check_name("a\" {} b").is_err());
    }
}

#[test]
fn letter_case_gets_past_no_rule_where_lookups_ignore_it() {
    let text = r#"service_prefix "" { policy = "write" } service "db" { policy = "deny" } service_prefix "Pay" { policy = "read" }
        query_prefix "" { policy = "write" } query_prefix "οσ" { policy = "deny" } key_prefix "" { policy = "write" } key "db" { policy = "deny" }"#;
    let policies = vec![super::GrantedPolicy {
        name: "p".to_owned(),
        role: None,
        rules: text.into(),
    }];
    let grant = super::Grant {
        policies,
        ..super::Grant::empty(muster_model::AclId::from_u128(9))
    };
    let rights = super::Rights::of(grant.clone().into(), DefaultPolicy::Deny);
    let writes = |resource: Resource, name| rights.allows(resource.write(), name);
    assert_eq!(
        ["db", "DB", "pay", "PAYroll", "Web"].map(|name| writes(Resource::Service, name)),
        [false, false, false, false, true]
    );
    assert!(
        rights.allows(Resource::Service.read(), "pay")
            && !rights.allows(Resource::Service.read(), "Db")
    );
    assert!(
        !writes(Resource::Query, "ΟΣ")
            && !writes(Resource::Query, "ΟΣΑ")
            && writes(Resource::Key, "DB")
    );
    assert_eq!(
        grant.matches(Resource::Service, "DB").unwrap()[0].rule.name,
        "db",
        "`acl why` names the rule"
    );
}
