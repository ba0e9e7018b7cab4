//! HCL 1, the language of Consul's `.hcl` files (github.com/hashicorp/hcl, branch hcl1).
//!
//! Not HCL 2, which Terraform made common and the crates parse: it rejects quoted keys (`"server" = true`), several
//! items on a line (`ports { http = 8500 dns = 8600 }`) and commas between items, all of which occur in files that load
//! in Consul.

use super::hcl_lexer::{Lexer, Token};
use super::tree::{ConfigTree, Object};

/// Maximum nesting depth of blocks and lists.
const DEPTH: usize = 32;

/// Parses a file. The error says line, column and what is wrong.
pub(super) fn parse(text: &str) -> Result<Object, String> {
    parse_with(text, None).map(|(object, _)| object)
}

fn parse_with(text: &str, typos: Option<Vec<String>>) -> Result<(Object, Vec<String>), String> {
    let mut parser = HclParser {
        lexer: Lexer::new(text),
        token: Token::End,
        place: String::new(),
        depth: 0,
        typos,
    };
    parser.advance()?;
    let parsed = parser
        .items()
        .and_then(|object| match parser.token.clone() {
            Token::End => Ok(object),
            other => parser.expected("a key", &other),
        });
    match (parsed, parser.typos.unwrap_or_default()) {
        // The brace was not meant for the list after all, and is the first mistake.
        (Err(_), typos) if !typos.is_empty() => parse_with(text, None),
        (parsed, typos) => parsed.map(|object| (object, typos)),
    }
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

/// ACL rules arrive as a JSON string and are stored as sent, so they keep the byte-order mark of their file.
fn without_mark(rules: &str) -> &str {
    rules.trim_start_matches('\u{feff}')
}

/// Parses HCL, which takes JSON, too.
pub fn parse_hcl_or_json(text: &str) -> Result<Object, String> {
    let text = without_mark(text);
    if is_json(text) {
        parse_json(text)
    } else {
        parse(text)
    }
}

/// Like [`parse_hcl_or_json`], but takes a list that is closed with `}` and returns a warning, since Consul starts with
/// such a file. That is unambiguous, because all other braces must still balance.
pub(super) fn parse_leniently(text: &str) -> Result<(Object, Vec<String>), String> {
    if is_json(text) {
        Ok((parse_json(text)?, Vec::new()))
    } else {
        parse_with(text, Some(Vec::new()))
    }
}

/// Line and column of the last of `words`, for an error about a text that parses. The words are a path in its tree,
/// such as `key`, `app`, `policy`; each is searched for after the previous one.
pub fn place_of_words(text: &str, words: &[&str]) -> String {
    // With `=` for `:`, JSON has the tokens of HCL in the same places.
    let text = without_mark(text).replace(':', "=");
    let mut lexer = Lexer::new(&text);
    let mut place = lexer.place();
    let mut tokens =
        std::iter::from_fn(|| lexer.next().ok().filter(|(token, _)| *token != Token::End));
    for wanted in words.iter().map(|word| word.replace(':', "=")) {
        match tokens.find(
            |(token, _)| matches!(token, Token::Word(word) | Token::Text(word) if *word == wanted),
        ) {
            Some((_, found)) => place = found,
            None => break,
        }
    }
    place
}

struct HclParser<'a> {
    lexer: Lexer<'a>,
    token: Token,
    place: String,
    depth: usize,
    /// Warnings about lists that are closed with `}`; `None` if that is an error.
    typos: Option<Vec<String>>,
}

