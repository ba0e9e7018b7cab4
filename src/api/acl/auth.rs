//! The JSON of auth methods, binding rules, logins and expanded tokens.

use super::AclShape;
use super::bodies::{BodyFault, OF_ROWS, TENANCY, VARIABLES, decode, open, open_row, ttl};
use crate::ApiError;
use muster_config::definition::{DefinitionValue, ObjectShape, field};
use muster_config::{AclSettings, DownPolicy};
use muster_model::{Secret, duration, quote};
use muster_state::acl::{AclRow, AuthMethodSpec, AuthRow, BindType, BindingRuleSpec, LoginRequest};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

static METHOD: ObjectShape = ObjectShape {
    name: "ACLAuthMethod",
    fields: &[
        &[
            field("Name", ""),
            field("Type", ""),
            field("DisplayName", ""),
            field("Config", ""),
        ],
        &[
            field("MaxTokenTTL", ""),
            field("TokenLocality", ""),
            field("NamespaceRules", ""),
        ],
        OF_ROWS,
        TENANCY,
    ],
};
static RULE: ObjectShape = ObjectShape {
    name: "ACLBindingRule",
    fields: &[
        &[
            field("ID", ""),
            field("AuthMethod", ""),
            field("Selector", ""),
        ],
        &[
            field("BindType", ""),
            field("BindName", ""),
            field("BindVars", ""),
        ],
        OF_ROWS,
        TENANCY,
    ],
};
static LOGIN: ObjectShape = ObjectShape {
    name: "ACLLoginParams",
    fields: &[
        &[
            field("AuthMethod", ""),
            field("BearerToken", ""),
            field("Meta", ""),
        ],
        TENANCY,
    ],
};

/// Reads an auth method. The leader validates its configuration.
pub fn parse_auth_method(body: &[u8]) -> Result<AuthMethodSpec, ApiError> {
    decode(body, "Bad request: AuthMethod decoding failed", |value| {
        let fields = open_row(value, &METHOD)?;
        if !fields.objects("NamespaceRules")?.is_empty() {
            return Err(fields
                .broken("NamespaceRules", "must be empty: there are no namespaces")
                .into());
        }
        let config = serde_json::to_string(&fields.given("Config"))
            .map_err(|error| fields.broken("Config", error.to_string()))?;
        Ok(AuthMethodSpec {
            name: fields.text("Name")?,
            kind: fields.text("Type")?,
            display_name: fields.text("DisplayName")?,
            description: fields.text("Description")?,
            max_token_ttl: ttl(&fields, "MaxTokenTTL", "MaxTokenTTL")?,
            token_locality: fields.text("TokenLocality")?,
            config: Secret::new(&config),
        })
    })
}

/// Reads a binding rule, and the ID in it, which may be empty.
pub fn parse_binding_rule(body: &[u8]) -> Result<(String, BindingRuleSpec), ApiError> {
    decode(body, "Bad request: BindingRule decoding failed", |value| {
        let fields = open_row(value, &RULE)?;
        let (bind_type, known) = (
            fields.text("BindType")?,
            BindType::ALL.map(BindType::as_str).join(", "),
        );
        let unknown = || {
            BodyFault::Invalid(format!(
                "Invalid Binding Rule: BindType {} must be one of {known}",
                quote(&bind_type)
            ))
        };
        let variable = open(
            fields.given("BindVars").unwrap_or(&DefinitionValue::Null),
            &VARIABLES,
        )?
        .text("Name")?;
        let spec = BindingRuleSpec {
            method: fields.text("AuthMethod")?,
            description: fields.text("Description")?,
            selector: fields.text("Selector")?,
            bind_type: BindType::ALL
                .into_iter()
                .find(|known| known.as_str() == bind_type)
                .ok_or_else(unknown)?,
            bind_name: fields.text("BindName")?,
            bind_variable: Some(variable).filter(|name| !name.is_empty()),
        };
        Ok((fields.text("ID")?, spec))
    })
}

