//! `/v1/event/*`: Consul's user events, and Muster's gossip queries.

use super::ApiError;
use super::json::base64;
use super::limit::BodyLimit;
use super::params::Params;
use bytes::Bytes;
use muster_gossip::{MAX_SAID, QuestionReply, QuestionSpec, Scope, UserEvent};
use muster_model::{MemberTags, NodeId, NodeName, TagSelector, duration};
use serde::ser::Serializer;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// Maximum size of an event in Consul's encoding, in bytes.
const EVENT_LIMIT: usize = 512;

/// Maximum request body of an event or query.
pub const MAX_BODY: BodyLimit = BodyLimit::fixed(64 * 1024);

/// An event as Consul's clients see it.
#[derive(Debug, Serialize)]
pub struct EventShape<'a> {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Name")]
    name: &'a str,
    #[serde(rename = "Payload", serialize_with = "payload")]
    payload: &'a Bytes,
    #[serde(rename = "NodeFilter")]
    node: &'a str,
    #[serde(rename = "ServiceFilter")]
    service: &'a str,
    #[serde(rename = "TagFilter")]
    tag: &'a str,
    #[serde(rename = "MemberTagFilters", skip_serializing_if = "Vec::is_empty")]
    member_tags: Vec<&'a str>,
    #[serde(rename = "Version")]
    version: u8,
    #[serde(rename = "LTime")]
    at: u64,
}

fn payload<S: Serializer>(bytes: &&Bytes, to: S) -> Result<S::Ok, S::Error> {
    base64(bytes, to)
}

impl<'a> From<&'a UserEvent> for EventShape<'a> {
    fn from(event: &'a UserEvent) -> EventShape<'a> {
        let Scope { service, tag, .. } = &event.scope;
        let (node, member_tags) = event.scope.node_and_member_tags();
        let id = NodeId::from_u128(event.id).to_string();
        EventShape {
            id,
            name: &event.name,
            payload: &event.payload,
            node,
            service,
            tag,
            member_tags,
            version: 1,
            at: event.at,
        }
    }
}

/// Parses the target filters `node`, `service`, `tag` and `member-tag`.
///
/// # Errors
/// An invalid `member-tag`.
pub fn scope(params: &Params<'_>) -> Result<Scope, ApiError> {
    let filters: Vec<&str> = params.all("member-tag").collect();
    let checked = TagSelector::parse(filters.iter().copied())
        .and_then(|selector| selector.names().try_for_each(MemberTags::check_name));
    checked.map_err(|rule| ApiError::bad_request(format!("Invalid member-tag: {rule}")))?;
    let text = |name: &str| params.value(name).unwrap_or_default().to_owned();
    Ok(Scope {
        node: text("node"),
        service: text("service"),
        tag: text("tag"),
    }
    .with_member_tags(&filters))
}

/// Builds the event that a request fires.
///
/// # Errors
/// The name is missing, or the event exceeds Consul's size limit.
pub fn event(
    name: &str,
    params: &Params<'_>,
    body: Vec<u8>,
    id: NodeId,
) -> Result<UserEvent, ApiError> {
    if name.is_empty() {
        return Err(ApiError::bad_request("Missing name"));
    }
    let (name, payload) = (name.to_owned(), body.into());
    let event = UserEvent {
        id: id.as_u128(),
        at: 0,
        name,
        payload,
        scope: scope(params)?,
        after: Vec::new(),
    };
    if length_at_consul(&event) > EVENT_LIMIT {
        return Err(ApiError::internal(format!(
            "user event exceeds configured limit of {EVENT_LIMIT} bytes before encoding"
        )));
    }
    Ok(event)
}

/// The size that Consul computes for an event: a prefixed name plus a MessagePack map of the non-empty fields, with
/// one- or two-letter keys.
fn length_at_consul(event: &UserEvent) -> usize {
    const PREFIX: usize = "consul:event:".len();
    let run = |length: usize| length + if length < 32 { 1 } else { 3 };
    let optional = |key: usize, length: usize| {
        if length == 0 {
            0
        } else {
            1 + key + run(length)
        }
    };
    let id = 1 + 2 + run(36);
    let name = 2 + run(event.name.len());
    let version = 2 + 1;
    let scope = optional(2, event.scope.node.len())
        + optional(2, event.scope.service.len())
        + optional(2, event.scope.tag.len());
    PREFIX + event.name.len() + 1 + id + name + optional(1, event.payload.len()) + scope + version
}

