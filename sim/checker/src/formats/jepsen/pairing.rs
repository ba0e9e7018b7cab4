//! Pairs invocations with their completions, into the operations of a recording.

use super::FailedCas;
use super::entries::{Entry, TYPES};
use super::nemesis::note_fault;
use super::shape::{Decoder, Shape, has_blank_version};
use super::unchecked::{self, is_read};
use crate::formats::edn::Edn;
use crate::formats::strings::Strings;
use crate::formats::times::Timeline;
use crate::formats::{LineError, Recording};
use crate::history::{Action, Clause, Found, Headers, Operation, Outcome, Verb};
use crate::lanes::printable;
use crate::warning::Warnings;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An invocation that waits for its completion.
pub(super) struct Request {
    /// The position of its operation in the history.
    at: usize,
    pub line: usize,
    function: Arc<str>,
    pub key: Arc<str>,
    /// The whole `:value`.
    value: String,
    /// The same without key and version.
    pub payload: String,
    has_blank_version: bool,
    /// Why the parts of a transaction are invalid. That does not matter if its `:ok` has valid ones.
    refusal: Option<LineError>,
}

impl Request {
    /// The function and its value as the file has them, followed by `ending`.
    fn words(&self, ending: &str) -> String {
        if self.value == "nil" && !matches!(&*self.function, ":write" | ":put") {
            [&self.function, ending].concat()
        } else {
            [&self.function, " ", &self.value, ending].concat()
        }
    }

    /// Whether the `[key value]` of `ok` has the key that this one has.
    fn has_key_of(&self, ok: &Entry<'_>) -> bool {
        let Some((key, _)) = ok.value().pair() else {
            return !self.value.starts_with('[');
        };
        self.value.starts_with(&["[", &key.text(), " "].concat())
    }

    /// Whether `end` is a failed `:cas` that names no error. Older clients put the error in the value field.
    fn may_be_refused_by(&self, end: &Entry<'_>) -> bool {
        let names_no_error = [":error", ":exception"]
            .iter()
            .all(|keyword| *end.fields.at(keyword) == Edn::Nil);
        matches!(&*self.function, ":cas" | ":cas-index")
            && names_no_error
            && end.value().text() == self.value
    }
}

/// A recording while its entries are read.
pub(super) struct Pairing {
    decoder: Decoder,
    failed_cas: FailedCas,
    /// By process.
    open: BTreeMap<u32, Request>,
    timeline: Timeline,
    /// Becomes [`Recording::words`] at once, since a tree that is filled in order stays half empty.
    words: Vec<(usize, String)>,
    /// The first line of a client without a usable time, and what it has instead.
    untimed: Option<(usize, String)>,
    has_times: bool,
    /// The first line whose function has no meaning for versions, and that function.
    unversioned: Option<(usize, String)>,
    recording: Recording,
}

impl Pairing {
    pub(super) fn new(shape: Shape, failed_cas: FailedCas) -> Pairing {
        let strings = Strings::default();
        Pairing {
            decoder: Decoder { shape, strings },
            failed_cas,
            open: BTreeMap::new(),
            timeline: Timeline::default(),
            words: Vec::new(),
            untimed: None,
            has_times: false,
            unversioned: None,
            recording: Recording::default(),
        }
    }

    /// Makes room for that many operations. Vectors that grow would leave as much again behind, while the text is
    /// still in memory.
    pub(super) fn reserve(&mut self, operations: usize) {
        self.recording.history.operations.reserve_exact(operations);
        self.words.reserve_exact(operations);
    }

    /// [`has_blank_version`] of the invocation that `entry` would complete.
    pub(super) fn has_blank_version(&self, entry: &Entry<'_>) -> bool {
        let client = entry.word(":process").parse().ok();
        let request = client.and_then(|client| self.open.get(&client));
        request.is_some_and(|request| request.has_blank_version)
    }

