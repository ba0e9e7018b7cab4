//! An edit of a registered service: the body of `PATCH /v1/agent/service/ID`.

use super::error::DefinitionError;
use super::field_names;
use super::fields::{Dialect, Fields, ObjectShape, field};
use super::meta::{self, MAX_PAIRS, MetaOwner};
use super::value::DefinitionValue;
use muster_model::{ServiceSpec, codec, quote};
use std::collections::{BTreeMap, BTreeSet};

/// Repeated edits must not make a service larger than one registration can.
const MAX_SERVICE_BYTES: u64 = 512 << 10;

const FIELDS: &str = "Tags, AddTags, RemoveTags, Meta or Weights";

static EDIT: ObjectShape = ObjectShape {
    name: "ServiceEdit",
    fields: &[&[
        field("Tags", ""),
        field("AddTags", ""),
        field("RemoveTags", ""),
        field("Meta", ""),
        field("Weights", ""),
        field("ContentHash", ""),
    ]],
};

/// Changes of a service's tags, metadata and weights. What it does not name stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceEdit {
    /// Replaces all tags.
    pub tags: Option<Vec<String>>,
    /// Added unless the service has them.
    pub add_tags: Vec<String>,
    /// Removed in any spelling, since queries ignore the case of tags.
    pub remove_tags: Vec<String>,
    /// `None` deletes the key.
    pub meta: BTreeMap<String, Option<String>>,
    /// `Weights.Passing`.
    pub passing_weight: Option<i64>,
    /// `Weights.Warning`.
    pub warning_weight: Option<i64>,
    /// The precondition: the service must still have this `ContentHash`.
    pub content_hash: Option<String>,
}

impl ServiceEdit {
    /// Reads a request's body.
    ///
    /// # Errors
    /// An unknown field, a value of the wrong type, contradicting fields, or no change at all.
    pub fn from_json(body: &[u8]) -> Result<ServiceEdit, DefinitionError> {
        let value = super::parse(body)?;
        let fields =
            Fields::open(&value, &EDIT, Dialect::Http, String::new()).map_err(|error| {
                let text = format!(
                    "{}; an edit has {FIELDS}, and register again for the rest",
                    error.text
                );
                DefinitionError { text, ..error }
            })?;

        let weights = fields.given("Weights").unwrap_or(&DefinitionValue::Null);
        let weights = Fields::open(
            weights,
            &field_names::WEIGHTS,
            Dialect::Http,
            "Weights".to_owned(),
        )?;
        let tags = fields.given("Tags").map(|_| fields.texts("Tags"));
        let content_hash = fields
            .given("ContentHash")
            .map(|_| fields.text("ContentHash"));

        let edit = ServiceEdit {
            tags: tags.transpose()?,
            add_tags: fields.texts("AddTags")?,
            remove_tags: fields.texts("RemoveTags")?,
            meta: meta_changes(&fields)?,
            passing_weight: weights.int("Passing")?,
            warning_weight: weights.int("Warning")?,
            content_hash: content_hash.transpose()?,
        };
        edit.check()?;
        Ok(edit)
    }

    fn check(&self) -> Result<(), DefinitionError> {
        let broken = |field, text: String| Err(DefinitionError::rule(field, text));
        let removed = folded(&self.remove_tags);

        let no_change = ServiceEdit {
            content_hash: self.content_hash.clone(),
            ..ServiceEdit::default()
        };
        if *self == no_change {
            return broken("", format!("Nothing to change: give {FIELDS}"));
        }
        if self.tags.is_some() && !(self.add_tags.is_empty() && removed.is_empty()) {
            let rule =
                "Tags replaces all tags, so it cannot be combined with AddTags or RemoveTags";
            return broken("Tags", rule.to_owned());
        }
        if self.add_tags.iter().any(String::is_empty) {
            return broken("AddTags", "AddTags must not have an empty tag".to_owned());
        }
        if let Some(tag) = self
            .add_tags
            .iter()
            .find(|it| removed.contains(&it.to_lowercase()))
        {
            return broken(
                "AddTags",
                format!(
                    "The tag {} must not be in both AddTags and RemoveTags",
                    quote(tag)
                ),
            );
        }

        // An unset variable in a script must not turn the precondition off.
        if self.content_hash.as_deref() == Some("") {
            return broken(
                "ContentHash",
                "ContentHash must not be empty: leave it out for no precondition".to_owned(),
            );
        }
        Ok(())
    }

    /// About the memory that it takes.
    pub fn bytes(&self) -> u64 {
        codec::encoded_length(&(
            &self.tags,
            &self.add_tags,
            &self.remove_tags,
            &self.meta,
            &self.content_hash,
        ))
    }

    /// The service after this edit.
    ///
    /// # Errors
    /// The result would break a rule of registrations.
    pub fn applied_to(&self, before: &ServiceSpec) -> Result<ServiceSpec, DefinitionError> {
        let mut spec = before.clone();
        self.edit_tags(&mut spec.tags);

        for (key, value) in &self.meta {
            match value {
                Some(value) => spec.meta.insert(key.clone(), value.clone()),
                None => spec.meta.remove(key),
            };
        }
        spec.optional.has_empty_meta &= spec.meta.is_empty();
        if spec.meta.len() > MAX_PAIRS.max(before.meta.len()) {
            let rule = format!(
                "Meta would have {} pairs, and the limit is {MAX_PAIRS}",
                spec.meta.len()
            );
            return Err(DefinitionError::rule("Meta", rule));
        }

        spec.weights.passing = self.passing_weight.unwrap_or(spec.weights.passing);
        spec.weights.warning = self.warning_weight.unwrap_or(spec.weights.warning);
        if let Some(rule) = spec.weights.broken_rule() {
            let (passing, warning) = (spec.weights.passing, spec.weights.warning);
            let rule = format!("Invalid Weights, Passing {passing} and Warning {warning}: {rule}");
            return Err(DefinitionError::rule("Weights", rule));
        }

        let bytes = codec::encoded_length(&spec);
        if bytes > MAX_SERVICE_BYTES.max(codec::encoded_length(before)) {
            let rule = format!(
                "With these Tags the service would have {bytes} bytes, and the limit is {MAX_SERVICE_BYTES}"
            );
            return Err(DefinitionError::rule("Tags", rule));
        }
        Ok(spec)
    }

