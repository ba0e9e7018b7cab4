//! Turns the `Debug` output within a message into words, so that an invariant can show any value of the product.
//!
//! `Kv(Put { key: b"w/1", session: None, condition: Always })` becomes `kv put (key "w/1", condition always)`. All
//! other text stays as it is, and so do quoted strings and JSON.

/// `message` without the syntax of `Debug`.
pub fn prose(message: &str) -> String {
    let mut reader = Reader {
        rest: message,
        depth: 0,
    };
    reader.text()
}

/// What a missing value reads as.
const NONE: &str = "none";

struct Reader<'a> {
    rest: &'a str,
    /// The number of values that enclose `rest`.
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Reads to the end of the message or, within a value, to the end of the element.
    fn text(&mut self) -> String {
        let mut text = String::new();

        while let Some(next) = self.rest.chars().next() {
            let is_within = self.depth > 0;
            match next {
                ',' | ')' | ']' | '}' if is_within => break,
                '(' | '[' | '{' if is_within => text += &self.collection(next),
                '"' => text += self.quoted(),
                _ if is_of_word(next) => text += &self.word(),
                _ => text += self.take(next.len_utf8()),
            }
        }
        text
    }

    /// Reads a word, with its fields if it names a struct or a variant.
    fn word(&mut self) -> String {
        let length = self.rest.find(|c| !is_of_word(c));
        let word = self.take(length.unwrap_or(self.rest.len()));

        if word == "b" && self.rest.starts_with('"') {
            return self.quoted().to_owned();
        }
        if word == "None" {
            return NONE.to_owned();
        }
        if !is_type_name(word) {
            return word.to_owned();
        }

        if self.rest.starts_with('(') {
            tuple(word, &self.elements())
        } else if self.rest.starts_with(" { ") {
            self.take(1);
            record(word, &self.elements())
        } else if self.depth > 0 {
            words(word)
        } else {
            word.to_owned()
        }
    }

    /// Reads a tuple, a list, a set or a map, which begins with `opening`.
    fn collection(&mut self, opening: char) -> String {
        let elements = self.elements().join(", ");

        match opening {
            '(' => format!("({elements})"),
            _ => format!("[{elements}]"),
        }
    }

    /// Reads from an opening bracket to its closing one.
    fn elements(&mut self) -> Vec<String> {
        let mut elements = Vec::new();
        self.take(1);

        self.depth += 1;
        loop {
            let element = self.text();
            if !matches!(element.trim(), "" | "..") {
                elements.push(element.trim().to_owned());
            }
            if self.rest.is_empty() || self.take(1) != "," {
                break;
            }
        }
        self.depth -= 1;

        elements
    }

    /// Reads a string with its quotes. A quote that is never closed is read alone.
    fn quoted(&mut self) -> &'a str {
        let mut is_escaped = false;
        let closes = |c: char| {
            let closes = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            closes
        };

        let length = self.rest[1..].find(closes).map_or(1, |end| end + 2);
        self.take(length)
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }
}

fn is_of_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_type_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_uppercase())
        && word.contains(|c: char| c.is_ascii_lowercase())
}

/// `DeleteTree` as `delete tree`.
fn words(name: &str) -> String {
    let mut words = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(c.to_ascii_lowercase());
    }
    words
}

fn tuple(name: &str, elements: &[String]) -> String {
    match (name, elements) {
        ("Some" | "Ok" | "Key" | "Value" | "Index", [only]) => only.clone(),
        ("HostId", [number]) => format!("n{number}"),
        ("Err", [only]) => format!("the error {only}"),
        (_, [only]) => format!("{} {only}", words(name)),
        _ => format!("{} ({})", words(name), elements.join(", ")),
    }
}

/// Missing fields are left out. Empty ones stay, because a message may be about that difference.
fn record(name: &str, fields: &[String]) -> String {
    let shown = |field: &String| match field.split_once(": ") {
        Some((_, NONE)) => None,
        Some((name, value)) => Some(format!("{} {value}", name.replace('_', " "))),
        None => Some(field.clone()),
    };

    let fields: Vec<String> = fields.iter().filter_map(shown).collect();
    if fields.is_empty() {
        return words(name);
    }
    format!("{} ({})", words(name), fields.join(", "))
}

#[cfg(test)]
mod tests {
    use super::prose;

    #[test]
    fn values_are_put_into_words() {
        for (debug, words) in [
            (
                r#"no entry for Kv(Put { key: b"w/1", session: None, fencing_token: Some(7), condition: Always })"#,
                r#"no entry for kv put (key "w/1", fencing token 7, condition always)"#,
            ),
            (
                "the reply is Some(Took(true)), the model's None",
                "the reply is took true, the model's none",
            ),
            (
                "Gauge { server: HostId(3), last: (1, 2), tags: [], meta: {\"a\": Err(Busy)}, .. } (twice)",
                "gauge (server n3, last (1, 2), tags [], meta [\"a\": the error busy]) (twice)",
            ),
            ("Fields { locality: None }", "fields"),
            ("Lock(NoSession, 2)", "lock (no session, 2)"),
        ] {
            assert_eq!(prose(debug), words);
        }
    }

    #[test]
    fn other_text_stays() {
        for text in [
            r#"n1 answered 200 [{"Key":"Some(a)","Value":null}], with ModifyIndex 7 (t=1.2 s)"#,
            r#"the key "Put { a: \"b\" }" is é"#,
            "a quote \" that stays open, and ) ] }",
            "Raft's log\n      |--- put ---|   client 1",
        ] {
            assert_eq!(prose(text), text);
        }
    }

    #[test]
    fn a_value_that_is_cut_off_is_read_to_the_end() {
        assert_eq!(prose("Put { key: Some(\"a"), "put (key \"a)");
    }
}
