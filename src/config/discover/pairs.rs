//! `key=value key="quoted value"`, the syntax of Consul's cloud auto-join.

use std::collections::BTreeMap;

/// Parses the pairs. Unlike Consul, it takes `=` in a value without quotes, as in base64 and label selectors.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let (mut pairs, mut rest, mut place) =
        (BTreeMap::new(), text.trim(), "at its start".to_owned());
    while !rest.is_empty() {
        // A stray word may be half of a secret, so errors name only the key before it.
        let stray =
            || format!("must have key=value {place}; put a value with spaces in double quotes");
        let (key, after) = word(rest, |c| c == '=' || c.is_whitespace()).map_err(|_| stray())?;
        let after = after
            .trim_start()
            .strip_prefix('=')
            .filter(|_| is_name(&key))
            .ok_or_else(stray)?;
        let start = after.trim_start();
        let (value, following) = word(start, char::is_whitespace)
            .map_err(|why| format!("has {why} in the value of {key}"))?;
        // In `tag_key= tag_value=x`, a template's variable was empty.
        let is_next_pair =
            start.len() < after.len() && !start.starts_with('"') && value.contains('=');
        if start.is_empty() || is_next_pair {
            return Err(format!("has no value for {key}"));
        }
        place = format!("after the value of {key}");
        if pairs.insert(key.clone(), value).is_some() {
            return Err(format!("has {key} twice"));
        }
        rest = following.trim_start();
    }
    Ok(pairs)
}

/// Whether `text` looks like the name of a key or provider, and so may be shown.
pub(super) fn is_name(text: &str) -> bool {
    (1..=32).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
}

/// The first word of `text`, and the rest. A word in double quotes has Go's escapes.
fn word(text: &str, ends: impl Fn(char) -> bool) -> Result<(String, &str), &'static str> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
        return Ok((word.to_owned(), rest));
    };
    let (mut word, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next().ok_or("a quote that is not closed")? {
            '"' => return Ok((word, chars.as_str())),
            '\\' => word.push(
                escaped(&mut chars).ok_or("an unknown escape (a backslash is written \\\\)")?,
            ),
            other => word.push(other),
        }
    }
}

fn escaped(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let (radix, length, mut digits) = match chars.next()? {
        'x' => (16, 2, String::new()),
        'u' => (16, 4, String::new()),
        'U' => (16, 8, String::new()),
        first @ '0'..='7' => (8, 2, first.to_string()),
        letter => {
            return "abfnrtv\\\""
                .find(letter)
                .and_then(|at| "\x07\x08\x0c\n\r\t\x0b\\\"".chars().nth(at));
        }
    };
    for _ in 0..length {
        digits.push(chars.next().filter(|digit| digit.is_digit(radix))?);
    }
    char::from_u32(u32::from_str_radix(&digits, radix).ok()?)
}
