//! ACL request bodies. Clients often send back what they read, so fields such as `Hash` are accepted and ignored.

use crate::ApiError;
use muster_acl::{Permission, PolicyTemplate};
use muster_config::definition::{
    self as bodies, DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape,
    field,
};
use muster_model::{AclId, EmptyFields, Secret, Timestamp, duration, quote};
use muster_state::acl::{
    AclLink, AclLinks, PolicySpec, RoleSpec, TemplatedPolicy, TokenSpec, TokenSpelling,
};
use serde::Serialize;
use std::time::Duration;

/// Maximum number of authorizations in one request to `/v1/internal/acl/authorize`.
const MAX_AUTHORIZATIONS: usize = 64;
/// IDs up to this one are reserved for built-in objects.
const RESERVED: u128 = 0xff;

pub(super) const TENANCY: &[FieldSpec] = &[field("Namespace", ""), field("Partition", "")];
pub(super) const OF_ROWS: &[FieldSpec] = &[
    field("Description", ""),
    field("Hash", ""),
    field("CreateIndex", ""),
    field("ModifyIndex", ""),
];
const NAMED: &[FieldSpec] = &[field("ID", ""), field("Name", "")];
const LINKS: &[FieldSpec] = &[
    field("Policies", ""),
    field("ServiceIdentities", ""),
    field("NodeIdentities", ""),
    field("TemplatedPolicies", ""),
];
const OF_TOKENS: &[FieldSpec] = &[
    field("AccessorID", ""),
    field("SecretID", ""),
    field("Roles", ""),
    field("Local", ""),
    field("ExpirationTTL", ""),
    field("ExpirationTime", ""),
    field("CreateTime", ""),
    field("AuthMethod", ""),
    field("AuthMethodNamespace", ""),
    field("Rules", ""),
];

static TOKEN: ObjectShape = ObjectShape {
    name: "ACLToken",
    fields: &[OF_TOKENS, LINKS, OF_ROWS, TENANCY],
};
static POLICY: ObjectShape = ObjectShape {
    name: "ACLPolicy",
    fields: &[
        NAMED,
        &[field("Rules", ""), field("Datacenters", "")],
        OF_ROWS,
        TENANCY,
    ],
};
static ROLE: ObjectShape = ObjectShape {
    name: "ACLRole",
    fields: &[NAMED, LINKS, OF_ROWS, TENANCY],
};
static LINK: ObjectShape = ObjectShape {
    name: "ACLLink",
    fields: &[NAMED],
};
static SERVICE: ObjectShape = ObjectShape {
    name: "ACLServiceIdentity",
    fields: &[&[field("ServiceName", ""), field("Datacenters", "")]],
};
static NODE: ObjectShape = ObjectShape {
    name: "ACLNodeIdentity",
    fields: &[&[field("NodeName", ""), field("Datacenter", "")]],
};
static TEMPLATED: ObjectShape = ObjectShape {
    name: "ACLTemplatedPolicy",
    fields: &[&[
        field("TemplateID", ""),
        field("TemplateName", ""),
        field("TemplateVariables", ""),
        field("Datacenters", ""),
    ]],
};
pub(super) static VARIABLES: ObjectShape = ObjectShape {
    name: "ACLTemplatedPolicyVariables",
    fields: &[&[field("Name", "")]],
};
static BOOTSTRAP: ObjectShape = ObjectShape {
    name: "BootstrapRequest",
    fields: &[&[field("BootstrapSecret", "")]],
};
static AGENT_TOKEN: ObjectShape = ObjectShape {
    name: "AgentToken",
    fields: &[&[field("Token", "")]],
};
static QUESTION: ObjectShape = ObjectShape {
    name: "ACLAuthorizationRequest",
    fields: &[
        &[
            field("Resource", ""),
            field("Segment", ""),
            field("Access", ""),
        ],
        TENANCY,
    ],
};

/// Why a body is rejected.
pub(super) enum BodyFault {
    /// Malformed: 400.
    Unreadable(DefinitionError),
    /// Fails validation: 500, as in Consul.
    Invalid(String),
}