    fn edit_tags(&self, tags: &mut Vec<String>) {
        if let Some(all) = &self.tags {
            tags.clone_from(all);
        }

        let removed = folded(&self.remove_tags);
        tags.retain(|tag| !removed.contains(&tag.to_lowercase()));

        let mut present = folded(tags);
        let added = self
            .add_tags
            .iter()
            .filter(|tag| present.insert(tag.to_lowercase()));
        tags.extend(added.cloned());
    }
}

fn folded(tags: &[String]) -> BTreeSet<String> {
    tags.iter().map(|tag| tag.to_lowercase()).collect()
}

/// As in a JSON merge patch (RFC 7396), `null` deletes a key.
fn meta_changes(fields: &Fields<'_>) -> Result<BTreeMap<String, Option<String>>, DefinitionError> {
    if fields.is_null("Meta") {
        let rule = "Meta must be an object: delete each key by giving it the value null";
        return Err(fields.broken("Meta", rule));
    }

    let texts = fields.text_map("Meta")?;
    let mut changes = BTreeMap::new();
    for (key, value) in fields.pairs("Meta")? {
        let text = texts.get(key).filter(|_| *value != DefinitionValue::Null);
        changes.insert(key.clone(), text.cloned());
    }

    for (key, value) in &changes {
        if let Some(rule) = value
            .as_ref()
            .and_then(|it| meta::broken_by(MetaOwner::Service, key, it))
        {
            return Err(fields.broken("Meta", format!("Invalid Meta key {}: {rule}", quote(key))));
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::ServiceEdit;
    use muster_model::{ServiceSpec, Weights};

    fn before() -> ServiceSpec {
        ServiceSpec {
            tags: vec!["a".to_owned(), "B".to_owned()],
            meta: [
                ("k".to_owned(), "1".to_owned()),
                ("l".to_owned(), "2".to_owned()),
            ]
            .into(),
            weights: Weights {
                passing: 5,
                warning: 2,
            },
            port: 80,
            ..ServiceSpec::new("web", "web")
        }
    }

    fn edited(body: &str) -> Result<ServiceSpec, String> {
        let edit = ServiceEdit::from_json(body.as_bytes());
        edit.and_then(|it| it.applied_to(&before()))
            .map_err(|error| error.named())
    }

    #[test]
    fn an_edit_changes_only_what_it_names() {
        let tags = |body| edited(body).unwrap().tags;
        assert_eq!(tags(r#"{"AddTags": ["A", "c", "c"]}"#), ["a", "B", "c"]);
        assert_eq!(tags(r#"{"RemoveTags": ["b", "x"]}"#), ["a"]);
        assert_eq!(tags(r#"{"tags": []}"#), [""; 0]);

        let mut expected = before();
        expected.meta = [
            ("l".to_owned(), "2".to_owned()),
            ("m".to_owned(), String::new()),
        ]
        .into();
        expected.weights.warning = 0;
        assert_eq!(
            edited(r#"{"Meta": {"k": null, "m": ""}, "Weights": {"Warning": 0}}"#),
            Ok(expected)
        );
    }

    #[test]
    fn an_error_names_the_field_and_the_rule() {
        let pairs = Vec::from_iter((0..63).map(|n| format!("\"k{n}\": \"\""))).join(",");

        for (body, words) in [
            ("{}", "Nothing to change"),
            (r#"{"ContentHash": "1"}"#, "Nothing to change"),
            (r#"{"Port": 1}"#, "unknown field \"Port\"; an edit has Tags"),
            (r#"{"Tags": "a"}"#, "Tags of type []string"),
            (r#"{"Tags": [], "AddTags": ["a"]}"#, "cannot be combined"),
            (r#"{"AddTags": [""]}"#, "AddTags must not have an empty tag"),
            (
                r#"{"AddTags": ["a"], "RemoveTags": ["A"]}"#,
                "\"a\" must not be in both",
            ),
            (
                r#"{"AddTags": ["a"], "ContentHash": ""}"#,
                "ContentHash must not be empty",
            ),
            (r#"{"Meta": null}"#, "Meta must be an object"),
            (
                r#"{"Meta": {"a b": "1"}}"#,
                "Meta key \"a b\": Key contains invalid",
            ),
            (
                &format!(r#"{{"Meta": {{{pairs}}}}}"#),
                "Meta would have 65 pairs",
            ),
            (
                r#"{"Weights": {"Passing": 0}}"#,
                "Passing 0 and Warning 2: Passing must be greater",
            ),
            (
                &format!(r#"{{"AddTags": ["{}"]}}"#, "x".repeat(512 << 10)),
                "the limit is 524288",
            ),
        ] {
            let error = edited(body).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