/// Reads a login.
pub fn parse_login(body: &[u8]) -> Result<LoginRequest, ApiError> {
    decode(
        body,
        "Bad request: Failed to decode request body",
        |value| {
            let fields = open_row(value, &LOGIN)?;
            let bearer = Secret::new(fields.text("BearerToken")?.trim());
            Ok(LoginRequest {
                method: fields.text("AuthMethod")?,
                bearer,
                meta: fields.text_map("Meta")?,
            })
        },
    )
}

/// Any row below `/v1/acl/`.
#[derive(Debug, Clone, Copy)]
pub enum AuthShape<'a> {
    /// The full object, as returned by reads and writes.
    Whole(&'a AuthRow),
    /// A list entry; auth methods omit their configuration.
    Listed(&'a AuthRow),
}

impl Serialize for AuthShape<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (AuthShape::Whole(row) | AuthShape::Listed(row)) = *self;
        let (is_whole, mut map) = (matches!(self, AuthShape::Whole(_)), to.serialize_map(None)?);
        let (create_index, modify_index) = match row {
            AuthRow::Acl(row, method) => {
                let shape = if is_whole {
                    AclShape::Whole(row)
                } else {
                    AclShape::Listed(row)
                };
                return shape.write(map, method.as_deref());
            }
            AuthRow::Method(method) => {
                let spec = &method.spec;
                let texts = [
                    ("Name", &spec.name),
                    ("Type", &spec.kind),
                    ("DisplayName", &spec.display_name),
                    ("Description", &spec.description),
                    (
                        "MaxTokenTTL",
                        &spec.max_token_ttl.map(duration::format).unwrap_or_default(),
                    ),
                    ("TokenLocality", &spec.token_locality),
                ];
                texts
                    .iter()
                    .filter(|(_, text)| !text.is_empty())
                    .try_for_each(|(name, text)| map.serialize_entry(name, text))?;
                if is_whole {
                    map.serialize_entry(
                        "Config",
                        &serde_json::from_str::<Value>(spec.config.reveal()).unwrap_or_default(),
                    )?;
                }
                (method.create_index, method.modify_index)
            }
            AuthRow::Rule(id, rule) => {
                map.serialize_entry("ID", &id.to_string())?;
                map.serialize_entry("Description", &rule.spec.description)?;
                map.serialize_entry("AuthMethod", &rule.spec.method)?;
                map.serialize_entry("Selector", &rule.spec.selector)?;
                map.serialize_entry("BindType", rule.spec.bind_type.as_str())?;
                map.serialize_entry("BindName", &rule.spec.bind_name)?;
                if let Some(name) = &rule.spec.bind_variable {
                    map.serialize_entry("BindVars", &json!({"name": name}))?;
                }
                (rule.create_index, rule.modify_index)
            }
        };
        map.serialize_entry("CreateIndex", &create_index)?;
        map.serialize_entry("ModifyIndex", &modify_index)?;
        map.end()
    }
}

/// A token with the policies and roles in `linked`, and the defaults of the agent on `node`.
pub fn expanded_token(
    token: &AuthRow,
    linked: &[AuthRow],
    settings: &AclSettings,
    node: &str,
) -> Value {
    let (roles, policies): (Vec<_>, Vec<_>) = linked
        .iter()
        .map(AuthShape::Whole)
        .partition(|row| matches!(row, AuthShape::Whole(AuthRow::Acl(AclRow::Role(_), _))));
    let mut expanded = json!(AuthShape::Whole(token));
    expanded["ExpandedPolicies"] = json!(policies);
    expanded["ExpandedRoles"] = json!(roles);
    expanded["NamespaceDefaultPolicyIDs"] = Value::Null;
    expanded["NamespaceDefaultRoleIDs"] = Value::Null;
    expanded["AgentACLDefaultPolicy"] = settings.default_policy.as_str().into();
    expanded["AgentACLDownPolicy"] = Value::from(match settings.down_policy {
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::AsyncCache => "async-cache",
        DownPolicy::Deny => "deny",
        DownPolicy::Allow => "allow",
    });
    expanded["ResolvedByAgent"] = node.into();
    expanded
}
