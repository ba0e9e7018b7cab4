//! The JSON passed to watch handlers. It equals the HTTP response, except for the field order of keys and that only new
//! events are included.

use super::json::{Layout, to_vec};
use serde::{Deserialize, Serialize};

/// A key as a watch shows it.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WatchedKey {
    key: String,
    create_index: u64,
    modify_index: u64,
    lock_index: u64,
    flags: u64,
    value: Option<String>,
    #[serde(default)]
    session: String,
}

/// A user event as a watch shows it.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WatchedEvent {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    payload: Option<String>,
    node_filter: String,
    service_filter: String,
    tag_filter: String,
    version: u8,
    #[serde(rename = "LTime")]
    at: u64,
}

/// Converts the response for one key; an empty response becomes `null`.
///
/// # Errors
/// A malformed response.
pub fn key(answer: &[u8]) -> Result<Vec<u8>, serde_json::Error> {
    let found: Vec<WatchedKey> = if answer.is_empty() {
        Vec::new()
    } else {
        serde_json::from_slice(answer)?
    };
    Ok(to_vec(Layout::Pretty, &found.first()))
}

/// Converts the response for a key prefix.
///
/// # Errors
/// A malformed response.
pub fn keys(answer: &[u8]) -> Result<Vec<u8>, serde_json::Error> {
    let found: Vec<WatchedKey> = if answer.is_empty() {
        Vec::new()
    } else {
        serde_json::from_slice(answer)?
    };
    Ok(to_vec(Layout::Pretty, &found))
}

/// The ID of the last event that a watch delivered.
#[derive(Debug, Default)]
pub struct LastEvent(Option<String>);

impl LastEvent {
    /// The events after the last delivered one, oldest first; `None` if there are none. If that event is no longer
    /// listed, all are new.
    ///
    /// # Errors
    /// A malformed response.
    pub fn news(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, serde_json::Error> {
        let events: Vec<WatchedEvent> = serde_json::from_slice(answer)?;
        let delivered = self
            .0
            .as_ref()
            .and_then(|last| events.iter().rposition(|event| event.id == *last))
            .map_or(0, |at| at + 1);
        let news = &events[delivered..];
        let Some(newest) = news.last() else {
            return Ok(None);
        };
        self.0 = Some(newest.id.clone());
        Ok(Some(to_vec(Layout::Pretty, news)))
    }
}

#[cfg(test)]
mod tests {
    use super::{LastEvent, key, keys};

    const ENTRY: &str =
        r#"[{"LockIndex":0,"Key":"a","Flags":7,"Value":"eA==","CreateIndex":3,"ModifyIndex":4}]"#;

    fn event(id: &str) -> String {
        let filters = r#""NodeFilter":"","ServiceFilter":"","TagFilter":"""#;
        format!(r#"{{"ID":"{id}","Name":"deploy","Payload":null,{filters},"Version":1,"LTime":3}}"#)
    }

    #[test]
    fn a_keys_fields_stand_in_consuls_order() {
        let text = String::from_utf8(key(ENTRY.as_bytes()).unwrap()).unwrap();
        let places: Vec<usize> = [
            "Key",
            "CreateIndex",
            "ModifyIndex",
            "LockIndex",
            "Flags",
            "Value",
            "Session",
        ]
        .iter()
        .map(|name| text.find(&format!("\"{name}\"")).unwrap())
        .collect();
        assert!(places.is_sorted(), "{text}");
        assert!(text.starts_with("{\n    \"Key\": \"a\","), "{text}");
        assert_eq!(
            (key(b"").unwrap(), keys(b"").unwrap()),
            (b"null\n".to_vec(), b"[]\n".to_vec())
        );
        assert!(
            keys(ENTRY.as_bytes())
                .unwrap()
                .starts_with(b"[\n    {\n        \"Key\"")
        );
        assert!(key(b"{").is_err());
    }

    #[test]
    fn of_events_the_new_ones_are_told_once() {
        let mut last = LastEvent::default();
        let mut delivered = |ids: &[&str]| {
            let events: Vec<String> = ids.iter().map(|id| event(id)).collect();
            let news = last
                .news(format!("[{}]", events.join(",")).as_bytes())
                .unwrap();
            news.map(|news| String::from_utf8(news).unwrap().matches("\"ID\"").count())
        };
        assert_eq!(delivered(&[]), None);
        assert_eq!(
            delivered(&["1", "2"]),
            Some(2),
            "what there is at first is told"
        );
        assert_eq!(
            (
                delivered(&["1", "2"]),
                delivered(&["1", "2", "3"]),
                delivered(&["2", "3", "4", "5"])
            ),
            (None, Some(1), Some(2))
        );
        assert_eq!(
            delivered(&["8", "9"]),
            Some(2),
            "the last one has fallen out of the list"
        );
    }
}
