//! Tags that an operator gives to a member, and how members are selected by them.

use crate::go_regex;
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Prefixes operator tags in gossip, so that no release mistakes one for its own: `role=consul` must not make a server.
const PREFIX: &str = "tag.";
/// The agent's own tags, which operator tags must not shadow. `role` is left to the operator, as it is in Serf.
const RESERVED: &str = "acls bootstrap build ca_root dc expect format ft_fs ft_si id nonvoter port raft_vsn read_replica segment use_tls \
    vsn vsn_max vsn_min wan_addr wan_join_port";
const MAX_TAGS: usize = 16;
/// Names and values together. The rest of what gossip allows is for the prefixes and the agent's own tags.
const MAX_BYTES: usize = 240;
/// The largest compiled expression, in bytes: any member can send one.
const MAX_EXPRESSION_BYTES: usize = 256 << 10;

/// The operator's tags of one member, within the limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MemberTags(BTreeMap<String, String>);

/// A change of [`MemberTags`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct TagEdit {
    /// Tags to add or replace.
    pub set: BTreeMap<String, String>,
    /// Names of tags to remove first.
    pub delete: Vec<String>,
}

impl MemberTags {
    /// Validates the pairs. The error names the broken rule.
    pub fn parse(pairs: BTreeMap<String, String>) -> Result<MemberTags, String> {
        for (name, value) in &pairs {
            MemberTags::check_name(name)?;
            // Handlers read tags as one line with commas between them.
            if value.contains(|c: char| c == ',' || c.is_control()) {
                return Err(format!(
                    "value {value:?} of tag {name:?} must have no commas or control characters"
                ));
            }
        }
        if pairs.len() > MAX_TAGS {
            return Err(format!(
                "{} tags are too many; the limit is {MAX_TAGS}",
                pairs.len()
            ));
        }
        let sizes = pairs
            .iter()
            .map(|(name, value)| (name.len() + value.len(), name));
        let total: usize = sizes.clone().map(|(size, _)| size).sum();
        if let Some((size, name)) = sizes.max().filter(|_| total > MAX_BYTES) {
            return Err(format!(
                "tags take {total} bytes, {size} of them in {name:?}; the limit is {MAX_BYTES} for all names and values"
            ));
        }
        Ok(MemberTags(pairs))
    }

    /// Rejects invalid and reserved names.
    pub fn check_name(name: &str) -> Result<(), String> {
        if name.is_empty()
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        {
            return Err(format!(
                "tag name {name:?} must consist of letters, digits, '-', '_' and '.'"
            ));
        }
        // Compared as the variables of handlers spell them.
        let spelled = name.to_ascii_lowercase().replace(['-', '.'], "_");
        if RESERVED.split(' ').any(|reserved| reserved == spelled) {
            return Err(format!(
                "tag name {name:?} is reserved for the agent itself"
            ));
        }
        Ok(())
    }

    /// These tags after `edit`, or the rule that it breaks.
    pub fn edited(&self, edit: TagEdit) -> Result<MemberTags, String> {
        let mut pairs = self.0.clone();
        for name in &edit.delete {
            MemberTags::check_name(name)?;
            pairs.remove(name);
        }
        pairs.extend(edit.set);
        MemberTags::parse(pairs)
    }

    /// The tags with their gossip prefix.
    pub fn gossiped(&self) -> impl Iterator<Item = (String, String)> {
        self.0
            .iter()
            .map(|(name, value)| (format!("{PREFIX}{name}"), value.clone()))
    }

    /// Extracts the operator's tags from a member's gossiped tags.
    pub fn among(gossiped: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
        gossiped
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value.as_str())))
            .collect()
    }

    /// All of a member's tags, with the operator's overriding the agent's own.
    pub fn overlaid(gossiped: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
        let own = gossiped
            .iter()
            .filter(|(name, _)| !name.starts_with(PREFIX));
        let mut all: BTreeMap<&str, &str> = own
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        all.extend(MemberTags::among(gossiped));
        all
    }
}

/// Names of tags, each with a regular expression that its whole value must match.
#[derive(Debug)]
pub struct TagSelector(Vec<(String, Regex)>);

impl TagSelector {
    /// Reads filters of the form `name=expression`.
    pub fn parse<'a>(filters: impl IntoIterator<Item = &'a str>) -> Result<TagSelector, String> {
        let mut parsed = Vec::new();
        for filter in filters {
            if parsed.len() == MAX_TAGS {
                return Err(format!("too many tag filters; the limit is {MAX_TAGS}"));
            }
            let pair = filter
                .split_once('=')
                .filter(|(name, _)| !name.is_empty() && !filter.contains('\n'));
            let (name, text) = pair.ok_or_else(|| {
                format!("tag filter {filter:?} must be name=expression, in one line")
            })?;
            let expression =
                go_regex::compile_anchored(text, MAX_EXPRESSION_BYTES).map_err(|why| {
                    format!("tag filter {filter:?} must have a regular expression: {why}")
                })?;
            parsed.push((name.to_owned(), expression));
        }
        Ok(TagSelector(parsed))
    }

    /// The tag names that it filters on.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Whether every filtered tag is present and matches.
    pub fn matches(&self, tags: &BTreeMap<&str, &str>) -> bool {
        self.0.iter().all(|(name, expression)| {
            tags.get(name.as_str())
                .is_some_and(|value| expression.is_match(value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{MemberTags, TagSelector};

    #[test]
    fn a_refusal_names_the_rule() {
        let long = "x".repeat(240);
        for (name, value, rule) in [
            ("Vsn-Max", "", "reserved"),
            ("a b", "", "letters"),
            ("a", "b,c", "commas"),
            ("a", &long, "limit is 240"),
        ] {
            assert!(
                MemberTags::parse([(name.to_owned(), value.to_owned())].into())
                    .unwrap_err()
                    .contains(rule),
                "{rule}"
            );
        }
        assert!(
            MemberTags::parse((0..17).map(|n| (n.to_string(), String::new())).collect())
                .unwrap_err()
                .contains("limit is 16")
        );
        assert!(
            ["role", "=a", "a=(", "a=b\nc"]
                .into_iter()
                .all(|filter| TagSelector::parse([filter]).is_err())
        );
    }

    #[test]
    fn every_filter_must_match_a_whole_value() {
        let matches = |filters: &str| {
            TagSelector::parse(filters.split(' '))
                .unwrap()
                .matches(&[("role", "web"), ("zone", "a")].into())
        };
        assert!(matches("role=db|web zone=."));
        assert!(!matches("role=we|eb") && !matches("role=web zone=b") && !matches("rack=.*"));
    }
}
