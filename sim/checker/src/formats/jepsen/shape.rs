//! What the `:value` of an entry means. That depends on the test, which a history does not name.

use super::entries::Entry;
use super::unquoted;
use crate::formats::LineError;
use crate::formats::edn::Edn;
use crate::formats::strings::Strings;
use crate::history::{Action, Clause, Found, Mode, Verb};
use std::sync::Arc;

/// The key of a history that names none.
const REGISTER: &str = "register";
const FUNCTION_RULE: &str =
    "must be :read, :write, :append, :delete, :cas, :cas-index, :acquire, :release or :txn";

/// How the values of a history are built.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// Values are `[key value]`: Jepsen's independent registers.
    pub has_keys: bool,
    /// Values (after any key) are `[version value]`. A version counts the writes of its key.
    pub has_versions: bool,
    /// Values are strings, and the empty one is no value: Porcupine's key-value store.
    pub has_strings: bool,
}

impl Shape {
    /// This shape and what `entry` reveals. `had_blank_version` is [`has_blank_version`] of its invocation.
    pub(super) fn with(mut self, entry: &Entry<'_>, had_blank_version: bool) -> Shape {
        let function = entry.word(":f");
        let value = entry.value();
        self.has_strings |=
            function == ":append" || (function == ":get" && *value == Edn::Text("\"\""));

        match entry.word(":type") {
            ":invoke" => match unwrapped(function, value) {
                // A client learns the version from the response, but knows its key.
                Some((Edn::Nil, _)) => self.has_versions = true,
                Some((_, inner)) => {
                    self.has_keys = true;
                    self.has_versions |= unwrapped(function, inner).is_some();
                }
                None => {}
            },
            // In a history of writes alone, only a response shows that they have versions.
            ":ok" if had_blank_version && !self.has_versions => {
                let inner = value.pair().and_then(|(_, inner)| inner.pair());
                if inner.is_some_and(|(version, _)| version.number().is_some()) {
                    self.has_keys = true;
                    self.has_versions = true;
                }
            }
            _ => {}
        }
        self
    }

    /// The key of an entry; `None` if it names none.
    pub(super) fn key<'e, 'a>(self, entry: &'e Entry<'a>) -> Option<&'e Edn<'a>> {
        match entry.fields.at(":key") {
            Edn::Nil if self.has_keys => entry.value().pair().map(|(key, _)| key),
            Edn::Nil => None,
            key => Some(key),
        }
    }

    /// The version in an entry, unless it is `nil`.
    pub(super) fn version<'e, 'a>(self, entry: &'e Entry<'a>) -> Option<&'e Edn<'a>> {
        let (version, _) = inside(entry.value(), self.has_keys).pair()?;
        (self.has_versions && *version != Edn::Nil).then_some(version)
    }

    /// The value of an entry without its key and version.
    pub(super) fn payload<'e, 'a>(self, entry: &'e Entry<'a>) -> &'e Edn<'a> {
        inside(inside(entry.value(), self.has_keys), self.has_versions)
    }
}

fn inside<'e, 'a>(value: &'e Edn<'a>, is_wrapped: bool) -> &'e Edn<'a> {
    let pair = value.pair().filter(|_| is_wrapped);
    pair.map_or(value, |(_, inner)| inner)
}

/// The halves of an extra pair around the value of an invocation. A read is invoked with `nil` and a cas with a pair of
/// plain values, so it is detectable there.
fn unwrapped<'e, 'a>(function: &str, value: &'e Edn<'a>) -> Option<(&'e Edn<'a>, &'e Edn<'a>)> {
    value.pair().filter(|(outer, inner)| match function {
        ":read" | ":get" => **inner == Edn::Nil || inner.pair() == Some((&Edn::Nil, &Edn::Nil)),
        ":cas" | ":cas-index" => outer.pair().is_none() && inner.pair().is_some(),
        ":acquire" | ":release" => **inner == Edn::Nil,
        ":txn" => !matches!(outer, Edn::List(_)),
        _ => false,
    })
}

/// Whether an invocation writes `[key [nil value]]`.
pub(super) fn has_blank_version(invocation: &Entry<'_>) -> bool {
    let inner = invocation
        .value()
        .pair()
        .and_then(|(_, inner)| inner.pair());
    matches!(inner, Some((Edn::Nil, _))) && invocation.word(":f") == ":write"
}

