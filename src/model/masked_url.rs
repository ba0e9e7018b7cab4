//! The one way to show a URL to somebody who has not given it.

use std::fmt;

const MASK: &str = "***";

/// Displays a URL without its user information, the values of its query, and its fragment.
///
/// It takes any text, because an error about an invalid URL must hide them too.
#[derive(Debug, Clone, Copy)]
pub struct MaskedUrl<'a>(pub &'a str);

impl fmt::Display for MaskedUrl<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, rest) = self.0.split_at(authority_start(self.0));
        f.write_str(scheme)?;

        let rest = match user_end(rest) {
            Some(at) => f.write_str(MASK).map(|()| &rest[at..])?,
            None => rest,
        };
        let (rest, fragment) = split_off(rest, '#');
        let (place, query) = split_off(rest, '?');
        f.write_str(place)?;

        for (number, pair) in query.iter().flat_map(|it| it.split('&')).enumerate() {
            f.write_str(if number == 0 { "?" } else { "&" })?;
            match pair.split_once('=') {
                // The padding of a bare token in Base64 is no value.
                Some((name, value)) if !value.trim_matches('=').is_empty() => {
                    write!(f, "{name}={MASK}")?
                }
                _ if pair.is_empty() => {}
                _ => f.write_str(MASK)?,
            }
        }
        fragment.map_or(Ok(()), |_| write!(f, "#{MASK}"))
    }
}

fn authority_start(text: &str) -> usize {
    let is_scheme = |name: &str| !name.contains(['/', '?', '#', '@', ':', '=']);
    let scheme = text.split_once("://").filter(|(name, _)| is_scheme(name));
    scheme.map_or(0, |(name, _)| name.len() + "://".len())
}

/// The position of the `@` after the user information.
fn user_end(rest: &str) -> Option<usize> {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    if let Some(at) = authority.rfind('@') {
        return Some(at);
    }

    // People forget to escape a slash in a password, which then looks like an invalid port.
    let (_, port) = authority.rsplit(']').next()?.split_once(':')?;
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    rest.rfind('@').filter(|_| !is_port)
}

fn split_off(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator)
        .map_or((text, None), |(before, after)| (before, Some(after)))
}

#[cfg(test)]
mod tests {
    use super::MaskedUrl;

    #[test]
    fn only_the_place_and_the_names_of_the_query_are_shown() {
        for (given, shown) in [
            ("http://me:p%40ss@web/a@b", "http://***@web/a@b"),
            ("https://SECRET@web:8443", "https://***@web:8443"),
            ("http://me:se/cr?et@web/a", "http://***@web/a"),
            ("me:SECRET@db:5432", "***@db:5432"),
            (
                "http://web/h?token=SECRET&n=1",
                "http://web/h?token=***&n=***",
            ),
            ("http://web?SECRET&SECRET==", "http://web?***&***"),
            ("web/h?next=http://me:SECRET@other", "web/h?next=***"),
            ("http://web/h#SECRET", "http://web/h#***"),
        ] {
            assert_eq!(MaskedUrl(given).to_string(), shown);
        }

        for harmless in [
            "",
            "http://web/a:b@c",
            "http://[::1]:80/a@b",
            "http://web/h?",
        ] {
            assert_eq!(MaskedUrl(harmless).to_string(), harmless);
        }
    }
}
