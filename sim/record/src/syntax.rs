//! The syntax of values in plan files. Printing and parsing round-trip.

use crate::HostId;
use muster_model::duration;
use std::ops::Range;
use std::str::SplitWhitespace;
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a plan may name.
const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);

/// A cursor over the words of a line.
pub struct Line<'a> {
    words: SplitWhitespace<'a>,
    /// The hosts parsed so far.
    pub hosts: Vec<HostId>,
}

impl<'a> Line<'a> {
    /// Starts at the beginning of `text`.
    pub fn new(text: &'a str) -> Line<'a> {
        Line {
            words: text.split_whitespace(),
            hosts: Vec::new(),
        }
    }

    /// The next word. `what` describes it in the error.
    pub fn word(&mut self, what: &str) -> Result<&'a str, String> {
        self.words
            .next()
            .ok_or_else(|| format!("the line ends where {what} must follow"))
    }

    /// The next value.
    pub fn read<T: PlanSyntax>(&mut self) -> Result<T, String> {
        T::read(self)
    }

    /// Consumes a required keyword.
    pub fn expect(&mut self, wanted: &str) -> Result<(), String> {
        let word = self.word(&format!("{wanted:?}"))?;
        if word == wanted {
            Ok(())
        } else {
            Err(format!("{word:?} must be {wanted:?}"))
        }
    }

    /// Fails if any word is left.
    pub fn end(&mut self) -> Result<(), String> {
        self.words
            .next()
            .map_or(Ok(()), |word| Err(format!("{word:?} is one word too many")))
    }

    /// Parses a value from a part of a word.
    pub fn part<T: PlanSyntax>(&mut self, text: &str) -> Result<T, String> {
        let mut part = Line::new(text);
        let value = part.read()?;
        self.hosts.append(&mut part.hosts);
        Ok(value)
    }
}

/// A value of a plan file.
pub trait PlanSyntax: Sized {
    /// Formats the value as in a plan file.
    fn words(&self) -> String;

    /// Parses the value. An error names the word and the rule that it breaks.
    fn read(line: &mut Line<'_>) -> Result<Self, String>;

    /// Parses a text that holds exactly one value.
    fn from_words(text: &str) -> Result<Self, String> {
        let mut line = Line::new(text);
        let value = line.read()?;
        line.end().map(|()| value)
    }

    /// The hosts that the value refers to.
    fn named_hosts(&self) -> Vec<HostId> {
        let text = self.words();
        let mut line = Line::new(&text);
        Self::read(&mut line)
            .map(|_| line.hosts)
            .unwrap_or_default()
    }
}

/// [`PlanSyntax`] for an enum: a word for the variant, then its fields, each perhaps followed by a fixed word.
/// `"loss" => Loss(share "ppm")` reads and writes `loss 5000 ppm`.
#[doc(hidden)]
#[macro_export]
macro_rules! words {
    ($type:ty, $what:literal; $($word:literal => $variant:ident
        $(($($field:ident $($unit:literal)?),+))? $({$($named:ident $($then:literal)?),+})?),+ $(,)?) => {
        impl $type {
            /// The words of all variants.
            pub const WORDS: &'static [&'static str] = &[$($word),+];

            /// The word of this variant.
            pub fn word(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $word),+ }
            }
        }

        impl $crate::syntax::PlanSyntax for $type {
            fn words(&self) -> String {
                match self {
                    $(Self::$variant $(($($field),+))? $({$($named),+})? => [
                        $word.to_owned(),
                        $($($crate::syntax::PlanSyntax::words($field), $($unit.to_owned(),)?)+)?
                        $($($crate::syntax::PlanSyntax::words($named), $($then.to_owned(),)?)+)?
                    ].join(" ")),+
                }
            }

            fn read(line: &mut $crate::syntax::Line<'_>) -> Result<Self, String> {
                match line.word($what)? {
                    $($word => {
                        $($(let $field = line.read()?; $(line.expect($unit)?;)?)+)?
                        $($(let $named = line.read()?; $(line.expect($then)?;)?)+)?
                        Ok(Self::$variant $(($($field),+))? $({$($named),+})?)
                    })+
                    other => Err(format!("{other:?} must be {}: {}", $what, Self::WORDS.join(", "))),
                }
            }
        }
    };
}
pub use words;

