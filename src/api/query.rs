//! `/v1/query`: bodies, rules and shapes of prepared queries.

use super::ApiError;
use super::document::Document;
use muster_config::definition::{
    self as bodies, DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape,
    field,
};
use muster_model::{EmptyFields, Index, duration, quote, typed_key};
use muster_state::queries::{QuerySpec, ServiceQuery, TemplateSpec};
use std::collections::{BTreeMap, BTreeSet};

/// Placeholder for a redacted token. It is never stored.
const HIDDEN: &str = muster_model::Secret::HIDDEN;

const OTHERS: &[FieldSpec] = &[
    field("CreateIndex", ""),
    field("ModifyIndex", ""),
    field("Namespace", ""),
    field("Partition", ""),
];

static QUERY: ObjectShape = ObjectShape {
    name: "PreparedQuery",
    fields: &[
        &[
            field("ID", ""),
            field("Name", ""),
            field("Session", ""),
            field("Token", ""),
            field("Template", ""),
            field("Service", ""),
            field("DNS", ""),
        ],
        OTHERS,
    ],
};

static TEMPLATE: ObjectShape = ObjectShape {
    name: "QueryTemplateOptions",
    fields: &[&[
        field("Type", ""),
        field("Regexp", ""),
        field("RemoveEmptyTags", ""),
    ]],
};

static SERVICE: ObjectShape = ObjectShape {
    name: "ServiceQuery",
    fields: &[
        &[
            field("Service", ""),
            field("Failover", ""),
            field("OnlyPassing", ""),
            field("IgnoreCheckIDs", ""),
            field("Near", ""),
            field("Tags", ""),
            field("NodeMeta", ""),
            field("ServiceMeta", ""),
            field("Connect", ""),
            field("Lock", ""),
            field("Peer", ""),
            field("SamenessGroup", ""),
        ],
        OTHERS,
    ],
};

static FAILOVER: ObjectShape = ObjectShape {
    name: "QueryFailoverOptions",
    fields: &[&[
        field("NearestN", ""),
        field("Datacenters", ""),
        field("Targets", ""),
        field("Regions", ""),
    ]],
};

static TARGET: ObjectShape = ObjectShape {
    name: "QueryFailoverTarget",
    fields: &[&[field("Datacenter", ""), field("Peer", "")], OTHERS],
};

static DNS: ObjectShape = ObjectShape {
    name: "QueryDNSOptions",
    fields: &[&[field("TTL", "")]],
};

/// A prepared query from a request body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentQuery {
    /// The client-supplied ID.
    pub id: String,
    /// The definition, not yet validated by [`check`].
    pub spec: QuerySpec,
    /// Signed, so that validation can reject a negative value.
    nearest_n: i64,
}

fn unread(error: DefinitionError) -> ApiError {
    ApiError::bad_request(format!("Request decode failed: {}", error.named()))
}

fn part<'a>(
    fields: &Fields<'a>,
    name: &'static str,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, ApiError> {
    Fields::open(
        fields.given(name).unwrap_or(&DefinitionValue::Null),
        shape,
        Dialect::Http,
        String::new(),
    )
    .map_err(unread)
}

/// Reads a body.
///
/// # Errors
/// 400 for what cannot be read.
pub fn parse(body: &[u8]) -> Result<SentQuery, ApiError> {
    let value = bodies::parse(body).map_err(unread)?;
    let fields = Fields::open(&value, &QUERY, Dialect::Http, String::new()).map_err(unread)?;
    let text = |name| fields.text(name).map_err(unread);
    let template = part(&fields, "Template", &TEMPLATE)?;

    let mut sent_empty = EmptyFields::default();
    let (service, nearest_n) = service(&part(&fields, "Service", &SERVICE)?, &mut sent_empty)?;

    let spec = QuerySpec {
        name: text("Name")?,
        session: text("Session")?,
        token: text("Token")?,
        template: TemplateSpec {
            kind: template.text("Type").map_err(unread)?,
            regexp: template.text("Regexp").map_err(unread)?,
            remove_empty_tags: template.switch("RemoveEmptyTags").map_err(unread)? == Some(true),
        },
        service,
        dns_ttl: part(&fields, "DNS", &DNS)?.text("TTL").map_err(unread)?,
        sent_empty,
    };
    Ok(SentQuery {
        id: text("ID")?,
        spec,
        nearest_n,
    })
}

