//! `agent`: builds the configuration from flags and files. The `agent` layer runs it.

mod banner;
mod host;
mod sources;

pub(super) use banner::{BUILD_NOTICE, banner};
pub(super) use host::{DefaultRoute, default_route, raise_open_files};
pub(super) use sources::{read_argument, read_with as read_sources};

use super::args::{Args, FlagSpec, NO_EFFECT, switch, value};
use muster_config::{Config, Flag, load};
use sources::SOURCE_FLAGS;

/// The flags that name configuration sources, and the flags that set keys.
pub(super) fn flags() -> Vec<FlagSpec> {
    let of_key = Flag::all().iter().map(|flag| {
        let (about, default) = if flag.has_effect() {
            (flag.about, flag.default_value())
        } else {
            (NO_EFFECT, "")
        };
        if flag.is_switch() {
            switch(flag.name, about)
        } else {
            value(flag.name, flag.placeholder(), about).or(default)
        }
    });
    let mut flags: Vec<FlagSpec> = SOURCE_FLAGS.iter().copied().chain(of_key).collect();
    flags.sort_by_key(|flag| flag.name);
    flags
}

/// Loads the configuration that the command line specifies.
pub(super) fn configuration(args: &Args) -> Result<Config, String> {
    if !args.words.is_empty() {
        // Redact a stray gossip key, as left by `-encrypt= KEY`.
        let shown = args.words.iter().map(|word| {
            if muster_model::GossipKey::parse(word).is_ok() {
                muster_model::Secret::HIDDEN
            } else {
                word
            }
        });
        return Err(format!(
            "Unexpected extra arguments: {:?}. Flags begin with a dash",
            shown.collect::<Vec<_>>()
        ));
    }
    let sources = sources::read(args)?;
    let mut host = host::ask();
    let mut config = load(&sources, &host).map_err(|e| e.to_string())?;

    if !config.dns.unresolved_recursors.is_empty() {
        for name in config.dns.unresolved_recursors {
            let address = resolve_recursor(&name)?;
            host.resolved.insert(name, address);
        }
        config = load(&sources, &host).map_err(|e| e.to_string())?;
    }

    Ok(super::docker::with_second_dns_port(config))
}

pub(super) fn resolve_recursor(name: &str) -> Result<std::net::IpAddr, String> {
    host::resolve(name).map_err(|error| format!("recursors: cannot resolve {name:?}: {error}"))
}

/// Loads the configuration that the flags in `args` name, as the agent would.
pub(super) fn configured_by(args: &Args) -> Result<Config, String> {
    check(&sources::read(args)?)
}

/// Loads configuration files as an agent would, for `validate`.
pub(super) fn check(sources: &muster_config::Sources) -> Result<Config, String> {
    load(sources, &host::ask()).map_err(|e| e.to_string())
}