impl From<DefinitionError> for BodyFault {
    fn from(error: DefinitionError) -> BodyFault {
        BodyFault::Unreadable(error)
    }
}

/// Decodes a body with `read`. `failed` prefixes the error for a malformed one.
pub(super) fn decode<T>(
    body: &[u8],
    failed: &str,
    read: impl FnOnce(&DefinitionValue) -> Result<T, BodyFault>,
) -> Result<T, ApiError> {
    bodies::parse(body)
        .map_err(BodyFault::from)
        .and_then(|value| read(&value))
        .map_err(|fault| match fault {
            BodyFault::Unreadable(error) => {
                ApiError::bad_request(format!("{failed}: {}", error.named()))
            }
            BodyFault::Invalid(text) => ApiError::internal(text),
        })
}

pub(super) fn open<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, DefinitionError> {
    Fields::open(value, shape, Dialect::Http, String::new())
}

pub(super) fn open_row<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, DefinitionError> {
    open(value, shape).and_then(|fields| bodies::refuse_enterprise(&fields).map(|()| fields))
}

fn each<T>(
    fields: &Fields<'_>,
    list: &'static str,
    shape: &'static ObjectShape,
    read: impl Fn(&Fields<'_>) -> Result<T, BodyFault>,
) -> Result<Vec<T>, BodyFault> {
    fields
        .objects(list)?
        .into_iter()
        .map(|(value, path)| read(&Fields::open(value, shape, Dialect::Http, path)?))
        .collect()
}

/// A token from a request body, not yet validated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SentToken {
    /// Its accessor; empty if none was given.
    pub accessor: String,
    /// `None` if the client left it to be generated.
    pub secret: Option<Secret>,
    /// The token's content.
    pub spec: TokenSpec,
    /// The requested lifetime.
    pub ttl: Option<Duration>,
}

impl SentToken {
    /// The client-chosen accessor of a new token. Fails unless it and the secret are UUIDs.
    pub fn chosen_accessor(&self) -> Result<Option<AclId>, ApiError> {
        let check = |field: &str, text: &str| match AclId::parse(text) {
            _ if text.is_empty() => Ok(None),
            Ok(id) if id.as_u128() > RESERVED => Ok(Some(id)),
            Ok(_) => Err(ApiError::internal(
                "Invalid Token: UUIDs with the prefix \"00000000-0000-0000-0000-0000000000\" are reserved",
            )),
            Err(_) => Err(ApiError::internal(format!(
                "Invalid Token: {field} is not a valid UUID"
            ))),
        };
        check("SecretID", self.secret.as_ref().map_or("", Secret::reveal))?;
        check("AccessorID", &self.accessor)
    }
}

/// Reads a new token.
pub fn parse_token(body: &[u8]) -> Result<SentToken, ApiError> {
    let (token, method) = parse_token_update(body)?;
    if method.is_empty() {
        Ok(token)
    } else {
        Err(ApiError::internal(
            "AuthMethod field is disallowed outside of Login",
        ))
    }
}

/// Reads an existing token, and the auth method in it, which may be empty.
pub fn parse_token_update(body: &[u8]) -> Result<(SentToken, String), ApiError> {
    decode(body, "Bad request: Token decoding failed", |value| {
        let fields = open_row(value, &TOKEN)?;
        if !fields.text("Rules")?.is_empty() {
            return Err(BodyFault::Invalid(
                "Rules cannot be specified for this token".to_owned(),
            ));
        }
        let (accessor, expires) = (fields.text("AccessorID")?, expiration_time(&fields)?);
        // RFC 3339 also allows `t`, `z` and a space, which Go's clients could not read back.
        let time = fields
            .text("ExpirationTime")?
            .to_ascii_uppercase()
            .replace(' ', "T");
        let is_plain = time.is_ascii() && !time.contains(":60");
        let spelling = TokenSpelling {
            accessor: Some(accessor.clone()).filter(|text| !text.is_empty()),
            expires: expires.and(is_plain.then_some(time)),
        };
        let spec = TokenSpec {
            description: fields.text("Description")?,
            links: AclLinks {
                roles: each(&fields, "Roles", &LINK, |one| link(one, "role"))?,
                ..links(&fields)?
            },
            local: fields.switch("Local")? == Some(true),
            expires,
            spelling,
        };
        let ttl = ttl(&fields, "ExpirationTTL", "Token Expiration TTL")?;
        Ok((
            SentToken {
                accessor,
                secret: Secret::given(&fields.text("SecretID")?),
                spec,
                ttl,
            },
            fields.text("AuthMethod")?,
        ))
    })
}

