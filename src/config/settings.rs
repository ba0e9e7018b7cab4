//! The settings of one source, validated against the key table, and how sources merge.

use super::ProxySettings;
use super::definition::{self, DefinitionError};
use super::error::{ConfigError, Problem};
use super::keys::{self, ConfigKey, KeyEffect, KeyLookup, ValueType};
use super::source_location::{Placed, SourceLocation};
use super::tree::{ConfigTree, Object};
use super::watch::{WatchConfig, watch_from_file};
use muster_model::{CheckDefinition, ServiceDefinition, duration};
use std::collections::BTreeMap;
use std::time::Duration;

/// The value of one key.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum SettingValue {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Span(Duration),
    Texts(Vec<String>),
    TextMap(BTreeMap<String, String>),
    Services(Vec<Placed<ServiceDefinition>>),
    Checks(Vec<Placed<CheckDefinition>>),
    Watches(Vec<WatchConfig>),
    Proxies(Vec<ProxySettings>),
    Open(Vec<ConfigTree>),
}

/// Settings by dotted name.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Settings(BTreeMap<&'static str, SettingValue>);

impl Settings {
    /// Parses one file or fragment, reporting all its problems.
    pub(super) fn read(source: &str, object: &Object) -> Result<Settings, ConfigError> {
        let (settings, problems) = Settings::read_valid(source, object);
        if problems.is_empty() {
            Ok(settings)
        } else {
            Err(ConfigError {
                source: Some(source.to_owned()),
                problems,
            })
        }
    }

    /// The valid settings of one file or fragment, and the problems of the others.
    pub(super) fn read_valid(source: &str, object: &Object) -> (Settings, Vec<Problem>) {
        let (mut settings, mut problems) = (Settings::default(), Vec::new());
        settings.walk(source, object, "", &mut problems);
        (settings, problems)
    }

    fn walk(&mut self, source: &str, object: &Object, block: &str, problems: &mut Vec<Problem>) {
        for (name, tree) in object {
            let separator = if block.is_empty() { "" } else { "." };
            let path = format!("{block}{separator}{}", name.to_ascii_lowercase());
            match (keys::find(&path), tree) {
                (KeyLookup::Key(_) | KeyLookup::Block, ConfigTree::Null) => {}
                // Templates write an empty list or string for a value that is not set.
                (KeyLookup::Key(key), ConfigTree::List(items))
                    if items.is_empty() && key.kind.is_scalar() => {}
                (KeyLookup::Key(key), ConfigTree::Text(text))
                    if text.is_empty()
                        && key.kind == ValueType::Span
                        && key.effect == KeyEffect::NotYet => {}
                (KeyLookup::Key(key), tree) if key.kind == ValueType::Services => {
                    let services =
                        definitions(source, key, tree, definition::service_from_file, problems);
                    self.add(key, SettingValue::Services(services));
                }
                (KeyLookup::Key(key), tree) if key.kind == ValueType::Checks => {
                    let checks =
                        definitions(source, key, tree, definition::check_from_file, problems);
                    self.add(key, SettingValue::Checks(checks));
                }
                (KeyLookup::Key(key), tree) if key.kind == ValueType::Proxies => {
                    let proxies =
                        definitions(source, key, tree, super::proxy::proxy_from_file, problems);
                    self.add(
                        key,
                        SettingValue::Proxies(
                            proxies.into_iter().map(|proxy| proxy.definition).collect(),
                        ),
                    );
                }
                (KeyLookup::Key(key), tree) if key.kind == ValueType::Watches => {
                    let watches = definitions(source, key, tree, watch_from_file, problems);
                    self.add(
                        key,
                        SettingValue::Watches(
                            watches.into_iter().map(|watch| watch.definition).collect(),
                        ),
                    );
                }
                (KeyLookup::Key(key), tree) => match setting(key, tree) {
                    Ok(setting) => self.add(key, setting),
                    Err(problem) => problems.push(problem),
                },
                (KeyLookup::Block, ConfigTree::Object(inner)) => {
                    self.walk(source, inner, &path, problems)
                }
                (KeyLookup::Block, ConfigTree::List(blocks))
                    if blocks.iter().all(|b| matches!(b, ConfigTree::Object(_))) =>
                {
                    blocks
                        .iter()
                        .filter_map(object_of)
                        .for_each(|inner| self.walk(source, inner, &path, problems));
                }
                (KeyLookup::Block, other) => problems.push(Problem::value(
                    &path,
                    other,
                    "must be a block: { key = value }",
                )),
                (KeyLookup::Nothing, _) => {
                    let nearest = keys::nearest(&path);
                    problems.push(Problem::UnknownKey {
                        key: format!("{block}{separator}{name}"),
                        nearest,
                    });
                }
            }
        }
    }

