//! Regular expressions in Go's syntax (RE2), in which Consul's users write them.
//!
//! The `regex` crate has the same semantics, but another dialect. So a pattern is translated first:
//!
//! | pattern | in Go | in the `regex` crate |
//! |---|---|---|
//! | `\w`, `\d`, `\s`, `\b` | ASCII | Unicode, so that `\w{63}` exceeds every size limit |
//! | `[\w-.]`, `[^[]`, `[a&&b]` | `-`, `[` and `&` are literals | errors, or operations on sets |
//! | `a{`, `\<`, `\_` | literals | errors, or a word boundary |
//! | `\Q..\E`, `\012` | quoted text, an octal code | errors |
//!
//! Releases up to 0.5.0 used the crate's dialect. A pattern that only they accept keeps its meaning.

use regex::{Regex, RegexBuilder};

/// The size limit of a compiled pattern whose caller has none of its own, in bytes.
pub const DEFAULT_MAX_BYTES: usize = 10 << 20;

const MAX_REPEAT_COUNT: u32 = 1_000;

/// Why a pattern cannot be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// It is in neither dialect. The message has one line.
    #[error("{0}")]
    Syntax(String),
    /// It exceeds the caller's size limit.
    #[error("expression too large")]
    TooLarge,
}

impl From<regex::Error> for PatternError {
    fn from(error: regex::Error) -> PatternError {
        if matches!(error, regex::Error::CompiledTooBig(_)) {
            return PatternError::TooLarge;
        }

        // The earlier lines only mark the position.
        let text = error.to_string();
        let message = text.lines().last().unwrap_or_default();
        syntax(message.trim_start_matches("error: "))
    }
}

fn syntax(message: impl Into<String>) -> PatternError {
    PatternError::Syntax(message.into())
}

/// Compiles `pattern` into at most `max_bytes`. It matches anywhere in a text.
pub fn compile(pattern: &str, max_bytes: usize) -> Result<Regex, PatternError> {
    compile_with(pattern, |text| build(text, max_bytes))
}

/// Like [`compile`], but it must match a whole text.
pub fn compile_anchored(pattern: &str, max_bytes: usize) -> Result<Regex, PatternError> {
    compile_with(pattern, |text| build(&format!("^(?:{text})$"), max_bytes))
}

/// Like [`compile`], with the caller's own options. `build` gets a pattern in the dialect of the `regex` crate.
pub fn compile_with<T>(
    pattern: &str,
    build: impl Fn(&str) -> Result<T, regex::Error>,
) -> Result<T, PatternError> {
    let as_go = translate(pattern).and_then(|text| Ok(build(&text)?));
    as_go.or_else(|error| build(pattern).map_err(|_| error))
}

/// Compiles a pattern for a response's body, which Consul does not match. There `\w` stays Unicode, so that no upgrade
/// turns a check critical, and Go's syntax applies only to patterns that the `regex` crate refuses.
pub fn compile_for_body(
    pattern: &str,
    max_bytes: usize,
) -> Result<regex::bytes::Regex, PatternError> {
    let build = |text: &str| {
        regex::bytes::RegexBuilder::new(text)
            .size_limit(max_bytes)
            .build()
    };
    build(pattern).or_else(|_| compile_with(pattern, build))
}

fn build(text: &str, max_bytes: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).size_limit(max_bytes).build()
}

/// Rewrites a pattern in Go's syntax for the `regex` crate. Most patterns stay as they are.
///
/// Stored query templates are translated whenever a snapshot loads. So a valid pattern's result must never change.
pub fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut translator = PatternTranslator {
        rest: pattern,
        out: String::with_capacity(pattern.len()),
        open_groups: 0,
    };

    let mut last = PatternToken::Opening;
    while let Some(letter) = translator.next() {
        last = translator.token(letter, last)?;
    }

    if translator.open_groups > 0 {
        return Err(syntax("unclosed group"));
    }
    Ok(translator.out)
}