/// Parses a gossip query: an event's parameters plus `timeout`, `relay-factor` (0 to 5) and `until` (1 to 100).
///
/// # Errors
/// A missing name, an invalid value or an oversized query.
pub fn question(name: &str, params: &Params<'_>, body: Vec<u8>) -> Result<QuestionSpec, ApiError> {
    if name.is_empty() {
        return Err(ApiError::bad_request("Missing name"));
    }
    let number =
        |key: &str, default: u8, range: std::ops::RangeInclusive<u8>| match params.value(key) {
            None => Ok(default),
            Some(text) => {
                let given = text
                    .trim_end_matches('%')
                    .parse()
                    .ok()
                    .filter(|value| range.contains(value));
                given.ok_or_else(|| {
                    ApiError::bad_request(format!(
                        "{key} {text:?} must be {} to {}",
                        range.start(),
                        range.end()
                    ))
                })
            }
        };
    let timeout = match params.value("timeout") {
        None => None,
        Some(text) => Some(
            duration::parse(text)
                .map_err(|error| ApiError::bad_request(format!("timeout {text:?}: {error}")))?,
        ),
    };
    let (relays, until) = (
        number("relay-factor", 0, 0..=5)?,
        number("until", 100, 1..=100)?,
    );
    let ask = QuestionSpec {
        name: name.to_owned(),
        payload: body.into(),
        scope: scope(params)?,
        patience: timeout,
        relays,
        until,
    };
    let length = ask.name.len()
        + ask.payload.len()
        + ask.scope.node.len()
        + ask.scope.service.len()
        + ask.scope.tag.len();
    if length > MAX_SAID {
        return Err(ApiError::internal(format!(
            "the query is {length} bytes; the limit is {MAX_SAID}"
        )));
    }
    Ok(ask)
}

/// The responses to a gossip query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipAnswers {
    /// Number of members alive when the query was sent.
    pub members: usize,
    /// Members that matched the filters, sorted by name.
    pub concerned: Vec<NodeName>,
    /// Response payloads by member.
    #[serde(serialize_with = "write_answers", deserialize_with = "read_answers")]
    pub answers: BTreeMap<NodeName, Bytes>,
    /// Members that sent no final reply, sorted by name.
    pub silent: Vec<NodeName>,
}

fn write_answers<S: Serializer>(
    answers: &BTreeMap<NodeName, Bytes>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_map(answers.iter().map(|(node, answer)| (node, &answer[..])))
}

fn read_answers<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<NodeName, Bytes>, D::Error> {
    Ok(BTreeMap::<NodeName, Vec<u8>>::deserialize(from)?
        .into_iter()
        .map(|(node, answer)| (node, answer.into()))
        .collect())
}

impl GossipAnswers {
    /// Records one reply.
    pub fn hear(&mut self, by: NodeName, word: QuestionReply) {
        let concerned = match word {
            QuestionReply::Nothing => false,
            QuestionReply::Heard => true,
            QuestionReply::Answer(bytes) => {
                self.answers.insert(by.clone(), bytes);
                true
            }
        };
        if concerned && let Err(at) = self.concerned.binary_search(&by) {
            self.concerned.insert(at, by);
        }
    }
}

/// [`GossipAnswers`] as a document: `Members`, `Acks`, `Silent` and `GossipAnswers` with `Node` and `Payload`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AnswersShape<'a> {
    members: usize,
    acks: Vec<&'a str>,
    silent: Vec<&'a str>,
    answers: Vec<AnswerShape<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AnswerShape<'a> {
    node: &'a str,
    #[serde(serialize_with = "payload")]
    payload: &'a Bytes,
}

