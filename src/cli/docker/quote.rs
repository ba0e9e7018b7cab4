//! Shell quoting for a line that passes through `$(...)` and `eval`.
//!
//! The shell splits the output of `$(...)` at whitespace, and `eval` rejoins the pieces with single spaces. So a quoted
//! word may contain single spaces, but no other whitespace.

/// Whether the shell treats this character literally anywhere in a word.
fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "-_./:,@%+=".contains(letter)
}

/// Quotes a word; `None` if it contains a tab or newline, which no quoting preserves.
pub(crate) fn for_eval(word: &str) -> Option<String> {
    if word.chars().any(char::is_control) {
        return None;
    }
    // In zsh, `=name` is the path of a program.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return Some(word.to_owned());
    }
    let mut quoted = "'".to_owned();
    for letter in word.chars() {
        match letter {
            '\'' => quoted.push_str(r"'\''"),
            // Consecutive spaces would collapse, so close and reopen the quotes between them.
            ' ' if quoted.ends_with(' ') => quoted.push_str("'' "),
            letter => quoted.push(letter),
        }
    }
    quoted.push('\'');
    Some(quoted)
}

#[cfg(test)]
mod tests {
    use super::for_eval;
    use std::process::Command;

    #[test]
    fn plain_words_stay_as_they_are() {
        for word in [
            "-d",
            "/mnt:/data",
            "10.0.1.1:8301:8301/udp",
            "A=b",
            "x@sha256:0f",
            "50%",
        ] {
            assert_eq!(for_eval(word).as_deref(), Some(word));
        }
        assert_eq!(for_eval("two words").unwrap(), "'two words'");
        assert_eq!(for_eval("it's").unwrap(), r"'it'\''s'");
        assert_eq!(for_eval("a   b").unwrap(), "'a '' '' b'");
        assert_eq!((for_eval("a\tb"), for_eval("a\nb")), (None, None));
    }

    /// Follows a printed line through `$(...)` and `eval`.
    #[test]
    fn a_shell_gives_every_word_back() {
        let words = [
            "",
            " ",
            "a b",
            " a  b   c ",
            "$HOME `id` $(id)",
            "it's \"so\"",
            "*",
            "~",
            "a;b&c|d>e",
            "\\",
            "[fd00::1]:53:53",
            "ä#!{1,2}",
        ];
        for shell in ["sh", "bash"] {
            let line = words
                .iter()
                .map(|word| for_eval(word).unwrap())
                .collect::<Vec<_>>()
                .join(" ");
            let script = r#"$(printf '%s\n' "eval printf '<%s>' $LINE")"#;
            let output = Command::new(shell)
                .args(["-c", script])
                .env("LINE", &line)
                .current_dir("/")
                .output()
                .unwrap();
            let expected: String = words.iter().map(|word| format!("<{word}>")).collect();
            assert_eq!(
                String::from_utf8_lossy(&output.stdout),
                expected,
                "{shell}: {line}"
            );
        }
    }
}
