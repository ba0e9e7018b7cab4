//! Jepsen's operations: an `:invoke`, and later an `:ok`, `:fail` or `:info` of the same process.
//!
//! ```text
//! {:process 3, :type :invoke, :f :cas, :value [1 2], :time 5000}
//! INFO  jepsen.util - 3 :invoke :cas [1 2]
//! ```

use super::edn::{Edn, Reader};
use super::{FaultSpan, LineError, Recording};
use crate::history::{
    Action, Clause, Clock, Found, Headers, Mode, Nanos, Operation, Outcome, Verb,
};
use crate::lanes::printable;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The meaning of a `:cas` that ends in `:fail` without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailedCas {
    /// The register had another value.
    Refused,
    /// It did not happen, for an unknown reason.
    Ignored,
}

const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];
/// The key of a history that names none.
const REGISTER: &str = "register";

struct Entry<'a> {
    line: usize,
    /// A map with Jepsen's keywords.
    fields: Edn<'a>,
}

impl<'a> Entry<'a> {
    fn word(&self, keyword: &str) -> &'a str {
        if let Edn::Atom(word) = self.fields.at(keyword) {
            word
        } else {
            ""
        }
    }

    fn refuse(&self, keyword: &str, rule: &str) -> LineError {
        LineError {
            line: self.line,
            rule: format!(
                "{keyword} {} {rule}",
                printable(&self.fields.at(keyword).to_string())
            ),
        }
    }
}

/// Reads a log, EDN, or operations without the log's prefix.
pub fn read(text: &str, failed_cas: FailedCas) -> Result<Recording, LineError> {
    let numbered = || (1..).zip(text.lines());
    // A log has other lines too, and its analysis may repeat operations without the prefix.
    let logged: Vec<(usize, &str)> = numbered()
        .filter_map(|(line, text)| Some((line, behind_prefix(text)?)))
        .collect();
    // A line of a log may begin with a bracket too, as in `[main] INFO`.
    let first = text
        .trim_start()
        .trim_start_matches(['[', '('])
        .trim_start();
    let entries = if first.starts_with(['{', '#', ';', '[', ']', ')']) || first.is_empty() {
        from_edn(text)
    } else if logged.is_empty() {
        from_bare_lines(numbered())
    } else {
        logged.into_iter().map(from_line).collect()
    };
    Pairing::new(&entries?, failed_cas).pair()
}

/// The operation in a line of the log.
fn behind_prefix(line: &str) -> Option<&str> {
    let (_, rest) = line
        .split_once("jepsen.util")
        .or_else(|| line.split_once("jepsen.print"))?;
    let rest = rest.strip_prefix([':', ' ', '\t'])?.trim_start();
    let rest = rest
        .strip_prefix("- ")
        .or_else(|| rest.strip_prefix("-\t"))
        .unwrap_or(rest);
    is_operation(rest).then_some(rest)
}

/// Whether a text looks like an operation, even a malformed one.
fn is_operation(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let (is_number, kind) = (
        words
            .next()
            .is_some_and(|process| process.parse::<u64>().is_ok()),
        words.next().unwrap_or_default(),
    );
    TYPES.contains(&kind)
        || (is_number && (kind.starts_with(':') || text.contains(" :") || text.contains("\t:")))
}

fn from_line((line, text): (usize, &str)) -> Result<Entry<'_>, LineError> {
    let mut reader = Reader { rest: text, line };
    let mut fields = Vec::new();
    for keyword in [":process", ":type", ":f"] {
        let rule = "must be a JSON object, an EDN map, or process, type, function and value as in `3 :invoke :cas [1 2]`";
        let value = reader.value().ok().filter(|value| matches!(value, Edn::Atom(word) if keyword == ":process" || word.starts_with(':')));
        fields.extend([
            Edn::Atom(keyword),
            value.ok_or_else(|| LineError {
                line,
                rule: format!("{:?} {rule}", printable(text.trim())),
            })?,
        ]);
    }
    let (rest, is_exact) = (
        reader.rest.trim(),
        fields[1].number().is_some() && matches!(fields[3], Edn::Atom(":invoke" | ":ok")),
    );
    // The value of a failure or a fault may be free text.
    let value = reader.value().or_else(|e| {
        if is_exact {
            Err(e)
        } else {
            Ok(Edn::Text(rest))
        }
    })?;
    if is_exact && fields[3] == Edn::Atom(":invoke") && reader.peek().is_some() {
        return Err(LineError {
            line,
            rule: format!(
                "{:?} must not follow the value of an :invoke",
                printable(reader.rest)
            ),
        });
    }
    let error = if reader.peek().is_some() {
        Edn::Text(reader.rest)
    } else {
        Edn::Nil
    };
    fields.extend([Edn::Atom(":value"), value, Edn::Atom(":error"), error]);
    Ok(Entry {
        line,
        fields: Edn::Map(fields),
    })
}