fn expiration_time(fields: &Fields<'_>) -> Result<Option<Timestamp>, DefinitionError> {
    let text = fields.text("ExpirationTime")?;
    // The second form is Go's zero time.
    if text.is_empty() || text.starts_with("0001-01-01T") {
        return Ok(None);
    }
    let malformed = || {
        fields.broken(
            "ExpirationTime",
            format!(
                "{} must be a time such as \"2030-01-02T15:04:05Z\"",
                quote(&text)
            ),
        )
    };
    Timestamp::parse_rfc3339(&text)
        .map(Some)
        .ok_or_else(malformed)
}

/// A negative TTL must not be treated as absent: the token would never expire.
pub(super) fn ttl(
    fields: &Fields<'_>,
    field: &'static str,
    label: &str,
) -> Result<Option<Duration>, BodyFault> {
    let below_zero = |nanos: u64| format!("-{}", duration::format(Duration::from_nanos(nanos)));
    let negative = match fields.given(field) {
        Some(DefinitionValue::Text(text)) if text.is_empty() => return Ok(None),
        Some(DefinitionValue::Text(text)) if text.starts_with('-') => text.clone(),
        Some(DefinitionValue::Int(nanos @ ..0)) => below_zero(nanos.unsigned_abs()),
        Some(DefinitionValue::Float(nanos)) if *nanos < 0.0 => below_zero(-nanos as u64),
        _ => return Ok(Some(fields.span(field)?).filter(|ttl| !ttl.is_zero())),
    };
    Err(BodyFault::Invalid(format!(
        "{label} '{negative}' should be > 0"
    )))
}

/// Reads a policy, and the ID in it, which may be empty.
pub fn parse_policy(body: &[u8]) -> Result<(String, PolicySpec), ApiError> {
    decode(body, "Bad request: Policy decoding failed", |value| {
        let fields = open_row(value, &POLICY)?;
        let (name, description) = (fields.text("Name")?, fields.text("Description")?);

        let mut sent_empty = EmptyFields::default();
        fields.note_empty(&["Datacenters"], &mut sent_empty);

        Ok((
            fields.text("ID")?,
            PolicySpec {
                name,
                description,
                rules: fields.text("Rules")?.into(),
                datacenters: fields.texts("Datacenters")?,
                sent_empty,
            },
        ))
    })
}

/// Reads a role, and the ID in it, which may be empty.
pub fn parse_role(body: &[u8]) -> Result<(String, RoleSpec), ApiError> {
    decode(body, "Bad request: Role decoding failed", |value| {
        let fields = open_row(value, &ROLE)?;
        Ok((
            fields.text("ID")?,
            RoleSpec {
                name: fields.text("Name")?,
                description: fields.text("Description")?,
                links: links(&fields)?,
            },
        ))
    })
}