impl<'a> From<&'a GossipAnswers> for AnswersShape<'a> {
    fn from(answers: &'a GossipAnswers) -> AnswersShape<'a> {
        let names = |names: &'a [NodeName]| names.iter().map(NodeName::as_str).collect();
        let answered = answers.answers.iter().map(|(node, payload)| AnswerShape {
            node: node.as_str(),
            payload,
        });
        AnswersShape {
            members: answers.members,
            acks: names(&answers.concerned),
            silent: names(&answers.silent),
            answers: answered.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AnswersShape, EventShape, GossipAnswers, event, question};
    use crate::json::{Layout, to_vec};
    use crate::params::Params;
    use muster_gossip::QuestionReply;
    use muster_model::{NodeId, NodeName};
    use std::time::Duration;

    const ID: &str = "b5fa5ba0-94bb-4ee8-b3d3-7e4a4ab2c411";

    fn fired(
        name: &str,
        query: &str,
        body: &[u8],
    ) -> Result<muster_gossip::UserEvent, crate::ApiError> {
        event(
            name,
            &Params::parse(query),
            body.to_vec(),
            NodeId::parse(ID).unwrap(),
        )
    }

    #[test]
    fn an_event_is_shown_as_consul_shows_it() {
        let event = fired("deploy", "node=%5Eweb&service=api&tag=v1", b"x").unwrap();
        let text = String::from_utf8(to_vec(Layout::Compact, &EventShape::from(&event))).unwrap();
        let (names, filters) = (
            r#""Name":"deploy","Payload":"eA==""#,
            r#""NodeFilter":"^web","ServiceFilter":"api","TagFilter":"v1""#,
        );
        assert_eq!(
            text,
            format!(r#"{{"ID":"{ID}",{names},{filters},"Version":1,"LTime":0}}"#)
        );
        let bare = String::from_utf8(to_vec(
            Layout::Compact,
            &EventShape::from(&fired("e", "", b"").unwrap()),
        ))
        .unwrap();
        assert!(bare.contains(r#""Payload":null"#), "{bare}");
    }

    #[test]
    fn the_limit_is_consuls() {
        let room = |name: &str, query: &str| {
            (0..600)
                .take_while(|n| fired(name, query, &vec![b'x'; *n]).is_ok())
                .last()
        };
        // 512 minus the prefix, the name (twice), the ID, the version and the map's headers.
        assert_eq!(
            room("e", ""),
            Some(512 - 13 - 1 - 1 - (1 + 2 + 39) - (2 + 2) - 3 - (2 + 3))
        );
        assert_eq!(room("e", "node=abc"), room("e", "").map(|n| n - 3 - 3 - 1));
        assert_eq!(fired("", "", b"").unwrap_err().status, 400);
        let refused = fired("e", "", &[0; 600]).unwrap_err();
        assert_eq!(
            (refused.status, &*refused.text),
            (
                500,
                "user event exceeds configured limit of 512 bytes before encoding"
            )
        );
    }

    #[test]
    fn a_query_says_how_it_is_asked_and_what_is_wrong_with_it() {
        let ask = |query: &str| question("load", &Params::parse(query), b"?".to_vec());
        let asked = ask("timeout=3s&relay-factor=2&until=90%25&node=w").unwrap();
        assert_eq!(
            (
                asked.patience,
                asked.relays,
                asked.until,
                asked.scope.node.as_str()
            ),
            (Some(Duration::from_secs(3)), 2, 90, "w")
        );
        for (bad, named) in [
            ("timeout=soon", "timeout"),
            ("relay-factor=6", "relay-factor"),
            ("until=0", "until"),
            ("until=x", "until"),
        ] {
            let refused = ask(bad).unwrap_err();
            assert!(
                refused.status == 400 && refused.text.contains(named),
                "{bad}: {}",
                refused.text
            );
        }
        assert!(question("load", &Params::default(), vec![0; 1021]).is_err());
    }

    #[test]
    fn answers_are_gathered_by_name() {
        let name = |text: &str| NodeName::parse(text).unwrap();
        let mut answers = GossipAnswers {
            members: 3,
            silent: vec![name("c")],
            ..GossipAnswers::default()
        };
        answers.hear(name("b"), QuestionReply::Heard);
        answers.hear(name("b"), QuestionReply::Answer(b"1"[..].into()));
        answers.hear(name("a"), QuestionReply::Answer(b"2"[..].into()));
        answers.hear(name("d"), QuestionReply::Nothing);
        let text =
            String::from_utf8(to_vec(Layout::Compact, &AnswersShape::from(&answers))).unwrap();
        let message = r#"[{"Node":"a","Payload":"Mg=="},{"Node":"b","Payload":"MQ=="}]"#;
        assert_eq!(
            text,
            format!(r#"{{"Members":3,"Acks":["a","b"],"Silent":["c"],"Answers":{message}}}"#)
        );
    }
}