    /// Takes the next entry of the file.
    pub(super) fn add(
        &mut self,
        entry: &Entry<'_>,
        warnings: &mut Warnings,
    ) -> Result<(), LineError> {
        let kind = entry.word(":type");
        if !TYPES.contains(&kind) {
            return Err(entry.refuse(":type", "must be :invoke, :ok, :fail or :info"));
        }

        let process = entry.word(":process");
        if process == ":nemesis" {
            let now = self
                .timeline
                .add(entry.line, entry.fields.at(":time").number());
            note_fault(&mut self.recording.faults, entry, now);
            return Ok(());
        }

        let client = process
            .parse()
            .map_err(|_| entry.refuse(":process", "must be a whole number or :nemesis"))?;
        let now = self.stamp(entry);
        if matches!(kind, ":invoke" | ":ok") {
            unchecked::fields(entry, warnings);
        }

        match (kind, self.open.remove(&client)) {
            (":invoke", None) => self.invoke(client, entry, now, warnings),
            (":invoke", Some(Request { line, .. })) => {
                let rule =
                    format!("must end its operation of line {line} before it invokes another");
                Err(entry.refuse(":process", &rule))
            }
            (_, None) => {
                Err(entry.refuse(":process", "ends an operation, so it must have invoked one"))
            }
            (_, Some(Request { function, line, .. })) if *function != *entry.word(":f") => {
                let rule = format!("must be {function}, which line {line} invoked");
                Err(entry.refuse(":f", &rule))
            }
            (_, Some(request)) => self.complete(request, entry, now, warnings),
        }
    }

    /// The position of a client's entry in the timeline.
    fn stamp(&mut self, entry: &Entry<'_>) -> u64 {
        let time = entry.fields.at(":time");
        self.has_times |= *time != Edn::Nil;

        let time = time.number();
        if time.is_none() && self.untimed.is_none() {
            self.untimed = Some((entry.line, entry.quote(":time")));
        }
        self.timeline.add_of_client(entry.line, time)
    }

    /// Adds an operation with an unknown outcome.
    fn invoke(
        &mut self,
        client: u32,
        entry: &Entry<'_>,
        now: u64,
        warnings: &mut Warnings,
    ) -> Result<(), LineError> {
        let function = entry.word(":f");
        let key = self.decoder.key(entry)?;
        let (action, refusal) = match self.decoder.action(&key, entry) {
            Ok(action) => (action, None),
            Err(error) if function == ":txn" => (Action::Transaction(Arc::default()), Some(error)),
            Err(error) => return Err(error),
        };

        let at = self.recording.history.operations.len();
        let operation = Operation {
            client,
            asked: self.node(entry).unwrap_or_default(),
            key: first_key(&action, &key),
            outcome: if is_void(&action) {
                Outcome::Failed
            } else {
                Outcome::Unknown
            },
            action,
            invoked: now,
        };
        self.recording.history.operations.push(operation);
        self.words.push((at, String::new()));

        if self.decoder.shape.has_versions {
            self.recording.source.write_counts.push(None);
            if !matches!(function, ":read" | ":get" | ":write" | ":put" | ":cas") {
                self.unversioned
                    .get_or_insert_with(|| (entry.line, function.to_owned()));
            }
            if !is_read(function) {
                self.note_version(at, entry, warnings);
            }
        }

        let request = Request {
            at,
            line: entry.line,
            function: self.decoder.strings.intern(function),
            key,
            value: entry.value().text().into_owned(),
            payload: self.decoder.shape.payload(entry).text().into_owned(),
            has_blank_version: has_blank_version(entry),
            refusal,
        };
        self.open.insert(client, request);
        Ok(())
    }

    fn complete(
        &mut self,
        request: Request,
        end: &Entry<'_>,
        now: u64,
        warnings: &mut Warnings,
    ) -> Result<(), LineError> {
        let kind = end.word(":type");
        let outcome = match kind {
            ":ok" => self.succeed(&request, end, now, warnings)?,
            ":fail" => self.fail(&request, end, now),
            _ => Outcome::Unknown,
        };

        let words = if kind != ":ok" {
            request.refusal.clone().map_or(Ok(()), Err)?;
            request.words(&[" ", kind].concat())
        } else if is_read(&request.function)
            || &*request.function == ":txn"
            || self.decoder.shape.version(end).is_some()
        {
            [&request.function, " ", &end.value().text()].concat()
        } else {
            request.words("")
        };
        self.words[request.at].1 = words;

        let node = self.node(end);
        let operation = &mut self.recording.history.operations[request.at];
        if let Some(node) = node {
            operation.asked = node;
        }
        if !is_void(&operation.action) {
            operation.outcome = outcome;
        }
        if operation.returned().is_none() {
            self.recording.abandoned.insert(request.at, now);
        }
        Ok(())
    }

