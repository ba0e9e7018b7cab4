//! The values of `prefer`.

/// Which instances an answer is narrowed to, while they can take the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// Those in the agent's zone.
    Zone,
    /// Those on the agent's node, or else those in its zone.
    Host,
}

impl Preference {
    /// What an invalid value is told.
    pub const RULE: &str = "must be \"zone\" or \"host\"";

    /// `None` unless `text` keeps the [rule](Self::RULE).
    pub fn parse(text: &str) -> Option<Preference> {
        [Preference::Zone, Preference::Host]
            .into_iter()
            .find(|it| it.as_str() == text)
    }

    /// As it is written in a parameter or a key.
    pub const fn as_str(self) -> &'static str {
        match self {
            Preference::Zone => "zone",
            Preference::Host => "host",
        }
    }
}