    /// Sets one key from a flag's text.
    pub(super) fn set(&mut self, key: &'static ConfigKey, text: &str) -> Result<(), Problem> {
        let tree = match key.kind {
            ValueType::Bool => match text {
                "1" | "t" | "T" | "TRUE" | "true" | "True" => ConfigTree::Bool(true),
                "0" | "f" | "F" | "FALSE" | "false" | "False" => ConfigTree::Bool(false),
                other => ConfigTree::Text(other.to_owned()),
            },
            ValueType::Int => text
                .parse()
                .map_or_else(|_| ConfigTree::Text(text.to_owned()), ConfigTree::Int),
            ValueType::Float => text
                .parse()
                .map_or_else(|_| ConfigTree::Text(text.to_owned()), ConfigTree::Float),
            ValueType::Text
            | ValueType::Span
            | ValueType::Services
            | ValueType::Checks
            | ValueType::Watches
            | ValueType::Proxies
            | ValueType::Open => ConfigTree::Text(text.to_owned()),
            ValueType::Texts => ConfigTree::List(vec![ConfigTree::Text(text.to_owned())]),
            ValueType::TextMap => {
                // `-tag` is Serf's flag, the others are Consul's.
                let (separator, rule) = if key.path == "member_tags" {
                    ('=', "must be key=value")
                } else {
                    (':', "must be key:value")
                };
                match text.split_once(separator) {
                    Some((name, value)) => ConfigTree::Object(Object::from([(
                        name.to_owned(),
                        ConfigTree::Text(value.to_owned()),
                    )])),
                    None => return Err(Problem::value(key.path, format!("{text:?}"), rule)),
                }
            }
        };
        self.add(key, setting(key, &tree)?);
        Ok(())
    }

    /// A later source on top: scalars replaced, lists appended, maps merged by key.
    pub(super) fn merge(&mut self, later: Settings) {
        for (path, setting) in later.0 {
            self.add_at(path, setting);
        }
    }

    fn add(&mut self, key: &'static ConfigKey, setting: SettingValue) {
        self.add_at(key.path, setting);
    }

    fn add_at(&mut self, path: &'static str, setting: SettingValue) {
        match (self.0.get_mut(path), setting) {
            (Some(SettingValue::Texts(texts)), SettingValue::Texts(more)) => texts.extend(more),
            (Some(SettingValue::TextMap(map)), SettingValue::TextMap(more)) => map.extend(more),
            (Some(SettingValue::Services(services)), SettingValue::Services(more)) => {
                services.extend(more)
            }
            (Some(SettingValue::Checks(checks)), SettingValue::Checks(more)) => checks.extend(more),
            (Some(SettingValue::Watches(watches)), SettingValue::Watches(more)) => {
                watches.extend(more)
            }
            (Some(SettingValue::Proxies(proxies)), SettingValue::Proxies(more)) => {
                proxies.extend(more)
            }
            (Some(SettingValue::Open(trees)), SettingValue::Open(more)) => trees.extend(more),
            (Some(_) | None, setting) => drop(self.0.insert(path, setting)),
        }
    }

