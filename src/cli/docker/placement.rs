//! Parses `ADVERTISE[::JOIN[::client]]`: an agent's address, whom it joins, and its role.

use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Placement {
    /// The host's address, by which others reach the agent.
    pub(super) advertise: IpAddr,
    /// The agent to join; `None` for the first agent of a cluster.
    pub(super) join: Option<String>,
    pub(super) is_client: bool,
}

impl Placement {
    /// Parses a placement. One colon separates like two, so IPv6 addresses need brackets. Any text in the third
    /// position means client.
    ///
    /// # Errors
    /// A message for the user.
    pub(super) fn parse(text: &str) -> Result<Placement, String> {
        let parts = parts(text);
        let part = |place: usize| parts.get(place).map(String::as_str).unwrap_or_default();
        if parts.len() > 3 {
            return Err(format!(
                "{text:?} has more parts than ADVERTISE::JOIN::client. Put an IPv6 address in brackets"
            ));
        }
        let (join, is_client) = (part(1), !part(2).is_empty());
        let advertise = address(part(0)).filter(|ip| !ip.is_unspecified() && !ip.is_multicast());
        let advertise = advertise.ok_or_else(|| {
            format!("ADVERTISE {:?} must be the ip address by which other hosts reach this one. Put an IPv6 address in brackets", part(0))
        })?;
        if !join.is_empty()
            && address(join).is_none_or(|ip| ip.is_unspecified())
            && !is_host_name(join)
        {
            return Err(format!(
                "JOIN {join:?} must be an ip address or a host name. Put an IPv6 address in brackets"
            ));
        }
        if join.is_empty() && is_client {
            return Err(format!(
                "{text:?} asks for a client agent, which needs an agent to join: ADVERTISE::JOIN::client"
            ));
        }
        Ok(Placement {
            advertise,
            join: Some(join.to_owned()).filter(|join| !join.is_empty()),
            is_client,
        })
    }
}

/// Splits at single or double colons outside brackets.
fn parts(text: &str) -> Vec<String> {
    let (mut parts, mut is_address) = (vec![String::new()], false);
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            ':' if !is_address => {
                letters.next_if_eq(&':');
                parts.push(String::new());
            }
            letter => {
                is_address = letter == '[' || (is_address && letter != ']');
                parts.last_mut().expect("there is a first").push(letter);
            }
        }
    }
    parts
}

/// `10.0.1.1` or `[fd00::1]`.
fn address(text: &str) -> Option<IpAddr> {
    match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse().ok().filter(IpAddr::is_ipv6),
        None => text.parse().ok().filter(IpAddr::is_ipv4),
    }
}

/// Accepts RFC 1123 host names, plus the underscores that Compose uses. A name that ends in a number is treated as a
/// mistyped address.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let fits =
            (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-');
        fits && label
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= 253
        && name.split('.').all(is_label)
        && !last.chars().all(|letter| letter.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::Placement;

    fn actual(text: &str) -> (String, Option<String>, bool) {
        let placement = Placement::parse(text).unwrap();
        (
            placement.advertise.to_string(),
            placement.join,
            placement.is_client,
        )
    }

    #[test]
    fn one_colon_parts_as_two_do() {
        let join = Some("10.0.1.1".to_owned());
        for text in [
            "10.0.1.2::10.0.1.1",
            "10.0.1.2:10.0.1.1",
            "10.0.1.2::10.0.1.1::",
        ] {
            assert_eq!(
                actual(text),
                ("10.0.1.2".to_owned(), join.clone(), false),
                "{text}"
            );
        }
        for text in ["10.0.1.2::10.0.1.1::client", "10.0.1.2:10.0.1.1:x"] {
            assert_eq!(
                actual(text),
                ("10.0.1.2".to_owned(), join.clone(), true),
                "{text}"
            );
        }
        assert_eq!(actual("10.0.1.2"), ("10.0.1.2".to_owned(), None, false));
        assert_eq!(actual("10.0.1.2::"), actual("10.0.1.2"));
        assert_eq!(
            actual("[fd00::2]::[fd00::1]::client"),
            ("fd00::2".to_owned(), Some("[fd00::1]".to_owned()), true)
        );
        assert_eq!(
            actual("10.0.1.2::s1.example").1.as_deref(),
            Some("s1.example")
        );
    }

    #[test]
    fn what_could_never_run_is_refused() {
        for (text, why) in [
            ("", "ADVERTISE \"\" must be the ip address"),
            ("-d", "ADVERTISE \"-d\" must be"),
            ("host", "ADVERTISE \"host\" must be"),
            ("10.0.1", "ADVERTISE \"10.0.1\" must be"),
            ("0.0.0.0", "ADVERTISE \"0.0.0.0\" must be"),
            ("fd00::1", "Put an IPv6 address in brackets"),
            ("[10.0.1.1]", "ADVERTISE"),
            (
                "10.0.1.2::10.0.1.256",
                "JOIN \"10.0.1.256\" must be an ip address or a host name",
            ),
            ("10.0.1.2::0.0.0.0", "JOIN \"0.0.0.0\" must be"),
            ("10.0.1.2::a b", "JOIN \"a b\" must be"),
            ("10.0.1.2::$(id)", "JOIN \"$(id)\" must be"),
            ("10.0.1.2::::client", "needs an agent to join"),
            ("10.0.1.2::10.0.1.1::client::x", "more parts"),
        ] {
            let error = Placement::parse(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
