//! The `Definition` of a catalog check, for external runners. Stored as JSON text in the form that Consul returns.

use super::unread;
use crate::ApiError;
use crate::document::Document;
use crate::json::Layout;
use muster_config::definition::{
    DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape, field,
};
use muster_model::duration;
use std::time::Duration;

/// A `Definition` object.
#[derive(Debug, Default)]
pub(super) struct Definition {
    /// The JSON text; empty if no field is set.
    pub(super) json: String,
    /// The check type.
    pub(super) kind: &'static str,
}

/// The fields in response order. Those after the durations are returned verbatim unless empty.
const SPANS: [(&str, &str); 3] = [
    ("Interval", "IntervalDuration"),
    ("Timeout", "TimeoutDuration"),
    (
        "DeregisterCriticalServiceAfter",
        "DeregisterCriticalServiceAfterDuration",
    ),
];

/// A field's type in Go.
#[derive(Debug, Clone, Copy)]
enum Type {
    Text,
    Switch,
    Number,
    Texts,
    TextsMap,
    Span,
}

const PLAIN: [(&str, Type); 23] = [
    ("OutputMaxSize", Type::Number),
    ("HTTP", Type::Text),
    ("TLSServerName", Type::Text),
    ("TLSSkipVerify", Type::Switch),
    ("Header", Type::TextsMap),
    ("Method", Type::Text),
    ("Body", Type::Text),
    ("DisableRedirects", Type::Switch),
    ("TCP", Type::Text),
    ("TCPUseTLS", Type::Switch),
    ("UDP", Type::Text),
    ("H2PING", Type::Text),
    ("H2PingUseTLS", Type::Switch),
    ("OSService", Type::Text),
    ("ScriptArgs", Type::Texts),
    ("DockerContainerID", Type::Text),
    ("Shell", Type::Text),
    ("GRPC", Type::Text),
    ("GRPCUseTLS", Type::Switch),
    ("AliasNode", Type::Text),
    ("AliasService", Type::Text),
    ("SessionName", Type::Text),
    ("TTL", Type::Span),
];

const FIELDS: &[FieldSpec] = &{
    let mut fields = [const { field("", "") }; PLAIN.len() + 2 * SPANS.len()];
    let mut at = 0;
    while at < PLAIN.len() {
        fields[at] = field(PLAIN[at].0, "");
        at += 1;
    }
    let mut span = 0;
    while span < SPANS.len() {
        fields[at] = field(SPANS[span].0, "");
        fields[at + 1] = field(SPANS[span].1, "");
        at += 2;
        span += 1;
    }
    fields
};

static SHAPE: ObjectShape = ObjectShape {
    name: "HealthCheckDefinition",
    fields: &[FIELDS],
};

/// Parses a `Definition`. Unknown fields are dropped, as in Consul.
pub(super) fn read(value: &DefinitionValue) -> Result<Definition, ApiError> {
    let known = SHAPE.overlook_unknown(value);
    let fields = Fields::open(&known, &SHAPE, Dialect::Http, String::new()).map_err(unread)?;
    let json = write(&fields).map_err(unread)?;
    Ok(Definition {
        json,
        kind: kind(&fields).map_err(unread)?,
    })
}

fn write(fields: &Fields<'_>) -> Result<String, DefinitionError> {
    let mut parts: Vec<(&str, DefinitionPart)> = Vec::new();
    for (name, other_name) in SPANS {
        let span = match fields.given(other_name) {
            Some(_) => fields.span(other_name)?,
            None => fields.span(name)?,
        };
        if !span.is_zero() {
            parts.push((name, DefinitionPart::Text(duration::format(span))));
        }
    }
    for (name, kind) in PLAIN {
        if let Some(part) = part(fields, name, kind)? {
            parts.push((name, part));
        }
    }
    if parts.is_empty() {
        return Ok(String::new());
    }
    let mut to = Document::default();
    to.object(parts, DefinitionPart::write);
    Ok(String::from_utf8(to.finish(Layout::Compact)).expect("a document is made of texts"))
}

/// A non-empty field.
enum DefinitionPart {
    Text(String),
    Truth,
    Number(i64),
    Texts(Vec<String>),
    TextsMap(std::collections::BTreeMap<String, Vec<String>>),
}

impl DefinitionPart {
    fn write(to: &mut Document, part: DefinitionPart) {
        let texts =
            |to: &mut Document, texts: &[String]| to.texts(texts.iter().map(String::as_str));
        match part {
            DefinitionPart::Text(text) => to.text(&text),
            DefinitionPart::Truth => to.truth(true),
            DefinitionPart::Number(number) => to.number(number),
            DefinitionPart::Texts(list) => texts(to, &list),
            DefinitionPart::TextsMap(map) => to.object(
                map.iter().map(|(name, list)| (name.as_str(), list)),
                |to, list| texts(to, list),
            ),
        }
    }
}

fn part(
    fields: &Fields<'_>,
    name: &'static str,
    kind: Type,
) -> Result<Option<DefinitionPart>, DefinitionError> {
    Ok(match kind {
        Type::Text => Some(fields.text(name)?)
            .filter(|text| !text.is_empty())
            .map(DefinitionPart::Text),
        Type::Switch => fields
            .switch(name)?
            .filter(|on| *on)
            .map(|_| DefinitionPart::Truth),
        Type::Number => fields
            .int(name)?
            .filter(|number| *number != 0)
            .map(DefinitionPart::Number),
        Type::Texts => Some(fields.texts(name)?)
            .filter(|list| !list.is_empty())
            .map(DefinitionPart::Texts),
        Type::TextsMap => Some(fields.texts_map(name)?)
            .filter(|map| !map.is_empty())
            .map(DefinitionPart::TextsMap),
        // Unlike the other durations, this one is returned as nanoseconds.
        Type::Span => Some(fields.span(name)?)
            .filter(|span| *span != Duration::ZERO)
            .map(|span| DefinitionPart::Number(nanos(span))),
    })
}

fn nanos(span: Duration) -> i64 {
    i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
}

/// The check type; the first match wins.
fn kind(fields: &Fields<'_>) -> Result<&'static str, DefinitionError> {
    let has = |name| Ok(!fields.text(name)?.is_empty());
    let runs = !fields.texts("ScriptArgs")?.is_empty();
    Ok(match () {
        () if has("GRPC")? => "grpc",
        () if has("HTTP")? => "http",
        () if !fields.span("TTL")?.is_zero() => "ttl",
        () if has("TCP")? => "tcp",
        () if has("UDP")? => "udp",
        () if has("AliasNode")? || has("AliasService")? => "alias",
        () if runs && has("DockerContainerID")? => "docker",
        () if runs => "script",
        () if has("H2PING")? => "h2ping",
        () if has("OSService")? => "os_service",
        () => "",
    })
}
