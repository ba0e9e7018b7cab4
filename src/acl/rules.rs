//! The rules of a policy, read from HCL 1 or JSON.

use super::permission::{Access, Resource};
use muster_config::{ConfigTree, nearest, parse_hcl_or_json, place_of_words};
use muster_model::quote;
use std::fmt;

/// Blocks that Consul's free edition stores and ignores: a retired resource, and those of its paid edition.
const WITHOUT_EFFECT: [&str; 6] = [
    "identity",
    "identity_prefix",
    "namespace",
    "namespace_prefix",
    "partition",
    "partition_prefix",
];

/// The effect of a rule. Among rules for the same names the precedence is deny, write, list, read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disposition {
    /// This access and all lesser ones.
    Allow(Access),
    /// No access.
    Deny,
}

impl Disposition {
    /// Whether it includes `access`.
    pub fn allows(self, access: Access) -> bool {
        matches!(self, Disposition::Allow(max) if access <= max)
    }

    /// The keyword used in rules.
    pub const fn as_str(self) -> &'static str {
        match self {
            Disposition::Allow(access) => access.as_str(),
            Disposition::Deny => "deny",
        }
    }
}

/// How a rule matches names. If both kinds match, the exact rule wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleScope {
    /// Every name with this prefix.
    Prefix,
    /// Only this name.
    Exact,
}

/// One rule. For a resource without names, it matches the empty prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The protected resource.
    pub resource: Resource,
    /// Whether `name` is a prefix.
    pub scope: RuleScope,
    /// The name or prefix.
    pub name: String,
    /// The access granted or denied.
    pub disposition: Disposition,
}

impl Rule {
    /// Whether the rule matches `name`.
    pub fn covers(&self, name: &str) -> bool {
        match self.scope {
            RuleScope::Prefix => name.starts_with(&self.name),
            RuleScope::Exact => name == self.name,
        }
    }
}

/// The rule as one line of HCL.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, disposition) = (quote(&self.name), self.disposition.as_str());
        let suffix = if self.scope == RuleScope::Prefix {
            "_prefix"
        } else {
            ""
        };
        match self.resource {
            Resource::Intention => write!(
                f,
                "service{suffix} {name} {{ intentions = \"{disposition}\" }}"
            ),
            named if named.has_names() => write!(
                f,
                "{}{suffix} {name} {{ policy = \"{disposition}\" }}",
                named.as_str()
            ),
            single => write!(f, "{} = \"{disposition}\"", single.as_str()),
        }
    }
}

/// How to treat an unknown resource or attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownWords {
    /// Fail: a misspelled `deny` rule would silently leave access open.
    Refused,
    /// Skip it.
    Ignored,
}

/// A parse error in a policy, with its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Failed to parse ACL rules: {0}")]
pub struct RulesError(String);

/// Reads the rules of a policy.
pub fn parse_rules(text: &str, unknown: UnknownWords) -> Result<Vec<Rule>, RulesError> {
    let mut reader = RuleReader {
        text,
        unknown,
        rules: Vec::new(),
    };
    for (word, value) in &parse_hcl_or_json(text).map_err(RulesError)? {
        reader.resource(word, value)?;
    }
    Ok(reader.rules)
}

/// The first block of a policy whose rules do not apply, because there are no namespaces and partitions.
pub fn ignored_tenancy(text: &str) -> Option<String> {
    let is_tenancy = |word: &String| {
        let word = word.to_ascii_lowercase();
        WITHOUT_EFFECT.contains(&word.as_str()) && !word.starts_with("identity")
    };
    parse_hcl_or_json(text).ok()?.into_keys().find(is_tenancy)
}

/// Writes rules as HCL.
pub fn write_rules(rules: &[Rule]) -> String {
    let blocks = rules
        .iter()
        .filter(|rule| rule.resource != Resource::Intention)
        .map(|rule| {
            if !rule.resource.has_names() {
                return rule.to_string();
            }
            let is_its = |other: &&Rule| {
                other.resource == Resource::Intention
                    && (other.scope, &other.name) == (rule.scope, &rule.name)
            };
            let intentions = (rule.resource == Resource::Service)
                .then(|| rules.iter().find(is_its))
                .flatten();
            let intentions = intentions
                .map(|other| format!("  intentions = \"{}\"\n", other.disposition.as_str()))
                .unwrap_or_default();
            let (suffix, name) = (
                if rule.scope == RuleScope::Prefix {
                    "_prefix"
                } else {
                    ""
                },
                serde_json::Value::from(rule.name.as_str()),
            );
            format!(
                "{}{suffix} {name} {{\n  policy = \"{}\"\n{intentions}}}",
                rule.resource.as_str(),
                rule.disposition.as_str()
            )
        });
    blocks.collect::<Vec<_>>().join("\n\n")
}

/// Translates rules from the syntax before Consul 1.4, in which every name is a prefix.
pub fn translate_legacy_rules(text: &str, unknown: UnknownWords) -> Result<String, RulesError> {
    Ok(write_rules(
        &parse_rules(text, unknown)?
            .into_iter()
            .map(|rule| Rule {
                scope: RuleScope::Prefix,
                ..rule
            })
            .collect::<Vec<_>>(),
    ))
}

