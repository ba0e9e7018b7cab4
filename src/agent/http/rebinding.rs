//! Blocks DNS rebinding: a web page whose own name turns into the agent's address, and so becomes the API's origin.
//!
//! That needs plain HTTP, a name that an attacker can register, and a browser.

use super::browser::{header, split_port};
use super::settings::LiveHttpSettings;
use hyper::HeaderMap;
use muster_api::ApiError;
use muster_config::Config;
use muster_model::quote;
use std::net::IpAddr;

/// Top-level names that nobody can register, and that private networks use.
const PRIVATE_DOMAINS: [&str; 10] = [
    "localhost",
    "local",
    "localdomain",
    "internal",
    "svc",
    "home.arpa",
    "home",
    "lan",
    "corp",
    "intranet",
];

/// Only browsers send these.
const BROWSER_HEADERS: [&str; 3] = ["origin", "referer", "accept-language"];

/// How a request has reached the agent.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestOrigin {
    pub client: IpAddr,
    /// Over TLS, whose certificate has no foreign name, or over a Unix socket.
    pub is_protected: bool,
}

/// `http_config.allowed_hosts` of `reread`, and the agent's own names in the same form.
pub(super) fn allowed_hosts(started: &Config, reread: &Config) -> Vec<String> {
    let domains = std::iter::once(&started.dns.domain).chain(&started.dns.alt_domain);
    let below = domains.map(|domain| format!("*.{}", domain.trim_matches('.')));
    let own = below.chain([started.node_name.to_string(), started.host_name.clone()]);

    let listed = reread.http.allowed_hosts.iter().cloned();
    listed
        .chain(own.map(|it| it.to_ascii_lowercase()))
        .collect()
}

/// Refuses a request that may come from a page under a foreign name.
pub(super) fn check_host(
    headers: &HeaderMap,
    origin: RequestOrigin,
    settings: &LiveHttpSettings,
) -> Result<(), ApiError> {
    if origin.is_protected || !may_be_page(headers, origin.client) {
        return Ok(());
    }

    let (host, _) = split_port(header(headers, "host").unwrap_or_default());
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_listed = |name: &String| {
        name.strip_prefix('*')
            .map_or(*name == host, |domain| host.ends_with(domain))
    };
    if !can_be_registered(&host) || settings.allowed_hosts.iter().any(is_listed) {
        return Ok(());
    }

    Err(ApiError::new(
        403,
        format!(
            "Host {} is refused, because any web page could point such a name at this agent (DNS rebinding). If the \
             name is yours, add it to http_config.allowed_hosts and reload the agent, or use HTTPS",
            quote(&host)
        ),
    ))
}

fn can_be_registered(host: &str) -> bool {
    let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    let is_below = |domain: &&str| {
        host.strip_suffix(domain)
            .is_some_and(|it| it.ends_with('.'))
    };
    host.contains('.') && !is_address && !PRIVATE_DOMAINS.iter().any(is_below)
}

fn may_be_page(headers: &HeaderMap, client: IpAddr) -> bool {
    let has = |name: &&str| headers.contains_key(*name);

    // Browsers send these only over HTTPS and to localhost, and a page cannot add them. Node sends the second.
    if ["sec-fetch-site", "sec-fetch-mode"].iter().any(has) {
        return false;
    }

    let agent = header(headers, "user-agent").unwrap_or_default();
    let names_browser = agent.starts_with("Mozilla/") && !agent.contains("PowerShell/");
    if names_browser || BROWSER_HEADERS.iter().any(has) {
        return true;
    }

    // Only a browser can reach a loopback listener from outside, so there even the weakest sign counts: it accepts
    // more encodings than gzip, or none for a range. Some libraries do too.
    let codings = header(headers, "accept-encoding");
    let takes_others = codings.is_some_and(|it| !matches!(it, "gzip" | "identity"));
    client.to_canonical().is_loopback() && (takes_others || has(&"range"))
}

#[cfg(test)]
mod tests {
    use super::{RequestOrigin, check_host};
    use crate::http::browser::tests::{headers, settings};

    const BROWSER: &str =
        "user-agent: Mozilla/5.0|accept-language: en|accept-encoding: gzip, deflate";
    const PYTHON: &str = "user-agent: python-requests/2.31.0|accept-encoding: gzip, deflate";
    const LOOPBACK: &str = "127.0.0.1";
    const REMOTE: &str = "10.0.0.9";

    fn passes(host: &str, lines: &str, client: &str) -> bool {
        let origin = RequestOrigin {
            client: client.parse().unwrap(),
            is_protected: false,
        };
        let settings = settings("", &["ui.example.com", "*.consul"]);
        check_host(
            &headers(&format!("host: {host}|{lines}")),
            origin,
            &settings,
        )
        .is_ok()
    }

    #[test]
    fn a_browser_needs_a_name_that_is_listed_or_that_nobody_can_register() {
        let own = "UI.example.com.:8500 a.node.consul localhost:8500 a.localhost 10.0.0.1 [::ffff:10.0.0.1]:8500 consul \
                   host.docker.internal muster.default.svc muster.default.svc.cluster.local";
        let foreign = "evil.com ui.example.com.evil.com evil.xconsul 10.0.0.1.evil.com local.evil.com evil.milan";

        for client in [LOOPBACK, REMOTE] {
            for host in own.split_whitespace() {
                assert!(passes(host, BROWSER, client), "{host}");
            }
            for host in foreign.split_whitespace() {
                assert!(!passes(host, BROWSER, client), "{host}");
            }
        }
    }

    #[test]
    fn one_sign_of_a_browser_is_enough() {
        for sign in BROWSER
            .split('|')
            .take(2)
            .chain(["origin: x", "referer: x"])
        {
            assert!(!passes("evil.com", sign, REMOTE), "{sign}");
        }
        assert!(!passes(
            "evil.com",
            "accept-encoding: identity|range: bytes=0-",
            LOOPBACK
        ));
    }

    #[test]
    fn programs_and_a_browser_behind_tls_may_use_any_name() {
        let behind_tls = format!("{BROWSER}|sec-fetch-site: same-origin");
        for lines in [
            "user-agent: curl/8.0",
            "user-agent: Go-http-client/1.1|accept-encoding: gzip",
            "user-agent: node|accept-language: *|sec-fetch-mode: cors|accept-encoding: gzip, deflate",
            "user-agent: Mozilla/5.0 (Windows NT; Windows NT 10.0) WindowsPowerShell/5.1",
            &behind_tls,
        ] {
            assert!(passes("consul.example.com", lines, LOOPBACK), "{lines}");
        }

        let python = |client| passes("consul.example.com", PYTHON, client);
        assert_eq!([REMOTE, LOOPBACK].map(python), [true, false]);
    }
}
