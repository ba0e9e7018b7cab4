//! Encodes record data (RDATA).

use super::{Compression, MessageSection, MessageWriter, NameTarget};
use crate::kind::RecordType;
use crate::settings::Soa;
use crate::svcb;
use muster_model::Pairs;
use std::net::IpAddr;

/// Maximum length of a TXT string, in bytes.
const MAX_STRING_LEN: usize = 255;

/// The data of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RecordContent<'a> {
    Address(IpAddr),
    Cname(NameTarget<'a>),
    Ns(NameTarget<'a>),
    Ptr(NameTarget<'a>),
    /// Priority 1.
    Srv {
        weight: u16,
        port: u16,
        target: NameTarget<'a>,
    },
    /// One pair of a node's meta.
    Pair(&'a str, &'a str),
    /// All pairs of an instance's meta (RFC 6763 section 6).
    Pairs(&'a Pairs),
    Soa {
        serial: u32,
        soa: Soa,
    },
    /// SVCB or HTTPS (RFC 9460), priority 1.
    Service {
        kind: RecordType,
        target: NameTarget<'a>,
        alpn: &'a str,
        port: u16,
        hint: Option<IpAddr>,
    },
}

impl RecordContent<'_> {
    pub(super) const fn kind(&self) -> RecordType {
        match self {
            RecordContent::Address(IpAddr::V4(_)) => RecordType::A,
            RecordContent::Address(IpAddr::V6(_)) => RecordType::Aaaa,
            RecordContent::Cname(_) => RecordType::Cname,
            RecordContent::Ns(_) => RecordType::Ns,
            RecordContent::Ptr(_) => RecordType::Ptr,
            RecordContent::Srv { .. } => RecordType::Srv,
            RecordContent::Pair(..) | RecordContent::Pairs(_) => RecordType::Txt,
            RecordContent::Soa { .. } => RecordType::Soa,
            RecordContent::Service { kind, .. } => *kind,
        }
    }
}

impl MessageWriter<'_> {
    /// Appends a record's data. `None` if it contains an invalid name.
    pub(super) fn content(
        &mut self,
        section: MessageSection,
        content: RecordContent<'_>,
    ) -> Option<()> {
        match content {
            RecordContent::Address(IpAddr::V4(address)) => {
                self.buffer(section).extend_from_slice(&address.octets())
            }
            RecordContent::Address(IpAddr::V6(address)) => {
                self.buffer(section).extend_from_slice(&address.octets())
            }
            RecordContent::Cname(target)
            | RecordContent::Ns(target)
            | RecordContent::Ptr(target) => self.name(section, target, Compression::On)?,
            RecordContent::Srv {
                weight,
                port,
                target,
            } => {
                let to = self.buffer(section);
                to.extend_from_slice(&[0, 1]);
                to.extend_from_slice(&weight.to_be_bytes());
                to.extend_from_slice(&port.to_be_bytes());
                // RFC 2782: a target is not compressed.
                self.name(section, target, Compression::Off)?;
            }
            RecordContent::Pair(key, value) => push_pair(self.buffer(section), key, value),
            RecordContent::Pairs(pairs) => push_pairs(self.buffer(section), pairs),
            RecordContent::Soa { serial, soa } => {
                self.name(section, NameTarget::BelowZone("ns"), Compression::On)?;
                self.name(
                    section,
                    NameTarget::BelowZone("hostmaster"),
                    Compression::On,
                )?;
                let to = self.buffer(section);
                for number in [
                    serial,
                    soa.refresh,
                    soa.retry,
                    soa.expire,
                    soa.min_ttl.as_secs(),
                ] {
                    to.extend_from_slice(&number.to_be_bytes());
                }
            }
            RecordContent::Service {
                target,
                alpn,
                port,
                hint,
                ..
            } => {
                self.buffer(section).extend_from_slice(&[0, 1]);
                // RFC 9460 section 2.2: a target is not compressed.
                self.name(section, target, Compression::Off)?;
                svcb::push_params(self.buffer(section), alpn, port, hint);
            }
        }
        Some(())
    }
}

/// Keys with this prefix, in any case, produce records that contain only the value.
const BARE: &str = "rfc1035-";

/// `key=value` with `=` and backquotes of the key, its leading spaces, and backquotes of the value quoted (RFC 1464
/// section 2); or the value alone.
fn push_pair(to: &mut Vec<u8>, key: &str, value: &str) {
    let at = to.len();
    to.push(0);
    if key
        .as_bytes()
        .get(..BARE.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(BARE.as_bytes()))
    {
        to.extend_from_slice(value.as_bytes());
    } else {
        push_quoted(to, key, value);
    }
    divide(to, at);
}

fn push_quoted(to: &mut Vec<u8>, key: &str, value: &str) {
    let mut leading = true;
    for byte in key.bytes() {
        leading &= matches!(byte, b' ' | b'\t');
        if leading || matches!(byte, b'`' | b'=') {
            to.push(b'`');
        }
        to.push(byte);
    }
    to.push(b'=');
    for byte in value.bytes() {
        if byte == b'`' {
            to.push(b'`');
        }
        to.push(byte);
    }
}

/// Splits the data after the length byte at `at` into strings of at most 255 bytes.
fn divide(to: &mut Vec<u8>, mut at: usize) {
    while to.len() - at - 1 > MAX_STRING_LEN {
        to[at] = MAX_STRING_LEN as u8;
        at += 1 + MAX_STRING_LEN;
        to.insert(at, 0);
    }
    to[at] = (to.len() - at - 1) as u8;
}

/// Writes each pair as one string, skipping those that are too long or whose key is ambiguous. Writes at least an empty
/// string.
fn push_pairs(to: &mut Vec<u8>, pairs: &Pairs) {
    let begun = to.len();
    for (key, value) in pairs
        .iter()
        .filter(|(key, _)| !key.is_empty() && !key.contains('='))
    {
        let length = key.len() + 1 + value.len();
        if length <= MAX_STRING_LEN {
            to.push(length as u8);
            to.extend_from_slice(key.as_bytes());
            to.push(b'=');
            to.extend_from_slice(value.as_bytes());
        }
    }
    if to.len() == begun {
        to.push(0);
    }
}
