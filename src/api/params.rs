//! URL query strings, parsed like Go's `url.ParseQuery`.

use muster_model::if_planted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;

/// What Go's `url.QueryEscape` percent-encodes. `form_urlencoded` would escape `~`, and leave `*`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b' ');

/// The parameters that are on or off. `tidy` keeps them from being read like a value.
const SWITCHES: &[&str] = &[
    "back",
    "cached",
    "cancel",
    "consistent",
    "count-passing",
    "debug",
    "drop-set-aside",
    "enable",
    "expanded",
    "force",
    "global",
    "history",
    "keys",
    "leader",
    "local-only",
    "logjson",
    "passing",
    "pem",
    "pretty",
    "prune",
    "quick",
    "raw",
    "recurse",
    "replace-existing-checks",
    "revive-tokens",
    "sequence",
    "stale",
    "stream",
    "ttl-refresh",
    "wan",
    "with-ttl",
];

/// How a request has set a switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchValue<'a> {
    /// It was not given.
    Absent,
    /// It has no value, as in `?recurse`.
    Bare,
    /// `1`, `t` or `true`.
    On,
    /// `0`, `f`, `false`, `no` or `off`.
    Off,
    /// Any other text, as in `?stale=stale`.
    Other(&'a str),
}

/// Names and values in the order given. A name without `=` has an empty value; pairs that are not validly escaped are
/// left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Params<'a> {
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Params<'a> {
    /// Reads what follows the `?`.
    pub fn parse(query: &'a str) -> Params<'a> {
        let pairs = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .filter_map(|pair| {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                Some((unescape(name)?, unescape(value)?))
            });
        Params {
            pairs: pairs.collect(),
        }
    }

    /// Whether the switch `name` is given, and not set to false.
    pub fn switch(&self, name: &str) -> bool {
        if_planted!("switch-always-on" => return self.given(name).is_some());
        !matches!(
            self.switch_value(name),
            SwitchValue::Absent | SwitchValue::Off
        )
    }

    /// The value of the switch `name`, in any case of letters, for an endpoint that refuses some.
    pub fn switch_value(&self, name: &str) -> SwitchValue<'_> {
        debug_assert!(SWITCHES.contains(&name), "{name} is listed as a switch");

        let Some(text) = self.given(name) else {
            return SwitchValue::Absent;
        };
        let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));

        if text.is_empty() {
            SwitchValue::Bare
        } else if is_among(&["1", "t", "true"]) {
            SwitchValue::On
        } else if is_among(&["0", "f", "false", "no", "off"]) {
            SwitchValue::Off
        } else {
            SwitchValue::Other(text)
        }
    }

    /// Whether `name` has an effect: it is given, and is no switch that is off.
    pub fn has(&self, name: &str) -> bool {
        self.given(name).is_some() && (!SWITCHES.contains(&name) || self.switch(name))
    }

    /// The first value of `name`; `None` if it was not given or is empty.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(given, _)| given == name)
            .map(|(_, value)| value.as_ref())
            .filter(|value| !value.is_empty())
    }

    /// The first value of `name`, empty or not; `None` if it was not given.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(given, _)| given == name)
            .map(|(_, value)| value.as_ref())
    }

    /// Every value of `name`, in order.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs
            .iter()
            .filter(move |(given, _)| given == name)
            .map(|(_, value)| value.as_ref())
    }

    /// All pairs, sorted by name and escaped again.
    pub fn encode(&self) -> String {
        let mut sorted: Vec<_> = self.pairs.iter().collect();
        sorted.sort_by(|(one, _), (other, _)| one.cmp(other));
        let pairs: Vec<String> = sorted
            .iter()
            .map(|(name, value)| format!("{}={}", escape(name), escape(value)))
            .collect();
        pairs.join("&")
    }
}

/// Decodes percent-escapes and `+`; `None` for an invalid escape. Invalid UTF-8 is replaced.
fn unescape(text: &str) -> Option<Cow<'_, str>> {
    if !text.bytes().any(|b| b == b'%' || b == b'+') {
        return Some(Cow::Borrowed(text));
    }
    let spaced = text.replace('+', " ");
    let bytes = super::path::unescape(spaced.as_bytes())?;
    Some(Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()))
}

fn escape(text: &str) -> String {
    let escaped = utf8_percent_encode(text, ESCAPED).to_string();
    escaped.replace(' ', "+")
}

#[cfg(test)]
mod tests {
    use super::{Params, SWITCHES};

    #[test]
    fn a_switch_is_on_unless_it_is_set_to_false() {
        let on = ["", "=", "=1", "=True", "=stale", "=yes"].map(|value| (value, true));
        let off =
            ["=0", "=f", "=false", "=False", "=FALSE", "=no", "=Off"].map(|value| (value, false));

        for name in SWITCHES {
            assert!(!Params::parse("other").switch(name));
            for (value, is_on) in on.into_iter().chain(off) {
                let query = format!("{name}{value}");
                let params = Params::parse(&query);
                assert_eq!(
                    (params.switch(name), params.has(name)),
                    (is_on, is_on),
                    "{query}"
                );
            }
        }
    }

    #[test]
    fn a_value_of_zero_still_has_an_effect() {
        assert!(Params::parse("cas=0").has("cas"));
    }

    #[test]
    fn a_name_without_a_value_is_there_and_empty() {
        let params = Params::parse("passing&tag=a&tag=b&x=");
        assert!(params.switch("passing") && params.has("x") && !params.has("pass"));
        assert_eq!(
            (params.value("x"), params.value("tag"), params.given("x")),
            (None, Some("a"), Some(""))
        );
        assert_eq!(params.all("tag").collect::<Vec<_>>(), ["a", "b"]);
    }

    #[test]
    fn escapes_are_undone_once_and_a_plus_is_a_blank() {
        let params = Params::parse("a=%2Fx+y%2525&%62=1");
        assert_eq!(
            (params.value("a"), params.value("b")),
            (Some("/x y%25"), Some("1"))
        );
    }

    #[test]
    fn a_pair_with_a_bad_escape_is_left_out() {
        assert_eq!(Params::parse("a=%zz&b=1&c=%4").encode(), "b=1");
    }

    #[test]
    fn encoding_escapes_what_go_does() {
        assert_eq!(
            Params::parse("a=-_.~*%20%2B%25é").encode(),
            "a=-_.~%2A+%2B%25%C3%A9"
        );
    }

    #[test]
    fn encoding_sorts_names_and_keeps_the_order_of_values() {
        assert_eq!(
            Params::parse("release=b&acquire=a c&x&acquire=/").encode(),
            "acquire=a+c&acquire=%2F&release=b&x="
        );
    }
}