impl HclParser<'_> {
    fn advance(&mut self) -> Result<Token, String> {
        let (next, place) = self.lexer.next()?;
        self.place = place;
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// Does not quote the offending token, which may be a secret.
    fn expected<T>(&self, what: &str, found: &Token) -> Result<T, String> {
        let found = match found {
            Token::Word(_) => "a word without quotes".to_owned(),
            Token::Text(_) => "a string".to_owned(),
            Token::Int(_) | Token::Float(_) => "a number".to_owned(),
            Token::Mark(mark) => format!("{mark:?}"),
            Token::End => "the end".to_owned(),
        };
        Err(format!("{}: expected {what}, found {found}", self.place))
    }

    fn nested<T>(&mut self, inner: fn(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == DEPTH {
            return Err(format!("{}: nested deeper than {DEPTH} levels", self.place));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    /// Items up to the end of the block, a comma or nothing between them.
    fn items(&mut self) -> Result<Object, String> {
        let mut object = Object::new();
        loop {
            match &self.token {
                Token::Word(_) | Token::Text(_) => self.item(&mut object)?,
                Token::Int(_) | Token::Float(_) | Token::Mark(_) | Token::End => return Ok(object),
            }
            if self.token == Token::Mark(',') {
                self.advance()?;
            }
        }
    }

    /// `key = value`, `key { ... }` or `key "label" { ... }`, a label being one more level.
    fn item(&mut self, object: &mut Object) -> Result<(), String> {
        let mut keys = Vec::new();
        loop {
            match self.token.clone() {
                Token::Word(key) | Token::Text(key) if keys.len() < DEPTH => keys.push(key),
                Token::Mark('=') if keys.len() == 1 => {
                    self.advance()?;
                    let value = self.nested(Self::value)?;
                    put(object, keys.remove(0), value);
                    return Ok(());
                }
                Token::Mark('{') => {
                    let block = self.nested(Self::block)?;
                    let key = keys.remove(0);
                    let labelled =
                        |inner, label| ConfigTree::Object(Object::from([(label, inner)]));
                    ConfigTree::put(
                        object,
                        key,
                        keys.into_iter()
                            .rev()
                            .fold(ConfigTree::Object(block), labelled),
                    );
                    return Ok(());
                }
                other => return self.expected("= or {", &other),
            }
            self.advance()?;
        }
    }

    fn block(&mut self) -> Result<Object, String> {
        self.advance()?;
        let object = self.items()?;
        match self.token.clone() {
            Token::Mark('}') => self.advance().map(|_| object),
            other => self.expected("a key or }", &other),
        }
    }

    fn value(&mut self) -> Result<ConfigTree, String> {
        match self.token.clone() {
            Token::Mark('{') => Ok(ConfigTree::Object(self.block()?)),
            Token::Mark('[') => self.list(),
            Token::Word(word) if word == "true" || word == "false" => {
                self.advance()?;
                Ok(ConfigTree::Bool(word == "true"))
            }
            Token::Text(text) => self.scalar(ConfigTree::Text(text)),
            Token::Int(n) => self.scalar(ConfigTree::Int(n)),
            Token::Float(x) => self.scalar(ConfigTree::Float(x)),
            other @ (Token::Word(_) | Token::Mark(_) | Token::End) => {
                self.expected("a value", &other)
            }
        }
    }

    fn scalar(&mut self, value: ConfigTree) -> Result<ConfigTree, String> {
        self.advance()?;
        Ok(value)
    }

    fn list(&mut self) -> Result<ConfigTree, String> {
        self.advance()?;
        let mut items = Vec::new();
        loop {
            if let (Token::Mark('}'), Some(typos)) = (&self.token, &mut self.typos) {
                typos.push(format!("{}: a list is closed with }} instead of ]. It is read as a list, while Consul drops it", self.place));
                self.token = Token::Mark(']');
            }
            if self.token == Token::Mark(']') {
                return self.scalar(ConfigTree::List(items));
            }
            items.push(self.nested(Self::value)?);
            match &self.token {
                Token::Mark(',') => drop(self.advance()?),
                Token::Mark(']') => {}
                Token::Mark('}') if self.typos.is_some() => {}
                other => return self.expected(", or ]", &other.clone()),
            }
        }
    }
}

/// Adds a value. Repeated lists are concatenated: `retry_join = ["a"]` and further down `retry_join = ["b"]` join both.
fn put(object: &mut Object, key: String, value: ConfigTree) {
    match (object.get_mut(&key), value) {
        (Some(ConfigTree::List(items)), ConfigTree::List(more)) => items.extend(more),
        (_, value) => ConfigTree::put(object, key, value),
    }
}

/// Parses JSON in a `.hcl` file: a comma may follow the last item of a list or block.
pub(super) fn parse_json(text: &str) -> Result<Object, String> {
    let (mut plain, mut quoted, mut escaped) = (String::with_capacity(text.len()), false, false);
    for (at, c) in text.char_indices() {
        let last = || text[at + 1..].trim_start().starts_with([']', '}']);
        // Replace it with a space, so that error columns stay correct.
        plain.push(if c == ',' && !quoted && last() {
            ' '
        } else {
            c
        });
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
    }
    ConfigTree::from_json(&plain)
}

#[cfg(test)]
mod tests {
    use super::super::tree::ConfigTree;
    use super::{parse, parse_hcl_or_json, place_of_words};
    use proptest::prelude::*;

    fn same(hcl: &str, json: &str) {
        assert_eq!(parse(hcl), ConfigTree::from_json(json), "{hcl}");
    }

    #[test]
    fn rules_may_begin_with_a_byte_order_mark() {
        for rules in [r#"acl = "read""#, r#"{"acl": "read"}"#] {
            let marked = format!("\u{feff}{rules}");

            assert_eq!(parse_hcl_or_json(&marked), parse(r#"acl = "read""#));
            assert_eq!(
                place_of_words(&marked, &["acl", "read"]),
                place_of_words(rules, &["acl", "read"])
            );
        }
    }

    #[test]
    fn the_forms_operators_write_are_read() {
        same("\"server\" = true", r#"{"server": true}"#);
        same(
            "ports { http = 8500 dns = -1 }",
            r#"{"ports": {"http": 8500, "dns": -1}}"#,
        );
        same(
            "ports = { http = 0x10, dns = 1.5 }",
            r#"{"ports": {"http": 16, "dns": 1.5}}"#,
        );
        same(
            "# a\n// b\n/* c */ retry_join = [\"a\", \"b\",]",
            r#"{"retry_join": ["a", "b"]}"#,
        );
        same(
            "service \"web\" { port = 80 }",
            r#"{"service": {"web": {"port": 80}}}"#,
        );
        same("a {} b = \"x\\ty\"", r#"{"a": {}, "b": "x\ty"}"#);
        same(
            "a = <<EOT\n  x\n y\nEOT\nb = <<-EOT\n  x\n   y\n  EOT\n",
            r#"{"a": "  x\n y\n", "b": "x\n y\n"}"#,
        );
        same(
            r#"bind_addr = "{{ GetInterfaceIP \"eth0\" }}""#,
            r#"{"bind_addr": "{{ GetInterfaceIP \"eth0\" }}"}"#,
        );
        same(r#"a = "${x("y")}""#, r#"{"a": "${x(\"y\")}"}"#);
        same("", "");
        same(
            r#"a = "\a\b\f\v\101\x41""#,
            "{\"a\": \"\\u0007\\u0008\\u000c\\u000bAA\"}",
        );
        same("a = .5", r#"{"a": 0.5}"#);
    }

    #[test]
    fn a_heredoc_loses_the_indent_of_its_last_line_if_all_lines_have_it() {
        same("a = <<-EOT\n    x\n  y\n  EOT\n", r#"{"a": "  x\ny\n"}"#);
        same("a = <<-EOT\n  x\n y\n  EOT\n", r#"{"a": "  x\n y\n"}"#);
    }

    #[test]
    fn a_heredoc_with_crlf_has_no_carriage_returns() {
        same("a = <<EOT\r\nx\r\ny\r\nEOT\r\n", r#"{"a": "x\ny\n"}"#);
        same("a = <<-EOT\r\n  x\r\n  EOT\r\n", r#"{"a": "x\n"}"#);
    }

    #[test]
    fn lists_given_twice_add_up_and_of_other_values_the_last_counts() {
        same(
            "a = [1]\nb = 1\na = [2, 3]\nb = 2",
            r#"{"a": [1, 2, 3], "b": 2}"#,
        );
        same(
            "check { args = [\"x\"] args = [\"y\"] }",
            r#"{"check": {"args": ["x", "y"]}}"#,
        );
    }

    #[test]
    fn json_in_hcl_may_have_a_comma_behind_the_last_item() {
        let text = r#"{"a": [1, 2 , ], "b": {"c": "x,]\",}", },}"#;
        assert_eq!(
            super::parse_json(text),
            ConfigTree::from_json(r#"{"a": [1, 2], "b": {"c": "x,]\",}"}}"#)
        );
        assert!(super::parse_json(r#"{"a": [1,, 2]}"#).is_err());
    }

    #[test]
    fn repeated_blocks_become_a_list() {
        same(
            "check { a = 1 }\ncheck { a = 2 }\ncheck { a = 3 }",
            r#"{"check": [{"a": 1}, {"a": 2}, {"a": 3}]}"#,
        );
    }

    #[test]
    fn a_mistake_is_told_with_its_place() {
        for (text, error) in [
            (
                "server = ",
                "line 1, column 10: expected a value, found the end",
            ),
            (
                "a = 1\nserver true",
                "line 2, column 12: expected = or {, found the end",
            ),
            (
                "ports {\n http = 1",
                "line 2, column 10: expected a key or }, found the end",
            ),
            (
                "a = yes",
                "line 1, column 5: expected a value, found a word without quotes",
            ),
            ("a = \"x", "line 1, column 5: string not closed"),
            (
                "a = [1 2]",
                "line 1, column 8: expected , or ], found a number",
            ),
            ("}", "line 1, column 1: expected a key, found '}'"),
            (
                "a = 1x",
                "line 1, column 5: this is not a number, and a string needs quotes",
            ),
        ] {
            assert_eq!(parse(text), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn a_list_that_is_closed_with_a_brace_is_taken_only_if_the_other_braces_balance() {
        let (object, typos) = super::parse_leniently("a { b = [\"x\"} }\nc = 1").unwrap();
        assert_eq!(Ok(object), parse("a { b = [\"x\"] } c = 1"));
        assert!(
            typos.len() == 1 && typos[0].starts_with("line 1, column 13: a list is closed with }"),
            "{typos:?}"
        );
        assert_eq!(
            super::parse_leniently("a { b = [1 }\nc = 1"),
            Err("line 1, column 12: expected , or ], found '}'".to_owned())
        );
        assert!(parse("a { b = [1} }").is_err(), "ACL rules stay strict");
    }

    #[test]
    fn deep_nesting_is_refused_rather_than_followed() {
        assert!(
            parse(&format!("a = {}", "[".repeat(100_000)))
                .unwrap_err()
                .contains("nested deeper")
        );
        assert!(
            parse(&"a {".repeat(100_000))
                .unwrap_err()
                .contains("nested deeper")
        );
        assert!(parse(&"a ".repeat(100_000)).is_err());
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "([a-z{}=\\[\\],\"<\\\\$#/*\\n -]|EOT|0x|\\PC)*") {
            let _ = parse(&text);
        }
    }
}
