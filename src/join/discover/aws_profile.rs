//! The profiles of `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;

/// The settings of one profile, by key in lower case.
pub type AwsProfile = BTreeMap<String, String>;

/// The profiles of both files by name. A key in `credentials` wins.
pub fn profiles(config: &str, credentials: &str) -> BTreeMap<String, AwsProfile> {
    let mut profiles: BTreeMap<String, AwsProfile> = BTreeMap::new();
    for text in [config, credentials] {
        // `nested` is the indentation of a key without a value, such as `s3 =`, whose deeper lines are its own.
        let (mut section, mut nested) = (None, None);
        for line in text.split(['\n', '\r']) {
            let (indent, line) = (line.len() - line.trim_start().len(), without_comment(line));
            if line.is_empty() || nested.is_some_and(|outer| indent > outer) {
                continue;
            }
            nested = None;
            if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let name = name.trim();
                section = Some(
                    name.strip_prefix("profile ")
                        .unwrap_or(name)
                        .trim()
                        .trim_matches('"'),
                );
            } else if let (Some(name), Some((key, value))) = (section, line.split_once(['=', ':']))
            {
                match unquoted(value.trim()) {
                    "" => nested = Some(indent),
                    value => {
                        _ = profiles
                            .entry(name.to_owned())
                            .or_default()
                            .insert(key.trim().to_ascii_lowercase(), value.to_owned())
                    }
                }
            }
        }
    }
    profiles
}

/// A comment begins with `#` or `;` at the start of a line or after whitespace.
fn without_comment(line: &str) -> &str {
    let starts = |(at, _): &(usize, &str)| {
        line[..*at]
            .chars()
            .next_back()
            .is_none_or(char::is_whitespace)
    };
    line[..line
        .match_indices(['#', ';'])
        .find(starts)
        .map_or(line.len(), |(at, _)| at)]
        .trim()
}

fn unquoted(value: &str) -> &str {
    let inside = |quote: char| {
        value
            .strip_prefix(quote)?
            .strip_suffix(quote)
            .filter(|inner| !inner.contains(quote))
    };
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}
