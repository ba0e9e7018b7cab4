//! Arguments that are not valid UTF-8.
//!
//! Commands are parsed as text, in which such bytes have become U+FFFD. A key, a value, a payload or a program's
//! argument must keep its bytes, so they are looked up again.

use muster_model::typed_key;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::Command;

/// The original bytes of `word`, which is the last argument of this process.
pub(super) fn last_word(word: &str) -> Vec<u8> {
    let raw = std::env::args_os().next_back();
    let raw = raw.filter(|raw| raw.to_string_lossy() == word);
    raw.map_or_else(|| word.into(), OsString::into_vec)
}

/// `words` with their original bytes. They are this process's last arguments, or a shell's line that joins those.
pub(super) fn program_words(words: &[String]) -> Vec<OsString> {
    restore(words, std::env::args_os())
}

/// The program that `words` name, with the original bytes of its arguments.
pub(super) fn program(words: &[String]) -> Command {
    let words = program_words(words);
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

/// It goes from the end, because two arguments may look the same as text.
fn restore(words: &[String], arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut invalid = Vec::from_iter(arguments.filter(|argument| argument.to_str().is_none()));
    let mut restored = Vec::new();

    for word in words.iter().rev() {
        let mut text = word.as_str();
        let mut tail = Vec::new();
        while let Some(argument) = invalid.last()
            && let Some((before, after)) = text.rsplit_once(&*argument.to_string_lossy())
        {
            tail = [argument.as_encoded_bytes(), after.as_bytes(), &tail].concat();
            text = before;
            invalid.pop();
        }
        restored.push(OsString::from_vec([text.as_bytes(), &tail].concat()));
    }

    restored.reverse();
    restored
}

/// The original bytes of `key`, if it was given as an argument that is not UTF-8. As text it would name another key.
pub(super) fn invalid_key(key: &str) -> Option<Vec<u8>> {
    if !key.contains(char::REPLACEMENT_CHARACTER) {
        return None;
    }

    let raw = std::env::args_os().find(|raw| typed_key(&raw.to_string_lossy()) == key)?;
    let bytes = raw.as_encoded_bytes();
    raw.to_str()
        .is_none()
        .then(|| bytes.strip_prefix(b"/").unwrap_or(bytes).to_vec())
}

#[cfg(test)]
mod tests {
    use super::{OsString, OsStringExt, restore};

    #[test]
    fn words_that_look_alike_get_their_own_bytes() {
        let raw = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
        let arguments = [raw(b"lock"), raw(b"cp"), raw(b"a\xfc"), raw(b"a\xe4")];
        let restored = |words: &[&str]| {
            let words = Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
            restore(&words, arguments.iter().cloned())
        };

        assert_eq!(restored(&["cp", "a\u{fffd}", "a\u{fffd}"]), arguments[1..]);
        assert_eq!(
            restored(&["sh", "-c", "cp a\u{fffd} a\u{fffd}"]),
            [raw(b"sh"), raw(b"-c"), raw(b"cp a\xfc a\xe4")]
        );
    }
}