fn links(fields: &Fields<'_>) -> Result<AclLinks, BodyFault> {
    let services = each(fields, "ServiceIdentities", &SERVICE, |one| {
        Ok(TemplatedPolicy {
            template: PolicyTemplate::Service,
            name: one.text("ServiceName")?,
            datacenters: one.texts("Datacenters")?,
        })
    })?;
    let nodes = each(fields, "NodeIdentities", &NODE, |one| {
        let datacenters = Some(one.text("Datacenter")?)
            .into_iter()
            .filter(|name| !name.is_empty())
            .collect();
        Ok(TemplatedPolicy {
            template: PolicyTemplate::Node,
            name: one.text("NodeName")?,
            datacenters,
        })
    })?;
    let templated = each(fields, "TemplatedPolicies", &TEMPLATED, |one| {
        let template =
            PolicyTemplate::parse(&one.text("TemplateName")?).map_err(BodyFault::Invalid)?;
        let name = open(
            one.given("TemplateVariables")
                .unwrap_or(&DefinitionValue::Null),
            &VARIABLES,
        )?
        .text("Name")?;
        Ok(TemplatedPolicy {
            template,
            name,
            datacenters: one.texts("Datacenters")?,
        })
    })?;
    let policies = each(fields, "Policies", &LINK, |one| link(one, "policy"))?;
    Ok(AclLinks {
        policies,
        roles: Vec::new(),
        identities: [services, nodes].concat(),
        templated,
    })
}

fn link(fields: &Fields<'_>, kind: &str) -> Result<AclLink, BodyFault> {
    match fields.text("ID")?.as_str() {
        "" => Ok(AclLink {
            id: None,
            name: fields.text("Name")?,
        }),
        id => AclId::parse(id)
            .map(AclLink::from)
            .map_err(|_| BodyFault::Invalid(format!("No such ACL {kind} with ID {}", quote(id)))),
    }
}

/// The only field of a body.
fn one_text(
    body: &[u8],
    shape: &'static ObjectShape,
    field: &'static str,
) -> Result<String, ApiError> {
    decode(body, "Request decode failed", |value| {
        Ok(open(value, shape)?.text(field)?)
    })
}

/// The secret that the first management token is to have, if the client chose one.
pub fn parse_bootstrap(body: &[u8]) -> Result<Option<Secret>, ApiError> {
    if body.trim_ascii().is_empty() {
        Ok(None)
    } else {
        Ok(Secret::given(&one_text(
            body,
            &BOOTSTRAP,
            "BootstrapSecret",
        )?))
    }
}

/// The secret of an agent's token; `None` clears it.
pub fn parse_agent_token(body: &[u8]) -> Result<Option<Secret>, ApiError> {
    Ok(Secret::given(&one_text(body, &AGENT_TOKEN, "Token")?))
}

/// The variable for a preview of a template.
pub fn parse_template_name(body: &[u8]) -> Result<String, ApiError> {
    if body.trim_ascii().is_empty() {
        Ok(String::new())
    } else {
        one_text(body, &VARIABLES, "Name")
    }
}

/// One entry of a request to `/v1/internal/acl/authorize`, with its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccessQuestion {
    resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    segment: String,
    access: String,
    allow: bool,
}

/// Parses the entries and authorizes each with `allows`.
pub fn parse_questions(
    body: &[u8],
    allows: impl Fn(Permission, &str) -> bool,
) -> Result<Vec<AccessQuestion>, ApiError> {
    let asked: Vec<[String; 3]> = decode(
        body,
        "Bad request: Failed to decode request body",
        |value| {
            let items = if let DefinitionValue::List(items) = value {
                items.as_slice()
            } else {
                std::slice::from_ref(value)
            };
            let read = |fields: Fields<'_>| {
                Ok([
                    fields.text("Resource")?,
                    fields.text("Segment")?,
                    fields.text("Access")?,
                ])
            };
            items
                .iter()
                .map(|item| read(open(item, &QUESTION)?))
                .collect()
        },
    )?;
    if asked.len() > MAX_AUTHORIZATIONS {
        return Err(ApiError::bad_request(format!(
            "Bad request: Refusing to process more than {MAX_AUTHORIZATIONS} authorizations at once"
        )));
    }
    let answer = |[resource, segment, access]: [String; 3]| {
        let permission = Permission::parse(&resource, &access)
            .map_err(|why| ApiError::bad_request(format!("Bad request: {why}")))?;
        Ok(AccessQuestion {
            allow: allows(permission, &segment),
            resource,
            segment,
            access,
        })
    };
    asked.into_iter().map(answer).collect()
}
