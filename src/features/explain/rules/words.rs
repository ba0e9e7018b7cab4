//! Counts, lists, times and users' text within a sentence.

use muster_api::date;
use muster_config::nearest;
use muster_model::Timestamp;
use std::time::Duration;

const MAX_LISTED: usize = 5;
const MAX_EXCERPT_BYTES: usize = 200;

/// `1 instance`, `3 instances`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// `a, b, c, d, e and 7 more`.
pub fn listed<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names
        .by_ref()
        .take(MAX_LISTED)
        .map(|name| name.as_ref().to_owned())
        .collect::<Vec<_>>()
        .join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// A duration, rounded down to one unit.
pub(super) fn span(length: Duration) -> String {
    match length.as_secs() {
        0..2 => format!("{} ms", length.as_millis()),
        seconds @ 2..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn rfc3339(at: Timestamp) -> String {
    date::rfc3339(at.as_unix_nanos() / 1_000_000_000)
}

/// ` since 14:03:07 UTC, 5 min ago`, with the date unless it is today's. Empty if the time is unknown.
pub(super) fn since(at: Option<Timestamp>, now: Timestamp) -> String {
    let Some(at) = at else { return String::new() };
    let (then, today) = (rfc3339(at), rfc3339(now));
    let shown = then
        .strip_prefix(&today[.."2026-01-01T".len()])
        .unwrap_or(&then)
        .replace('T', " ")
        .replace('Z', " UTC");
    format!(" since {shown}, {} ago", span(now.since(at)))
}

/// The beginning of a check's output or a reason, on one line and in parentheses.
pub(super) fn excerpt(text: &str) -> String {
    let (text, rest) = text
        .trim()
        .split_at(text.trim().floor_char_boundary(MAX_EXCERPT_BYTES));
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.is_empty() {
        line
    } else {
        format!(" ({line}{})", if rest.is_empty() { "" } else { "..." })
    }
}

/// ` Did you mean web?`, if a known name is close.
pub fn suggestion<T: AsRef<str>>(given: &str, known: &[T]) -> String {
    let others = known.iter().map(T::as_ref).filter(|name| *name != given);
    nearest(given, others)
        .map(|name| format!(" Did you mean {name}?"))
        .unwrap_or_default()
}

/// `name` for a suggested command, which will be pasted into a shell. One that needs quoting gets a placeholder.
pub(super) fn argument(name: &str) -> &str {
    if !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.:/".contains(c))
    {
        name
    } else {
        "NAME"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_its_date_unless_it_is_of_today() {
        let at = Timestamp::parse_rfc3339("2026-03-02T14:03:07Z").expect("a time");
        assert_eq!(
            since(Some(at), at.after(Duration::from_secs(300))),
            " since 14:03:07 UTC, 5 min ago"
        );
        assert_eq!(
            since(Some(at), at.after(Duration::from_secs(36_000))),
            " since 2026-03-02 14:03:07 UTC, 10 h ago"
        );
    }

    #[test]
    fn users_text_is_bounded_and_never_becomes_a_command() {
        assert_eq!(
            excerpt(&format!("a\n\n{}", "é".repeat(500))),
            format!(" (a {}...)", "é".repeat(98))
        );
        assert_eq!(listed(["a"; 7]), "a, a, a, a, a and 2 more");
        assert_eq!(
            ["web-1", "$(reboot)", "a b", "-token=x"].map(argument),
            ["web-1", "NAME", "NAME", "NAME"]
        );
    }
}
