//! Protects the agent from web pages in the operator's browser (CSRF).
//!
//! A page cannot forge `Origin` and `Sec-Fetch-Site`, and other clients send neither. It can add headers such as
//! `X-Forwarded-Host` only after a preflight, which passes only for allowed origins.

use super::settings::LiveHttpSettings;
use hyper::HeaderMap;
use hyper::header::ACCESS_CONTROL_ALLOW_ORIGIN;
use muster_api::ApiError;
use muster_model::quote;

/// Rejects a cross-origin request that changes state (CSRF).
pub(super) fn check_origin(
    headers: &HeaderMap,
    is_tls: bool,
    settings: &LiveHttpSettings,
) -> Result<(), ApiError> {
    let origin = header(headers, "origin");
    let is_foreign = is_same_origin(headers, is_tls) == Some(false);
    let mut allowed = settings
        .response_headers
        .iter()
        .filter(|(name, _)| name == ACCESS_CONTROL_ALLOW_ORIGIN)
        .map(|(_, value)| value);
    if !is_foreign
        || allowed.any(|allowed| allowed == "*" || origin.is_some_and(|origin| allowed == origin))
    {
        return Ok(());
    }
    let page = origin.map_or_else(|| "another origin".to_owned(), quote);
    Err(ApiError::new(
        403,
        format!(
            "Cross-origin request refused: a page of {page} may change nothing here. To allow it, set Access-Control-Allow-Origin in \
             http_config.response_headers. A reverse proxy has to pass on Host, or set X-Forwarded-Host"
        ),
    ))
}

/// Whether a request comes from one of this agent's own pages. `None` if it does not say, unlike any browser's write.
pub(super) fn is_same_origin(headers: &HeaderMap, is_tls: bool) -> Option<bool> {
    match header(headers, "sec-fetch-site") {
        Some(site) => Some(matches!(site, "same-origin" | "none")),
        // Browsers send that header only to HTTPS and to localhost.
        None => header(headers, "origin").map(|origin| is_own_origin(origin, headers, is_tls)),
    }
}

/// A value that is not text still counts as present.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Whether `origin` matches the request's own origin. A reverse proxy may have changed scheme, host and port, so only
/// the parts that it forwards are compared.
fn is_own_origin(origin: &str, headers: &HeaderMap, is_tls: bool) -> bool {
    let first = |name| {
        header(headers, name)
            .and_then(|list| list.split(',').next())
            .map(str::trim)
    };
    let forwarded = |key: &str| {
        let pairs = first("forwarded")?
            .split(';')
            .filter_map(|pair| pair.trim().split_once('='));
        pairs
            .filter(|(name, _)| name.eq_ignore_ascii_case(key))
            .map(|(_, value)| value.trim_matches('"'))
            .next()
    };
    let is_proxied = headers
        .keys()
        .any(|name| name.as_str().contains("forwarded") || name == "x-real-ip" || name == "via");
    let own_scheme = forwarded("proto")
        .or(first("x-forwarded-proto"))
        .or((!is_proxied).then_some(if is_tls { "https" } else { "http" }));
    let (own_host, own_port) = split_port(
        forwarded("host")
            .or(first("x-forwarded-host"))
            .or(first("host"))
            .unwrap_or_default(),
    );
    let Some((scheme, (host, port))) = origin
        .split_once("://")
        .map(|(scheme, rest)| (scheme, split_port(rest)))
    else {
        return false;
    };
    let usual_port = if scheme == "https" { "443" } else { "80" };
    let own_port = own_port
        .or(first("x-forwarded-port"))
        .or((!is_proxied).then_some(usual_port));
    host.eq_ignore_ascii_case(own_host)
        && own_scheme.is_none_or(|own| own.eq_ignore_ascii_case(scheme))
        && own_port.is_none_or(|own| own == port.unwrap_or(usual_port))
}

pub(super) fn split_port(authority: &str) -> (&str, Option<&str>) {
    authority
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'))
        .map_or((authority, None), |(host, port)| (host, Some(port)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::{HeaderMap, LiveHttpSettings, check_origin};

    pub(in crate::http) fn headers(lines: &str) -> HeaderMap {
        lines
            .split('|')
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    pub(in crate::http) fn settings(
        response_headers: &str,
        allowed_hosts: &[&str],
    ) -> LiveHttpSettings {
        LiveHttpSettings {
            max_connections_per_client: 1,
            tls_handshake: Default::default(),
            enable_debug: false,
            metric_filter: Default::default(),
            response_headers: headers(response_headers)
                .iter()
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            allowed_hosts: allowed_hosts
                .iter()
                .map(|name| (*name).to_owned())
                .collect(),
        }
    }

    #[test]
    fn another_scheme_host_or_port_is_another_origin() {
        let passes = |request, allowed| {
            check_origin(&headers(request), false, &settings(allowed, &[])).is_ok()
        };
        for own in [
            "host: a:8500",
            "host: a:8500|origin: http://A:8500",
            "host: [::1]|origin: http://[::1]",
            "host: backend|origin: https://ui|sec-fetch-site: same-origin",
            "host: backend:8500|origin: https://ui|x-forwarded-host: ui, inner|x-forwarded-proto: https",
            "host: backend|origin: http://ui:81|forwarded: for=10.0.0.1;host=\"ui:81\";proto=http",
            "host: ui|origin: http://ui:8080|x-forwarded-for: 10.0.0.1",
        ] {
            assert!(passes(own, ""), "{own}");
        }
        for foreign in [
            "host: a:8500|origin: http://b:8500",
            "host: a:8500|origin: http://a:8501",
            "host: a:8500|origin: http://a",
            "host: a|origin: http://a:8500",
            "host: a:8500|origin: https://a:8500",
            "host: a:8500|origin: null",
            "host: a:8500|sec-fetch-site: cross-site",
            "host: a:8500|origin: http://a:8500|sec-fetch-site: same-site",
            "host: ui|origin: http://ui|x-forwarded-proto: https",
            "host: ui|origin: http://evil|x-forwarded-for: 10.0.0.1",
        ] {
            assert!(
                !passes(foreign, "") && !passes(foreign, "access-control-allow-origin: http://c"),
                "{foreign}"
            );
            assert!(
                passes(foreign, "access-control-allow-origin: *"),
                "{foreign}"
            );
        }
        assert!(passes(
            "host: a|origin: http://c|sec-fetch-site: cross-site",
            "access-control-allow-origin: http://c"
        ));
        assert!(
            check_origin(
                &headers("host: a:8501|origin: http://a:8501"),
                true,
                &settings("", &[])
            )
            .is_err()
        );
    }
}
