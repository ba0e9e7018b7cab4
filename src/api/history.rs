//! KV history: parameters, JSON responses and server-sent events.

use super::document::Document;
use super::json::{Layout, to_vec};
use super::kv::EntryShape;
use super::params::Params;
use super::{ApiError, number};
use muster_model::{Index, Timestamp};
use muster_state::kv::{Change, HistoryWindow};
use serde::{Serialize, Serializer};
use std::sync::Arc;

/// The kind of history that a `GET` requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryRequest {
    /// The state as of an index (`at`).
    At(Index),
    /// The same for a time of the leader's clock.
    AtTime(Timestamp),
    /// The changes of one key (`history`).
    Changes,
    /// A stream of changes (`stream`), starting after an index, or from now.
    Stream(Option<Index>),
}

impl HistoryRequest {
    /// Parses `at`, `history`, `stream` and `index`. `last_event` is the header with which a client resumes a stream.
    ///
    /// # Errors
    /// 400 for an invalid index or conflicting parameters.
    pub fn parse(
        params: &Params<'_>,
        last_event: Option<&str>,
    ) -> Result<Option<HistoryRequest>, ApiError> {
        let given: Vec<&str> = ["at", "history", "stream"]
            .into_iter()
            .filter(|name| params.has(name))
            .collect();
        let index = |text: &str| {
            number::parse_u64(text).map_err(|_| ApiError::bad_request("Invalid index"))
        };
        match given.as_slice() {
            [] => Ok(None),
            ["at"] if let Some(time) = params.value("at").and_then(Timestamp::parse_rfc3339) => {
                Ok(Some(HistoryRequest::AtTime(time)))
            }
            ["at"] => Ok(Some(HistoryRequest::At(index(
                params.given("at").unwrap_or_default(),
            )?))),
            ["history"] => Ok(Some(HistoryRequest::Changes)),
            ["stream"] => {
                // A reconnecting client repeats its original URL, which may carry an older index.
                let resumed = last_event.or(params.value("index"));
                Ok(Some(HistoryRequest::Stream(
                    resumed.map(index).transpose()?,
                )))
            }
            more => Err(ApiError::bad_request(format!(
                "Conflicting parameters: {}",
                more.join(" and ")
            ))),
        }
    }
}

/// The error for an index outside the history window.
pub fn outside(at: Index, window: &HistoryWindow) -> ApiError {
    match at > window.newest {
        true => ApiError::bad_request(format!(
            "index {at} has not been reached: the newest is {}",
            window.newest
        )),
        false => ApiError::new(
            410,
            format!(
                "index {at} is not remembered any more: the history kept begins at {}",
                window.oldest
            ),
        ),
    }
}

/// The error for a time before the history.
pub fn forgotten(time: Timestamp, window: &HistoryWindow) -> ApiError {
    let (time, oldest) = (time.rfc3339(), window.oldest);
    ApiError::new(
        410,
        format!("{time} is not remembered any more: the history kept begins at index {oldest}"),
    )
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ChangeShape<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<Index>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "time")]
    time: Option<Timestamp>,
    #[serde(serialize_with = "key")]
    key: &'a [u8],
    deleted: bool,
    entry: Option<EntryShape<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ChangeEventShape<'a> {
    index: Index,
    changes: Vec<ChangeShape<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GapShape {
    error: String,
    oldest: Index,
    resume: Index,
}

// serde hands a field over by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn key<S: Serializer>(bytes: &&[u8], to: S) -> Result<S::Ok, S::Error> {
    super::json::text(bytes, to)
}

#[allow(clippy::trivially_copy_pass_by_ref, clippy::ref_option)]
fn time<S: Serializer>(at: &Option<Timestamp>, to: S) -> Result<S::Ok, S::Error> {
    match at {
        Some(at) => to.serialize_str(&super::date::rfc3339(at.as_unix_nanos() / 1_000_000_000)),
        None => to.serialize_none(),
    }
}

fn shape(change: &Change) -> ChangeShape<'_> {
    let entry = change.after.as_deref().map(EntryShape::from);
    ChangeShape {
        index: None,
        time: None,
        key: &change.key,
        deleted: entry.is_none(),
        entry,
        author: change.optional.author.map(|it| it.to_string()),
    }
}

/// The changes of a key as a document.
pub fn document(layout: Layout, window: &HistoryWindow, changes: &[Arc<Change>]) -> Vec<u8> {
    let mut to = Document::default();
    write_document(&mut to, window, changes);
    to.finish(layout)
}

/// Writes that document.
pub fn write_document(to: &mut Document, window: &HistoryWindow, changes: &[Arc<Change>]) {
    to.raw("{\"Oldest\":");
    to.index(window.oldest);
    to.raw(",\"Newest\":");
    to.index(window.newest);
    to.raw(",\"Changes\":");
    to.list(changes, |to, change| {
        to.value(&ChangeShape {
            index: Some(change.index),
            time: Some(change.at),
            ..shape(change)
        });
    });
    to.raw("}");
}

/// Encodes changes as server-sent events, one per command, so that an event's ID covers all changes at that index.
pub fn events(changes: &[Arc<Change>]) -> Vec<u8> {
    let mut out = Vec::new();
    for together in changes.chunk_by(|one, other| one.index == other.index) {
        let index = together[0].index;
        let shape = ChangeEventShape {
            index,
            changes: together.iter().map(|change| shape(change)).collect(),
        };
        event(&mut out, "change", index, &to_vec(Layout::Compact, &shape));
    }
    out
}