    fn succeed(
        &mut self,
        request: &Request,
        ok: &Entry<'_>,
        at: u64,
        warnings: &mut Warnings,
    ) -> Result<Outcome, LineError> {
        let shape = self.decoder.shape;
        if shape.has_keys && &*request.function == ":read" && !request.has_key_of(ok) {
            let rule = format!("must have the key that line {} read", request.line);
            return Err(ok.refuse(":value", &rule));
        }
        unchecked::response(shape, request, ok, warnings);
        self.note_version(request.at, ok, warnings);

        if is_read(&request.function) {
            let found = self.decoder.text_of(shape.payload(ok)).map(|value| Found {
                value,
                modify: ok.fields.at(":modify").number().unwrap_or(0),
                create: 0,
            });
            let headers = Headers::default();
            return Ok(Outcome::Read { at, found, headers });
        }

        if &*request.function == ":txn" {
            let action = self.decoder.action(&request.key, ok)?;
            let operation = &mut self.recording.history.operations[request.at];
            if request.refusal.is_none() {
                unchecked::transaction(&operation.action, &action, request.line, ok, warnings);
            }
            operation.key = first_key(&action, &request.key);
            operation.action = action;
        }
        Ok(Outcome::Wrote { at, took: true })
    }

    fn fail(&mut self, request: &Request, end: &Entry<'_>, at: u64) -> Outcome {
        if !request.may_be_refused_by(end) {
            return Outcome::Failed;
        }

        self.recording.failed_cas_count += 1;
        self.recording.has_assumed_refusals = self.failed_cas == FailedCas::Refused;
        match self.failed_cas {
            FailedCas::Refused => Outcome::Wrote { at, took: false },
            FailedCas::Ignored => Outcome::Failed,
        }
    }

    fn node(&mut self, entry: &Entry<'_>) -> Option<Arc<str>> {
        let node = entry.fields.at(":node");
        (*node != Edn::Nil).then(|| self.decoder.strings.intern(node.text().trim_matches('"')))
    }

    fn note_version(&mut self, at: usize, entry: &Entry<'_>, warnings: &mut Warnings) {
        let Some(version) = self.decoder.shape.version(entry) else {
            return;
        };

        self.recording.source.write_counts[at] = version.number();
        if version.number().is_none() {
            warnings.add("bad version", entry.line, || {
                let version = printable(&version.text());
                format!("version {version} is not checked. Record a whole number, or nil if it is unknown.")
            });
        }
    }

    /// The recording, after the last entry.
    pub(super) fn finish(mut self, mut warnings: Warnings) -> Result<Recording, LineError> {
        for request in self.open.into_values() {
            self.words[request.at].1 = request.words(", never completed");
            request.refusal.map_or(Ok(()), Err)?;
        }

        if let Some((line, time)) = self.untimed.filter(|_| self.has_times) {
            warnings.add("bad time", line, || {
                format!(
                    "{time} is not a whole number, and such times are not compared with the order of the lines. \
                     Give every entry its :time in nanoseconds."
                )
            });
        }

        let mut recording = self.recording;
        let write_counts = &mut recording.source.write_counts;
        if write_counts.iter().all(Option::is_none) {
            *write_counts = Vec::new();
        } else if let Some((line, function)) = self.unversioned {
            *write_counts = Vec::new();
            warnings.add("versions", line, || {
                format!(
                    "no version is checked, since it is not defined what {function} does to one. \
                     Record only :read, :write and :cas."
                )
            });
        }

        self.timeline.apply(&mut recording);
        recording.words = self.words.into_iter().collect();
        recording.source.warnings = warnings;
        Ok(recording)
    }
}

fn first_key(action: &Action, key: &Arc<str>) -> Arc<str> {
    let first = action.clauses().first();
    first.map_or(key, |clause| &clause.key).clone()
}

/// Appending the empty string must not create the key, and so has no effect.
fn is_void(action: &Action) -> bool {
    matches!(action.clauses(), [Clause { verb: Verb::Append(suffix), .. }] if suffix.is_empty())
}