struct RuleReader<'a> {
    text: &'a str,
    unknown: UnknownWords,
    rules: Vec<Rule>,
}

impl RuleReader<'_> {
    fn resource(&mut self, word: &str, value: &ConfigTree) -> Result<(), RulesError> {
        if WITHOUT_EFFECT
            .iter()
            .any(|it| it.eq_ignore_ascii_case(word))
        {
            return Ok(());
        }
        let Some((_, resource, scope)) =
            resource_words().find(|(known, ..)| known.eq_ignore_ascii_case(word))
        else {
            let known: Vec<String> = resource_words().map(|(known, ..)| known).collect();
            return self.unknown_word(
                &[word],
                "resource",
                &known.iter().map(String::as_str).collect::<Vec<_>>(),
            );
        };
        if !resource.has_names() {
            return if is_unset(value) {
                Ok(())
            } else {
                self.add(&[word], (resource, scope, ""), value)
            };
        }
        let shape = || format!("a rule has the form {word} \"NAME\" {{ policy = \"read\" }}");
        for (name, bodies) in blocks(value)
            .ok_or_else(|| self.error(&[word], &shape()))?
            .into_iter()
            .flatten()
        {
            for body in blocks(bodies).ok_or_else(|| self.error(&[word, name], &shape()))? {
                for (attribute, value) in body {
                    let path = [word, name, attribute];
                    match (attribute.to_ascii_lowercase().as_str(), resource) {
                        ("policy", _) => self.add(&path, (resource, scope, name), value)?,
                        ("intentions", Resource::Service) if is_unset(value) => {}
                        ("intentions", Resource::Service) => {
                            self.add(&path, (Resource::Intention, scope, name), value)?
                        }
                        (_, Resource::Service) => {
                            self.unknown_word(&path, "attribute", &["policy", "intentions"])?
                        }
                        _ => self.unknown_word(&path, "attribute", &["policy"])?,
                    }
                }
                if !body
                    .keys()
                    .any(|attribute| attribute.eq_ignore_ascii_case("policy"))
                {
                    return Err(self.error(
                        &[word, name],
                        &format!("Invalid {word} policy: none is given; {}", shape()),
                    ));
                }
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        path: &[&str],
        (resource, scope, name): (Resource, RuleScope, &str),
        value: &ConfigTree,
    ) -> Result<(), RulesError> {
        let word = if let ConfigTree::Text(word) = value {
            word.as_str()
        } else {
            ""
        };
        let disposition = match word.to_ascii_lowercase().as_str() {
            "deny" => Some(Disposition::Deny),
            word => Access::parse(word, resource).map(Disposition::Allow),
        };
        let Some(disposition) = disposition else {
            let known: &[&str] = if resource == Resource::Key {
                &["read", "list", "write", "deny"]
            } else {
                &["read", "write", "deny"]
            };
            return Err(self.error(
                &[path, &[word]].concat(),
                &format!("Invalid {} policy: {value}; {}", path[0], hint(word, known)),
            ));
        };
        self.rules.push(Rule {
            resource,
            scope,
            name: name.to_owned(),
            disposition,
        });
        Ok(())
    }

    /// Handles a `path` whose last segment is not in `known`.
    fn unknown_word(&self, path: &[&str], what: &str, known: &[&str]) -> Result<(), RulesError> {
        let word = path[path.len() - 1];
        match self.unknown {
            UnknownWords::Ignored => Ok(()),
            UnknownWords::Refused => Err(self.error(
                path,
                &format!("unknown {what} {}; {}", quote(word), hint(word, known)),
            )),
        }
    }

    fn error(&self, path: &[&str], what: &str) -> RulesError {
        RulesError(format!("{}: {what}", place_of_words(self.text, path)))
    }
}

/// The keywords that can start a rule.
fn resource_words() -> impl Iterator<Item = (String, Resource, RuleScope)> {
    Resource::ALL
        .into_iter()
        .flat_map(|(resource, word)| match resource {
            Resource::Intention => Vec::new(),
            named if named.has_names() => {
                vec![
                    (word.to_owned(), named, RuleScope::Exact),
                    (format!("{word}_prefix"), named, RuleScope::Prefix),
                ]
            }
            single => vec![(word.to_owned(), single, RuleScope::Prefix)],
        })
}

fn is_unset(value: &ConfigTree) -> bool {
    matches!(value, ConfigTree::Null | ConfigTree::Text(_)) && value.is_blank()
}

/// One block or a list of blocks (HCL's form of a repeated block); `None` for any other value.
fn blocks(value: &ConfigTree) -> Option<Vec<&std::collections::BTreeMap<String, ConfigTree>>> {
    let items = match value {
        ConfigTree::Null => &[],
        ConfigTree::List(items) => items.as_slice(),
        one => std::slice::from_ref(one),
    };
    items
        .iter()
        .map(|item| {
            if let ConfigTree::Object(block) = item {
                Some(block)
            } else {
                None
            }
        })
        .collect()
}

fn hint(word: &str, known: &[&str]) -> String {
    match nearest(word, known.iter().copied()) {
        Some(meant) => format!("did you mean {meant}?"),
        None => format!("expected one of {}", known.join(", ")),
    }
}
