//! An incremental parser of server-sent events (WHATWG HTML, section 9.2) for change streams.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::{Index, SessionId};
use serde::Deserialize;
use sim_invariants::changes::observed::{FeedEvent, KeyRow};
use std::collections::BTreeMap;

/// Parses a stream that arrives in chunks.
#[derive(Debug, Default)]
pub struct SseReader {
    /// The incomplete block at the end of the input.
    rest: Vec<u8>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ChangeJson {
    index: Index,
    changes: Vec<ChangedKeyJson>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct ChangedKeyJson {
    key: String,
    deleted: bool,
    entry: Option<EntryJson>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct EntryJson {
    lock_index: u64,
    key: String,
    flags: u64,
    value: Option<String>,
    session: Option<String>,
    create_index: Index,
    modify_index: Index,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct GapJson {
    #[serde(rename = "Error")]
    _error: String,
    oldest: Index,
    resume: Index,
}

impl SseReader {
    /// Consumes a chunk and returns the complete events.
    ///
    /// # Errors
    /// If an event is malformed.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Vec<FeedEvent>, String> {
        self.rest.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(end) = self.rest.windows(2).position(|two| two == b"\n\n") {
            let block: Vec<u8> = self.rest.drain(..end + 2).collect();
            let block = std::str::from_utf8(&block)
                .map_err(|_| format!("no text: {}", block.escape_ascii()))?;
            events.extend(read(block).map_err(|why| format!("{why}: {block:?}"))?);
        }
        Ok(events)
    }
}

/// Parses one block. `None` if it carries no event.
fn read(block: &str) -> Result<Option<FeedEvent>, String> {
    let (mut kind, mut id, mut content) = ("", None, "");
    for line in block
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with(':'))
    {
        match line.split_once(": ") {
            Some(("event", text)) => kind = text,
            Some(("id", text)) => id = Some(text.parse().map_err(|_| "an id that is no index")?),
            Some(("data", text)) => content = text,
            Some(_) | None => return Err("an unknown field".to_owned()),
        }
    }
    match (kind, id) {
        ("", None) => Ok(None),
        ("", Some(id)) => Ok(Some(FeedEvent::Alive { id })),
        ("change", Some(id)) => change(id, content).map(Some),
        ("gap", Some(id)) => {
            let GapJson { oldest, resume, .. } =
                serde_json::from_str(content).map_err(|e| e.to_string())?;
            Ok(Some(FeedEvent::Gap { id, oldest, resume }))
        }
        (_, _) => Err("an unknown event, or one without an id".to_owned()),
    }
}

fn change(id: Index, content: &str) -> Result<FeedEvent, String> {
    let ChangeJson { index, changes } = serde_json::from_str(content).map_err(|e| e.to_string())?;
    let mut rows = BTreeMap::new();
    for changed in changes {
        let shown = changed
            .entry
            .map(|entry| shown(&changed.key, entry))
            .transpose()?;
        if changed.deleted != shown.is_none() || rows.insert(changed.key, shown).is_some() {
            return Err("a key that is deleted and has an entry, or is named twice".to_owned());
        }
    }
    Ok(FeedEvent::Change { id, index, rows })
}

fn shown(key: &str, entry: EntryJson) -> Result<KeyRow, String> {
    let EntryJson {
        lock_index: locks,
        key: named,
        flags,
        value,
        session,
        create_index: create,
        modify_index: modify,
    } = entry;
    let value = STANDARD
        .decode(value.unwrap_or_default())
        .map_err(|e| e.to_string())?;
    let value = String::from_utf8(value).map_err(|e| e.to_string())?;
    let session = session.map(|id| SessionId::parse(&id)).transpose();
    let session = session.map_err(|e| e.to_string())?;

    if key == named {
        Ok(KeyRow {
            value,
            flags,
            create,
            modify,
            locks,
            session,
        })
    } else {
        Err("an entry of another key".to_owned())
    }
}

/// The rows of a response to `?recurse`.
///
/// # Errors
/// If the body is malformed.
pub fn rows(body: &[u8]) -> Result<BTreeMap<String, KeyRow>, String> {
    let entries: Vec<EntryJson> = serde_json::from_slice(body).map_err(|e| e.to_string())?;
    let row = |entry: EntryJson| {
        let key = entry.key.clone();
        shown(&key, entry).map(|shown| (key, shown))
    };
    entries.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::{FeedEvent, SseReader};
    use std::collections::BTreeMap;

    #[test]
    fn events_are_read_wherever_they_are_cut() {
        let text = ": alive\nid: 3\n\nevent: change\nid: 5\ndata: {\"Index\":5,\"Changes\":[{\"Key\":\"a\",\"Deleted\":true,\"Entry\":null}]}\n\n\
                    : waiting: x\n\nevent: gap\nid: 9\ndata: {\"Error\":\"e\",\"Oldest\":8,\"Resume\":9}\n\n";
        for cut in 0..text.len() {
            let (one, other) = text.as_bytes().split_at(cut);
            let mut reader = SseReader::default();
            let events = [reader.take(one).unwrap(), reader.take(other).unwrap()].concat();
            let change = FeedEvent::Change {
                id: 5,
                index: 5,
                rows: BTreeMap::from([("a".to_owned(), None)]),
            };
            assert_eq!(
                events,
                [
                    FeedEvent::Alive { id: 3 },
                    change,
                    FeedEvent::Gap {
                        id: 9,
                        oldest: 8,
                        resume: 9
                    }
                ]
            );
        }
    }

    #[test]
    fn what_is_no_event_of_ours_is_refused() {
        for wrong in [
            "event: change\ndata: {}\n\n",
            "id: x\n\n",
            "event: other\nid: 3\n\n",
            "event: change\nid: 5\ndata: {\"Index\":5}\n\n",
        ] {
            assert!(
                SseReader::default().take(wrong.as_bytes()).is_err(),
                "{wrong}"
            );
        }
    }
}
