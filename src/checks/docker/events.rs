//! The Docker event stream.

use super::DockerError;
use super::exchange::{EngineResponse, Exchange};
use muster_runtime::Runtime;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::path::Path;

/// An event carries all labels of its container.
const MAX_EVENT_BYTES: usize = 1 << 20;

/// The event filter. It excludes the three `exec_` events that every `HEALTHCHECK` probe causes. `died` and `remove`
/// are Podman's names for `die` and `destroy`.
const FILTERS: &str = r#"{"type":["container","network"],"event":["start","die","died","destroy","remove","pause","unpause","rename","update","health_status","connect","disconnect"]}"#;

/// A hint that a container changed. Events may be late, duplicated or lost, so the caller inspects the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerNews {
    /// The full container ID.
    pub container: String,
}

/// An open subscription to the engine's container and network events.
pub struct DockerEvents<R: Runtime> {
    response: EngineResponse,
    reader: EventLines,
    runtime: PhantomData<R>,
}

pub(super) fn path() -> String {
    format!(
        "/events?filters={}",
        utf8_percent_encode(FILTERS, NON_ALPHANUMERIC)
    )
}

impl<R: Runtime> DockerEvents<R> {
    /// Subscribes. Every event after the return is delivered.
    pub(super) async fn open(socket: &Path, path: &str) -> Result<DockerEvents<R>, DockerError> {
        let response = EngineResponse::open::<R>(Exchange {
            socket,
            step: "events",
            path,
            json: None,
        })
        .await?;
        Ok(DockerEvents {
            response,
            reader: EventLines::default(),
            runtime: PhantomData,
        })
    }

    /// The next event. An error ends the stream. Cancel safe.
    pub async fn next(&mut self) -> Result<ContainerNews, DockerError> {
        loop {
            if let Some(news) = self.reader.news.pop_front() {
                return Ok(news);
            }
            if self.reader.is_broken {
                return Err(DockerError::Answer { step: "events" });
            }
            let chunk = self
                .response
                .chunk()
                .await?
                .ok_or_else(|| DockerError::Stream(std::io::ErrorKind::UnexpectedEof.into()))?;
            self.reader.take(&chunk);
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEvent {
    #[serde(default)]
    r#type: String,
    #[serde(default)]
    actor: EventActor,
}

#[derive(Default, Deserialize)]
struct EventActor {
    #[serde(default, rename = "ID")]
    id: String,
    #[serde(default, rename = "Attributes")]
    attributes: EventAttributes,
}

#[derive(Default, Deserialize)]
struct EventAttributes {
    /// The container that connected to or disconnected from a network.
    #[serde(default)]
    container: Option<String>,
    /// Only Podman names the network here. Its actor is the container, whereas Docker's is the network.
    #[serde(default)]
    network: Option<String>,
}

/// Splits the stream into JSON documents, with or without newlines between them.
#[derive(Debug, Default)]
struct EventLines {
    text: Vec<u8>,
    news: VecDeque<ContainerNews>,
    is_broken: bool,
}

impl EventLines {
    fn take(&mut self, bytes: &[u8]) {
        self.text.extend_from_slice(bytes);
        let mut documents =
            serde_json::Deserializer::from_slice(&self.text).into_iter::<DockerEvent>();
        for document in documents.by_ref() {
            match document {
                Ok(event) => self.news.extend(event.news()),
                Err(error) if error.is_eof() => break,
                Err(_) => {
                    self.is_broken = true;
                    break;
                }
            }
        }
        let taken = documents.byte_offset();
        self.text.drain(..taken);
        self.is_broken |= self.text.len() > MAX_EVENT_BYTES;
    }
}

impl DockerEvent {
    fn news(self) -> Option<ContainerNews> {
        let EventActor { id, attributes } = self.actor;
        let container = if self.r#type == "network" {
            attributes.container.or(attributes.network.map(|_| id))?
        } else {
            id
        };
        (!container.is_empty()).then_some(ContainerNews { container })
    }
}

#[cfg(test)]
mod tests {
    use super::EventLines;

    #[test]
    fn events_are_taken_apart_however_they_are_cut() {
        let text = concat!(
            r#"{"status":"start","id":"aa","Type":"container","Action":"start","Actor":{"ID":"aa","Attributes":{"image":"web"}},"time":1}"#,
            "\n",
            r#"{"Type":"network","Action":"connect","Actor":{"ID":"net","Attributes":{"container":"bb","name":"bridge"}}}"#,
            r#"{"Type":"network","Action":"disconnect","Actor":{"ID":"net","Attributes":{}}}"#,
            r#"{"Type":"network","Action":"connect","Actor":{"ID":"cc","Attributes":{"name":"web","network":"back","podId":""}}}"#,
            "\n"
        );
        for cut in 1..text.len() {
            let mut lines = EventLines::default();
            text.as_bytes()
                .chunks(cut)
                .for_each(|piece| lines.take(piece));
            let reported: Vec<&str> = lines
                .news
                .iter()
                .map(|news| news.container.as_str())
                .collect();
            assert_eq!(
                (reported, lines.is_broken),
                (vec!["aa", "bb", "cc"], false),
                "cut into pieces of {cut}"
            );
            assert!(lines.text.len() <= 1, "what was read is not kept");
        }
    }

    #[test]
    fn what_is_no_event_breaks_the_stream() {
        let mut lines = EventLines::default();
        lines.take(b"<html>");
        assert!(lines.is_broken);
        let mut lines = EventLines::default();
        (0..20).for_each(|_| lines.take(&[b' '; 100_000]));
        lines.take(&[&b"{\"a\":\""[..], &[b'x'; 2_000_000]].concat());
        assert!(
            lines.is_broken,
            "an event without an end is not gathered for ever"
        );
    }
}
