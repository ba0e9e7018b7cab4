//! Flags at their zero value.
//!
//! Consul's commands cannot tell `-token=""` or `-port=0` from a missing flag, and scripts rely on that when
//! they pass `-token="$UNSET"`. So the flags that are listed here are dropped at that value. Any other flag keeps it,
//! either as a meaning (`kv get -separator=`) or as a mistake to refuse (`maint -service=`, `-fence=`).

use super::args::{Args, ArgsError, FlagSpec, value};

/// Flags of any command that are absent when they are empty.
const EVERYWHERE: &[&str] = &[
    "ca-file",
    "ca-path",
    "client-cert",
    "client-key",
    "config-format",
    "http-addr",
    "tls-server-name",
    "token",
    "token-file",
];

/// A command, a zero value, and the flags that are absent at that value.
const BY_COMMAND: &[(&str, &str, &[&str])] = &[
    ("catalog nodes", "", &["filter", "near", "service"]),
    ("catalog services", "", &["filter", "node"]),
    ("debug", "", &["output"]),
    ("event", "", &["node", "service", "tag"]),
    ("keyring", "", &["install", "remove", "use"]),
    ("kv put", "", &["session"]),
    ("lock", "", &["name"]),
    ("maint", "", &["reason"]),
    ("members", "", &["filter"]),
    ("monitor", "", &["log-level"]),
    ("operator raft remove-peer", "", &["address", "id"]),
    ("services deregister", "", &["id"]),
    (
        "services register",
        "",
        &["address", "id", "kind", "name", "socket"],
    ),
    ("services register", "0", &["port"]),
];

/// Flags of Consul's commands that mean something only in Consul Enterprise. Help does not list them.
const TENANCY_FLAGS: [FlagSpec; 2] = [
    value("namespace", "name", ""),
    value("partition", "name", ""),
];

/// Parses the arguments of `command`, which has the flags `specs`.
pub(super) fn parse(
    command: &str,
    words: &[String],
    mut specs: Vec<FlagSpec>,
) -> Result<Args, ArgsError> {
    if specs.iter().any(|spec| spec.name == "http-addr") {
        specs.extend(TENANCY_FLAGS);
    }
    let mut args = Args::parse(words, &specs)?;

    for FlagSpec { name, .. } in TENANCY_FLAGS {
        if let Some(other) = args.value(name).filter(|it| !matches!(*it, "" | "default")) {
            return Err(ArgsError::Wrong(format!(
                "invalid value {other:?} for flag -{name}: there is only the default {name}"
            )));
        }
        args.flags.retain(|(flag, _)| *flag != name);
    }

    drop_zero_values(command, &mut args);
    Ok(args)
}

/// Drops the flags of `command` whose last value stands for a missing flag.
fn drop_zero_values(command: &str, args: &mut Args) {
    let mut drop_at = |zero: &str, flag: &str| {
        if args.value(flag) == Some(zero) {
            args.flags.retain(|(name, _)| *name != flag);
        }
    };

    for flag in EVERYWHERE {
        drop_at("", flag);
    }
    // For an agent and for certificates it is a setting, and not the target of a request.
    if command != "agent" && !command.starts_with("tls ") {
        drop_at("", "datacenter");
    }

    for (_, zero, flags) in BY_COMMAND.iter().filter(|(name, ..)| *name == command) {
        flags.iter().for_each(|flag| drop_at(zero, flag));
    }
}

#[cfg(test)]
mod tests {
    use super::{Args, BY_COMMAND, drop_zero_values};
    use crate::command::commands;

    #[test]
    fn every_listed_flag_exists() {
        for (name, _, flags) in BY_COMMAND {
            let command = commands().into_iter().find(|it| it.name == *name);
            let known = (command.expect(name).flags)();
            for flag in *flags {
                assert!(known.iter().any(|it| it.name == *flag), "{name} -{flag}");
            }
        }
    }

    #[test]
    fn only_the_default_namespace_is_accepted() {
        let parsed = |word: &str| {
            super::parse(
                "kv get",
                &[word.to_owned()],
                crate::client::CLIENT_FLAGS.to_vec(),
            )
        };

        for word in ["-namespace=", "-partition=default"] {
            assert_eq!(parsed(word), Ok(Args::default()));
        }
        assert!(parsed("-namespace=team").is_err());
    }

    #[test]
    fn a_zero_value_undoes_earlier_ones_but_widens_no_maintenance() {
        let given = [
            ("token", "a"),
            ("token", ""),
            ("reason", ""),
            ("service", ""),
        ];
        let mut args = Args {
            flags: given.map(|(name, value)| (name, value.to_owned())).into(),
            words: Vec::new(),
        };

        drop_zero_values("maint", &mut args);
        assert_eq!(args.flags, [("service", String::new())]);
    }
}
