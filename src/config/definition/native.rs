//! Muster's protocol checks, given as an address or as a block with parameters.

use super::error::DefinitionError;
use super::field_names;
use super::fields::{Fields, ObjectShape};
use super::value::DefinitionValue;
use muster_model::{NativeProbe, Probe, Protocol};
use std::collections::BTreeMap;

/// The protocol that a field names.
fn protocol(field: &str) -> Option<(Protocol, &'static ObjectShape)> {
    match field {
        "Postgres" => Some((Protocol::Postgres, &field_names::DATABASE)),
        "MySQL" => Some((Protocol::Mysql, &field_names::DATABASE)),
        "Redis" => Some((Protocol::Redis, &field_names::REDIS)),
        "DNS" => Some((Protocol::Dns, &field_names::DNS)),
        "SMTP" => Some((Protocol::Smtp, &field_names::SMTP)),
        _ => None,
    }
}

/// Reads the check that `field` holds: `"127.0.0.1:5432"`, or `{"Address": "127.0.0.1:5432", "User": "probe"}`. `None`
/// if the field does not name a protocol.
pub(super) fn read(
    fields: &Fields<'_>,
    field: &'static str,
) -> Result<Option<Probe>, DefinitionError> {
    let (Some((protocol, shape)), Some(value)) = (protocol(field), fields.given(field)) else {
        return Ok(None);
    };
    let (addr, params) = match value {
        DefinitionValue::Text(addr) => (addr.clone(), BTreeMap::new()),
        block => parameters(
            &Fields::open(block, shape, fields.dialect, fields.path_of(field))?,
            shape,
        )?,
    };
    if !is_address(&addr) {
        let shown = muster_model::quote(&muster_model::without_credentials(&addr));
        return Err(fields.broken(
            field,
            format!("{field} must be an address, host or host:port, not {shown}"),
        ));
    }
    Ok(Some(Probe::Native(NativeProbe {
        protocol,
        addr,
        params,
    })))
}

fn parameters(
    block: &Fields<'_>,
    shape: &'static ObjectShape,
) -> Result<(String, BTreeMap<String, String>), DefinitionError> {
    let mut params = BTreeMap::new();
    for field in shape.parameters() {
        let text = block.text(field.name)?;
        if !text.is_empty() {
            params.insert(field.file.to_owned(), text);
        }
    }
    Ok((block.text("Address")?, params))
}

/// `host`, `host:port` or `[ip6]:port`. The host is not resolved here.
fn is_address(text: &str) -> bool {
    let (host, port) = match text.strip_prefix('[').map(|inner| inner.split_once(']')) {
        Some(Some((host, ""))) => (host, None),
        Some(Some((host, rest))) => (host, Some(rest.strip_prefix(':').unwrap_or(""))),
        Some(None) => return false,
        None if text.matches(':').count() > 1 => (text, None),
        None => text
            .split_once(':')
            .map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let names_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    !host.is_empty()
        && !host.contains(|c: char| c.is_whitespace() || "/@?#[]".contains(c))
        && port.is_none_or(names_port)
}

#[cfg(test)]
mod tests {
    use super::is_address;

    #[test]
    fn an_address_is_a_host_with_or_without_a_port() {
        for text in ["db", "db:5432", "127.0.0.1:1", "::1", "[::1]", "[::1]:6379"] {
            assert!(is_address(text), "{text}");
        }
        for text in [
            "",
            ":5432",
            "db:",
            "db:0",
            "db:65536",
            "db:x",
            "postgres://db",
            "u@db:1",
            "[::1",
            "[::1]6379",
            "a b",
        ] {
            assert!(!is_address(text), "{text}");
        }
    }
}
