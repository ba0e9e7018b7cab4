//! A history as text, one JSON object a line. `docs/test/checker.md` lists the fields.
//!
//! ```text
//! {"client":1,"asked":"s1","key":"k","op":"put","value":"a","invoked":10,"outcome":"ok","returned":20,"took":true}
//! {"client":1,"asked":"s1","key":"k","op":"delete-cas","expect":7,"invoked":50,"outcome":"unknown"}
//! ```

mod unchecked;

use super::strings::Strings;
use super::{FaultSpan, LineError, Recording};
use crate::history::{
    Action, Clause, Found, Headers, Mode, Operation, Outcome, SessionRules, Verb,
};
use serde::{Deserialize, Deserializer, Serialize};
use std::io::{self, Write};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Op {
    Put,
    Append,
    Cas,
    #[default]
    Get,
    Delete,
    DeleteCas,
    Check,
    Holder,
    Acquire,
    Release,
    CreateSession,
    DestroySession,
    Txn,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RawMode {
    Default,
    Consistent,
    Stale,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RawOutcome {
    Ok,
    Failed,
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFound {
    value: Arc<str>,
    #[serde(default)]
    modify: u64,
    #[serde(default)]
    create: u64,
}

/// An operation, or one of the `parts` of a transaction, which has no client, times and outcome of its own.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    asked: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Arc<str>>,
    op: Op,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<u64>,
    #[serde(
        default,
        deserialize_with = "even_if_null",
        skip_serializing_if = "Option::is_none"
    )]
    expect_value: Option<Option<Arc<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deletes: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parts: Option<Vec<Line>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<RawMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    invoked: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<RawOutcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    returned: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    took: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    found: Option<RawFound>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_contact_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    known_leader: Option<bool>,
}

fn even_if_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<Arc<str>>>, D::Error> {
    Option::deserialize(from).map(Some)
}

fn given<T: Clone>(field: &str, value: &Option<T>) -> Result<T, String> {
    value.clone().ok_or_else(|| format!("{field} is missing"))
}

impl Line {
    fn parse(self) -> Result<Operation, String> {
        let (action, invoked) = (self.action()?, given("invoked", &self.invoked)?);
        let key = action
            .clauses()
            .first()
            .map_or_else(|| given("key", &self.key), |first| Ok(first.key.clone()))?;
        let outcome = self.outcome(&action, invoked)?;
        Ok(Operation {
            client: given("client", &self.client)?,
            asked: self.asked.unwrap_or_default(),
            key,
            action,
            invoked,
            outcome,
        })
    }

    fn share_strings(&mut self, strings: &mut Strings) {
        let found = self.found.as_mut().map(|found| &mut found.value);
        let expected = self.expect_value.as_mut().and_then(Option::as_mut);
        let fields = [
            &mut self.asked,
            &mut self.key,
            &mut self.value,
            &mut self.session,
        ];
        for text in fields.into_iter().flatten().chain(found).chain(expected) {
            strings.share(text);
        }

        for part in self.parts.iter_mut().flatten() {
            part.share_strings(strings);
        }
    }

    fn action(&self) -> Result<Action, String> {
        if self
            .parts
            .iter()
            .flatten()
            .chain([self])
            .any(|it| it.op == Op::Get && it.value.is_some())
        {
            return Err("value must stand within found for get".to_owned());
        }
        Ok(match self.op {
            Op::Put => Action::Put {
                value: given("value", &self.value)?,
            },
            Op::Cas if self.expect_value.is_none() => Action::Cas {
                value: given("value", &self.value)?,
                expect: given("expect", &self.expect)?,
            },
            Op::Delete => Action::Delete,
            Op::DeleteCas if self.expect == Some(0) => {
                return Err("expect must be above 0 for delete-cas".to_owned());
            }
            Op::DeleteCas => Action::DeleteCas {
                expect: given("expect", &self.expect)?,
            },
            Op::Get => Action::Get {
                mode: match self.mode {
                    None | Some(RawMode::Default) => Mode::Default,
                    Some(RawMode::Consistent) => Mode::Consistent,
                    Some(RawMode::Stale) => Mode::Stale,
                },
            },
            Op::Txn => {
                let parts = self
                    .parts
                    .as_ref()
                    .filter(|parts| !parts.is_empty())
                    .ok_or("parts must list at least one for txn")?;
                let clauses = (1..)
                    .zip(parts)
                    .map(|(n, part)| part.clauses().map_err(|rule| format!("part {n}: {rule}")));
                Action::Transaction(clauses.collect::<Result<Vec<_>, _>>()?.concat().into())
            }
            _ => Action::Transaction(self.clauses()?.into()),
        })
    }

