//! The environment variables of Consul's image.

use super::{account, bitnami, bridge};
use crate::client::CommandEnvironment;
use std::net::IpAddr;
use std::path::PathBuf;

/// The configuration directories of Muster's image and of Consul's.
pub(super) const OWN_CONFIG_DIR: &str = "/config";
pub(super) const CONFIG_DIR: &str = "/consul/config";

/// Replaces [`CONFIG_DIR`].
pub(super) const CONFIG_DIR_VARIABLE: &str = "CONSUL_CONFIG_DIR";

/// Variables with configuration that overrides the files.
pub(super) const LOCAL: [&str; 2] = ["CONSUL_LOCAL_CONFIG", "MUSTER_LOCAL_CONFIG"];

/// The file to which Consul's image writes `CONSUL_LOCAL_CONFIG`.
pub(super) const LOCAL_FILE: &str = "local.json";

/// The other variables that take effect in an agent's container, be it only for the commands of `docker exec`.
const HONOURED: [&str; 19] = [
    "CONSUL_ALLOW_PRIVILEGED_PORTS",
    "CONSUL_BIND",
    "CONSUL_BIND_ADDRESS",
    "CONSUL_BIND_INTERFACE",
    "CONSUL_CACERT",
    "CONSUL_CAPATH",
    "CONSUL_CLIENT",
    "CONSUL_CLIENT_ADDRESS",
    "CONSUL_CLIENT_CERT",
    "CONSUL_CLIENT_INTERFACE",
    "CONSUL_CLIENT_KEY",
    "CONSUL_DATA_DIR",
    "CONSUL_HTTP_ADDR",
    "CONSUL_HTTP_AUTH",
    "CONSUL_HTTP_SSL",
    "CONSUL_HTTP_SSL_VERIFY",
    "CONSUL_HTTP_TOKEN",
    "CONSUL_HTTP_TOKEN_FILE",
    "CONSUL_TLS_SERVER_NAME",
];

/// Those of the `CONSUL_*` variables among `names` that nothing in the image reads, in alphabetical order. `named` are
/// the values of `-config-env`.
pub(super) fn unused(names: impl Iterator<Item = String>, named: &[&str]) -> Vec<String> {
    let elsewhere = [CONFIG_DIR_VARIABLE, LOCAL[0], "CONSUL_INTRO_TOKEN"];
    let read = [&HONOURED[..], &elsewhere, &account::VARIABLES, named].concat();
    let is_read =
        |name: &str| read.contains(&name) || bitnami::variable_names().any(|it| it == name);

    let mut unused =
        Vec::from_iter(names.filter(|name| name.starts_with("CONSUL_") && !is_read(name)));
    unused.sort();
    unused
}

/// What the variables ask of an agent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ConsulVariables {
    /// Flag, key and address, from `CONSUL_BIND_INTERFACE` and `CONSUL_CLIENT_INTERFACE`.
    pub(super) addresses: Vec<(&'static str, &'static str, String)>,
    /// Key and address, from `CONSUL_BIND_ADDRESS` and `CONSUL_CLIENT_ADDRESS`. Consul's image ignores these, so they
    /// must not override a file.
    pub(super) defaults: Vec<(&'static str, String)>,
    /// The flags in `CONSUL_BIND` and `CONSUL_CLIENT`.
    pub(super) flags: Vec<String>,
    /// `CONSUL_DATA_DIR`.
    pub(super) dir: Option<PathBuf>,
}

impl ConsulVariables {
    /// # Errors
    /// A named interface has no IPv4 address.
    pub(super) fn read(var: impl Fn(&str) -> Option<String>) -> Result<ConsulVariables, String> {
        ConsulVariables::of(var, &bridge::own_addresses())
    }

