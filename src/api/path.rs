//! URL paths: cleaned like Go's `ServeMux`, unescaped once, and rejected if they contain non-printable characters.
//!
//! Cleaning happens before unescaping, so a name that contains `//` is always reachable by escaping the slashes.

use percent_encoding::percent_decode;
use std::borrow::Cow;

/// The clean form of a path: no empty, `.` or `..` segments, a final slash kept. `None` if it is clean already.
///
/// A client-chosen name after a route is left untouched: `//v1/kv/a//b` is `/v1/kv/a//b`, not another key.
/// `before_name` returns whether a cleaned prefix, ending in a slash, is such a route.
pub fn cleaned(path: &[u8], before_name: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    if !is_dirty(path) {
        return None;
    }
    let mut clean = Vec::with_capacity(path.len() + 1);
    clean.push(b'/');
    let mut rest = path.strip_prefix(b"/").unwrap_or(path);
    while !before_name(&clean) {
        let (segment, behind) = match rest.iter().position(|b| *b == b'/') {
            Some(at) => (&rest[..at], Some(&rest[at + 1..])),
            None => (rest, None),
        };
        match segment {
            b"" | b"." => {}
            b".." => clean.truncate(
                clean[..clean.len() - 1]
                    .iter()
                    .rposition(|b| *b == b'/')
                    .map_or(1, |at| at + 1),
            ),
            segment => clean.extend([segment, b"/"].concat()),
        }
        rest = behind.unwrap_or_default();
        if behind.is_none() {
            // Keep a trailing slash only if the input had one, or the path is the root.
            if path.last() != Some(&b'/') && clean.len() > 1 {
                clean.pop();
            }
            break;
        }
    }
    clean.extend(rest);
    (clean != path).then_some(clean)
}

fn is_dirty(path: &[u8]) -> bool {
    let Some(rooted) = path.strip_prefix(b"/") else {
        return true;
    };
    let mut segments = rooted.split(|b| *b == b'/').peekable();
    std::iter::from_fn(|| {
        segments
            .next()
            .map(|segment| (segment, segments.peek().is_none()))
    })
    .any(|(segment, is_last)| matches!(segment, b"." | b"..") || (segment.is_empty() && !is_last))
}

/// Whether a path begins with `start` once it is unescaped.
pub fn begins_with(path: &[u8], start: &[u8]) -> bool {
    let mut unescaped = percent_decode(path);
    start.iter().all(|wanted| unescaped.next() == Some(*wanted))
}

/// Undoes percent-escapes; `None` if one is not two hex digits.
pub fn unescape(text: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !text.contains(&b'%') {
        return Some(Cow::Borrowed(text));
    }

    // The library passes a malformed escape on, and Go refuses it.
    let mut escapes = text.split(|byte| *byte == b'%').skip(1);
    let is_valid = escapes.all(|escape| {
        matches!(escape, [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
    });
    is_valid.then(|| percent_decode(text).into())
}

/// Whether every character can be printed: no control characters, no whitespace but the space. Bytes that are not UTF-8
/// pass; they are shown as U+FFFD.
pub fn is_printable(path: &[u8]) -> bool {
    path.iter().all(|b| (0x20..0x7f).contains(b))
        || path
            .utf8_chunks()
            .all(|chunk| chunk.valid().chars().all(can_be_printed))
}

/// Go's `unicode.IsPrint` for what matters in a path: its table of unassigned characters is not followed.
fn can_be_printed(c: char) -> bool {
    let invisible = matches!(c, '\u{ad}' | '\u{61c}' | '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{e000}'..='\u{f8ff}');
    !c.is_control() && !invisible && (c == ' ' || !c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::{begins_with, cleaned, is_printable, unescape};
    use proptest::prelude::{any, proptest};

    fn clean(path: &str) -> Option<String> {
        cleaned(path.as_bytes(), |_| false).map(|clean| String::from_utf8(clean).unwrap())
    }

    #[test]
    fn clean_paths_stay() {
        for path in ["/", "/v1/kv/a", "/v1/kv/a/", "/v1/kv/.a", "/v1/kv/a..b"] {
            assert_eq!(clean(path), None, "{path}");
        }
    }

    #[test]
    fn empty_and_dotted_segments_are_cleaned_away() {
        for (path, want) in [
            ("/v1/kv/t//a", "/v1/kv/t/a"),
            ("//", "/"),
            ("/a/./b", "/a/b"),
            ("/a/../b/", "/b/"),
            ("/../..", "/"),
            ("/a/..", "/"),
            ("/a/b/..", "/a"),
            ("/a/.", "/a"),
            ("/a//", "/a/"),
            ("*", "/*"),
            ("", "/"),
        ] {
            assert_eq!(clean(path).as_deref(), Some(want), "{path}");
        }
    }

    #[test]
    fn a_name_stays_as_it_is_written_whatever_stands_before_its_route() {
        let of = |path: &str| {
            cleaned(path.as_bytes(), |start| begins_with(start, b"/kv/"))
                .map(|clean| String::from_utf8(clean).unwrap())
        };
        for path in [
            "/kv/a//b",
            "/kv/../b/.",
            "/kv//",
            "/kv/",
            "/%6bv/a//b",
            "/kv%2Fa//b",
            "/kvs/a",
        ] {
            assert_eq!(of(path), None, "{path}");
        }
        for (path, want) in [
            ("//kv/a//b/", "/kv/a//b/"),
            ("/./kv//a", "/kv//a"),
            ("/x/..//kv/..", "/kv/.."),
            ("//kv%2fa//b", "/kv%2fa//b"),
            ("//kvs//a", "/kvs/a"),
            ("//kv%", "/kv%"),
        ] {
            assert_eq!(of(path).as_deref(), Some(want), "{path}");
        }
    }

    #[test]
    fn escapes_are_undone_once() {
        assert_eq!(
            unescape(b"with%20space/and%2Fslash/pct%2525+")
                .unwrap()
                .as_ref(),
            b"with space/and/slash/pct%25+"
        );
        assert!(
            unescape(b"%zz").is_none() && unescape(b"a%4").is_none() && unescape(b"%").is_none()
        );
    }

    #[test]
    fn control_characters_and_odd_spaces_are_not_printable() {
        assert!(is_printable("größe ✓".as_bytes()) && is_printable(b"a\xff"));
        for path in ["a\n", "a\u{0}", "\u{7f}", "\u{a0}", "\u{200b}", "\u{2028}"] {
            assert!(!is_printable(path.as_bytes()), "{path:?}");
        }
    }

    proptest! {
        #[test]
        fn a_cleaned_path_is_clean(path in "[a/.%]{0,12}") {
            let path = path.into_bytes();
            for names in [false, true] {
                let before_name = |start: &[u8]| names && start.ends_with(b"a/");
                let clean = cleaned(&path, before_name).unwrap_or(path.clone());
                assert_eq!(cleaned(&clean, before_name), None);
            }
        }

        #[test]
        fn what_is_escaped_is_unescaped(path in proptest::collection::vec(any::<u8>(), 0..20)) {
            let escaped: String = path.iter().map(|byte| format!("%{byte:02x}")).collect();
            assert_eq!(unescape(escaped.as_bytes()).unwrap().as_ref(), path.as_slice());
        }
    }
}