/// What a repetition operator would follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PatternToken {
    /// The start of the pattern, of a group or of an alternative.
    Opening,
    Operand,
    Repetition,
}

struct PatternTranslator<'a> {
    rest: &'a str,
    out: String,
    open_groups: usize,
}

impl PatternTranslator<'_> {
    fn next(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.rest = &self.rest[letter.len_utf8()..];
        Some(letter)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Translates the token that begins with `letter`.
    fn token(&mut self, letter: char, last: PatternToken) -> Result<PatternToken, PatternError> {
        match letter {
            '*' | '+' | '?' => return self.repetition(&letter.to_string(), last),
            '{' => match self.repeat_count()? {
                Some(count) => return self.repetition(&count, last),
                None => self.literal('{'),
            },
            '(' => {
                self.open_group()?;
                return Ok(PatternToken::Opening);
            }
            '|' => {
                self.out.push('|');
                return Ok(PatternToken::Opening);
            }
            ')' if self.open_groups == 0 => return Err(syntax("unopened group")),
            ')' => {
                self.open_groups -= 1;
                self.out.push(')');
            }
            '\\' if self.skip("Q") => return Ok(self.quoted().unwrap_or(last)),
            '\\' => self.escape()?,
            '[' => self.class()?,
            '^' | '$' | '.' => self.out.push(letter),
            _ => self.literal(letter),
        }
        Ok(PatternToken::Operand)
    }

    fn literal(&mut self, letter: char) {
        if r"\.+*?()|[]{}^$".contains(letter) {
            self.out.push('\\');
        }
        self.out.push(letter);
    }

    /// The text after `\Q`. `None` if it is empty.
    fn quoted(&mut self) -> Option<PatternToken> {
        let (text, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        self.rest = rest;

        text.chars().for_each(|letter| self.literal(letter));
        (!text.is_empty()).then_some(PatternToken::Operand)
    }

    fn repetition(
        &mut self,
        operator: &str,
        last: PatternToken,
    ) -> Result<PatternToken, PatternError> {
        match last {
            PatternToken::Opening => return Err(syntax("repetition operator missing expression")),
            PatternToken::Repetition => return Err(syntax("nested repetition operator")),
            PatternToken::Operand => self.out.push_str(operator),
        }

        if self.skip("?") {
            self.out.push('?');
        }
        Ok(PatternToken::Repetition)
    }

    /// `{n}`, `{n,}` or `{n,m}`, after its brace. `None` if the brace is a literal.
    fn repeat_count(&mut self) -> Result<Option<String>, PatternError> {
        let is_part = |letter: char| letter.is_ascii_digit() || letter == ',';
        let rest = self.rest.trim_start_matches(is_part);
        let count = &self.rest[..self.rest.len() - rest.len()];
        let (min, max) = match count.split_once(',') {
            None => (count, count),
            Some((min, "")) => (min, min),
            Some(both) => both,
        };

        let is_number = |text: &str| {
            text == "0" || !text.is_empty() && !text.starts_with('0') && !text.contains(',')
        };
        if !rest.starts_with('}') || !is_number(min) || !is_number(max) {
            return Ok(None);
        }

        let [min, max] = [min, max].map(|text| text.parse().unwrap_or(u32::MAX));
        if min > max || max > MAX_REPEAT_COUNT {
            return Err(syntax(format!(
                "invalid repeat count {{{count}}}: it must ascend, up to {MAX_REPEAT_COUNT}"
            )));
        }

        self.rest = &rest[1..];
        Ok(Some(format!("{{{count}}}")))
    }

    /// What follows `(`. Names are dropped: callers use a group's number, and the crate refuses some of Go's names.
    fn open_group(&mut self) -> Result<(), PatternError> {
        if self.skip("?P<") || self.skip("?<") {
            let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
            let rest = self.rest.trim_start_matches(is_part);
            if rest.len() == self.rest.len() || !rest.starts_with('>') {
                return Err(syntax("invalid group name, or unsupported look-behind"));
            }
            self.rest = &rest[1..];
        } else if self.skip("?") {
            return self.flags();
        }

        self.open_groups += 1;
        self.out.push('(');
        Ok(())
    }

    /// `(?flags)` or `(?flags:`, after its question mark. Go allows a flag twice, and none at all.
    fn flags(&mut self) -> Result<(), PatternError> {
        const FLAGS: &str = "imsU";
        let invalid = || syntax("invalid flags, or unsupported look-ahead");

        let end = self.rest.find([':', ')']).ok_or_else(invalid)?;
        let (on, off) = match self.rest[..end].split_once('-') {
            Some((_, "")) => return Err(invalid()),
            Some(both) => both,
            None => (&self.rest[..end], ""),
        };
        if !on.chars().chain(off.chars()).all(|it| FLAGS.contains(it)) {
            return Err(invalid());
        }

        let is_on = |flag: &char| on.contains(*flag) && !off.contains(*flag);
        let mut flags = String::from_iter(FLAGS.chars().filter(is_on));
        if !off.is_empty() {
            flags.push('-');
            flags.extend(FLAGS.chars().filter(|flag| off.contains(*flag)));
        }

        self.rest = &self.rest[end..];
        if self.skip(":") {
            self.open_groups += 1;
            self.out.push_str(&format!("(?{flags}:"));
        } else if self.skip(")") && !flags.is_empty() {
            self.out.push_str(&format!("(?{flags})"));
        }
        Ok(())
    }

    /// What follows a backslash outside a class.
    fn escape(&mut self) -> Result<(), PatternError> {
        let assertions = [
            ("A", r"\A"),
            ("z", r"\z"),
            ("b", r"(?-u:\b)"),
            ("B", r"(?-u:\B)"),
        ];
        if let Some((_, assertion)) = assertions.iter().find(|(name, _)| self.skip(name)) {
            self.out.push_str(assertion);
        } else if !self.escaped_class()? {
            let letter = self.escaped_letter()?;
            self.literal(letter);
        }
        Ok(())
    }

    /// Translates `\w`, `\pL` and their like, after the backslash. Returns false if something else follows.
    fn escaped_class(&mut self) -> Result<bool, PatternError> {
        let Some(name) = self.rest.chars().next() else {
            return Ok(false);
        };
        let members = match name.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            'p' => return self.unicode_class().map(|()| true),
            _ => return Ok(false),
        };
        self.next();

        let negation = if name.is_ascii_uppercase() { "^" } else { "" };
        self.out.push_str(&format!("[{negation}{members}]"));
        Ok(true)
    }

    /// `pL`, `p{Greek}`, `P{Greek}` or `p{^Greek}`. The crate knows all of Go's names, and refuses unknown ones.
    fn unicode_class(&mut self) -> Result<(), PatternError> {
        let invalid = || syntax("invalid Unicode class");
        let mut is_negated = self.next() == Some('P');

        let name = if self.skip("{") {
            is_negated ^= self.skip("^");
            let (name, rest) = self.rest.split_once('}').ok_or_else(invalid)?;
            self.rest = rest;
            name.to_owned()
        } else {
            self.next().ok_or_else(invalid)?.to_string()
        };

        let class = if is_negated { 'P' } else { 'p' };
        self.out.push_str(&format!(r"\{class}{{{name}}}"));
        Ok(())
    }

    /// The character that an escape stands for, after its backslash.
    fn escaped_letter(&mut self) -> Result<char, PatternError> {
        let start = self.rest;
        let first = self.next();
        let invalid = || {
            let shown = String::from_iter(first);
            syntax(format!(r"invalid escape sequence \{shown}"))
        };

        let (digits, radix) = match first.ok_or_else(invalid)? {
            'a' => return Ok('\x07'),
            'f' => return Ok('\x0c'),
            'n' => return Ok('\n'),
            'r' => return Ok('\r'),
            't' => return Ok('\t'),
            'v' => return Ok('\x0b'),
            letter if letter.is_ascii() && !letter.is_ascii_alphanumeric() => return Ok(letter),
            'x' if self.skip("{") => {
                let (digits, rest) = self.rest.split_once('}').ok_or_else(invalid)?;
                self.rest = rest;
                (digits, 16)
            }
            'x' => {
                let (digits, rest) = self.rest.split_at_checked(2).ok_or_else(invalid)?;
                self.rest = rest;
                (digits, 16)
            }
            '0'..='7' => {
                let is_octal = |byte: &u8| matches!(byte, b'0'..=b'7');
                let length = start.bytes().take(3).take_while(is_octal).count();
                // A single digit would be a backreference.
                if length == 1 && first != Some('0') {
                    return Err(invalid());
                }
                self.rest = &start[length..];
                (&start[..length], 8)
            }
            _ => return Err(invalid()),
        };

        let code = u32::from_str_radix(digits, radix).ok();
        let code = code.filter(|_| !digits.starts_with('+'));
        code.and_then(char::from_u32).ok_or_else(invalid)
    }

    /// A character class, after its bracket.
    fn class(&mut self) -> Result<(), PatternError> {
        self.out.push('[');
        if self.skip("^") {
            self.out.push('^');
        }

        // A bracket that comes first is a member.
        self.class_item()?;
        while !self.skip("]") {
            self.class_item()?;
        }
        self.out.push(']');
        Ok(())
    }

    fn class_item(&mut self) -> Result<(), PatternError> {
        if self.posix_class()? {
            return Ok(());
        }

        let start = self.rest;
        if self.skip(r"\") && self.escaped_class()? {
            return Ok(());
        }
        self.rest = start;

        let low = self.class_letter()?;
        if self.rest.starts_with("-]") || !self.skip("-") {
            return Ok(());
        }

        self.out.push('-');
        let high = self.class_letter()?;
        if high < low {
            return Err(syntax(format!(
                "invalid character class range {}-{}",
                low.escape_debug(),
                high.escape_debug()
            )));
        }
        Ok(())
    }

    /// Translates `[:alpha:]` and its like. Returns false if something else follows.
    fn posix_class(&mut self) -> Result<bool, PatternError> {
        const NAMES: [&str; 14] = [
            "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print",
            "punct", "space", "upper", "word", "xdigit",
        ];
        let Some(inner) = self.rest.strip_prefix("[:") else {
            return Ok(false);
        };

        // Only letters are searched for the end, which keeps the translation linear.
        let name = inner.strip_prefix('^').unwrap_or(inner);
        let behind = name.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
        let Some(rest) = behind.strip_prefix(":]") else {
            return Ok(false);
        };

        let class = &self.rest[..self.rest.len() - rest.len()];
        if !NAMES.contains(&&name[..name.len() - behind.len()]) {
            return Err(syntax(format!("unknown character class {class}")));
        }
        self.out.push_str(class);
        self.rest = rest;
        Ok(true)
    }

    fn class_letter(&mut self) -> Result<char, PatternError> {
        let letter = match self.next() {
            None => return Err(syntax("unclosed character class")),
            Some('\\') => self.escaped_letter()?,
            Some(letter) => letter,
        };

        // A colon could make the whole class look like `[:alpha:]`.
        if r"\[]^-&~:".contains(letter) {
            self.out.push('\\');
        }
        self.out.push(letter);
        Ok(letter)
    }
}

