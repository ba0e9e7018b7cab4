//! Proxy settings, parsed from `proxy` blocks and from the flags of `muster proxy`.

use super::definition::{
    DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape, field,
};
use super::reader::SettingsReader;
use super::{ConfigTree, Problem};
use muster_model::{Preference, Secret, duration, quote};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// A proxy's listen address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenAddress {
    /// A TCP port.
    Tcp(SocketAddr),
    /// A Unix socket.
    Unix(PathBuf),
}

/// The version of the PROXY protocol, which passes the client's address to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// One proxy. The fields have the names of their keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxySettings {
    /// The listen address.
    pub listen: ListenAddress,
    /// The upstream service.
    pub service: String,
    /// An instance must have all of these.
    pub tags: Vec<String>,
    /// The service's datacenter; `None` for the agent's own.
    pub datacenter: Option<String>,
    /// The ACL token for reading the instances.
    pub token: Option<Secret>,
    /// The node whose nearest instances are preferred; `_agent` is the agent's.
    pub near: Option<String>,
    /// Whether the instances in the agent's zone or on its host are preferred.
    pub prefer: Option<Preference>,
    /// Whether a warning counts as critical.
    pub only_passing: bool,
    /// `on_critical = "cut"`: connections end when their instance turns critical or is no longer listed.
    pub cut_on_critical: bool,
    /// How long a connection is held while no instance accepts it.
    pub wait: Duration,
    /// How many instances a connection tries.
    pub attempts: usize,
    /// The timeout of each attempt.
    pub connect_timeout: Duration,
    /// Whether to resend a client's data to the next instance if one closes without responding.
    pub resend: bool,
    /// Idle connections are closed after this long; zero disables it.
    pub idle_timeout: Duration,
    /// Connections are closed at this age; zero disables it.
    pub max_lifetime: Duration,
    /// Further connections are closed at once.
    pub max_connections: usize,
    /// The header to send first on each upstream connection.
    pub proxy_protocol: Option<ProxyProtocol>,
}