    fn clauses(&self) -> Result<Vec<Clause>, String> {
        let (put, session) = (
            || given("value", &self.value).map(Verb::Put),
            || given("session", &self.session),
        );
        let check = || match (self.expect, &self.expect_value) {
            (Some(index), None) => Ok(Verb::CheckIndex(index)),
            (None, Some(value)) => Ok(Verb::CheckValue(value.clone())),
            _ => Err("one of expect and expect_value must be given".to_owned()),
        };
        let rules = SessionRules {
            expires: self.expires.unwrap_or(false),
            deletes: self.deletes.unwrap_or(false),
        };
        let verbs = match self.op {
            Op::Put => vec![put()?],
            Op::Append => vec![Verb::Append(given("value", &self.value)?)],
            Op::Cas => vec![check()?, put()?],
            Op::Get => vec![Verb::Read(self.entry())],
            Op::Delete => vec![Verb::Delete],
            Op::Check => vec![check()?],
            Op::Holder => vec![Verb::ReadHolder(self.session.clone())],
            Op::Acquire => [Verb::Acquire(session()?)]
                .into_iter()
                .chain(put().ok())
                .collect(),
            Op::Release => [Verb::Release(session()?)]
                .into_iter()
                .chain(put().ok())
                .collect(),
            Op::CreateSession => {
                return Ok(vec![Clause {
                    key: session()?,
                    verb: Verb::CreateSession(rules),
                }]);
            }
            Op::DestroySession => {
                return Ok(vec![Clause {
                    key: session()?,
                    verb: Verb::DestroySession,
                }]);
            }
            Op::DeleteCas | Op::Txn => {
                return Err("op must not be delete-cas or txn within a txn".to_owned());
            }
        };
        let key = given("key", &self.key)?;
        Ok(verbs
            .into_iter()
            .map(|verb| Clause {
                key: key.clone(),
                verb,
            })
            .collect())
    }

    fn entry(&self) -> Option<Found> {
        self.found.as_ref().map(|raw| Found {
            value: raw.value.clone(),
            modify: raw.modify,
            create: raw.create,
        })
    }

    fn outcome(&self, action: &Action, invoked: u64) -> Result<Outcome, String> {
        match given("outcome", &self.outcome)? {
            RawOutcome::Failed => return Ok(Outcome::Failed),
            RawOutcome::Unknown => return Ok(Outcome::Unknown),
            RawOutcome::Ok => {}
        }
        let (at, took) = (
            given("returned", &self.returned)?,
            self.took.unwrap_or(true),
        );
        match action {
            _ if at < invoked => Err("returned must not be before invoked".to_owned()),
            Action::Put { .. } | Action::Delete if !took => {
                Err("took must be true for put and delete".to_owned())
            }
            Action::Transaction(clauses)
                if !took && !clauses.iter().any(|clause| clause.verb.is_condition()) =>
            {
                Err("took must be true for an operation without a condition".to_owned())
            }
            Action::Get { .. } => {
                let (index, last_contact_ms, known_leader) = (
                    self.index.unwrap_or(0),
                    self.last_contact_ms,
                    self.known_leader,
                );
                Ok(Outcome::Read {
                    at,
                    found: self.entry(),
                    headers: Headers {
                        index,
                        last_contact_ms,
                        known_leader,
                    },
                })
            }
            _ => Ok(Outcome::Wrote { at, took }),
        }
    }

