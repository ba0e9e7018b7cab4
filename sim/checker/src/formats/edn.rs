//! The subset of EDN that Jepsen writes, with line numbers. Tags are skipped: a record is read as its map.

use super::LineError;
use std::borrow::Cow;
use std::fmt;

/// A value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edn<'a> {
    /// `nil`.
    Nil,
    /// A number, keyword, symbol or character, as it is written.
    Atom(&'a str),
    /// A string, with its quotation marks and escapes.
    Text(&'a str),
    /// A vector or list; or a set, sorted.
    List(Vec<Edn<'a>>),
    /// Alternating keys and values.
    Map(Vec<Edn<'a>>),
}

impl<'a> Edn<'a> {
    /// The map's value for a keyword; `nil` if absent.
    pub fn at(&self, keyword: &str) -> &Edn<'a> {
        let Edn::Map(entries) = self else {
            return &Edn::Nil;
        };
        entries
            .chunks_exact(2)
            .find(|entry| matches!(entry[0], Edn::Atom(key) if key == keyword))
            .map_or(&Edn::Nil, |entry| &entry[1])
    }

    /// The value as it is displayed and compared.
    pub fn text(&self) -> Cow<'a, str> {
        match self {
            Edn::Nil => "nil".into(),
            Edn::Atom(text) | Edn::Text(text) => (*text).into(),
            Edn::List(_) | Edn::Map(_) => self.to_string().into(),
        }
    }

    /// The two elements, if this is a list of two.
    pub fn pair(&self) -> Option<(&Edn<'a>, &Edn<'a>)> {
        let Edn::List(values) = self else { return None };
        if let [first, second] = &values[..] {
            Some((first, second))
        } else {
            None
        }
    }

    /// The value of a non-negative integer; otherwise `None`.
    pub fn number(&self) -> Option<u64> {
        if let Edn::Atom(text) = self {
            text.trim_end_matches('N').parse().ok()
        } else {
            None
        }
    }
}

impl fmt::Display for Edn<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |values: &[Edn<'_>]| {
            values
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        match self {
            Edn::Nil => f.write_str("nil"),
            Edn::Atom(text) | Edn::Text(text) => f.write_str(text),
            Edn::List(values) => {
                f.write_str("[")?;
                for (at, value) in values.iter().enumerate() {
                    f.write_str(if at > 0 { " " } else { "" })?;
                    value.fmt(f)?;
                }
                f.write_str("]")
            }
            Edn::Map(values) => {
                // Values are compared as text, and a map has no order.
                let mut entries: Vec<String> = values.chunks(2).map(joined).collect();
                entries.sort();
                write!(f, "{{{}}}", entries.join(" "))
            }
        }
    }
}

const DEEPEST: usize = 100;

/// A streaming EDN parser.
pub struct Reader<'a> {
    /// Unparsed input.
    pub rest: &'a str,
    /// The line number at the start of `rest`.
    pub line: usize,
}

impl<'a> Reader<'a> {
    /// The first byte of the next value, after whitespace, commas and comments.
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.rest.as_bytes().first()? {
                b';' => self.take(self.rest.find('\n').unwrap_or(self.rest.len())),
                byte if byte == b',' || byte.is_ascii_whitespace() => self.take(1),
                byte => return Some(byte),
            };
        }
    }

    /// Like `peek`, but also skips values that `#_` discards.
    pub fn peek_value(&mut self, depth: usize) -> Result<Option<u8>, LineError> {
        while self.peek().is_some() && self.rest.starts_with("#_") && depth <= DEEPEST {
            self.take(2);
            self.within(depth + 1)?;
        }
        Ok(self.peek())
    }

    /// Consumes this many bytes.
    pub fn take(&mut self, bytes: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(bytes);
        self.line += taken.bytes().filter(|byte| *byte == b'\n').count();
        taken
    }

    /// The next value.
    pub fn value(&mut self) -> Result<Edn<'a>, LineError> {
        self.within(0)
    }

    fn refuse<T>(&self, rule: impl Into<String>) -> Result<T, LineError> {
        Err(LineError {
            line: self.line,
            rule: rule.into(),
        })
    }

    fn within(&mut self, depth: usize) -> Result<Edn<'a>, LineError> {
        match self.peek_value(depth)? {
            _ if depth > DEEPEST => self.refuse(format!(
                "values must not be nested more than {DEEPEST} deep"
            )),
            None => self.refuse("the text ends where a value must follow"),
            Some(b'[') => self.until(b']', depth).map(Edn::List),
            Some(b'(') => self.until(b')', depth).map(Edn::List),
            Some(b'{') => match (self.line, self.until(b'}', depth)?) {
                (line, values) if values.len() % 2 == 1 => Err(LineError {
                    line,
                    rule: "a map must have a value for each key".to_owned(),
                }),
                (_, values) => Ok(Edn::Map(values)),
            },
            Some(closer @ (b']' | b')' | b'}')) => self.refuse(format!(
                "{} closes nothing that is open",
                char::from(closer)
            )),
            Some(b'"') => self.text(),
            Some(b'#') if self.rest.starts_with("#{") => {
                self.take(1);
                let mut members = self.until(b'}', depth)?;
                members.sort_by_cached_key(ToString::to_string);
                Ok(Edn::List(members))
            }
            Some(b'#') if self.rest.starts_with("#<") => Ok(Edn::Atom(
                self.take(self.rest.find('>').map_or(2, |end| end + 1)),
            )),
            Some(b'#') if !self.rest.starts_with("##") => {
                self.atom();
                self.within(depth + 1)
            }
            Some(_) => Ok(Some(self.atom())
                .filter(|text| *text != "nil")
                .map_or(Edn::Nil, Edn::Atom)),
        }
    }

    fn until(&mut self, closer: u8, depth: usize) -> Result<Vec<Edn<'a>>, LineError> {
        let (line, opener, mut values) = (self.line, self.take(1), Vec::new());
        loop {
            match self.peek_value(depth)? {
                None => {
                    return Err(LineError {
                        line,
                        rule: format!("{opener} must be closed by {}", char::from(closer)),
                    });
                }
                Some(byte) if byte == closer => break,
                Some(_) => values.push(self.within(depth + 1)?),
            }
        }
        self.take(1);
        Ok(values)
    }

    fn text(&mut self) -> Result<Edn<'a>, LineError> {
        let mut is_escaped = true;
        let end = self.rest.bytes().position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        });
        match end {
            Some(end) => Ok(Edn::Text(self.take(end + 1))),
            None => self.refuse("a string must be closed by \""),
        }
    }

    fn atom(&mut self) -> &'a str {
        // The character in `\]` closes nothing.
        let first = if self.rest.starts_with('\\') { 2 } else { 1 };
        let end = self
            .rest
            .char_indices()
            .skip(first)
            .find(|(_, c)| c.is_ascii_whitespace() || ",;\"[](){}".contains(*c));
        self.take(end.map_or(self.rest.len(), |(at, _)| at))
    }
}
