//! Which names a token may read, in a form that can be compared. Tokens with equal scopes see the same rows.

use super::rules::RuleScope;
use std::sync::Arc;

/// The readable names of one resource.
///
/// Equal scopes mean equal permissions. The reverse does not hold: two sets of rules can allow the same names in ways
/// that are too different to be recognized.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadScope(Option<Arc<Exceptions>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Exceptions {
    /// Whether a name is readable that no rule matches.
    is_readable_by_default: bool,
    rules: Vec<ReadRule>,
}

/// A rule, reduced to whether it allows reading.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReadRule {
    pub(super) scope: RuleScope,
    pub(super) name: Box<[u8]>,
    pub(super) is_readable: bool,
}

/// The writable names of one resource, among some that matter. Equal scopes mean equal permissions on those.
///
/// It has the names that the rules allow, and those that the lowercased rules allow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteScope([ReadScope; 2]);

impl WriteScope {
    /// Every name.
    pub const ALL: WriteScope = WriteScope([ReadScope::ALL, ReadScope::ALL]);

    pub(super) fn new(scopes: [ReadScope; 2]) -> WriteScope {
        let is_all = |rule: &ReadRule| {
            rule.scope == RuleScope::Prefix && rule.name.is_empty() && rule.is_readable
        };
        WriteScope(scopes.map(|scope| match &scope.0 {
            Some(only) if matches!(&only.rules[..], [rule] if is_all(rule)) => ReadScope::ALL,
            Some(_) | None => scope,
        }))
    }

    /// No name.
    pub fn none() -> WriteScope {
        let none = ReadScope::new(false, Vec::new());
        WriteScope([none.clone(), none])
    }
}

impl ReadScope {
    /// Every name.
    pub const ALL: ReadScope = ReadScope(None);

    pub(super) fn new(is_readable_by_default: bool, rules: Vec<ReadRule>) -> ReadScope {
        if is_readable_by_default && rules.is_empty() {
            return ReadScope::ALL;
        }

        ReadScope(Some(Arc::new(Exceptions {
            is_readable_by_default,
            rules,
        })))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Authorizer, Resource, UnknownWords, parse_rules};
    use muster_config::DefaultPolicy;
    use proptest::collection::vec;
    use proptest::prelude::{Strategy, any, proptest};
    use proptest::sample::select;

    const NAMES: [&str; 8] = ["", "w", "W", "we", "web", "Web", "webs", "db"];

    fn compiled(text: &str, default: DefaultPolicy) -> Authorizer {
        Authorizer::new(&parse_rules(text, UnknownWords::Ignored).unwrap(), default)
    }

    fn authorizers() -> impl Strategy<Value = Authorizer> {
        let kinds = select(vec!["service", "service_prefix"]);
        let policies = select(vec!["read", "write", "deny"]);
        let rule = (kinds, select(NAMES.to_vec()), policies).prop_map(|(kind, name, policy)| {
            format!("{kind} {name:?} {{ policy = {policy:?} }}\n")
        });

        (vec(rule, 0..4), any::<bool>()).prop_map(|(rules, allows)| {
            let default = [DefaultPolicy::Deny, DefaultPolicy::Allow][usize::from(allows)];
            compiled(&rules.concat(), default)
        })
    }

    #[test]
    fn rules_about_other_services_and_about_writing_make_no_difference() {
        let reader = r#"node_prefix "prod-" { policy = "read" } service "web" { policy = "read" }"#;
        let writer = r#"node_prefix "prod-" { policy = "read" } node "prod-7" { policy = "write" }
            service "web" { policy = "write" } service "db" { policy = "read" }"#;
        let [reader, writer] = [reader, writer].map(|text| compiled(text, DefaultPolicy::Deny));

        assert_eq!(reader.scope(Resource::Node), writer.scope(Resource::Node));
        assert_eq!(
            reader.scope_of_service("web"),
            writer.scope_of_service("web")
        );
        assert_ne!(reader.scope_of_service("db"), writer.scope_of_service("db"));
    }

    proptest! {
        #[test]
        fn equal_write_scopes_allow_the_same_names_that_matter(all in vec(authorizers(), 40)) {
            let scope = |it: &Authorizer| it.write_scope(Resource::Service, |name| name == "web");
            for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
                let agree = |name: &str| {
                    let [one, other] = [one, other].map(|it| it.allows(Resource::Service.write(), name.as_bytes()));
                    one == other
                };
                assert!(scope(one) != scope(other) || ["web", "Web", "wEB"].into_iter().all(agree), "{one:?} {other:?}");
            }
        }

        #[test]
        fn equal_scopes_allow_the_same_names(all in vec(authorizers(), 40)) {
            for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
                let agree = |name: &str| {
                    let [one, other] = [one, other].map(|it| it.allows(Resource::Service.read(), name.as_bytes()));
                    one == other
                };

                if one.scope(Resource::Service) == other.scope(Resource::Service) {
                    assert!(NAMES.into_iter().all(agree), "{one:?} {other:?}");
                }
                if one.scope_of_service("WEB") == other.scope_of_service("WEB") {
                    assert!(["web", "Web", "wEB"].into_iter().all(agree), "{one:?} {other:?}");
                }
            }
        }
    }
}