/// Operations without a prefix. The error of a failed one may span several lines.
fn from_bare_lines<'a>(
    lines: impl Iterator<Item = (usize, &'a str)>,
) -> Result<Vec<Entry<'a>>, LineError> {
    let mut entries: Vec<Entry<'a>> = Vec::new();
    for (line, text) in lines.filter(|(_, text)| !text.trim().is_empty()) {
        let has_error = entries
            .last()
            .is_some_and(|last| matches!(last.word(":type"), ":fail" | ":info"));
        if !has_error || is_operation(text) {
            entries.push(from_line((line, text))?);
        }
    }
    Ok(entries)
}

/// Maps one after the other, or one list of them.
fn from_edn(text: &str) -> Result<Vec<Entry<'_>>, LineError> {
    let (mut reader, mut entries) = (
        Reader {
            rest: text,
            line: 1,
        },
        Vec::new(),
    );
    let mut closer = reader
        .peek()
        .and_then(|opener| {
            [(b'[', b']'), (b'(', b')')]
                .into_iter()
                .find(|it| it.0 == opener)
        })
        .map(|it| it.1);
    reader.take(usize::from(closer.is_some()));
    while let Some(next) = reader.peek_value(0)? {
        if closer.take_if(|closer| *closer == next).is_some() {
            reader.take(1);
            continue;
        }
        let (line, fields) = (reader.line, reader.value()?);
        if *fields.at(":type") == Edn::Nil {
            return Err(LineError {
                line,
                rule: "an operation must be a map with :process, :type, :f and :value".to_owned(),
            });
        }
        entries.push(Entry { line, fields });
    }
    let unclosed = |closer| LineError {
        line: reader.line,
        rule: format!(
            "the list of operations must be closed by {}",
            char::from(closer)
        ),
    };
    closer.map_or(Ok(entries), |closer| Err(unclosed(closer)))
}

/// Pairs invocations with their completions.
struct Pairing<'e, 'a> {
    entries: &'e [Entry<'a>],
    failed_cas: FailedCas,
    /// Values are `[key value]`: Jepsen's independent registers.
    has_keys: bool,
    /// Values (after any key) are `[version value]`. These versions are per key, and are not checked.
    has_versions: bool,
    /// Values are strings, and the empty one is no value: Porcupine's key-value store.
    has_strings: bool,
    /// Each operation with its words, and the time of its `:fail` or `:info`.
    paired: Vec<(Operation, String, Option<Nanos>)>,
    recording: Recording,
}

