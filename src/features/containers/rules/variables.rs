//! A container's `SERVICE_*` variables, from its environment and labels.

use super::Container;
use std::collections::BTreeMap;

const PREFIX: &str = "SERVICE_";

/// The variables that apply to one port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ServiceVariables(BTreeMap<String, ServiceVariable>);

/// One variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServiceVariable {
    /// As it was given: `SERVICE_80_CHECK_INTERVAL`.
    pub name: String,
    pub value: String,
    /// Whether it is for this port alone.
    is_of_port: bool,
    /// Whether it is a label. Those are meant to be read, while the environment also holds credentials.
    pub is_label: bool,
}

impl ServiceVariables {
    /// The variables for `port`. Port-specific ones override general ones, and otherwise labels override the
    /// environment. Keys are lowercase, without prefix and port: `check_interval`.
    pub fn of(container: &Container, port: &str) -> ServiceVariables {
        let env = container
            .config
            .env
            .iter()
            .filter_map(|pair| pair.split_once('='));
        let labels = container
            .config
            .labels
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let mut variables: BTreeMap<String, ServiceVariable> = BTreeMap::new();
        let env = env.map(|pair| (pair, false));
        for ((name, value), is_label) in env.chain(labels.map(|pair| (pair, true))) {
            let Some(rest) = name.strip_prefix(PREFIX) else {
                continue;
            };
            let (key, is_of_port) = match rest.split_once('_') {
                Some((number, key)) if is_number(number) && number == port => (key, true),
                Some((number, _)) if is_number(number) => continue,
                Some(_) | None => (rest, false),
            };
            let key = key.to_lowercase();
            if is_of_port || variables.get(&key).is_none_or(|known| !known.is_of_port) {
                variables.insert(
                    key,
                    ServiceVariable {
                        name: name.to_owned(),
                        value: value.to_owned(),
                        is_of_port,
                        is_label,
                    },
                );
            }
        }
        ServiceVariables(variables)
    }

    /// The variable of this key, unless it is empty.
    pub fn variable(&self, key: &str) -> Option<&ServiceVariable> {
        self.0
            .get(key)
            .filter(|variable| !variable.value.is_empty())
    }

    /// The text under a key, unless it is empty.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.variable(key).map(|variable| variable.value.as_str())
    }

    /// Whether the name of the service was given for this port alone.
    pub fn names_port(&self) -> bool {
        self.0.get("name").is_some_and(|name| name.is_of_port)
    }

    /// The variables that may become metadata. A check's command or URL may hold a credential.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &ServiceVariable)> {
        let others = self
            .0
            .iter()
            .filter(|(key, _)| !matches!(key.as_str(), "id" | "ignore" | "name" | "tags"))
            .filter(|(key, _)| !key.starts_with("check_"));
        others.map(|(key, variable)| (key.as_str(), variable))
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Splits tags at their commas. A backslash keeps a comma: `a\,b` is one tag.
pub(super) fn split_tags(text: &str) -> Vec<String> {
    let mut tags = vec![String::new()];
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        let tag = tags.last_mut().expect("there is one from the start");
        match letter {
            '\\' if letters.peek() == Some(&',') => tag.extend(letters.next()),
            ',' => tags.push(String::new()),
            letter => tag.push(letter),
        }
    }
    tags.retain(|tag| !tag.is_empty());
    tags
}