/// The final event of a stream that cannot resume from `after`. The client must re-read the state and resume at the
/// index given.
pub fn gap(after: Index, window: &HistoryWindow) -> Vec<u8> {
    let error = outside(after, window).text.into_owned();
    let shape = GapShape {
        error,
        oldest: window.oldest,
        resume: window.newest,
    };
    let mut out = Vec::new();
    event(
        &mut out,
        "gap",
        window.newest,
        &to_vec(Layout::Compact, &shape),
    );
    out
}

/// A keepalive: everything up to `index` has been sent. Not an event, but it sets the ID from which a client resumes.
pub fn alive(index: Index) -> Vec<u8> {
    format!(": alive\nid: {index}\n\n").into_bytes()
}

/// A keepalive while reads are unavailable.
pub fn waiting(why: &str) -> Vec<u8> {
    let line: String = why
        .chars()
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect();
    format!(": waiting: {line}\n\n").into_bytes()
}

/// Appends one event.
pub fn event(out: &mut Vec<u8>, kind: &str, id: Index, document: &[u8]) {
    out.extend(event_head(kind, id).into_bytes());
    out.extend_from_slice(document);
    out.extend(b"\n\n");
}

/// What precedes the document of an event. An empty line follows it.
pub fn event_head(kind: &str, id: Index) -> String {
    format!("event: {kind}\nid: {id}\ndata: ")
}

#[cfg(test)]
mod tests {
    use super::{HistoryRequest, alive, document, events, gap, outside, waiting};
    use crate::json::Layout;
    use crate::params::Params;
    use muster_model::{Key, Timestamp};
    use muster_state::kv::{Change, Entry, HistoryWindow};
    use std::sync::Arc;

    fn change(index: u64, key: &str, value: Option<&[u8]>) -> Arc<Change> {
        let key = Key::from(key);
        let after = value.map(|value| {
            Arc::new(Entry {
                key: key.clone(),
                value: value.into(),
                flags: 0,
                hold: None,
                create_index: index,
                modify_index: index,
            })
        });
        Arc::new(Change {
            optional: Default::default(),
            index,
            at: Timestamp::from_unix_nanos(1_000_000_000),
            key,
            before: None,
            after,
        })
    }

    #[test]
    fn one_kind_of_past_is_asked_for_at_a_time() {
        let of = |query: &str, header| HistoryRequest::parse(&Params::parse(query), header);
        assert_eq!(of("index=4&raw", Some("9")), Ok(None));
        assert_eq!(
            (of("at=7", None), of("history", None)),
            (
                Ok(Some(HistoryRequest::At(7))),
                Ok(Some(HistoryRequest::Changes))
            )
        );
        assert_eq!(
            (of("stream", None), of("stream&index=4", None)),
            (
                Ok(Some(HistoryRequest::Stream(None))),
                Ok(Some(HistoryRequest::Stream(Some(4))))
            )
        );
        assert_eq!(
            of("stream&index=4", Some("9")),
            Ok(Some(HistoryRequest::Stream(Some(9))))
        );
        for wrong in ["at", "at=x", "stream&index=-1", "at=1&history"] {
            assert_eq!(of(wrong, None).unwrap_err().status, 400, "{wrong}");
        }
    }

    #[test]
    fn changes_of_one_command_are_one_event() {
        let actual = events(&[
            change(5, "a", Some(b"x")),
            change(5, "b\n", None),
            change(7, "c", None),
        ]);
        assert_eq!(
            String::from_utf8(actual).unwrap(),
            "event: change\nid: 5\ndata: {\"Index\":5,\"Changes\":[\
             {\"Key\":\"a\",\"Deleted\":false,\"Entry\":{\"LockIndex\":0,\"Key\":\"a\",\"Flags\":0,\"Value\":\"eA==\",\"CreateIndex\":5,\"ModifyIndex\":5}},\
             {\"Key\":\"b\\n\",\"Deleted\":true,\"Entry\":null}]}\n\n\
             event: change\nid: 7\ndata: {\"Index\":7,\"Changes\":[{\"Key\":\"c\",\"Deleted\":true,\"Entry\":null}]}\n\n"
        );
        assert_eq!(alive(3), b": alive\nid: 3\n\n");
        assert_eq!(waiting("a\nb"), b": waiting: a b\n\n");
    }

    #[test]
    fn what_the_window_does_not_hold_is_refused_with_its_bounds() {
        let window = HistoryWindow {
            oldest: 10,
            newest: 20,
        };
        assert_eq!(
            (outside(9, &window).status, outside(21, &window).status),
            (410, 400)
        );
        let actual = String::from_utf8(gap(9, &window)).unwrap();
        assert!(
            actual.starts_with("event: gap\nid: 20\ndata: {\"Error\":\"index 9 is not"),
            "{actual}"
        );
        assert!(
            actual.ends_with("\"Oldest\":10,\"Resume\":20}\n\n"),
            "{actual}"
        );
        let actual =
            String::from_utf8(document(Layout::Compact, &window, &[change(12, "a", None)]))
                .unwrap();
        assert!(
            actual.starts_with("{\"Oldest\":10,\"Newest\":20,\"Changes\":[{\"Index\":12,\"Time\":\"1970-01-01T00:00:01Z\",\"Key\":\"a\""),
            "{actual}"
        );
    }
}
