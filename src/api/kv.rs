//! `/v1/kv/`: parameters and shapes.

use super::params::Params;
use super::session::parse_holder;
use super::{ApiError, json, number};
use muster_model::{Key, LockToken, SessionId, duration};
use muster_state::Condition;
use muster_state::kv::Entry;
use serde::{Serialize, Serializer};
use std::time::Duration;

/// The kind of read that a `GET` requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KvRead {
    /// One key.
    Entry {
        /// Whether only the value is sent.
        form: EntryForm,
    },
    /// Every key with the path as its prefix (`recurse`).
    Entries,
    /// Only the key names (`keys`).
    Keys {
        /// Keys are truncated after this separator; empty means no truncation.
        separator: Key,
    },
}

/// How an entry is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryForm {
    /// As a list of one JSON object.
    Json,
    /// The value's bytes alone (`raw`).
    Raw,
}

/// The key to which Consul redirects a request for `key`, if that is another: without empty, `.` and `..` segments.
pub fn cleaned_key(key: &[u8]) -> Option<Vec<u8>> {
    let mut segments = Vec::new();
    for segment in key.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }

    let mut cleaned = segments.join(&b'/');
    if key.ends_with(b"/") && !cleaned.is_empty() {
        cleaned.push(b'/');
    }
    (cleaned != key).then_some(cleaned)
}

/// Reads the parameters of a `GET` for the path `key`.
pub fn lookup(key: &[u8], params: &Params<'_>) -> Result<KvRead, ApiError> {
    if params.switch("keys") {
        // Clients still send the misspelled parameter, which is the older one.
        let separator = params
            .value("separator")
            .or_else(|| params.value("seperator"))
            .unwrap_or_default();
        return Ok(KvRead::Keys {
            separator: Key::from(separator),
        });
    }
    if params.switch("recurse") {
        return Ok(KvRead::Entries);
    }
    ensure_named(key)?;
    Ok(KvRead::Entry {
        form: if params.switch("raw") {
            EntryForm::Raw
        } else {
            EntryForm::Json
        },
    })
}

/// The operation that a `PUT` requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Put {
    /// A plain or check-and-set write.
    Write {
        /// Opaque client flags.
        flags: u64,
        /// `cas`.
        condition: Condition,
        /// `ttl`: the key is deleted after this time.
        ttl: Option<Duration>,
    },
    /// Acquires the lock for a session.
    Acquire {
        /// The session that takes the lock.
        session: SessionId,
        /// Opaque client flags.
        flags: u64,
    },
    /// Releases a session's lock.
    Release {
        /// `None` if the parameter is not a valid session ID, and so cannot hold the lock.
        session: Option<SessionId>,
        /// Opaque client flags.
        flags: u64,
    },
    /// Renews the key's TTL (`ttl-refresh`) without writing.
    Refresh,
}

/// The longest name of a key that is written. It fits into a URL even if every byte is escaped.
const MAX_KEY_BYTES: usize = 16 << 10;

/// Minimum key TTL. Expiry is accurate to within a second.
pub const MIN_TTL: Duration = Duration::from_secs(1);

/// Reads the parameters of a `PUT` to the path `key`.
pub fn put(key: &[u8], params: &Params<'_>) -> Result<Put, ApiError> {
    ensure_named(key)?;
    ensure_reachable(key)?;
    refuse_conflict(params, &["cas", "acquire", "release", "ttl-refresh"])?;
    refuse_conflict(params, &["ttl", "acquire", "release", "ttl-refresh"])?;
    refuse_conflict(params, &["fence", "ttl-refresh"])?;
    refuse_conflict(params, &["sequence", "cas", "release", "ttl-refresh"])?;
    if params.switch("ttl-refresh") {
        return Ok(Put::Refresh);
    }
    let flags = params.given("flags").map_or(Ok(0), unsigned)?;
    let condition = params.given("cas").map_or(Ok(Condition::Always), |cas| {
        unsigned(cas).map(Condition::of_write)
    })?;
    if let Some(session) = params.given("acquire") {
        return Ok(Put::Acquire {
            session: session_id(session)?,
            flags,
        });
    }
    if let Some(session) = params.given("release") {
        let session = if session.is_empty() {
            Some(session_id(session)?)
        } else {
            SessionId::parse(session).ok()
        };
        return Ok(Put::Release { session, flags });
    }
    Ok(Put::Write {
        flags,
        condition,
        ttl: params.given("ttl").map(ttl).transpose()?,
    })
}

