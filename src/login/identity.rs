//! What a verified bearer token says of its holder, as selectors and `${…}` see it.

use super::ServiceAccount;
use muster_filter::{Field, FieldType, FieldValue, Filter, FilterError, Filterable};
use muster_model::quote;
use std::collections::{BTreeMap, BTreeSet};

const OF_JWT: &[Field] = &[
    Field::new("value", FieldType::TextMap),
    Field::new("list", FieldType::TextsMap),
];
const ACCOUNT: &[Field] = &[
    Field::new("namespace", FieldType::Text),
    Field::new("name", FieldType::Text),
    Field::new("uid", FieldType::Text),
];
const OF_KUBERNETES: &[Field] = &[Field::new("serviceaccount", FieldType::Record(ACCOUNT))];
/// No name that can be bound is longer.
const MAX_NAME_BYTES: usize = 256;

/// The claims of a JWT, by their mapped names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MappedClaims {
    /// `value.NAME`, from `ClaimMappings`.
    pub values: BTreeMap<String, String>,
    /// `list.NAME`, from `ListClaimMappings`.
    pub lists: BTreeMap<String, Vec<String>>,
    /// The names in `ClaimMappings` whose claims the JWT lacks.
    pub absent: BTreeSet<String>,
}

/// The holder of a verified bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginIdentity {
    /// Proven by a signature.
    Jwt(MappedClaims),
    /// Confirmed by the Kubernetes API.
    Kubernetes(ServiceAccount),
}

impl LoginIdentity {
    /// Evaluates a selector. An empty one matches. Whether it fails depends only on the kind of identity.
    pub fn matches(&self, selector: &str) -> Result<bool, FilterError> {
        let fields = if matches!(self, LoginIdentity::Jwt(_)) {
            OF_JWT
        } else {
            OF_KUBERNETES
        };
        Ok(selector.is_empty() || Filter::parse(selector, fields)?.strict().takes(self))
    }

    /// Replaces each `${variable}` by its value in lower case.
    pub(super) fn interpolate(&self, template: &str) -> Result<String, String> {
        let mut parts = template.split("${");
        let mut name = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (variable, rest) = part.split_once('}').ok_or("a \"${\" is not closed")?;
            let value = self
                .variable(variable.trim())
                .ok_or_else(|| format!("the auth method has no variable {}", quote(variable)))?;
            name.extend([&value.to_ascii_lowercase(), rest]);
            if name.len() > MAX_NAME_BYTES {
                return Err(format!("the name has more than {MAX_NAME_BYTES} bytes"));
            }
        }
        Ok(name)
    }

    fn variable(&self, variable: &str) -> Option<&str> {
        match (self, variable.split_once('.')?) {
            (LoginIdentity::Jwt(claims), ("value", name)) => claims
                .values
                .get(name)
                .map(String::as_str)
                .or(claims.absent.contains(name).then_some("")),
            (LoginIdentity::Kubernetes(account), ("serviceaccount", name)) => {
                account.attribute(name)
            }
            _ => None,
        }
    }
}

impl Filterable for LoginIdentity {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        judge(match (self, name) {
            (LoginIdentity::Jwt(claims), "value") => FieldValue::TextMap(&claims.values),
            (LoginIdentity::Jwt(claims), "list") => FieldValue::TextsMap(&claims.lists),
            (LoginIdentity::Kubernetes(account), "serviceaccount") => FieldValue::Record(account),
            _ => FieldValue::Nothing,
        })
    }
}

impl ServiceAccount {
    fn attribute(&self, name: &str) -> Option<&str> {
        match name {
            "namespace" => Some(&self.namespace),
            "name" => Some(&self.name),
            "uid" => Some(&self.uid),
            _ => None,
        }
    }
}

impl Filterable for ServiceAccount {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        judge(
            self.attribute(name)
                .map_or(FieldValue::Nothing, FieldValue::Text),
        )
    }
}
