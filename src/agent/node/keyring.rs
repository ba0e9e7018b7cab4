//! Keyring operations on all agents, carried by a gossip query.
//!
//! The query and its responses are encrypted with a key of the pool, even while `encrypt_verify_outgoing` is off. That
//! proves that the sender has one.

use crate::gossip::{GossipPool, KEYRING_QUERY};
use crate::node::events::ask_everybody;
use muster_api::keyring::{KeyringCall, KeyringRequest, RingReport};
use muster_gossip::{
    Keyring, KeyringChange, MemberStatus, Question, QuestionReply, QuestionSpec, Scope,
};
use muster_model::GossipKey;
use muster_runtime::Runtime;
use std::sync::Arc;

/// The first line of a successful response.
const DONE: &str = "ok";

/// Runs a keyring operation on every member of a pool.
pub async fn ask_ring<R: Runtime>(pool: &GossipPool<R>, call: &KeyringCall) -> RingReport {
    let Some(payload) = pool
        .encryption()
        .seal_secret(in_words(&call.request).as_bytes())
    else {
        let why = match call.request {
            KeyringRequest::List => "Keyring is empty (encryption not enabled)",
            KeyringRequest::Change(_) => "No keyring to modify (encryption not enabled)",
        };
        let own = pool.local().name().clone();
        return RingReport {
            members: 1,
            unreached: 0,
            errors: [(own, why.to_owned())].into(),
            ..RingReport::default()
        };
    };
    let query = QuestionSpec {
        name: KEYRING_QUERY.to_owned(),
        payload,
        scope: Scope::default(),
        patience: None,
        relays: call.relays,
        until: 100,
    };
    let message = ask_everybody(pool, query).await;
    let mut report = RingReport {
        members: message.members,
        silent: message.silent,
        ..RingReport::default()
    };
    // A member without any of our keys replies that the query does not match.
    for member in pool
        .members()
        .iter()
        .filter(|member| member.status == MemberStatus::Alive)
        .map(|member| member.name())
    {
        if !message.answers.contains_key(member) && !report.silent.contains(member) {
            report.errors.insert(
                member.clone(),
                "No installed keys could decrypt the request".to_owned(),
            );
        }
    }
    // These also include members that joined during the request.
    report.unreached = report.errors.len();

    for (member, answer) in message.answers {
        let opened = pool
            .encryption()
            .open_secret(&answer)
            .and_then(|answer| String::from_utf8(answer).ok());
        let lines: Vec<&str> = opened
            .as_deref()
            .unwrap_or("the answer cannot be read")
            .lines()
            .collect();
        match lines.as_slice() {
            [DONE, keys @ ..] => {
                keys.iter()
                    .for_each(|key| *report.keys.entry((*key).to_owned()).or_default() += 1);
                keys.first()
                    .iter()
                    .for_each(|key| *report.primary.entry((**key).to_owned()).or_default() += 1);
            }
            other => drop(report.errors.insert(member, other.join(" "))),
        }
    }
    report
}

/// Answers a keyring query. A sender without one of our keys learns nothing.
pub async fn answer<R: Runtime>(pool: &GossipPool<R>, query: Arc<Question>) {
    let asked = pool
        .encryption()
        .open_secret(&query.payload)
        .and_then(|text| String::from_utf8(text).ok());
    let Some(request) = asked.as_deref().and_then(parse) else {
        return pool.say(query, QuestionReply::Nothing).await;
    };
    let text = match request {
        KeyringRequest::List => pool
            .encryption()
            .keyring()
            .map_or_else(|| DONE.to_owned(), |ring| list(&ring)),
        KeyringRequest::Change(change) => match pool.encryption().change_at(query.at, change).await
        {
            Ok(()) => {
                tracing::info!(asker = %query.asker, "the gossip keyring was changed");
                DONE.to_owned()
            }
            Err(refusal) => refusal.to_string(),
        },
    };
    let word = pool
        .encryption()
        .seal_secret(text.as_bytes())
        .map_or(QuestionReply::Nothing, QuestionReply::Answer);
    pool.say(query, word).await;
}

fn list(ring: &Keyring) -> String {
    let keys = ring.keys().map(GossipKey::reveal);
    [DONE.to_owned()]
        .into_iter()
        .chain(keys)
        .collect::<Vec<_>>()
        .join("\n")
}

/// The request as text for [`parse`]. It contains the key in plaintext.
pub fn in_words(request: &KeyringRequest) -> String {
    match request {
        KeyringRequest::List => "list".to_owned(),
        KeyringRequest::Change(KeyringChange::Install(key)) => format!("install {}", key.reveal()),
        KeyringRequest::Change(KeyringChange::Use(key)) => format!("use {}", key.reveal()),
        KeyringRequest::Change(KeyringChange::Remove(key)) => format!("remove {}", key.reveal()),
    }
}

/// Reads the text of [`in_words`]; `None` for an unknown verb or an invalid key.
pub fn parse(text: &str) -> Option<KeyringRequest> {
    let Some((verb, key)) = text.split_once(' ') else {
        return (text == "list").then_some(KeyringRequest::List);
    };
    let key = GossipKey::parse(key).ok()?;
    let change = match verb {
        "install" => KeyringChange::Install(key),
        "use" => KeyringChange::Use(key),
        "remove" => KeyringChange::Remove(key),
        _unknown => return None,
    };
    Some(KeyringRequest::Change(change))
}

/// The largest response lists every key of a full keyring.
const _: () = assert!(
    3 + muster_gossip::MAX_KEYS * 45 + 64 <= muster_gossip::MAX_SAID,
    "an answer lists a full keyring"
);

#[cfg(test)]
mod tests {
    use super::{in_words, parse};
    use muster_api::keyring::KeyringRequest;
    use muster_gossip::KeyringChange;
    use muster_model::GossipKey;

    #[test]
    fn what_is_asked_reads_back() {
        let key = || GossipKey::of(&[3; 24]).unwrap();
        let changes = [
            KeyringChange::Install(key()),
            KeyringChange::Use(key()),
            KeyringChange::Remove(key()),
        ];
        for request in changes
            .into_iter()
            .map(KeyringRequest::Change)
            .chain([KeyringRequest::List])
        {
            assert_eq!(parse(&in_words(&request)), Some(request));
        }
        assert_eq!(parse("drop everything"), None);
    }
}