    /// The line of an operation, which its client may have `abandoned` at some time.
    pub fn of(operation: &Operation, abandoned: Option<u64>) -> Line {
        let line = Line {
            key: Some(operation.key.clone()),
            value: operation.action.value().cloned(),
            ..Line::default()
        };
        let line = match &operation.action {
            Action::Put { .. } => Line {
                op: Op::Put,
                ..line
            },
            Action::Cas { expect, .. } => Line {
                op: Op::Cas,
                expect: Some(*expect),
                ..line
            },
            Action::Delete => Line {
                op: Op::Delete,
                ..line
            },
            Action::DeleteCas { expect } => Line {
                op: Op::DeleteCas,
                expect: Some(*expect),
                ..line
            },
            Action::Get {
                mode: Mode::Default,
            } => Line {
                mode: Some(RawMode::Default),
                ..line
            },
            Action::Get {
                mode: Mode::Consistent,
            } => Line {
                mode: Some(RawMode::Consistent),
                ..line
            },
            Action::Get { mode: Mode::Stale } => Line {
                mode: Some(RawMode::Stale),
                ..line
            },
            Action::Transaction(clauses) => Line {
                op: Op::Txn,
                parts: Some(clauses.iter().map(Line::part).collect()),
                ..Line::default()
            },
        };
        let (client, asked, invoked) = (
            Some(operation.client),
            Some(operation.asked.clone()),
            Some(operation.invoked),
        );
        let line = Line {
            client,
            asked,
            invoked,
            returned: operation.returned().or(abandoned),
            outcome: Some(RawOutcome::Ok),
            ..line
        };
        match &operation.outcome {
            Outcome::Wrote { took, .. } => Line {
                took: Some(*took),
                ..line
            },
            Outcome::Read {
                found,
                headers:
                    Headers {
                        index,
                        last_contact_ms,
                        known_leader,
                    },
                ..
            } => Line {
                found: raw(found),
                index: Some(*index),
                last_contact_ms: *last_contact_ms,
                known_leader: *known_leader,
                ..line
            },
            Outcome::Failed => Line {
                outcome: Some(RawOutcome::Failed),
                ..line
            },
            Outcome::Unknown => Line {
                outcome: Some(RawOutcome::Unknown),
                ..line
            },
        }
    }

    fn part(clause: &Clause) -> Line {
        let line = Line {
            key: Some(clause.key.clone()),
            ..Line::default()
        };
        let of_session = Line {
            session: Some(clause.key.clone()),
            ..Line::default()
        };
        match clause.verb.clone() {
            Verb::Put(value) => Line {
                op: Op::Put,
                value: Some(value),
                ..line
            },
            Verb::Append(value) => Line {
                op: Op::Append,
                value: Some(value),
                ..line
            },
            Verb::Delete => Line {
                op: Op::Delete,
                ..line
            },
            Verb::Read(found) => Line {
                op: Op::Get,
                found: raw(&found),
                ..line
            },
            Verb::ReadHolder(session) => Line {
                op: Op::Holder,
                session,
                ..line
            },
            Verb::CheckValue(value) => Line {
                op: Op::Check,
                expect_value: Some(value),
                ..line
            },
            Verb::CheckIndex(index) => Line {
                op: Op::Check,
                expect: Some(index),
                ..line
            },
            Verb::Acquire(id) => Line {
                op: Op::Acquire,
                session: Some(id),
                ..line
            },
            Verb::Release(id) => Line {
                op: Op::Release,
                session: Some(id),
                ..line
            },
            Verb::CreateSession(it) => Line {
                op: Op::CreateSession,
                expires: Some(it.expires),
                deletes: Some(it.deletes),
                ..of_session
            },
            Verb::DestroySession => Line {
                op: Op::DestroySession,
                ..of_session
            },
        }
    }
}

fn raw(found: &Option<Found>) -> Option<RawFound> {
    found.as_ref().map(|found| RawFound {
        value: found.value.clone(),
        modify: found.modify,
        create: found.create,
    })
}

/// Reads operations and faults.
pub fn read(text: &str) -> Result<Recording, LineError> {
    let mut recording = Recording::default();
    let mut strings = Strings::default();
    for (line, text) in (1..)
        .zip(text.lines())
        .filter(|(_, text)| !text.trim().is_empty())
    {
        let refuse = |rule: String| LineError { line, rule };
        // The parser sees one line at a time, so its line number is always 1.
        let in_words = |e: serde_json::Error| {
            refuse(e.to_string().replace(" at line 1 column ", " at column "))
        };
        match serde_json::from_str::<Line>(text) {
            Ok(mut raw) => {
                raw.share_strings(&mut strings);
                unchecked::warn(&raw, line, &mut recording.source.warnings);

                let (ended, operation) = (raw.returned, raw.parse().map_err(refuse)?);
                let abandoned =
                    ended.filter(|at| operation.returned().is_none() && *at >= operation.invoked);
                recording
                    .abandoned
                    .extend(abandoned.map(|at| (recording.history.operations.len(), at)));
                recording.history.operations.push(operation);
            }
            Err(_) if text.contains("\"fault\"") && !text.contains("\"op\"") => recording
                .faults
                .push(serde_json::from_str::<FaultSpan>(text).map_err(in_words)?),
            Err(e) => return Err(in_words(e)),
        }
    }
    Ok(recording)
}

/// Writes one object and a newline.
pub fn write_line(object: &impl Serialize, to: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut *to, object)?;
    to.write_all(b"\n")
}
