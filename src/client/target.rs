//! The path and the query string of a request.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');
const IN_QUERY: &AsciiSet = &IN_PATH.add(b'/');
const IN_NO_SEGMENT: &AsciiSet = &IN_QUERY.add(b'.');

/// Escapes `text` for a URL path. Slashes are kept, unless there are empty or dot segments, which the agent would clean
/// and redirect.
pub fn path(text: &str) -> String {
    let mut segments = text.split('/').rev();
    // A trailing slash is significant, so an empty last segment is fine.
    let detour = segments
        .next()
        .is_some_and(|last| matches!(last, "." | ".."))
        || segments.any(|one| matches!(one, "" | "." | ".."));
    utf8_percent_encode(text, if detour { IN_NO_SEGMENT } else { IN_PATH }).to_string()
}

/// Query parameters, in the order given.
#[derive(Debug, Clone, Default)]
pub struct QueryParams(pub String);

impl QueryParams {
    /// Appends `name=value`. Only the value is percent-encoded.
    pub fn with(mut self, name: &str, value: impl ToString) -> QueryParams {
        self.0.push(if self.0.is_empty() { '?' } else { '&' });
        self.0.push_str(name);
        self.0.push('=');
        self.0
            .extend(utf8_percent_encode(&value.to_string(), IN_QUERY));
        self
    }

    /// Adds `name=value` if there is a value.
    pub fn with_some(self, name: &str, value: Option<impl ToString>) -> QueryParams {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{QueryParams, path};

    #[test]
    fn paths_keep_their_slashes_and_queries_do_not() {
        assert_eq!(path("a/b c?\u{e9}"), "a/b%20c%3F%C3%A9");
        assert_eq!(
            (path(""), path("a/"), path("a/.b/")),
            (String::new(), "a/".to_owned(), "a/.b/".to_owned())
        );
        for (text, written) in [
            ("a//b", "a%2F%2Fb"),
            ("../up", "%2E%2E%2Fup"),
            ("a/.", "a%2F%2E"),
            ("/a", "%2Fa"),
        ] {
            assert_eq!(path(text), written);
        }
        assert_eq!(
            QueryParams::default()
                .with("dc", "a/b&c")
                .with("flags", 7)
                .0,
            "?dc=a%2Fb%26c&flags=7"
        );
    }
}