fn service(
    fields: &Fields<'_>,
    sent_empty: &mut EmptyFields,
) -> Result<(ServiceQuery, i64), ApiError> {
    let failover = part(fields, "Failover", &FAILOVER)?;
    failover.note_empty(&["Datacenters"], sent_empty);
    fields.note_empty(
        &["IgnoreCheckIDs", "Tags", "NodeMeta", "ServiceMeta"],
        sent_empty,
    );

    let lock = fields.text("Lock").map_err(unread)?;
    if !lock.is_empty() {
        sent_empty.lock = Some(typed_key(&lock).to_owned());
    }

    let mut datacenters = failover.texts("Datacenters").map_err(unread)?;
    let has_list = !datacenters.is_empty();
    for (target, _) in failover.objects("Targets").map_err(unread)? {
        let target = Fields::open(target, &TARGET, Dialect::Http, String::new()).map_err(unread)?;
        datacenters.extend(
            Some(target.text("Datacenter").map_err(unread)?).filter(|name| !name.is_empty()),
        );
    }
    if !has_list && !datacenters.is_empty() {
        sent_empty.insert(QuerySpec::AS_TARGETS);
    }

    let switch = |name| {
        fields
            .switch(name)
            .map(|on| on == Some(true))
            .map_err(unread)
    };
    let nearest_n = failover.int("NearestN").map_err(unread)?.unwrap_or(0);
    let service = ServiceQuery {
        service: fields.text("Service").map_err(unread)?,
        nearest_n: u32::try_from(nearest_n).unwrap_or(0),
        datacenters,
        only_passing: switch("OnlyPassing")?,
        ignore_check_ids: fields.texts("IgnoreCheckIDs").map_err(unread)?,
        near: fields.text("Near").map_err(unread)?,
        tags: fields.texts("Tags").map_err(unread)?,
        node_meta: fields.text_map("NodeMeta").map_err(unread)?,
        service_meta: fields.text_map("ServiceMeta").map_err(unread)?,
        connect: switch("Connect")?,
    };
    Ok((service, nearest_n))
}

/// Whether a name would be taken for an id.
fn looks_like_an_id(name: &str) -> bool {
    uuid::Uuid::parse_str(name).is_ok_and(|_| name.len() == 36)
}

/// Validates a query without consulting the state.
///
/// # Errors
/// 500 with Consul's message.
pub fn check(sent: &SentQuery) -> Result<(), ApiError> {
    let refused = |why: String| Err(ApiError::internal(format!("Invalid prepared query: {why}")));
    let spec = &sent.spec;
    if spec.name.is_empty() && spec.session.is_empty() && !spec.is_template() {
        return refused("Must be bound to a session".to_owned());
    }
    if looks_like_an_id(&spec.name) {
        return refused(format!(
            "Bad Name '{}', it must not look like a UUID: a query is found by its id before its name",
            spec.name
        ));
    }
    if spec.token == HIDDEN {
        return refused(format!(
            "Bad Token '{HIDDEN}', it looks like a query definition with a redacted token was submitted"
        ));
    }
    if spec.service.service.is_empty() {
        return refused("Must provide a Service name to query".to_owned());
    }
    if u32::try_from(sent.nearest_n).is_err() {
        let rule = if sent.nearest_n < 0 {
            ">= 0".to_owned()
        } else {
            format!("<= {}", u32::MAX)
        };
        return refused(format!("Bad NearestN '{}', must be {rule}", sent.nearest_n));
    }
    check_lock(spec)?;

    let mut listed = BTreeSet::new();
    if let Some(twice) = spec
        .service
        .datacenters
        .iter()
        .find(|name| !listed.insert(*name))
    {
        return refused(format!(
            "Bad Failover.Datacenters, {} is listed twice: name each datacenter once",
            quote(twice)
        ));
    }
    match duration::parse(&spec.dns_ttl) {
        _ if spec.dns_ttl.is_empty() => Ok(()),
        Ok(_) => Ok(()),
        Err(duration::DurationError::Negative(_)) => {
            refused(format!("DNS TTL '{}', must be >=0", spec.dns_ttl))
        }
        Err(e) => refused(format!("Bad DNS TTL '{}': {e}", spec.dns_ttl)),
    }
}

fn check_lock(spec: &QuerySpec) -> Result<(), ApiError> {
    let Some(lock) = spec.lock() else {
        return Ok(());
    };

    let rule = if lock.is_empty() || lock.ends_with('/') {
        "must be the key that the holder acquires, not a prefix: 'muster lock PREFIX' acquires PREFIX/.lock"
    } else if lock.contains("${") && !spec.is_template() {
        "has a variable, which only a template fills in: set Template.Type to name_prefix_match"
    } else if spec.service.nearest_n > 0 || !spec.service.datacenters.is_empty() {
        "cannot be combined with Failover, because a lock holds in only one datacenter"
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(format!(
        "Invalid prepared query: Service.Lock {} {rule}",
        quote(lock)
    )))
}