macro_rules! numbers {
    ($($type:ty),+) => {$(
        impl PlanSyntax for $type {
            fn words(&self) -> String {
                self.to_string()
            }

            fn read(line: &mut Line<'_>) -> Result<Self, String> {
                let word = line.word("a number")?;
                word.parse().map_err(|_| format!("{word:?} must be a whole number from {} to {}", Self::MIN, Self::MAX))
            }
        }
    )+};
}
numbers!(u8, u16, u32, u64, i64);

impl PlanSyntax for Duration {
    fn words(&self) -> String {
        duration::format(*self).replace('µ', "u")
    }

    fn read(line: &mut Line<'_>) -> Result<Duration, String> {
        let word = line.word("a time")?;
        let time = duration::parse(word)
            .ok()
            .filter(|time| *time <= MAX_DURATION);
        time.ok_or_else(|| {
            format!("{word:?} must be a time such as 250ms, 1.5s or 5m, and at most 24h")
        })
    }
}

impl PlanSyntax for Range<Duration> {
    fn words(&self) -> String {
        format!("{}..{}", self.start.words(), self.end.words())
    }

    fn read(line: &mut Line<'_>) -> Result<Self, String> {
        let word = line.word("a range of times")?;
        let rule =
            || format!("{word:?} must be a range of times such as 1ms..5ms, the shorter one first");
        let (from, to) = word.split_once("..").ok_or_else(rule)?;
        Some(line.part(from)?..line.part(to)?)
            .filter(|range: &Self| range.start <= range.end)
            .ok_or_else(rule)
    }
}

impl PlanSyntax for HostId {
    fn words(&self) -> String {
        self.to_string()
    }

    fn read(line: &mut Line<'_>) -> Result<HostId, String> {
        let word = line.word("a node")?;
        let number = word
            .strip_prefix("node")
            .or_else(|| word.strip_prefix('n'))
            .and_then(|number| number.parse().ok());
        let host = number
            .filter(|number| (1..=250).contains(number))
            .map(HostId);
        line.hosts.extend(host);
        host.ok_or_else(|| format!("{word:?} must be a node from n1 to n250"))
    }
}

/// A name that needs no URL escaping. The empty name is written `""`.
impl PlanSyntax for Arc<str> {
    fn words(&self) -> String {
        if self.is_empty() {
            "\"\"".to_owned()
        } else {
            self.to_string()
        }
    }

    fn read(line: &mut Line<'_>) -> Result<Self, String> {
        match line.word("a name")? {
            "\"\"" => Ok("".into()),
            word if word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_/".contains(c)) =>
            {
                Ok(word.into())
            }
            word => Err(format!(
                "{word:?} must be a name of letters, digits, -, _ and /"
            )),
        }
    }
}

/// A word of printable ASCII, such as a path or compact JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verbatim(pub Arc<str>);

impl<T: Into<Arc<str>>> From<T> for Verbatim {
    fn from(text: T) -> Verbatim {
        Verbatim(text.into())
    }
}

impl PlanSyntax for Verbatim {
    fn words(&self) -> String {
        self.0.to_string()
    }

    fn read(line: &mut Line<'_>) -> Result<Self, String> {
        let word = line.word("a word")?;
        if word.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(word.into())
        } else {
            Err(format!("{word:?} must be printable ASCII"))
        }
    }
}

/// One word: `n1,n2,n3`, or `none`.
impl<T: PlanSyntax> PlanSyntax for Vec<T> {
    fn words(&self) -> String {
        if self.is_empty() {
            "none".to_owned()
        } else {
            self.iter().map(T::words).collect::<Vec<_>>().join(",")
        }
    }

    fn read(line: &mut Line<'_>) -> Result<Self, String> {
        match line.word("a list")? {
            "none" => Ok(Vec::new()),
            list if list.split(',').any(str::is_empty) => Err(format!(
                "{list:?} must be a list with commas and without spaces"
            )),
            list => list.split(',').map(|text| line.part(text)).collect(),
        }
    }
}
