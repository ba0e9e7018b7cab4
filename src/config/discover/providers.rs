//! The cloud providers, their keys, and the rules for these keys.

use super::JoinEntry;
use super::pairs::is_name;
use crate::nearest_by_words;
use muster_model::go_regex;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// A cloud whose API lists the agents to join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloudProvider {
    /// Amazon EC2 and ECS.
    Aws,
    /// Microsoft Azure.
    Azure,
    /// DigitalOcean.
    DigitalOcean,
    /// Google Compute Engine.
    Gce,
    /// Hetzner Cloud.
    Hcloud,
    /// Kubernetes.
    K8s,
    /// Linode.
    Linode,
}

impl CloudProvider {
    const ALL: [CloudProvider; 7] = [
        Self::Aws,
        Self::Azure,
        Self::DigitalOcean,
        Self::Gce,
        Self::Hcloud,
        Self::K8s,
        Self::Linode,
    ];

    /// The value of `provider=`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Azure => "azure",
            Self::DigitalOcean => "digitalocean",
            Self::Gce => "gce",
            Self::Hcloud => "hcloud",
            Self::K8s => "k8s",
            Self::Linode => "linode",
        }
    }

    fn keys(self) -> &'static str {
        match self {
            Self::Aws => {
                "tag_key tag_value region addr_type service ecs_cluster ecs_family access_key_id secret_access_key session_token \
                 endpoint metadata_endpoint token_endpoint"
            }
            Self::Azure => {
                "tag_name tag_value resource_group vm_scale_set subscription_id tenant_id client_id secret_access_key environment \
                 msft_telemetry_opt_in endpoint metadata_endpoint token_endpoint"
            }
            Self::DigitalOcean => "tag_name region api_token endpoint",
            Self::Gce => {
                "tag_value label_key label_value project_name zone_pattern credentials_file endpoint metadata_endpoint token_endpoint"
            }
            Self::Hcloud => "label_selector location address_type api_token endpoint",
            Self::K8s => "namespace label_selector field_selector host_network kubeconfig endpoint",
            Self::Linode => "tag_name region address_type api_token endpoint",
        }
    }

    /// Keys for which Consul falls back to a default if the value is unknown, with the known values, the default first.
    fn choices(self) -> &'static [(&'static str, &'static [&'static str])] {
        match self {
            Self::Aws => &[
                ("addr_type", &["private_v4", "public_v4", "public_v6"]),
                ("service", &["ec2", "ecs"]),
            ],
            Self::Hcloud => &[("address_type", &["private_v4", "public_v4", "public_v6"])],
            Self::Linode => &[(
                "address_type",
                &[
                    "private_v4",
                    "public_v4",
                    "private_v6",
                    "public_v6",
                    "vpc_v4",
                ],
            )],
            Self::Azure | Self::DigitalOcean | Self::Gce | Self::K8s => &[],
        }
    }
}

/// A valid `provider=` entry.
#[derive(Clone, PartialEq, Eq)]
pub struct CloudQuery {
    /// Whom to ask.
    pub provider: CloudProvider,
    pairs: BTreeMap<String, String>,
}

/// Shows no values, since some are credentials.
impl fmt::Debug for CloudQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "provider={} {:?}",
            self.provider.name(),
            self.pairs.keys()
        )
    }
}

impl CloudQuery {
    /// The value of `key`, unless it is absent or empty.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.pairs
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Whether the boolean `key` is true.
    pub fn is_on(&self, key: &str) -> bool {
        matches!(
            self.value(key),
            Some("1" | "t" | "T" | "true" | "TRUE" | "True")
        )
    }

    /// Values that are replaced by a default, as in Consul.
    pub(crate) fn fallbacks(&self) -> Vec<String> {
        let unknown = |(key, known): &(&str, &[&str])| {
            let given = self.value(key).filter(|given| !known.contains(given))?;
            Some(format!(
                "{key} {given:?} is none of {}: {} is used",
                known.join(", "),
                known[0]
            ))
        };
        let mut fallbacks: Vec<String> =
            self.provider.choices().iter().filter_map(unknown).collect();
        if self.value("service") == Some("ecs")
            && matches!(self.value("addr_type"), Some("public_v4" | "public_v6"))
        {
            fallbacks
                .push("addr_type has no effect with service=ecs: private_v4 is used".to_owned());
        }
        if self.value("service") != Some("ecs")
            && self
                .value("ecs_cluster")
                .or(self.value("ecs_family"))
                .is_some()
        {
            fallbacks
                .push("ecs_cluster and ecs_family have no effect without service=ecs".to_owned());
        }
        if self.is_on("msft_telemetry_opt_in") {
            fallbacks.push("msft_telemetry_opt_in has no effect: no telemetry is sent".to_owned());
        }
        fallbacks
    }