impl<'e, 'a> Pairing<'e, 'a> {
    fn new(entries: &'e [Entry<'a>], failed_cas: FailedCas) -> Pairing<'e, 'a> {
        let is_of_strings = |entry: &Entry<'_>| match entry.word(":f") {
            ":get" => *entry.fields.at(":value") == Edn::Text("\"\""),
            function => function == ":append",
        };
        let (has_strings, paired, recording) = (
            entries.iter().any(is_of_strings),
            Vec::new(),
            Recording::default(),
        );
        let mut pairing = Pairing {
            entries,
            failed_cas,
            has_keys: false,
            has_versions: false,
            has_strings,
            paired,
            recording,
        };
        // A read is invoked with `nil` and a cas with a pair of plain values, so an extra pair around them is
        // detectable.
        let is_wrapped = |pairing: &Pairing<'_, '_>| {
            entries
                .iter()
                .filter(|entry| entry.word(":type") == ":invoke")
                .any(
                    |entry| match (entry.word(":f"), pairing.value(entry).pair()) {
                        (":read" | ":get", Some((_, inner))) => {
                            *inner == Edn::Nil || inner.pair() == Some((&Edn::Nil, &Edn::Nil))
                        }
                        (":cas" | ":cas-index", Some((outer, inner))) => {
                            outer.pair().is_none() && inner.pair().is_some()
                        }
                        (":acquire" | ":release", Some((_, inner))) => *inner == Edn::Nil,
                        (":txn", Some((outer, _))) => !matches!(outer, Edn::List(_)),
                        _ => false,
                    },
                )
        };
        pairing.has_keys = is_wrapped(&pairing);
        pairing.has_versions = pairing.has_keys && is_wrapped(&pairing);
        pairing.recording.clock = match () {
            () if entries
                .iter()
                .all(|entry| entry.fields.at(":time").number().is_some()) =>
            {
                Clock::Time
            }
            () if entries.windows(2).all(|two| two[0].line < two[1].line) => Clock::Lines,
            () => Clock::Entries,
        };
        pairing
    }

    /// Only the order of the entries matters. Their times are for display.
    fn pair(mut self) -> Result<Recording, LineError> {
        let (mut now, mut open): (Nanos, BTreeMap<u32, (&Entry<'_>, Nanos)>) = (0, BTreeMap::new());
        for entry in self.entries {
            now = now.saturating_add(1).max(match self.recording.clock {
                Clock::Time => entry
                    .fields
                    .at(":time")
                    .number()
                    .unwrap_or(0)
                    .min(Nanos::MAX / 2),
                Clock::Lines => entry.line as u64,
                Clock::Entries => 0,
            });
            if !TYPES.contains(&entry.word(":type")) {
                return Err(entry.refuse(":type", "must be :invoke, :ok, :fail or :info"));
            } else if entry.word(":process") == ":nemesis" {
                self.note_fault(entry, now);
                continue;
            }
            let client = entry
                .word(":process")
                .parse()
                .map_err(|_| entry.refuse(":process", "must be a whole number or :nemesis"))?;
            match (entry.word(":type"), open.remove(&client)) {
                (":invoke", None) => drop(open.insert(client, (entry, now))),
                (":invoke", Some((first, _))) => {
                    return Err(entry.refuse(
                        ":process",
                        &format!(
                            "must end its operation of line {} before it invokes another",
                            first.line
                        ),
                    ));
                }
                (_, None) => {
                    return Err(
                        entry.refuse(":process", "ends an operation, so it must have invoked one")
                    );
                }
                (_, Some((first, _))) if first.word(":f") != entry.word(":f") => {
                    return Err(entry.refuse(
                        ":f",
                        &format!(
                            "must be {}, which line {} invoked",
                            first.word(":f"),
                            first.line
                        ),
                    ));
                }
                (_, Some(request)) => self.add(client, request, Some((entry, now)))?,
            }
        }
        open.into_iter()
            .try_for_each(|(client, request)| self.add(client, request, None))?;
        self.paired.sort_by_key(|(operation, ..)| operation.invoked);
        for (at, (operation, words, abandoned)) in self.paired.into_iter().enumerate() {
            self.recording.history.operations.push(operation);
            self.recording.words.insert(at, words);
            self.recording
                .abandoned
                .extend(abandoned.map(|time| (at, time)));
        }
        Ok(self.recording)
    }

    /// The nemesis logs each action twice: when it begins, and with its result.
    fn note_fault(&mut self, entry: &Entry<'_>, now: Nanos) {
        let (action, faults) = (
            entry.word(":f").trim_start_matches(':'),
            &mut self.recording.faults,
        );
        let has = |words: &[&str]| words.iter().any(|word| action.contains(word));
        let is_open = faults.last().is_some_and(|last| last.to.is_none());
        let after_kill = action == "start"
            && is_open
            && faults
                .last()
                .is_some_and(|last| last.fault.starts_with("kill"));
        if has(&["stop", "heal", "resume", "reset", "restart"]) || after_kill {
            faults
                .iter_mut()
                .rev()
                .take_while(|fault| fault.to.is_none())
                .for_each(|fault| fault.to = Some(now));
            return;
        }
        let fault =
            printable(format!("{action} {}", entry.fields.at(":value")).trim_end_matches(" nil"));
        match faults.last_mut() {
            Some(last) if is_open && last.fault.starts_with(action) => last.fault = fault,
            _ => faults.push(FaultSpan {
                fault,
                from: now,
                to: None,
            }),
        }
    }

    /// The value of an entry without its key and version.
    fn value<'v>(&self, entry: &'v Entry<'v>) -> &'v Edn<'v> {
        let wraps = usize::from(self.has_keys) + usize::from(self.has_versions);
        (0..wraps).fold(entry.fields.at(":value"), |value, _| {
            value.pair().map_or(value, |(_, inner)| inner)
        })
    }

    fn add(
        &mut self,
        client: u32,
        (request, invoked): (&Entry<'_>, Nanos),
        end: Option<(&Entry<'_>, Nanos)>,
    ) -> Result<(), LineError> {
        let key: Arc<str> = match (
            request.fields.at(":key"),
            request.fields.at(":value").pair(),
        ) {
            (Edn::Nil, Some((key, _))) if self.has_keys => key.to_string().into(),
            (Edn::Nil, _) if self.has_keys => {
                return Err(request.refuse(":value", "must be [key value], like the others"));
            }
            (Edn::Nil, _) => REGISTER.into(),
            (key, _) => key.to_string().into(),
        };
        let answer = end
            .filter(|(end, _)| end.word(":type") == ":ok")
            .map(|(end, _)| end);
        let key_of = |entry: &Entry<'_>| {
            entry
                .fields
                .at(":value")
                .pair()
                .map(|(key, _)| key.to_string())
        };
        if let Some(answer) = answer
            .filter(|it| self.has_keys && it.word(":f") == ":read" && key_of(it) != key_of(request))
        {
            return Err(answer.refuse(
                ":value",
                &format!("must have the key that line {} read", request.line),
            ));
        }
        let action = self.action(
            &key,
            answer
                .filter(|_| request.word(":f") == ":txn")
                .unwrap_or(request),
        )?;
        let outcome = match end.map(|(end, at)| (end.word(":type"), end, at)) {
            Some((":ok", end, at)) if matches!(action, Action::Get { .. }) => {
                let modify = end.fields.at(":modify").number().unwrap_or(0);
                let found = self.text_of(self.value(end)).map(|value| Found {
                    value,
                    modify,
                    create: 0,
                });
                Outcome::Read {
                    at,
                    found,
                    headers: Headers::default(),
                }
            }
            // Appending the empty string must not create the key, and so has no effect.
            _ if matches!(action.clauses(), [Clause { verb: Verb::Append(suffix), .. }] if suffix.is_empty()) => {
                Outcome::Failed
            }
            Some((":ok", _, at)) => Outcome::Wrote { at, took: true },
            Some((":fail", end, at)) if may_be_refusal(request, end) => {
                self.recording.failed_cas_count += 1;
                self.recording.has_assumed_refusals = self.failed_cas == FailedCas::Refused;
                if self.recording.has_assumed_refusals {
                    Outcome::Wrote { at, took: false }
                } else {
                    Outcome::Failed
                }
            }
            Some((":fail", ..)) => Outcome::Failed,
            Some(_) | None => Outcome::Unknown,
        };
        let nodes = end
            .into_iter()
            .map(|(end, _)| end)
            .chain([request])
            .map(|entry| entry.fields.at(":node"));
        let asked = { nodes }
            .find(|node| **node != Edn::Nil)
            .map(|node| node.to_string().trim_matches('"').into());
        let key = action
            .clauses()
            .first()
            .map_or(key, |first| first.key.clone());
        let operation = Operation {
            client,
            asked: asked.unwrap_or_default(),
            key,
            action,
            invoked,
            outcome,
        };
        let abandoned = end
            .map(|(_, at)| at)
            .filter(|_| operation.returned().is_none());
        self.paired.push((
            operation,
            words(request, end.map(|(end, _)| end)),
            abandoned,
        ));
        Ok(())
    }

    fn action(&self, key: &Arc<str>, entry: &Entry<'_>) -> Result<Action, LineError> {
        let value = self.value(entry);
        let held = || Arc::from("held");
        Ok(match entry.word(":f") {
            ":read" | ":get" => Action::Get { mode: Mode::Default },
            ":write" | ":put" => self.text_of(value).map_or(Action::Delete, |value| Action::Put { value }),
            ":append" if matches!(value, Edn::Text(_)) => Action::on_key(key, [Verb::Append(self.text_of(value).unwrap_or_default())]),
            ":append" => return Err(entry.refuse(":value", "must be a string for :append")),
            ":delete" => Action::Delete,
            ":cas" => {
                let (from, to) = value.pair().ok_or_else(|| entry.refuse(":value", "must be [old new] for :cas"))?;
                Action::on_key(key, [Verb::CheckValue(self.text_of(from)), self.text_of(to).map_or(Verb::Delete, Verb::Put)])
            }
            ":cas-index" => {
                let cas = value.pair().and_then(|(index, to)| Some(Action::Cas { expect: index.number()?, value: self.text_of(to)? }));
                cas.ok_or_else(|| entry.refuse(":value", "must be [index new] for :cas-index"))?
            }
            // Jepsen's mutex has no owner.
            ":acquire" => Action::on_key(key, [Verb::CheckValue(None), Verb::Put(held())]),
            ":release" => Action::on_key(key, [Verb::CheckValue(Some(held())), Verb::Delete]),
            ":txn" => self
                .transaction(key, value)
                .ok_or_else(|| entry.refuse(":value", "must list [:r key value] and [:w key value] for :txn"))?,
            _ => return Err(entry.refuse(":f", "must be :read, :write, :append, :delete, :cas, :cas-index, :acquire, :release or :txn")),
        })
    }

    /// Each independent `register` has keys of its own.
    fn transaction(&self, register: &str, value: &Edn<'_>) -> Option<Action> {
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
            Some(Clause {
                key: if register == REGISTER {
                    key.to_string()
                } else {
                    format!("{register}/{key}")
                }
                .into(),
                verb,
            })
        };
        parts
            .iter()
            .map(clause)
            .collect::<Option<Arc<[Clause]>>>()
            .filter(|clauses| !clauses.is_empty())
            .map(Action::Transaction)
    }

    fn text_of(&self, value: &Edn<'_>) -> Option<Arc<str>> {
        match value {
            Edn::Nil => None,
            Edn::Text(quoted) if self.has_strings => Some(unquoted(quoted))
                .filter(|text| !text.is_empty())
                .map(Arc::from),
            other => Some(other.to_string().into()),
        }
    }
}