#[cfg(test)]
mod tests {
    use super::{PatternError, compile, compile_anchored, compile_for_body, translate};
    use proptest::prelude::{prop_assert, proptest};

    const MAX_BYTES: usize = 256 << 10;

    #[test]
    fn a_pattern_matches_what_it_matches_in_go() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "web-1.a", "web/1"),
            (r"\w{1,63}", "a_1", "grün"),
            (r"\d", "7", "٧"),
            (r"\s", "\x0c", "\x0b"),
            (r"\W\S\D", "ü\u{a0}٧", "abc"),
            (r"[^\W_]", "a", "_"),
            (r"a\bü", "aü", "au"),
            (r"[^[]+", "a]", "a["),
            (r"[]a]+", "]a", "b"),
            (r"[a&&b]+", "a&b", "c"),
            (r"[+--]", ",", "."),
            (r"[a-c-e]+", "b-e", "d"),
            (r"[[:alpha:]-]+", "a-", "1"),
            (r"[[:^digit:]]", "a", "1"),
            (r"[:word:]", "w", "a"),
            (r"{a}", "{a}", "a"),
            (r"a{,2}", "a{,2}", "a"),
            (r"a{01}", "a{01}", "a"),
            (r"a{2,}?", "aaa", "a"),
            (r"\<a\>\_\ ", "<a>_ ", "a"),
            (r"\Qa.b\E+", "a.bb", "axb"),
            (r"a\Q(", "a(", "a"),
            (r"\101\0\x42\x{43}", "A\0BC", "ABC"),
            (r"(?P<1st>a)(?<b>b)", "ab", "a"),
            (r"(?ii)a(?-i:b)(?)c", "AbC", "ABC"),
            (r"\p{^Greek}\PL\pN", "a-1", "α-1"),
        ] {
            assert!(translate(pattern).is_ok(), "{pattern}");
            let compiled = compile_anchored(pattern, MAX_BYTES).unwrap();
            assert!(compiled.is_match(matching), "{pattern} on {matching}");
            assert!(!compiled.is_match(other), "{pattern} on {other}");
        }
    }

    #[test]
    fn a_pattern_that_only_earlier_releases_accept_still_works() {
        for (pattern, matching) in [
            (r"(?x) a b", "ab"),
            (r"\u0041", "A"),
            (r"a{1001}|b", "b"),
            (r"a++", "aa"),
        ] {
            assert!(translate(pattern).is_err(), "{pattern}");
            assert!(compile(pattern, MAX_BYTES).unwrap().is_match(matching));
        }
    }

    #[test]
    fn a_body_is_matched_with_unicode_classes() {
        let matches = |pattern, body: &str| {
            compile_for_body(pattern, MAX_BYTES)
                .unwrap()
                .is_match(body.as_bytes())
        };
        assert!(matches(r"^\w+$", "grün"));
        assert!(matches(r#"{"ok":[\w-.]+}"#, r#"{"ok":true}"#));
    }

    #[test]
    fn an_error_names_the_mistake_in_gos_dialect() {
        for (pattern, message) in [
            (r"[\w-.](", "unclosed group"),
            (r"a)(b", "unopened group"),
            (r"[a", "unclosed character class"),
            (r"[z-a]", "invalid character class range z-a"),
            (r"(a)\1", r"invalid escape sequence \1"),
            (r"*", "repetition operator missing expression"),
            (r"(?=a)", "invalid flags, or unsupported look-ahead"),
            (r"\p{Elvish}", "Unicode property not found"),
        ] {
            let error = compile(pattern, MAX_BYTES).unwrap_err();
            assert_eq!(error.to_string(), message, "{pattern}");
        }

        let huge = compile("(a{999}){999}", MAX_BYTES);
        assert_eq!(huge.unwrap_err(), PatternError::TooLarge);
    }

    #[test]
    fn a_plain_pattern_is_left_as_it_is() {
        for pattern in [r"^geo-(.*?)\.([a-z0-9]+|x{1,3})$", "(?i)web", ""] {
            assert_eq!(translate(pattern).as_deref(), Ok(pattern));
        }
    }

    proptest! {
        #[test]
        fn every_translation_is_valid(pattern in r"[\[\]\\(){}|?*+^$:,&~<>.xQEwbi012é-]{0,12}") {
            if let Ok(translated) = translate(&pattern) {
                let compiled = regex::Regex::new(&translated);
                prop_assert!(!matches!(compiled, Err(regex::Error::Syntax(_))), "{translated}");
            }
        }
    }
}