    fn of(
        var: impl Fn(&str) -> Option<String>,
        own: &[(String, IpAddr)],
    ) -> Result<ConsulVariables, String> {
        let mut found = ConsulVariables {
            dir: var("CONSUL_DATA_DIR").map(PathBuf::from),
            ..ConsulVariables::default()
        };
        for (name, flag, key) in [
            ("CONSUL_BIND", "bind", "bind_addr"),
            ("CONSUL_CLIENT", "client", "client_addr"),
        ] {
            found
                .defaults
                .extend(var(&format!("{name}_ADDRESS")).map(|address| (key, address)));
            match (var(name), var(&format!("{name}_INTERFACE"))) {
                (Some(flags), _) if flags.starts_with('-') => found
                    .flags
                    .extend(flags.split_whitespace().map(str::to_owned)),
                (Some(address), _) => found.addresses.push((flag, key, address)),
                (None, Some(interface)) => {
                    let address = address_of(interface.trim(), own)
                        .map_err(|why| format!("{name}_INTERFACE={interface:?} {why}"))?;
                    found.addresses.push((flag, key, address.to_string()));
                }
                (None, None) => {}
            }
        }
        Ok(found)
    }
}

/// An interface's first IPv4 address.
fn address_of(interface: &str, own: &[(String, IpAddr)]) -> Result<IpAddr, String> {
    let all = || own.iter().filter(|(_, ip)| ip.is_ipv4());
    all()
        .find(|(name, _)| name == interface)
        .map(|(_, ip)| *ip)
        .ok_or_else(|| {
            let names: Vec<&str> = all().map(|(name, _)| name.as_str()).collect();
            format!(
                "must name an interface with an IPv4 address. This container has: {}",
                names.join(", ")
            )
        })
}

pub(super) fn config_dir(env: &dyn CommandEnvironment) -> PathBuf {
    env.var(CONFIG_DIR_VARIABLE)
        .unwrap_or_else(|| CONFIG_DIR.to_owned())
        .into()
}

/// Writes `CONSUL_LOCAL_CONFIG` to its file, for commands that expect it there. Our own agent reads the variable, which
/// also works with a read-only directory.
pub(super) fn write_local_config(env: &dyn CommandEnvironment) -> Result<(), String> {
    let Some(text) = env.var(LOCAL[0]) else {
        return Ok(());
    };
    let file = config_dir(env).join(LOCAL_FILE);
    std::fs::write(&file, text).map_err(|error| {
        format!(
            "cannot write {} to {}: {error}. Mount that directory writable",
            LOCAL[0],
            file.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::ConsulVariables;

    fn read(pairs: &[(&str, &str)]) -> Result<ConsulVariables, String> {
        let own = [
            ("eth0", "fd00::2"),
            ("eth0", "10.0.0.2"),
            ("lo", "127.0.0.1"),
        ]
        .map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()));
        ConsulVariables::of(
            |name| {
                pairs
                    .iter()
                    .find(|(key, _)| *key == name)
                    .map(|(_, value)| (*value).to_owned())
            },
            &own,
        )
    }

    #[test]
    fn an_interface_gives_its_address_unless_a_flag_is_given() {
        let found = read(&[
            ("CONSUL_BIND_INTERFACE", "eth0"),
            ("CONSUL_CLIENT_INTERFACE", "none"),
            ("CONSUL_CLIENT", "-client ::"),
        ])
        .unwrap();
        assert_eq!(
            found.addresses,
            [("bind", "bind_addr", "10.0.0.2".to_owned())]
        );
        assert_eq!(found.flags, ["-client", "::"]);
        assert_eq!(
            read(&[("CONSUL_CLIENT_ADDRESS", "::1")]).unwrap().defaults,
            [("client_addr", "::1".to_owned())]
        );
    }

    #[test]
    fn only_variables_that_nothing_reads_are_unused() {
        let given = "PATH CONSUL_TLS_DIR CONSUL_UID CONSUL_HTTP_TOKEN CONSUL_OWN CONSUL_UI_FILE CONSUL_LOCAL_CONFIG_FILE \
                     CONSUL_DATA_DIR_FILE";
        let unused = super::unused(given.split(' ').map(str::to_owned), &["CONSUL_OWN"]);
        assert_eq!(unused, ["CONSUL_DATA_DIR_FILE", "CONSUL_TLS_DIR"]);
    }

    #[test]
    fn an_absent_interface_is_refused_by_name() {
        let why = read(&[("CONSUL_BIND_INTERFACE", "eth1")]).unwrap_err();
        assert!(
            why.starts_with("CONSUL_BIND_INTERFACE=\"eth1\" must name")
                && why.ends_with("eth0, lo"),
            "{why}"
        );
    }
}
