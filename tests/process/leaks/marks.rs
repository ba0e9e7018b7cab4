//! Marked secrets, and the search for them.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use percent_encoding::percent_decode;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// How every planted secret begins. The rest makes it a UUID, as a token's secret must be.
const SECRET: &str = "5ec2e7ed-1eaf";

/// What is planted where anybody may read it, to show that the search works.
pub(super) const HARMLESS: &str = "harmlessmark";

/// The places of the planted secrets, by their numbers.
static PLACES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A new secret, for `place`.
pub(super) fn secret(place: &str) -> String {
    let mut places = PLACES.lock().expect("no panic while held");
    places.push(place.to_owned());
    format!("{SECRET}-4000-8000-{:012}", places.len() - 1)
}

/// A JWT without a valid signature, with a new secret among its claims.
pub(super) fn secret_jwt(place: &str) -> String {
    let claims = format!(r#"{{"sub":"{}"}}"#, secret(place));
    let parts = [r#"{"alg":"RS256"}"#, &claims, "signature"];
    parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
}

/// Finds texts as they are, and in the encodings that an agent uses.
///
/// It does without a regular expression, whose search takes minutes in a debug build.
pub(super) struct Search {
    forms: BTreeSet<String>,
    /// Whether a form begins with a pair of bytes, by the pair's number.
    is_beginning: Vec<bool>,
}

fn pair_at(bytes: &[u8], at: usize) -> usize {
    usize::from(bytes[at]) * 256 + usize::from(bytes[at + 1])
}

impl Search {
    /// For the planted secrets, and for `others` that an agent has generated.
    pub(super) fn for_secrets(others: &[String]) -> Search {
        Search::new(others.iter().map(String::as_str).chain([SECRET]))
    }

    pub(super) fn new<'a>(texts: impl IntoIterator<Item = &'a str>) -> Search {
        let forms = BTreeSet::from_iter(texts.into_iter().flat_map(encodings));
        let mut is_beginning = vec![false; 256 * 256];
        for form in &forms {
            is_beginning[pair_at(form.as_bytes(), 0)] = true;
        }
        Search {
            forms,
            is_beginning,
        }
    }

    /// Each find, with the text around it.
    pub(super) fn finds(&self, bytes: &[u8]) -> Vec<String> {
        let mut finds = self.finds_verbatim(bytes);
        if finds.is_empty() && bytes.contains(&b'%') {
            finds = self.finds_verbatim(&Vec::from_iter(percent_decode(bytes)));
        }
        finds
    }

    fn finds_verbatim(&self, bytes: &[u8]) -> Vec<String> {
        let (is_beginning, mut finds) = (self.is_beginning.as_slice(), Vec::new());
        for at in 0..bytes.len().saturating_sub(1) {
            let is_here = |form: &String| bytes[at..].starts_with(form.as_bytes());
            if is_beginning[pair_at(bytes, at)] && self.forms.iter().any(is_here) {
                finds.push(describe(bytes, at));
            }
        }
        finds
    }

    pub(super) fn is_in(&self, value: &Value) -> bool {
        !self.finds_verbatim(value.to_string().as_bytes()).is_empty()
    }
}

/// Where the secret that begins `at` was planted, and its line up to its end.
fn describe(bytes: &[u8], at: usize) -> String {
    let end = bytes.len().min(at + 36);
    let place = place_of(&bytes[at..end]).unwrap_or_default();
    let before = String::from_utf8_lossy(&bytes[at.saturating_sub(200)..end]);
    format!("[{place}] {}", before.lines().last().unwrap_or_default())
}

fn place_of(secret: &[u8]) -> Option<String> {
    let number: usize = str::from_utf8(secret.get(24..)?).ok()?.parse().ok()?;
    let places = PLACES.lock().expect("no panic while held");
    places.get(number).cloned()
}

fn encodings(text: &str) -> Vec<String> {
    let each_byte = |show: fn(u8) -> String| Vec::from_iter(text.bytes().map(show));
    let mut forms = vec![
        text.to_owned(),
        text.to_uppercase(),
        each_byte(|byte| format!("{byte:02x}")).concat(),
        // As `Debug` shows bytes.
        each_byte(|byte| byte.to_string()).join(", "),
    ];

    // Base64 encodes groups of three bytes, and the text may begin anywhere in one.
    for skipped in 0..3 {
        let rest = &text.as_bytes()[skipped..];
        let groups = &rest[..rest.len() / 3 * 3];
        forms.extend([STANDARD_NO_PAD, URL_SAFE_NO_PAD].map(|engine| engine.encode(groups)));
    }
    forms
}

#[test]
fn a_secret_is_found_in_every_encoding() {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    let search = Search::for_secrets(&[]);
    let secret = secret("a test");
    for shown in [
        secret.to_uppercase(),
        utf8_percent_encode(&secret, NON_ALPHANUMERIC).to_string(),
        format!("{:?}", secret.as_bytes()),
        STANDARD_NO_PAD.encode(&secret),
        STANDARD_NO_PAD.encode(format!(":{secret}")),
        STANDARD_NO_PAD.encode(format!("u:{secret}")),
    ] {
        assert!(!search.finds(shown.as_bytes()).is_empty(), "{shown}");
    }
    assert!(search.finds(HARMLESS.as_bytes()).is_empty());
}