/// A text without the quotation marks around it, if it has them.
pub(crate) fn unquoted(text: &str) -> &str {
    text.strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(text)
}

/// Whether it is a failed `:cas` that names no error. Older clients put the error in the value field.
fn may_be_refusal(request: &Entry<'_>, end: &Entry<'_>) -> bool {
    let names_no_error = [":error", ":exception"]
        .iter()
        .all(|keyword| *end.fields.at(keyword) == Edn::Nil);
    matches!(request.word(":f"), ":cas" | ":cas-index")
        && names_no_error
        && end.fields.at(":value") == request.fields.at(":value")
}

/// The function and its value as the file has them, and how it ended unless with `:ok`.
fn words(request: &Entry<'_>, end: Option<&Entry<'_>>) -> String {
    let (function, answer) = (
        request.word(":f"),
        end.filter(|end| end.word(":type") == ":ok"),
    );
    let result = answer.filter(|_| matches!(function, ":read" | ":get" | ":txn"));
    let value = match result.unwrap_or(request).fields.at(":value") {
        Edn::Nil if result.is_none() && !matches!(function, ":write" | ":put") => String::new(),
        value => format!(" {value}"),
    };
    match end {
        _ if answer.is_some() => format!("{function}{value}"),
        Some(end) => format!("{function}{value} {}", end.word(":type")),
        None => format!("{function}{value}, never completed"),
    }
}
