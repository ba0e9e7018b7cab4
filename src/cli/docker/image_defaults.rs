//! The default configuration of an agent in Muster's image. Files, variables and flags override it.

use serde_json::json;
use std::net::IpAddr;

/// The data directory in a container.
pub(super) const DATA_DIR: &str = "/data";

/// The default configuration as JSON, with these DNS recursors. With `-dev` there is no data directory.
pub(super) fn configuration(recursors: &[IpAddr], is_dev: bool) -> String {
    let mut defaults = json!({
        "client_addr": "0.0.0.0",
        "ports": { "dns": 53 },
        "recursors": recursors,
        // Keep the drain short, so that `docker stop` is quick.
        "performance": { "leave_drain_time": "500ms" },
    });
    if !is_dev {
        defaults["data_dir"] = json!(DATA_DIR);
    }
    defaults.to_string()
}

#[cfg(test)]
mod tests {
    use super::configuration;
    use crate::config::{ConfigSource, DefaultsProfile, Host, SourceFormat, Sources, load};

    #[test]
    fn an_agent_takes_them() {
        for (is_dev, profile) in [(true, DefaultsProfile::Dev), (false, DefaultsProfile::Production)] {
            let text = configuration(&["10.0.0.2".parse().unwrap()], is_dev);
            let files = vec![ConfigSource { name: "image".to_owned(), format: SourceFormat::Json, text }];
            let host = Host { name: "box".to_owned(), ..Host::default() };
            let config = load(&Sources { profile, files, ..Sources::default() }, &host).unwrap();
            let actual = |list: &[std::net::SocketAddr]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
            assert_eq!(
                (actual(&config.listen.http), actual(&config.listen.dns)),
                (vec!["0.0.0.0:8500".to_owned()], vec!["0.0.0.0:53".to_owned()])
            );
            assert_eq!((actual(&config.dns.recursors), config.data_dir.is_some()), (vec!["10.0.0.2:53".to_owned()], !is_dev));
            assert!(config.warnings.is_empty(), "{:?}", config.warnings);
        }
    }
}