    /// The values that a later source would replace, by their dotted names.
    pub(super) fn into_single_values(self) -> Vec<(String, SettingValue)> {
        let mut values = Vec::new();
        for (path, setting) in self.0 {
            match setting {
                SettingValue::Bool(_)
                | SettingValue::Int(_)
                | SettingValue::Float(_)
                | SettingValue::Text(_)
                | SettingValue::Span(_) => values.push((path.to_owned(), setting)),
                SettingValue::TextMap(map) => {
                    for (name, text) in map {
                        values.push((format!("{path}.{name}"), SettingValue::Text(text)));
                    }
                }
                SettingValue::Open(trees) if path == "audit" => {
                    values.extend(super::audit::single_values(&trees));
                }
                SettingValue::Texts(_)
                | SettingValue::Services(_)
                | SettingValue::Checks(_)
                | SettingValue::Watches(_)
                | SettingValue::Proxies(_)
                | SettingValue::Open(_) => {}
            }
        }
        values
    }

    /// Keys that were set and have no effect, by name.
    pub(super) fn without_effect(&self) -> Vec<String> {
        let ignored =
            |key: &&ConfigKey| key.effect == KeyEffect::NotYet && self.0.contains_key(key.path);
        let mut names: Vec<String> = keys::all()
            .filter(ignored)
            .map(|key| key.path.to_owned())
            .collect();
        names.sort();
        names
    }

    /// Whether anything is set besides service and check definitions.
    pub(super) fn is_for_an_agent(&self) -> bool {
        let is_definition = |setting: &SettingValue| {
            matches!(
                setting,
                SettingValue::Services(_)
                    | SettingValue::Checks(_)
                    | SettingValue::Watches(_)
                    | SettingValue::Proxies(_)
            )
        };
        !self.0.values().all(is_definition)
    }

    /// Whether both have the same value for a key.
    pub(super) fn agrees(&self, other: &Settings, path: &str) -> bool {
        self.0.get(path) == other.0.get(path)
    }

    pub(super) fn at(&self, path: &str) -> Option<&SettingValue> {
        assert!(
            matches!(keys::find(path), KeyLookup::Key(_)),
            "{path} is not in the table of keys"
        );
        self.0.get(path)
    }

    pub(super) fn text(&self, path: &str) -> Option<&str> {
        match self.at(path)? {
            SettingValue::Text(text) => Some(text),
            other => wrong_kind(path, other),
        }
    }

    /// The strings under a key; empty if it is not set.
    pub(super) fn texts(&self, path: &str) -> &[String] {
        match self.at(path) {
            None => &[],
            Some(SettingValue::Texts(texts)) => texts,
            Some(other) => wrong_kind(path, other),
        }
    }

    pub(super) fn services(&self, path: &str) -> &[Placed<ServiceDefinition>] {
        match self.at(path) {
            None => &[],
            Some(SettingValue::Services(services)) => services,
            Some(other) => wrong_kind(path, other),
        }
    }

    pub(super) fn checks(&self, path: &str) -> &[Placed<CheckDefinition>] {
        match self.at(path) {
            None => &[],
            Some(SettingValue::Checks(checks)) => checks,
            Some(other) => wrong_kind(path, other),
        }
    }

    pub(super) fn proxies(&self, path: &str) -> &[ProxySettings] {
        match self.at(path) {
            None => &[],
            Some(SettingValue::Proxies(proxies)) => proxies,
            Some(other) => wrong_kind(path, other),
        }
    }

    pub(super) fn watches(&self, path: &str) -> &[WatchConfig] {
        match self.at(path) {
            None => &[],
            Some(SettingValue::Watches(watches)) => watches,
            Some(other) => wrong_kind(path, other),
        }
    }

    /// The map under a key; empty if it is not set.
    pub(super) fn map(&self, path: &str) -> BTreeMap<String, String> {
        match self.at(path) {
            None => BTreeMap::new(),
            Some(SettingValue::TextMap(map)) => map.clone(),
            Some(other) => wrong_kind(path, other),
        }
    }

