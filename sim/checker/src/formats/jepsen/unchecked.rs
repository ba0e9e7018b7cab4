//! Warns of evidence in a client's entry that no check uses.

use super::entries::Entry;
use super::pairing::Request;
use super::shape::Shape;
use crate::formats::edn::Edn;
use crate::history::{Action, Clause, Verb};
use crate::lanes::printable;
use crate::warning::Warnings;

/// The fields that a reader knows. `:index` is Jepsen's number of the entry.
const FIELDS: [&str; 11] = [
    ":process",
    ":type",
    ":f",
    ":value",
    ":time",
    ":index",
    ":key",
    ":node",
    ":modify",
    ":error",
    ":exception",
];

/// Looks at the fields of an `:invoke` or an `:ok`. Those of a failure only explain it.
pub(super) fn fields(entry: &Entry<'_>, warnings: &mut Warnings) {
    let Edn::Map(fields) = &entry.fields else {
        return;
    };
    let is_ok = entry.word(":type") == ":ok";
    let mut is_seen = [false; FIELDS.len()];

    for [name, value] in fields.as_chunks().0 {
        let name = name.text();
        let known = FIELDS.iter().position(|known| *known == name);
        let is_repeated = known.is_some_and(|at| std::mem::replace(&mut is_seen[at], true));

        let rule = match &*name {
            _ if is_repeated => "is not checked, since the entry has that field twice. Remove one.",
            _ if *value == Edn::Nil => continue,
            _ if known.is_none() => {
                "is not checked. If the verdict should depend on it, make it part of :value."
            }
            ":error" | ":exception" if is_ok => {
                "is not checked, and the :ok counts as a success. If it was none, record :fail or :info."
            }
            ":modify" if !(is_ok && is_read(entry.word(":f")) && value.number().is_some()) => {
                "is not checked. It must be a whole number, in the :ok of a read."
            }
            _ => continue,
        };
        warnings.add(&name, entry.line, || {
            format!("{} {} {rule}", printable(&name), printable(&value.text()))
        });
    }
}

pub(super) fn is_read(function: &str) -> bool {
    matches!(function, ":read" | ":get")
}

/// Looks for an `:ok` that disagrees with its invocation, or that has a result which the model lacks.
pub(super) fn response(shape: Shape, request: &Request, ok: &Entry<'_>, warnings: &mut Warnings) {
    if shape.key(ok).is_some_and(|key| key.text() != *request.key) {
        warnings.add("other key", ok.line, || {
            format!(
                "the :ok names another key than line {}, whose key {} is checked. Record the same key in both.",
                request.line,
                printable(&request.key)
            )
        });
    }

    let payload = shape.payload(ok);
    let function = ok.word(":f");
    if *payload == Edn::Nil || is_read(function) || function == ":txn" {
        return;
    }

    if matches!(function, ":acquire" | ":release") {
        warnings.add("value of a mutex", ok.line, || {
            format!(
                "{} is not checked: a mutex has no owner and no fencing token. For owners, use JSON lines.",
                ok.quote(":value")
            )
        });
    } else if payload.text() != request.payload {
        warnings.add("other value", ok.line, || {
            format!(
                "{} is not checked: a write is checked as line {} invoked it, with {}. Record the same value in both.",
                ok.quote(":value"),
                request.line,
                printable(&request.payload)
            )
        });
    }
}

/// Looks for a transaction whose `:ok` has other parts than its invocation on line `invoked`.
pub(super) fn transaction(
    asked: &Action,
    answered: &Action,
    invoked: usize,
    ok: &Entry<'_>,
    warnings: &mut Warnings,
) {
    let is_same = |(one, other): (&Clause, &Clause)| match (&one.verb, &other.verb) {
        (Verb::Read(_), Verb::Read(_)) => one.key == other.key,
        _ => one == other,
    };
    let asked = asked.clauses();
    let answered = answered.clauses();

    if asked.len() != answered.len() || !asked.iter().zip(answered).all(is_same) {
        warnings.add("other parts", ok.line, || {
            format!(
                "{} has other parts than line {invoked} invoked, and only these are checked. Record the same in both.",
                ok.quote(":value")
            )
        });
    }
}
