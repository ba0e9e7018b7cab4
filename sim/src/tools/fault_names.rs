//! The names of faults that mean the same in every command.

/// The usual name comes first.
pub(crate) const SYNONYMS: [&[&str]; 4] = [
    &["partition", "cut", "split", "isolate"],
    &["process-crash", "kill", "crash"],
    &["freeze", "pause"],
    &["stop", "restart"],
];

/// The one of the `known` names that means the same as `word`. Without one, it is `word` itself.
pub(crate) fn among<'a>(word: &'a str, known: &[&str]) -> &'a str {
    let mut synonyms = SYNONYMS
        .into_iter()
        .filter(|names| names.contains(&word))
        .flatten();
    synonyms
        .find(|name| known.contains(name))
        .copied()
        .unwrap_or(word)
}
