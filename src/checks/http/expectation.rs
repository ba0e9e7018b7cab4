//! Assertions on a response beyond its status (`http-body`, a Muster extension).

use muster_model::HttpExpectation;
use muster_model::go_regex::{self, PatternError};
use regex::bytes::Regex;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// When the cache is full it is cleared, and refills on use.
const MAX_PATTERNS: usize = 4096;

/// A cache of compiled regular expressions: compiling one costs more than a whole check.
#[derive(Debug, Default)]
pub struct Patterns {
    made: Mutex<BTreeMap<String, Regex>>,
}

impl Patterns {
    fn pattern(&self, text: &str) -> Result<Regex, PatternError> {
        let mut made = self.made.lock().expect("no panic while held");
        if let Some(pattern) = made.get(text) {
            return Ok(pattern.clone());
        }
        let pattern = go_regex::compile_for_body(text, go_regex::DEFAULT_MAX_BYTES)?;
        if made.len() >= MAX_PATTERNS {
            made.clear();
        }
        made.insert(text.to_owned(), pattern.clone());
        Ok(pattern)
    }
}

/// Why a response does not match `expect`; `None` if it does.
pub fn fault(
    expect: &HttpExpectation,
    status: u16,
    body: &[u8],
    patterns: &Patterns,
) -> Option<String> {
    if let Some(wanted) = expect.status
        && wanted != status
    {
        return Some(format!("the status is {status}, not {wanted}"));
    }
    if expect.body.is_empty() {
        return None;
    }
    match patterns.pattern(&expect.body) {
        Err(cause) => Some(format!(
            "{:?} is not a regular expression: {cause}",
            expect.body
        )),
        Ok(pattern) if pattern.is_match(body) => None,
        Ok(_) => Some(format!("nothing in the body matches {:?}", expect.body)),
    }
}