/// Turns the values of one shape into keys and actions.
pub(super) struct Decoder {
    pub shape: Shape,
    pub strings: Strings,
}

impl Decoder {
    /// The key that an invocation is about.
    pub(super) fn key(&mut self, entry: &Entry<'_>) -> Result<Arc<str>, LineError> {
        match self.shape.key(entry) {
            Some(key) => Ok(self.strings.intern(&key.text())),
            None if self.shape.has_keys => {
                Err(entry.refuse(":value", "must be [key value], like the others"))
            }
            None => Ok(self.strings.intern(REGISTER)),
        }
    }

    /// What an entry asks of `key`.
    pub(super) fn action(
        &mut self,
        key: &Arc<str>,
        entry: &Entry<'_>,
    ) -> Result<Action, LineError> {
        let value = self.shape.payload(entry);
        let invalid = |rule| entry.refuse(":value", rule);

        Ok(match entry.word(":f") {
            ":read" | ":get" => Action::Get {
                mode: Mode::Default,
            },
            ":write" | ":put" => self
                .text_of(value)
                .map_or(Action::Delete, |value| Action::Put { value }),
            ":append" if matches!(value, Edn::Text(_)) => {
                let suffix = self.text_of(value).unwrap_or_default();
                Action::on_key(key, [Verb::Append(suffix)])
            }
            ":append" => return Err(invalid("must be a string for :append")),
            ":delete" => Action::Delete,
            ":cas" => {
                let (from, to) = value
                    .pair()
                    .ok_or_else(|| invalid("must be [old new] for :cas"))?;
                let check = Verb::CheckValue(self.text_of(from));
                let write = self.text_of(to).map_or(Verb::Delete, Verb::Put);
                Action::on_key(key, [check, write])
            }
            ":cas-index" => {
                let cas = value.pair().and_then(|(index, to)| {
                    Some(Action::Cas {
                        expect: index.number()?,
                        value: self.text_of(to)?,
                    })
                });
                cas.ok_or_else(|| invalid("must be [index new] for :cas-index"))?
            }
            // Jepsen's mutex has no owner.
            ":acquire" => {
                let held = self.strings.intern("held");
                Action::on_key(key, [Verb::CheckValue(None), Verb::Put(held)])
            }
            ":release" => {
                let held = self.strings.intern("held");
                Action::on_key(key, [Verb::CheckValue(Some(held)), Verb::Delete])
            }
            ":txn" => self
                .transaction(key, value)
                .ok_or_else(|| invalid("must list [:r key value] and [:w key value] for :txn"))?,
            _ => return Err(entry.refuse(":f", FUNCTION_RULE)),
        })
    }

    /// Each independent `register` has keys of its own.
    fn transaction(&mut self, register: &str, value: &Edn<'_>) -> Option<Action> {
        let Edn::List(parts) = value else { return None };
        let clause = |part: &Edn<'_>| {
            let Edn::List(words) = part else { return None };
            let [Edn::Atom(verb), key, value] = &words[..] else {
                return None;
            };
            let verb = match *verb {
                ":r" | ":read" => Verb::Read(self.text_of(value).map(|value| Found {
                    value,
                    modify: 0,
                    create: 0,
                })),
                ":w" | ":write" => self.text_of(value).map_or(Verb::Delete, Verb::Put),
                _ => return None,
            };
            let key = if register == REGISTER {
                self.strings.intern(&key.text())
            } else {
                self.strings.intern(&format!("{register}/{key}"))
            };
            Some(Clause { key, verb })
        };
        parts
            .iter()
            .map(clause)
            .collect::<Option<Arc<[Clause]>>>()
            .filter(|clauses| !clauses.is_empty())
            .map(Action::Transaction)
    }

    /// A value as the history stores it; `None` if it stands for no value.
    pub(super) fn text_of(&mut self, value: &Edn<'_>) -> Option<Arc<str>> {
        match value {
            Edn::Nil => None,
            Edn::Text(quoted) if self.shape.has_strings => {
                let text = unquoted(quoted);
                (!text.is_empty()).then(|| self.strings.intern(text))
            }
            other => Some(self.strings.intern(&other.text())),
        }
    }
}