    fn check(&self) -> Result<(), String> {
        let has = |key| self.value(key).is_some();
        let require = |holds: bool, rule: &str| if holds { Ok(()) } else { Err(rule.to_owned()) };
        for key in ["endpoint", "metadata_endpoint", "token_endpoint"] {
            require(
                self.value(key).is_none_or(is_base_url),
                &format!("must have an http:// or https:// URL without user or query as {key}"),
            )?;
        }
        match self.provider {
            CloudProvider::Aws => {
                require(
                    has("tag_key") && self.pairs.contains_key("tag_value"),
                    "needs tag_key and tag_value",
                )?;
                require(
                    has("access_key_id") == has("secret_access_key"),
                    "needs both access_key_id and secret_access_key, or neither",
                )?;
                require(
                    has("access_key_id") || !has("session_token"),
                    "needs access_key_id and secret_access_key beside session_token",
                )?;
                require(
                    self.value("region").is_none_or(is_name),
                    "must have a region such as us-east-1",
                )
            }
            CloudProvider::Azure => {
                let given = ["tag_name", "tag_value", "resource_group", "vm_scale_set"].map(has);
                let cloud = self
                    .value("environment")
                    .unwrap_or_default()
                    .to_ascii_lowercase();
                let is_known = matches!(
                    cloud.trim_start_matches("azure").trim_end_matches("cloud"),
                    "" | "public" | "usgovernment" | "china"
                );
                require(
                    is_known,
                    "must have public, usgovernment or china as environment",
                )?;
                let is_clear = matches!(
                    given,
                    [true, true, false, false] | [false, false, true, true]
                );
                require(
                    is_clear,
                    "needs either tag_name and tag_value, or resource_group and vm_scale_set",
                )
            }
            CloudProvider::DigitalOcean => require(has("tag_name"), "needs tag_name"),
            CloudProvider::Gce => {
                require(
                    has("label_key") == has("label_value"),
                    "needs both label_key and label_value, or neither",
                )?;
                require(
                    has("tag_value") || has("label_key"),
                    "needs tag_value, or label_key and label_value",
                )?;
                let is_pattern =
                    |text| go_regex::compile(text, go_regex::DEFAULT_MAX_BYTES).is_ok();
                require(
                    self.value("zone_pattern").is_none_or(is_pattern),
                    "must have a regular expression as zone_pattern",
                )
            }
            CloudProvider::K8s => {
                let is_off = matches!(
                    self.value("host_network"),
                    None | Some("0" | "f" | "F" | "false" | "FALSE" | "False")
                );
                require(
                    is_off || self.is_on("host_network"),
                    "must have true or false as host_network",
                )
            }
            CloudProvider::Hcloud | CloudProvider::Linode => Ok(()),
        }
    }
}

/// Consul takes an endpoint without a scheme as HTTPS.
fn is_base_url(text: &str) -> bool {
    let is_http = |uri: http::Uri| {
        uri.host().is_some_and(|host| !host.is_empty())
            && matches!(uri.scheme_str(), None | Some("http" | "https"))
    };
    text.parse().is_ok_and(is_http) && !text.contains(['@', '?', '#'])
}

/// The entry that `pairs` describe.
pub(super) fn entry(mut pairs: BTreeMap<String, String>) -> Result<JoinEntry, String> {
    let name = pairs
        .remove("provider")
        .ok_or("must be a host, provider=NAME with its keys, or exec=COMMAND")?;
    if name == "srv" {
        return srv(&pairs);
    }
    let Some(provider) = CloudProvider::ALL
        .into_iter()
        .find(|provider| provider.name() == name)
    else {
        let known = CloudProvider::ALL.map(CloudProvider::name).join(", ");
        let shown = if is_name(&name) {
            name.as_str()
        } else {
            "given"
        };
        return Err(format!(
            "names the provider {shown}, which is none of {known}, srv: use exec=COMMAND with a command that prints addresses"
        ));
    };
    check_keys(&pairs, provider.keys())?;
    let query = CloudQuery { provider, pairs };
    query.check().map(|()| JoinEntry::Cloud(query))
}

fn check_keys(pairs: &BTreeMap<String, String>, known: &str) -> Result<(), String> {
    let Some(key) = pairs
        .keys()
        .find(|key| !known.split(' ').any(|known| known == *key))
    else {
        return Ok(());
    };
    let hint = nearest_by_words(key, known.split(' '))
        .map(|meant| format!("; did you mean {meant}?"))
        .unwrap_or_default();
    Err(format!(
        "has the unknown key {key}: this provider takes {}{hint}",
        known.replace(' ', ", ")
    ))
}

fn srv(pairs: &BTreeMap<String, String>) -> Result<JoinEntry, String> {
    check_keys(pairs, "service proto domain nameserver")?;
    let (Some(service), Some(domain)) = (pairs.get("service"), pairs.get("domain")) else {
        return Err("needs service and domain".to_owned());
    };
    let name = format!(
        "_{service}._{}.{domain}",
        pairs.get("proto").map_or("tcp", String::as_str)
    );
    if name.contains(':') || super::check_host_and_port(&name).is_err() {
        return Err("must have DNS names as service, proto and domain".to_owned());
    }
    let address = |text: &String| {
        text.parse()
            .or_else(|_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53)))
    };
    let nameserver = pairs
        .get("nameserver")
        .map(address)
        .transpose()
        .map_err(|_| "must have an IP address as nameserver")?;
    Ok(JoinEntry::Srv { name, nameserver })
}