/// A key, and what is wrong with its value.
pub type ProxyProblem = (&'static str, String);

impl ListenAddress {
    fn parse(text: &str) -> Option<ListenAddress> {
        let is_path = text.contains('/') && !text.contains("://");
        if let Some(path) = text
            .strip_prefix("unix://")
            .or(text.strip_prefix("unix:"))
            .or(is_path.then_some(text))
        {
            return (!path.is_empty()).then(|| ListenAddress::Unix(path.into()));
        }
        let port = text.strip_prefix("localhost:").unwrap_or(text).parse();
        port.map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .or(text.parse())
            .ok()
            .map(ListenAddress::Tcp)
    }

    /// Whether the two addresses conflict.
    pub fn overlaps(&self, other: &ListenAddress) -> bool {
        let (ListenAddress::Tcp(one), ListenAddress::Tcp(two)) = (self, other) else {
            return self == other;
        };
        one == two
            || one.port() == two.port()
                && one.is_ipv4() == two.is_ipv4()
                && (one.ip().is_unspecified() || two.ip().is_unspecified())
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Tcp(addr) => addr.fmt(f),
            ListenAddress::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

impl ProxySettings {
    /// Reads the values that `given` has for the keys.
    pub fn parse(
        tags: Vec<String>,
        given: impl Fn(&'static str) -> Option<String>,
    ) -> Result<ProxySettings, ProxyProblem> {
        let given = |key| given(key).filter(|text| !text.trim().is_empty());
        let wrong = |key, rule: &str| {
            (
                key,
                format!("{} must be {rule}", quote(&given(key).unwrap_or_default())),
            )
        };
        let time = |key, default| {
            let parsed = given(key).map_or(Some(Duration::from_secs(default)), |text| {
                duration::parse_with_days(&text).ok()
            });
            parsed.ok_or_else(|| wrong(key, "a duration, such as 30s"))
        };
        let count = |key, default, max| {
            let parsed = given(key)
                .map_or(Some(default), |text| text.parse().ok())
                .filter(|count| (1..=max).contains(count));
            parsed.ok_or_else(|| wrong(key, &format!("a number from 1 to {max}")))
        };
        let choice = |key, words: &[&str]| {
            let place =
                given(key).map_or(Some(0), |text| words.iter().position(|word| *word == text));
            place.ok_or_else(|| wrong(key, &words.join(" or ")))
        };
        let listen = given("listen").and_then(|text| ListenAddress::parse(&text));
        Ok(ProxySettings {
            listen: listen.ok_or_else(|| {
                wrong(
                    "listen",
                    "a port, an address such as 127.0.0.1:5432, or unix:///path",
                )
            })?,
            service: given("service").ok_or_else(|| wrong("service", "the name of a service"))?,
            tags: tags.into_iter().filter(|tag| !tag.is_empty()).collect(),
            datacenter: given("datacenter"),
            token: given("token").and_then(|text| Secret::given(&text)),
            near: given("near"),
            prefer: given("prefer")
                .map(|text| Preference::parse(&text).ok_or_else(|| wrong("prefer", "zone or host")))
                .transpose()?,
            only_passing: choice("only_passing", &["false", "true"])? == 1,
            cut_on_critical: choice("on_critical", &["keep", "cut"])? == 1,
            wait: time("wait", 0)?,
            attempts: count("attempts", 3, 100)?,
            connect_timeout: Some(time("connect_timeout", 2)?)
                .filter(|time| !time.is_zero())
                .ok_or_else(|| wrong("connect_timeout", "above zero"))?,
            resend: choice("resend", &["false", "true"])? == 1,
            idle_timeout: time("idle_timeout", 24 * 3_600)?,
            max_lifetime: time("max_lifetime", 0)?,
            max_connections: count("max_connections", 20_000, 1_000_000)?,
            proxy_protocol: [None, Some(ProxyProtocol::V1), Some(ProxyProtocol::V2)]
                [choice("proxy_protocol", &["off", "v1", "v2"])?],
        })
    }
}

const fn key(name: &'static str) -> FieldSpec {
    field(name, name)
}

static PROXY: ObjectShape = ObjectShape {
    name: "Proxy",
    fields: &[
        &[
            key("listen"),
            key("service"),
            key("tag"),
            key("tags"),
            key("datacenter"),
            key("token"),
            key("near"),
            key("prefer"),
            key("only_passing"),
        ],
        &[
            key("on_critical"),
            key("wait"),
            key("attempts"),
            key("connect_timeout"),
            key("resend"),
            key("idle_timeout"),
        ],
        &[
            key("max_lifetime"),
            key("max_connections"),
            key("proxy_protocol"),
        ],
    ],
};

/// Reads one `proxy` block.
pub(super) fn proxy_from_file(block: &ConfigTree) -> Result<ProxySettings, DefinitionError> {
    let value = DefinitionValue::from(block);
    let fields = Fields::open(&value, &PROXY, Dialect::File, String::new())?;
    let tags = fields
        .texts("tags")?
        .into_iter()
        .chain([fields.text("tag")?])
        .collect();
    let unreadable = std::cell::Cell::new(None);
    let given = |key| {
        let other = || {
            fields
                .int(key)
                .ok()
                .flatten()
                .map(|number| number.to_string())
                .or(fields.switch(key).ok().flatten().map(|on| on.to_string()))
        };
        fields
            .text(key)
            .or_else(|error| other().ok_or(error))
            .map_err(|error| unreadable.set(Some(error)))
            .ok()
    };
    let parsed = ProxySettings::parse(tags, given).map_err(|(key, rule)| fields.broken(key, rule));
    unreadable.take().map_or(parsed, Err)
}

/// All `proxy` blocks. Their listen addresses must not overlap.
pub(super) fn proxies(reader: &mut SettingsReader<'_>) -> Vec<ProxySettings> {
    let all = reader.settings.proxies("proxy").to_vec();
    for (place, proxy) in all.iter().enumerate() {
        if let Some(other) = all[..place]
            .iter()
            .find(|other| other.listen.overlaps(&proxy.listen))
        {
            let rule = format!(
                "is taken by the proxy of {}: give the one of {} another",
                quote(&other.service),
                quote(&proxy.service)
            );
            reader.problems.push(Problem::value(
                "proxy.listen",
                proxy.listen.to_string(),
                rule,
            ));
        }
    }
    all
}
