//! Go-style quoting, for error messages that match Consul's.

use std::borrow::Cow;

/// `text` in double quotes with Go's escapes.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            c => push_visible(&mut out, c),
        }
    }
    out.push('"');
    out
}

/// Escapes control characters, so that untrusted names cannot break or hide lines in a terminal.
pub fn visible(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_unseen) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    text.chars().for_each(|c| push_visible(&mut out, c));
    Cow::Owned(out)
}

/// Whether a character affects how others are displayed, including line separators and bidirectional controls (Unicode
/// Standard Annex #9).
fn is_unseen(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}' | '\u{2029}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn push_visible(out: &mut String, c: char) {
    match c {
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        c if is_unseen(c) && c.is_ascii() => out.push_str(&format!("\\x{:02x}", c as u32)),
        c if is_unseen(c) => out.push_str(&format!("\\u{:04x}", c as u32)),
        c => out.push(c),
    }
}

#[cfg(test)]
mod tests {
    use super::{quote, visible};

    #[test]
    fn what_controls_a_terminal_is_shown_and_not_done() {
        assert_eq!(visible("web\\1 \"é\""), "web\\1 \"é\"");
        assert_eq!(
            visible("a\n\x1b[31mb\u{9b}c\u{202e}d"),
            "a\\n\\x1b[31mb\\u009bc\\u202ed"
        );
        assert_eq!(quote("a\"\\\x7f"), "\"a\\\"\\\\\\x7f\"");
    }
}
