//! Splits a text into entries, in whichever syntax it has.

use super::{Interruption, Visitor, json};
use crate::formats::LineError;
use crate::formats::edn::{Edn, Reader};
use crate::lanes::printable;
use crate::warning::Warnings;

pub(super) const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

/// An invocation, a completion, or an action of the nemesis.
pub(super) struct Entry<'a> {
    pub line: usize,
    /// A map with Jepsen's keywords.
    pub fields: Edn<'a>,
}

impl<'a> Entry<'a> {
    /// A field that is a number or a keyword; otherwise empty.
    pub(super) fn word(&self, keyword: &str) -> &'a str {
        if let Edn::Atom(word) = self.fields.at(keyword) {
            word
        } else {
            ""
        }
    }

    pub(super) fn value(&self) -> &Edn<'a> {
        self.fields.at(":value")
    }

    /// A field and its value, for a message.
    pub(super) fn quote(&self, keyword: &str) -> String {
        let value = self.fields.at(keyword).to_string();
        format!("{keyword} {}", printable(&value))
    }

    pub(super) fn refuse(&self, keyword: &str, rule: &str) -> LineError {
        LineError {
            line: self.line,
            rule: format!("{} {rule}", self.quote(keyword)),
        }
    }
}

/// Passes the entries of a text to `visit`, in their order.
pub(super) fn for_each(
    text: &str,
    warnings: &mut Warnings,
    visit: &mut Visitor<'_>,
) -> Result<(), Interruption> {
    // A line of a log may begin with a bracket too, as in `[main] INFO`.
    let first = text
        .trim_start()
        .trim_start_matches(['[', '('])
        .trim_start();

    if json::is_its_format(text) {
        json::for_each(text, warnings, visit)
    } else if first.starts_with(['{', '#', ';', '[', ']', ')']) || first.is_empty() {
        from_edn(text, warnings, visit)
    } else if text.lines().any(|line| behind_prefix(line).is_some()) {
        from_log(text, warnings, visit)
    } else {
        from_bare_lines(text, warnings, visit)
    }
}

/// A log has other lines too, and its analysis may repeat operations without the prefix.
fn from_log(
    text: &str,
    warnings: &mut Warnings,
    visit: &mut Visitor<'_>,
) -> Result<(), Interruption> {
    for (line, text) in (1..).zip(text.lines()) {
        match behind_prefix(text) {
            Some(operation) => visit(&from_line(line, operation)?, warnings)?,
            None => skip(line, text, warnings),
        }
    }
    Ok(())
}

/// Warns if a line that is not read looks like a client's operation.
fn skip(line: usize, text: &str, warnings: &mut Warnings) {
    let words = || text.split_whitespace();
    let is_type = |word: &str| {
        let word = word.trim_matches([':', ',', '}']);
        TYPES.iter().any(|known| known[1..] == *word)
    };
    let is_process = |word: &str| word.parse::<u32>().is_ok();

    // Prose such as `3 ok` is common in a log, but not at the start of a line.
    let is_suspect = (0..)
        .zip(words().zip(words().skip(1)))
        .any(|(at, (first, second))| {
            let is_numbered = is_process(first) && (at == 0 || second.starts_with(':'));
            let is_map = text.starts_with('{') && first.trim_start_matches('{') == ":type";
            (is_numbered || is_map) && is_type(second)
        });
    if is_suspect {
        warnings.add("skipped line", line, || {
            format!(
                "{:?} is skipped, since it is not written like the other operations. Unless it repeats one of them, \
                 write it as they are.",
                printable(text.trim())
            )
        });
    }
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

fn from_line(line: usize, text: &str) -> Result<Entry<'_>, LineError> {
    let mut reader = Reader { rest: text, line };
    let mut fields = Vec::with_capacity(10);
    for keyword in [":process", ":type", ":f"] {
        let rule = "must be a JSON object, an EDN map, or process, type, function and value \
                    as in `3 :invoke :cas [1 2]`";
        let value = reader.value().ok().filter(|value| match value {
            Edn::Atom(word) => keyword == ":process" || word.starts_with(':'),
            _ => false,
        });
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
fn from_bare_lines(
    text: &str,
    warnings: &mut Warnings,
    visit: &mut Visitor<'_>,
) -> Result<(), Interruption> {
    let mut has_error = false;
    for (line, text) in (1..).zip(text.lines()) {
        if text.trim().is_empty() || (has_error && !is_operation(text)) {
            skip(line, text, warnings);
            continue;
        }

        let entry = from_line(line, text)?;
        has_error = matches!(entry.word(":type"), ":fail" | ":info");
        visit(&entry, warnings)?;
    }
    Ok(())
}

/// Maps one after the other, or one list of them.
fn from_edn(
    text: &str,
    warnings: &mut Warnings,
    visit: &mut Visitor<'_>,
) -> Result<(), Interruption> {
    let mut reader = Reader {
        rest: text,
        line: 1,
    };
    let mut closer = match reader.peek() {
        Some(b'[') => Some(b']'),
        Some(b'(') => Some(b')'),
        _ => None,
    };
    reader.take(usize::from(closer.is_some()));

    while let Some(next) = reader.peek_value(0)? {
        if closer.take_if(|closer| *closer == next).is_some() {
            reader.take(1);
        } else {
            visit(&from_map(&mut reader)?, warnings)?;
        }
    }
    closer.map_or(Ok(()), |closer| Err(unclosed(reader.line, closer).into()))
}

/// The entry that is the reader's next value.
pub(super) fn from_map<'a>(reader: &mut Reader<'a>) -> Result<Entry<'a>, LineError> {
    let line = reader.line;
    let fields = reader.value()?;

    if *fields.at(":type") == Edn::Nil {
        return Err(LineError {
            line,
            rule: "an operation must be a map with :process, :type, :f and :value".to_owned(),
        });
    }
    Ok(Entry { line, fields })
}

/// The error for a text that ends within its list of operations.
pub(super) fn unclosed(line: usize, closer: u8) -> LineError {
    let closer = char::from(closer);
    LineError {
        line,
        rule: format!("the list of operations must be closed by {closer}"),
    }
}
