//! Converts between a snapshot's MessagePack and the JSON of the HTTP API.
//!
//! Consul writes strings, bytes and times as the same type, so a field's name decides what it is.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::Timestamp;
use rmp::encode::{self, ByteBuf};
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// Seconds from the year 1, where Go's times begin, to 1970.
const UNIX_EPOCH: i64 = 62_135_596_800;
const NANOS: u64 = 1_000_000_000;

/// A whole record. Only its own fields can be times or hashes: nested maps have users' keys.
pub(super) struct PackedRecord(pub Value);

struct PackedValue(Value);

impl<'de> Deserialize<'de> for PackedRecord {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<PackedRecord, D::Error> {
        from.deserialize_any(PackedVisitor { is_record: true })
            .map(PackedRecord)
    }
}

impl<'de> Deserialize<'de> for PackedValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<PackedValue, D::Error> {
        from.deserialize_any(PackedVisitor { is_record: false })
            .map(PackedValue)
    }
}

struct PackedVisitor {
    is_record: bool,
}

macro_rules! visit_scalars {
    ($($method:ident: $type:ty),*) => {
        $(fn $method<E>(self, value: $type) -> Result<Value, E> {
            Ok(value.into())
        })*
    };
}

impl<'de> Visitor<'de> for PackedVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value without an extension type")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        Ok(String::from_utf8_lossy(bytes).into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element::<PackedValue>().transpose())
            .map(|item| Ok(item?.0))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(PackedValue(name)) = pairs.next_key()? {
            let Value::String(name) = name else {
                return Err(A::Error::custom("the keys of a map must be strings"));
            };
            let mut bytes = || {
                pairs
                    .next_value::<Option<serde_bytes::ByteBuf>>()
                    .map(Option::unwrap_or_default)
            };
            let value = match name.as_str() {
                "Hash" if self.is_record => STANDARD.encode(bytes()?).into(),
                "CreateTime" | "ExpirationTime" if self.is_record => read_time(&bytes()?)
                    .ok_or_else(|| A::Error::custom(format!("{name} must be a time")))?,
                _ => pairs.next_value::<PackedValue>()?.0,
            };
            fields.insert(name, value);
        }
        Ok(fields.into())
    }
}

/// A version byte, seconds, nanoseconds, and a time zone, which does not change the instant.
fn read_time(bytes: &[u8]) -> Option<Value> {
    match (bytes.first(), bytes.len()) {
        (None, _) => return Some(Value::Null),
        (Some(1), 15) | (Some(2), 16) => {}
        _ => return None,
    }
    let (seconds, nanos) = (
        i64::from_be_bytes(*bytes[1..].first_chunk()?),
        u32::from_be_bytes(*bytes[9..].first_chunk()?),
    );
    let unix = ((i128::from(seconds) - i128::from(UNIX_EPOCH)) * i128::from(NANOS)
        + i128::from(nanos))
    .clamp(0, i64::MAX.into());
    Some(if seconds == 0 {
        Value::Null
    } else {
        Timestamp::from_unix_nanos(unix as u64).rfc3339().into()
    })
}

pub(super) fn time_bytes(at: Timestamp) -> Vec<u8> {
    let (seconds, nanos) = (
        (at.as_unix_nanos() / NANOS) as i64 + UNIX_EPOCH,
        (at.as_unix_nanos() % NANOS) as u32,
    );
    [
        &[1][..],
        &seconds.to_be_bytes(),
        &nanos.to_be_bytes(),
        &[0xff, 0xff],
    ]
    .concat()
}

/// `start` followed by `value`. If that is an object, it also gets the fields in `binary`.
pub(super) fn pack(start: &[u8], value: &Value, binary: &[(&str, &[u8])]) -> Vec<u8> {
    let mut out = ByteBuf::from_vec(start.to_vec());
    write(&mut out, value, binary);
    out.into_vec()
}

/// Writing to memory cannot fail.
fn write(out: &mut ByteBuf, value: &Value, binary: &[(&str, &[u8])]) {
    match value {
        Value::Null => _ = encode::write_nil(out),
        Value::Bool(truth) => _ = encode::write_bool(out, *truth),
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => _ = encode::write_uint(out, number),
            (None, Some(number)) => _ = encode::write_sint(out, number),
            (None, None) => _ = encode::write_f64(out, number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => write_raw(out, text.as_bytes()),
        Value::Array(items) => {
            _ = encode::write_array_len(out, items.len() as u32);
            items.iter().for_each(|item| write(out, item, &[]));
        }
        Value::Object(fields) => {
            _ = encode::write_map_len(out, (fields.len() + binary.len()) as u32);
            for (name, value) in fields {
                write_raw(out, name.as_bytes());
                write(out, value, &[]);
            }
            binary
                .iter()
                .flat_map(|(name, bytes)| [name.as_bytes(), bytes])
                .for_each(|bytes| write_raw(out, bytes));
        }
    }
}

/// Consul writes the first version of MessagePack, which has no `str 8`.
fn write_raw(out: &mut ByteBuf, bytes: &[u8]) {
    match u8::try_from(bytes.len()) {
        Ok(length @ 32..) => out
            .as_mut_vec()
            .extend([rmp::Marker::Str16.to_u8(), 0, length]),
        _ => _ = encode::write_str_len(out, bytes.len() as u32),
    }
    out.as_mut_vec().extend_from_slice(bytes);
}