    pub(super) fn switch(&self, path: &str) -> Option<bool> {
        match self.at(path)? {
            SettingValue::Bool(on) => Some(*on),
            other => wrong_kind(path, other),
        }
    }

    pub(super) fn int(&self, path: &str) -> Option<i64> {
        match self.at(path)? {
            SettingValue::Int(n) => Some(*n),
            other => wrong_kind(path, other),
        }
    }

    pub(super) fn float(&self, path: &str) -> Option<f64> {
        match self.at(path)? {
            SettingValue::Float(x) => Some(*x),
            other => wrong_kind(path, other),
        }
    }

    pub(super) fn span(&self, path: &str) -> Option<Duration> {
        match self.at(path)? {
            SettingValue::Span(d) => Some(*d),
            other => wrong_kind(path, other),
        }
    }
}

fn wrong_kind<T>(path: &str, found: &SettingValue) -> T {
    panic!("{path} holds {found:?}: the table of keys and its reader disagree")
}

fn object_of(tree: &ConfigTree) -> Option<&Object> {
    match tree {
        ConfigTree::Object(object) => Some(object),
        ConfigTree::Null
        | ConfigTree::Bool(_)
        | ConfigTree::Int(_)
        | ConfigTree::Float(_)
        | ConfigTree::Text(_)
        | ConfigTree::List(_) => None,
    }
}

/// Converts `tree` to the key's type. A one-element list counts as its element, as with HCL blocks.
fn setting(key: &'static ConfigKey, tree: &ConfigTree) -> Result<SettingValue, Problem> {
    let wrong = |rule: &str| {
        Err(Problem::value(
            key.path,
            tree,
            format!("must be {rule}, not {}", tree.kind()),
        ))
    };
    match (key.kind, tree) {
        (ValueType::Services | ValueType::Checks | ValueType::Watches | ValueType::Proxies, _) => {
            wrong("a block in a file or fragment")
        }
        (ValueType::Open, ConfigTree::List(items)) => Ok(SettingValue::Open(items.clone())),
        (ValueType::Open, tree) => Ok(SettingValue::Open(vec![tree.clone()])),
        (ValueType::Texts, ConfigTree::List(items)) => items
            .iter()
            .map(|item| string(key, item))
            .collect::<Result<_, _>>()
            .map(SettingValue::Texts),
        (ValueType::Texts, _) => wrong("a list of strings"),
        (_, ConfigTree::List(items)) if items.len() == 1 && key.kind != ValueType::TextMap => {
            setting(key, &items[0])
        }
        (ValueType::Span, ConfigTree::Text(text)) if is_negative(text) => {
            Ok(SettingValue::Span(Duration::ZERO))
        }
        (ValueType::Bool, ConfigTree::Bool(on)) => Ok(SettingValue::Bool(*on)),
        (ValueType::Bool, _) => wrong("true or false"),
        (ValueType::Int, ConfigTree::Int(n)) => Ok(SettingValue::Int(*n)),
        (ValueType::Int, ConfigTree::Float(x)) if x.fract() == 0.0 && x.abs() < 9e15 => {
            Ok(SettingValue::Int(*x as i64))
        }
        (ValueType::Int, ConfigTree::Float(x)) => {
            Err(Problem::value(key.path, x, "must be a whole number"))
        }
        (ValueType::Int, ConfigTree::Text(text)) => {
            match definition::written_number(text).map(i64::try_from) {
                Some(Ok(n)) => Ok(SettingValue::Int(n)),
                Some(Err(_)) | None => wrong("a whole number"),
            }
        }
        (ValueType::Int, _) => wrong("a whole number"),
        (ValueType::Float, ConfigTree::Float(x)) => Ok(SettingValue::Float(*x)),
        (ValueType::Float, ConfigTree::Int(n)) => Ok(SettingValue::Float(*n as f64)),
        (ValueType::Float, _) => wrong("a number"),
        (ValueType::Text, ConfigTree::Text(text)) => Ok(SettingValue::Text(text.clone())),
        (ValueType::Text, _) => wrong("a string"),
        (ValueType::Span, ConfigTree::Text(text)) => duration::parse_with_days(text)
            .map(SettingValue::Span)
            .map_err(|_| {
                Problem::value(
                    key.path,
                    tree,
                    "must be a duration with a unit: \"300ms\", \"10s\", \"1h30m\" or \"7d\"",
                )
            }),
        (ValueType::Span, _) => wrong("a string with a unit, like \"10s\""),
        (ValueType::TextMap, ConfigTree::Object(object)) => text_map(key, [object]),
        (ValueType::TextMap, ConfigTree::List(blocks))
            if blocks.iter().all(|b| object_of(b).is_some()) =>
        {
            text_map(key, blocks.iter().filter_map(object_of))
        }
        (ValueType::TextMap, _) => wrong("a block of strings"),
    }
}

