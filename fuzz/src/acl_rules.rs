//! Fuzzes ACL rules. Accepted rules compile and decide as their explanation says; an error names a line.

use muster_acl::{
    Grant, GrantedPolicy, PolicyTemplate, Resource, Rights, UnknownWords, parse_rules,
};
use muster_config::DefaultPolicy;
use std::sync::Arc;

/// Parses `input` as rules.
pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let lenient = parse_rules(&text, UnknownWords::Ignored);
    let rules = match parse_rules(&text, UnknownWords::Refused) {
        Ok(rules) => rules,
        Err(error) => return assert!(error.to_string().contains("line"), "{error}"),
    };
    assert_eq!(
        lenient.as_ref(),
        Ok(&rules),
        "a stored policy is compiled as it was checked"
    );
    let policies = vec![GrantedPolicy {
        name: String::new(),
        role: None,
        rules: text.into(),
    }];
    let grant = Arc::new(Grant {
        policies,
        ..Grant::empty(Default::default())
    });
    let rights = Rights::of(grant.clone(), DefaultPolicy::Deny);
    for rule in rules
        .iter()
        .filter(|rule| rule.resource != Resource::Intention)
        .take(8)
    {
        let deciding = grant
            .matches(rule.resource, &rule.name)
            .expect("it was read before")[0]
            .rule
            .disposition;
        for asked in [rule.resource.read(), rule.resource.write()] {
            assert_eq!(
                rights.allows(asked, &rule.name),
                deciding.allows(asked.access),
                "{asked} under {rule}"
            );
        }
    }
}

/// Policies as people write them.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("template", PolicyTemplate::ApiGateway.rules("web").into_bytes()),
        ("one-line", br#"key_prefix "a" { policy = "list" } key "ab" { policy = "deny" }, operator = "read" # why"#.to_vec()),
        ("json", br#"{"service_prefix": [{"": {"policy": "write", "intentions": "deny"}}], "acl": "read"}"#.to_vec()),
    ]
}