fn ttl(text: &str) -> Result<Duration, ApiError> {
    let bounds = MIN_TTL..=muster_config::MAX_SESSION_TTL;
    let broken = |why: &str| {
        let (least, max) = (
            duration::format(*bounds.start()),
            duration::format(*bounds.end()),
        );
        ApiError::bad_request(format!(
            "Invalid ttl {}: {why}must be between {least} and {max}",
            muster_model::quote(text)
        ))
    };
    let length = duration::parse_with_days(text).map_err(|error| broken(&format!("{error}; ")))?;
    if bounds.contains(&length) {
        Ok(length)
    } else {
        Err(broken(""))
    }
}

/// Parses `fence`: the fencing token of a lock that must be held for the write to apply.
///
/// # Errors
/// 400 for an invalid token.
pub fn fence(params: &Params<'_>) -> Result<Option<LockToken>, ApiError> {
    params
        .given("fence")
        .map(super::lock::parse_token)
        .transpose()
}

/// What a `DELETE` deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delete {
    /// The key.
    Key {
        /// `cas`.
        condition: Condition,
    },
    /// Every key with the path as its prefix (`recurse`).
    Tree,
}

/// Reads the parameters of a `DELETE` of the path `key`.
pub fn delete(key: &[u8], params: &Params<'_>) -> Result<Delete, ApiError> {
    refuse_conflict(params, &["recurse", "cas"])?;
    if params.switch("recurse") {
        return Ok(Delete::Tree);
    }
    ensure_named(key)?;
    let condition = params.given("cas").map_or(Ok(Condition::Always), |cas| {
        unsigned(cas).map(Condition::At)
    })?;
    Ok(Delete::Key { condition })
}

fn ensure_named(key: &[u8]) -> Result<(), ApiError> {
    if key.is_empty() {
        Err(ApiError::bad_request("Missing key name"))
    } else {
        Ok(())
    }
}

/// Refuses to write a key whose name might not fit into a URL.
pub(crate) fn ensure_reachable(key: &[u8]) -> Result<(), ApiError> {
    if key.len() <= MAX_KEY_BYTES {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "Key name has {} bytes, and the limit is {MAX_KEY_BYTES}: put the data into the value",
        key.len()
    )))
}

fn unsigned(text: &str) -> Result<u64, ApiError> {
    number::parse_u64(text).map_err(ApiError::internal)
}

fn refuse_conflict(params: &Params<'_>, exclusive: &[&str]) -> Result<(), ApiError> {
    match exclusive.iter().filter(|name| params.has(name)).count() {
        0 | 1 => Ok(()),
        _ => Err(ApiError::bad_request(format!(
            "Conflicting flags: {}",
            params.encode()
        ))),
    }
}

/// The id of a session that locks or unlocks.
fn session_id(text: &str) -> Result<SessionId, ApiError> {
    parse_holder(text).map_err(|why| ApiError::internal(format!("raft apply failed: {why}")))
}

/// An entry as clients see it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EntryShape<'a> {
    lock_index: u64,
    #[serde(serialize_with = "text")]
    key: &'a [u8],
    flags: u64,
    #[serde(serialize_with = "base64")]
    value: &'a [u8],
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "display")]
    session: Option<SessionId>,
    create_index: u64,
    modify_index: u64,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
}

impl<'a> EntryShape<'a> {
    /// With its TTL, which a client needs to write it again.
    pub fn with_ttl(entry: &'a Entry) -> EntryShape<'a> {
        EntryShape {
            ttl: entry.ttl().map(muster_model::duration::format),
            ..EntryShape::from(entry)
        }
    }
}

impl<'a> From<&'a Entry> for EntryShape<'a> {
    fn from(entry: &'a Entry) -> EntryShape<'a> {
        let Entry {
            key,
            value,
            flags,
            hold: _,
            create_index,
            modify_index,
        } = entry;
        let (lock_index, session) = (entry.lock_index(), entry.session());
        EntryShape {
            lock_index,
            key,
            flags: *flags,
            value,
            session,
            create_index: *create_index,
            modify_index: *modify_index,
            ttl: None,
        }
    }
}

/// The name of a key as clients see it.
#[derive(Debug, Serialize)]
pub struct KeyShape<'a>(#[serde(serialize_with = "text")] pub &'a [u8]);