/// Reads a definition or a list of them; each error is recorded with its path.
fn definitions<T>(
    source: &str,
    key: &ConfigKey,
    tree: &ConfigTree,
    read: fn(&ConfigTree) -> Result<T, DefinitionError>,
    problems: &mut Vec<Problem>,
) -> Vec<Placed<T>> {
    let items: Vec<(String, &ConfigTree)> = match tree {
        ConfigTree::List(items) => items
            .iter()
            .enumerate()
            .map(|(at, item)| (format!("{}[{at}]", key.path), item))
            .collect(),
        one => vec![(key.path.to_owned(), one)],
    };
    let mut found = Vec::with_capacity(items.len());
    for (path, item) in items
        .into_iter()
        .filter(|(_, item)| **item != ConfigTree::Null)
    {
        match read(item) {
            Ok(definition) => found.push(Placed {
                place: SourceLocation {
                    source: source.to_owned(),
                    field: path,
                },
                definition,
            }),
            Err(error) => problems.push(Problem::Rule(error.below(&path).to_string())),
        }
    }
    found
}

fn is_negative(duration: &str) -> bool {
    let magnitude = duration.strip_prefix('-');
    magnitude.is_some_and(|it| duration::parse_with_days(it).is_ok())
}

/// Warnings about the negative durations below `block`, which count as zero.
pub(super) fn negative_durations(object: &Object, block: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, tree) in object {
        let path = format!("{block}{}", name.to_ascii_lowercase());
        let values = match tree {
            ConfigTree::List(items) => items.as_slice(),
            one => std::slice::from_ref(one),
        };

        for value in values {
            match (keys::find(&path), value) {
                (KeyLookup::Block, ConfigTree::Object(inner)) => {
                    warnings.extend(negative_durations(inner, &format!("{path}.")))
                }
                (KeyLookup::Key(key), ConfigTree::Text(text))
                    if key.kind == ValueType::Span && is_negative(text) =>
                {
                    warnings.push(format!("{path} {text:?} is negative, and counts as 0s"));
                }
                _ => {}
            }
        }
    }
    warnings
}

fn string(key: &ConfigKey, tree: &ConfigTree) -> Result<String, Problem> {
    match tree {
        ConfigTree::Text(text) => Ok(text.clone()),
        other => Err(Problem::value(
            key.path,
            other,
            format!("must be a list of strings, but holds {}", other.kind()),
        )),
    }
}

fn text_map<'a>(
    key: &ConfigKey,
    blocks: impl IntoIterator<Item = &'a Object>,
) -> Result<SettingValue, Problem> {
    let mut map = BTreeMap::new();
    for (name, tree) in blocks.into_iter().flatten() {
        let ConfigTree::Text(text) = tree else {
            return Err(Problem::value(
                &format!("{}.{name}", key.path),
                tree,
                format!("must be a string, not {}", tree.kind()),
            ));
        };
        map.insert(name.clone(), text.clone());
    }
    Ok(SettingValue::TextMap(map))
}