/// What a path below `/v1/query/` asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryPath<'a> {
    /// The query with this id.
    Itself(&'a str),
    /// Executes the query with this ID or name.
    Execute(&'a str),
    /// Shows how a template renders for this name.
    Explain(&'a str),
}

impl<'a> QueryPath<'a> {
    /// Parses the part of the path after the route.
    pub fn of(segment: &'a str) -> QueryPath<'a> {
        match (
            segment.strip_suffix("/execute"),
            segment.strip_suffix("/explain"),
        ) {
            (Some(name), _) => QueryPath::Execute(name),
            (None, Some(name)) => QueryPath::Explain(name),
            (None, None) => QueryPath::Itself(segment),
        }
    }
}

/// A query's id in lower case.
///
/// # Errors
/// 500 if it is invalid.
pub fn id(text: &str) -> Result<String, ApiError> {
    match text.len() {
        36 => Ok(text.to_lowercase()),
        _ => Err(ApiError::internal(
            "failed prepared query lookup: index error: UUID must be 36 characters",
        )),
    }
}

/// Writes a query as clients see it.
pub fn write_query(
    to: &mut Document,
    id: &str,
    spec: &QuerySpec,
    (create_index, modify_index): (Index, Index),
) {
    let text = |to: &mut Document, name: &str, text: &str| {
        to.raw(name);
        to.text(text);
    };
    text(to, "{\"ID\":", id);
    text(to, ",\"Name\":", &spec.name);
    text(to, ",\"Session\":", &spec.session);
    text(to, ",\"Token\":", &spec.token);
    text(to, ",\"Template\":{\"Type\":", &spec.template.kind);
    text(to, ",\"Regexp\":", &spec.template.regexp);
    to.raw(",\"RemoveEmptyTags\":");
    to.truth(spec.template.remove_empty_tags);
    to.raw("},\"Service\":");
    write_service(to, &spec.service, &spec.sent_empty);
    text(to, ",\"DNS\":{\"TTL\":", &spec.dns_ttl);
    to.raw("}");
    super::catalog::write_indexes(to, create_index, modify_index);
}

fn write_targets(to: &mut Document, datacenters: &[String]) {
    to.raw(",\"Targets\":[");
    for (at, datacenter) in datacenters.iter().enumerate() {
        to.raw(if at == 0 { "" } else { "," });
        to.raw("{\"Peer\":\"\",\"Datacenter\":");
        to.text(datacenter);
        to.raw("}");
    }
    to.raw("]");
}

fn write_service(to: &mut Document, service: &ServiceQuery, sent_empty: &EmptyFields) {
    let list = |to: &mut Document, name: &str, texts: &[String]| {
        if texts.is_empty() && !sent_empty.contains(name) {
            to.raw("null");
        } else {
            to.texts(texts.iter().map(String::as_str));
        }
    };
    let map = |to: &mut Document, name: &str, pairs: &BTreeMap<String, String>| {
        if pairs.is_empty() && sent_empty.contains(name) {
            to.raw("{}");
        } else {
            to.map_or_null(pairs);
        }
    };

    to.raw("{\"Service\":");
    to.text(&service.service);
    to.raw(",\"Failover\":{\"NearestN\":");
    to.number(service.nearest_n.into());
    to.raw(",\"Datacenters\":");
    if sent_empty.contains(QuerySpec::AS_TARGETS) {
        list(to, "Datacenters", &[]);
        write_targets(to, &service.datacenters);
    } else {
        list(to, "Datacenters", &service.datacenters);
    }
    to.raw("},\"OnlyPassing\":");
    to.truth(service.only_passing);
    to.raw(",\"IgnoreCheckIDs\":");
    list(to, "IgnoreCheckIDs", &service.ignore_check_ids);
    to.raw(",\"Near\":");
    to.text(&service.near);
    to.raw(",\"Tags\":");
    list(to, "Tags", &service.tags);
    to.raw(",\"NodeMeta\":");
    map(to, "NodeMeta", &service.node_meta);
    to.raw(",\"ServiceMeta\":");
    map(to, "ServiceMeta", &service.service_meta);
    to.raw(",\"Connect\":");
    to.truth(service.connect);
    if let Some(lock) = &sent_empty.lock {
        to.raw(",\"Lock\":");
        to.text(lock);
    }
    to.raw("}");
}

#[cfg(test)]
mod tests;