// serde hands a field over by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn text<S: Serializer>(bytes: &&[u8], to: S) -> Result<S::Ok, S::Error> {
    json::text(bytes, to)
}

#[allow(clippy::trivially_copy_pass_by_ref)]
fn base64<S: Serializer>(bytes: &&[u8], to: S) -> Result<S::Ok, S::Error> {
    json::base64(bytes, to)
}

#[allow(clippy::trivially_copy_pass_by_ref, clippy::ref_option)]
fn display<S: Serializer>(session: &Option<SessionId>, to: S) -> Result<S::Ok, S::Error> {
    match session {
        Some(session) => to.collect_str(session),
        None => to.serialize_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Delete, EntryForm, EntryShape, KvRead, Put, delete, fence, lookup, put};
    use crate::json::{Layout, to_vec};
    use crate::params::Params;
    use muster_model::{Key, SessionId};
    use muster_state::Condition;
    use muster_state::kv::{Entry, LockAndTtl};
    use std::time::Duration;

    #[test]
    fn keys_wins_over_recurse_and_recurse_over_raw() {
        let of = |query: &str| lookup(b"a", &Params::parse(query)).unwrap();
        assert_eq!(
            of("keys&recurse&separator=/"),
            KvRead::Keys {
                separator: Key::from("/")
            }
        );
        assert_eq!(
            of("keys&seperator=:"),
            KvRead::Keys {
                separator: Key::from(":")
            }
        );
        assert_eq!(of("recurse&raw"), KvRead::Entries);
        assert_eq!(
            of("raw"),
            KvRead::Entry {
                form: EntryForm::Raw
            }
        );
        assert_eq!(
            of(""),
            KvRead::Entry {
                form: EntryForm::Json
            }
        );
    }

    #[test]
    fn only_lists_and_tree_deletions_go_without_a_key() {
        assert_eq!(
            lookup(b"", &Params::default()).unwrap_err().text,
            "Missing key name"
        );
        assert_eq!(
            put(b"", &Params::default()).unwrap_err().text,
            "Missing key name"
        );
        assert_eq!(
            delete(b"", &Params::default()).unwrap_err().text,
            "Missing key name"
        );
        assert!(
            lookup(b"", &Params::parse("keys")).is_ok()
                && lookup(b"", &Params::parse("recurse")).is_ok()
        );
        assert_eq!(delete(b"", &Params::parse("recurse")), Ok(Delete::Tree));
    }

    #[test]
    fn a_ttl_is_read_and_its_bounds_are_told() {
        let of = |query: &str| put(b"a", &Params::parse(query));
        let condition = Condition::Absent;
        assert_eq!(
            of("ttl=90s&cas=0"),
            Ok(Put::Write {
                flags: 0,
                condition,
                ttl: Some(Duration::from_secs(90))
            })
        );
        assert_eq!(of("ttl-refresh"), Ok(Put::Refresh));
        for ttl in ["0s", "999ms", "24h1s", "", "x", "30"] {
            let error = of(&format!("ttl={ttl}")).unwrap_err();
            assert!(
                error.status == 400 && error.text.contains("must be between 1s and 24h0m0s"),
                "{ttl}: {error}"
            );
        }
        for query in [
            "ttl=9s&acquire=b",
            "ttl=9s&release=b",
            "ttl=9s&ttl-refresh",
            "cas=1&ttl-refresh",
            "fence=x&ttl-refresh",
        ] {
            assert!(
                of(query)
                    .unwrap_err()
                    .text
                    .starts_with("Conflicting flags: "),
                "{query}"
            );
        }
    }

    #[test]
    fn a_fence_is_a_token_or_refused() {
        assert_eq!(fence(&Params::parse("")), Ok(None));
        let error = fence(&Params::parse("fence=x")).unwrap_err();
        assert!(
            error.status == 400 && error.text.contains("lock token"),
            "{error}"
        );
        let text = "11111111-2222-3333-4444-555555555555.7.1.YQ";
        assert_eq!(
            fence(&Params::parse(&format!("fence={text}")))
                .unwrap()
                .unwrap()
                .to_string(),
            text
        );
    }

    #[test]
    fn cas_flags_and_locks_are_read() {
        let of = |query: &str| put(b"a", &Params::parse(query));
        assert_eq!(
            of("flags=18446744073709551615&cas=0"),
            Ok(Put::Write {
                flags: u64::MAX,
                condition: Condition::Absent,
                ttl: None
            })
        );
        let session = "11111111-2222-3333-4444-555555555555";
        let id = SessionId::parse(session).unwrap();
        assert_eq!(
            of(&format!("acquire={session}&flags=9")),
            Ok(Put::Acquire {
                session: id,
                flags: 9
            })
        );
        assert_eq!(
            of(&format!("release={session}")),
            Ok(Put::Release {
                session: Some(id),
                flags: 0
            })
        );
        for (query, why) in [
            ("acquire=", "missing session"),
            ("release=", "missing session"),
            ("acquire=b", "UUID must be 36 characters"),
        ] {
            assert!(of(query).unwrap_err().text.ends_with(why), "{query}");
        }
        assert_eq!(
            of("cas=7"),
            Ok(Put::Write {
                flags: 0,
                condition: Condition::At(7),
                ttl: None
            })
        );
        assert_eq!(
            of("release=b"),
            Ok(Put::Release {
                session: None,
                flags: 0
            })
        );
        let refused = of("flags=abc").unwrap_err();
        assert_eq!(
            (refused.status, refused.text.as_ref()),
            (500, "strconv.ParseUint: parsing \"abc\": invalid syntax")
        );
        assert_eq!(of("cas").unwrap_err().status, 500);
        let refused = of("cas=0&acquire=zz").unwrap_err();
        assert_eq!(
            (refused.status, refused.text.as_ref()),
            (400, "Conflicting flags: acquire=zz&cas=0")
        );
    }

    #[test]
    fn a_deletion_at_index_zero_matches_nothing() {
        let of = |query: &str| delete(b"a", &Params::parse(query));
        assert_eq!(
            of("cas=0"),
            Ok(Delete::Key {
                condition: Condition::At(0)
            })
        );
        assert_eq!(
            of(""),
            Ok(Delete::Key {
                condition: Condition::Always
            })
        );
        assert_eq!(
            of("recurse&cas=3").unwrap_err().text,
            "Conflicting flags: cas=3&recurse="
        );
    }

    #[test]
    fn an_entry_has_consuls_fields_in_consuls_order() {
        let entry = Entry {
            key: Key::from("a/b"),
            value: b"v".as_slice().into(),
            flags: u64::MAX,
            hold: None,
            create_index: 1,
            modify_index: 2,
        };
        let text = String::from_utf8(to_vec(Layout::Compact, &[EntryShape::from(&entry)])).unwrap();
        let want = r#"[{"LockIndex":0,"Key":"a/b","Flags":18446744073709551615,"Value":"dg==","CreateIndex":1,"ModifyIndex":2}]"#;
        assert_eq!(text, want);
    }

    #[test]
    fn a_locked_entry_shows_its_session_and_its_token_follows_from_it() {
        let hold = LockAndTtl {
            lock_index: 3,
            session: Some(SessionId::from_u128(1)),
            ttl: None,
        };
        let key = Key::from("a");
        let entry = Entry {
            key,
            value: Box::default(),
            flags: 0,
            hold: Some(Box::new(hold)),
            create_index: 4,
            modify_index: 5,
        };
        let text = String::from_utf8(to_vec(Layout::Compact, &EntryShape::from(&entry))).unwrap();
        let session = "00000000-0000-0000-0000-000000000001";
        let want = format!(
            r#"{{"LockIndex":3,"Key":"a","Flags":0,"Value":null,"Session":"{session}","CreateIndex":4,"ModifyIndex":5}}"#
        );
        assert_eq!(
            (text, entry.token().unwrap().to_string()),
            (want, format!("{session}.4.3.YQ"))
        );
    }
}
