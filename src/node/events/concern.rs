//! Event filters: unanchored regular expressions over node, service and tag names.

use crate::local::LocalView;
use muster_gossip::{Scope, Tags};
use muster_model::{MemberTags, TagSelector, go_regex};
use regex::Regex;

/// Size limit of a compiled expression, in bytes: any member can send one.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// A compiled [`Scope`].
#[derive(Debug)]
pub struct Concern {
    node: Option<Regex>,
    service: Option<Regex>,
    tag: Option<Regex>,
    member_tags: TagSelector,
}

/// Why a scope is invalid. The messages follow Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScopeError {
    /// A tag filter without a service filter.
    #[error("Cannot provide tag filter without service filter")]
    TagAlone,
    /// An invalid member tag filter.
    #[error("Invalid member-tag: {0}")]
    MemberTag(String),
    /// An invalid regular expression.
    #[error("Invalid {which} filter: error parsing regexp: {why}")]
    Expression {
        /// `node`, `service` or `tag`.
        which: &'static str,
        /// The parser's error message.
        why: String,
    },
}

impl Concern {
    /// Compiles a scope.
    ///
    /// # Errors
    /// If a filter is invalid.
    pub fn of(scope: &Scope) -> Result<Concern, ScopeError> {
        if !scope.tag.is_empty() && scope.service.is_empty() {
            return Err(ScopeError::TagAlone);
        }
        let (node, member_tags) = scope.node_and_member_tags();
        Ok(Concern {
            member_tags: TagSelector::parse(member_tags).map_err(ScopeError::MemberTag)?,
            node: expression("node", node)?,
            service: expression("service", &scope.service)?,
            tag: expression("tag", &scope.tag)?,
        })
    }

    /// The filter on node names, if there is one.
    pub fn node_filter(&self) -> Option<&Regex> {
        self.node.as_ref()
    }

    /// Whether an agent with this name, tags and services matches.
    pub fn takes(&self, node: &str, tags: &Tags, view: &LocalView) -> bool {
        let tagged = |tags: &[String]| {
            self.tag
                .as_ref()
                .is_none_or(|tag| tags.iter().any(|one| tag.is_match(one)))
        };
        let served = |service: &Regex| {
            let found = view.services.values().map(|service| &service.spec);
            found
                .into_iter()
                .any(|spec| service.is_match(&spec.name) && tagged(&spec.tags))
        };
        self.node
            .as_ref()
            .is_none_or(|expression| expression.is_match(node))
            && self.service.as_ref().is_none_or(served)
            && self.member_tags.matches(&MemberTags::among(tags.as_map()))
    }
}

fn expression(which: &'static str, text: &str) -> Result<Option<Regex>, ScopeError> {
    if text.is_empty() {
        return Ok(None);
    }
    let expression = go_regex::compile(text, MAX_REGEX_BYTES).map_err(|error| {
        let why = error.to_string();
        ScopeError::Expression { which, why }
    })?;
    Ok(Some(expression))
}

#[cfg(test)]
mod tests {
    use super::{Concern, ScopeError};
    use crate::local::{LocalService, LocalView, RegistrationOrigin};
    use muster_gossip::{Scope, Tags};
    use muster_model::ServiceSpec;
    use std::sync::Arc;

    fn scope(node: &str, service: &str, tag: &str) -> Scope {
        Scope {
            node: node.to_owned(),
            service: service.to_owned(),
            tag: tag.to_owned(),
        }
    }

    fn view() -> LocalView {
        let mut view = LocalView::default();
        for (id, tags) in [("web", &["v1", "eu"][..]), ("db", &["primary"][..])] {
            let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
            let spec = ServiceSpec {
                tags,
                ..ServiceSpec::new(id, id)
            };
            view.services.insert(
                id.into(),
                Arc::new(LocalService {
                    spec,
                    granted_tags: 0,
                    origin: RegistrationOrigin::Api,
                    token: String::new(),
                }),
            );
        }
        view
    }

    fn takes(node: &str, service: &str, tag: &str) -> bool {
        Concern::of(&scope(node, service, tag))
            .unwrap()
            .takes("web-17", &Tags::default(), &view())
    }

    #[test]
    fn expressions_are_found_anywhere_in_a_name() {
        assert!(takes("", "", "") && takes("17", "", "") && takes("^web-[0-9]+$", "", ""));
        assert!(!takes("^eb", "", "") && !takes("db", "", ""));
    }

    #[test]
    fn a_tag_counts_on_the_service_that_was_meant() {
        assert!(takes("", "we", "") && takes("", "web", "^v") && takes("", "^db$", "prim"));
        assert!(!takes("", "web", "primary") && !takes("", "cache", "") && !takes("db", "web", ""));
    }

    #[test]
    fn member_tags_narrow_a_scope_and_older_agents_are_never_in_it() {
        let tags = Tags::parse([("tag.role".to_owned(), "web".to_owned())].into()).unwrap();
        for (node, filter, taken) in [
            ("", "role=web", true),
            ("17", "role=web", true),
            ("18", "role=web", false),
            ("|", "role=db", false),
        ] {
            let scope = scope(node, "", "").with_member_tags(&[filter]);
            assert_eq!(
                Concern::of(&scope).unwrap().takes("web-17", &tags, &view()),
                taken,
                "{scope:?}"
            );
            assert!(
                super::expression("node", &scope.node).is_err(),
                "this is how older agents read it"
            );
        }
    }

    #[test]
    fn what_is_no_scope_is_refused() {
        assert_eq!(
            Concern::of(&scope("", "", "v1")).unwrap_err(),
            ScopeError::TagAlone
        );
        for (bad, which) in [
            (scope("(", "", ""), "node"),
            (scope("", "(", ""), "service"),
            (scope("", "x", "["), "tag"),
        ] {
            let text = Concern::of(&bad).unwrap_err().to_string();
            assert!(
                text.starts_with(&format!("Invalid {which} filter: ")),
                "{text}"
            );
        }
        assert!(
            Concern::of(&scope("(a{1000}){1000}", "", "")).is_err(),
            "and nothing large is built"
        );
    }
}
