//! Prepares an agent's start in the image: its sources, its data directory, its user and its ports.
//!
//! The configuration is loaded here first, as root, because it says which paths the agent's user will need.

use super::account::{self, ContainerPaths};
use super::image_defaults::{self, DEFAULTS, ImageDefaults, SECOND_DNS_PORT};
use super::variables::{self, ConsulVariables, LOCAL};
use super::volumes::{self, Volumes};
use super::{bitnami, bridge, health, init, resolvers};
use crate::agent;
use crate::args::Args;
use crate::client::CommandEnvironment;
use crate::program::ProgramName;
use crate::supervise::say;
use muster_agent::support::data_dir::refuse_consul_server;
use muster_checks::docker::USUAL_SOCKET;
use muster_config::{Config, ConfigSource, PathSetting, SourceFormat};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Stands in for `data_dir` while the configuration is read, and so shows whether the user set it.
const UNSET: &str = "/(unset)";

/// How a container's arguments ask for an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AgentForm {
    /// No arguments.
    Bare,
    /// The start script of Bitnami's image.
    Bitnami,
    /// Flags alone, as `cmd:run` prints them. Consul's image has no such form.
    Flags,
    /// `agent FLAGS`, to which Consul's image adds its directories and variables as flags.
    Agent,
    /// `consul agent FLAGS`, to which it adds nothing. With a path, as in `/bin/consul`, it also stays root.
    Program { by_path: bool },
}

/// An agent's command line while it is put together.
struct AgentLaunch {
    form: AgentForm,
    /// The flags that come before the user's.
    added: Vec<String>,
    args: Vec<String>,
    defaults: ImageDefaults,
    /// Variables that replace the container's.
    variables: BTreeMap<&'static str, String>,
}

/// The agent's command. As a side effect this process becomes the agent's user.
///
/// # Errors
/// Something that the user handed over cannot be honoured.
pub(super) fn prepare(
    form: AgentForm,
    args: Vec<String>,
    env: &dyn CommandEnvironment,
) -> Result<Command, String> {
    // Programs that start Consul's image wait for Consul's banner.
    let name = if form == AgentForm::Flags {
        ProgramName::Muster
    } else {
        ProgramName::Consul
    };
    // The agent itself prints help and reports invalid flags.
    let Ok(given) = Args::parse(&args, &agent::flags()) else {
        return init::own(name, &[vec!["agent".to_owned()], args].concat());
    };
    report_unused_variables(&given);

    let volumes = Volumes::find();
    let mut launch = AgentLaunch {
        form,
        added: Vec::new(),
        args,
        defaults: ImageDefaults::new(&resolvers::for_agent()),
        variables: BTreeMap::new(),
    };

    let mut dirs = config_dirs(form, &given, env);
    let has_files = dirs.iter().any(|dir| !config_files(dir).is_empty());
    let is_bitnami = launch.add_bitnami(has_files, &volumes, env)?;
    if is_bitnami && Path::new(bitnami::CONFIG_DIR).is_dir() {
        dirs.push(bitnami::CONFIG_DIR.into());
    }
    let variables = ConsulVariables::read(|name| {
        launch
            .variables
            .get(name)
            .cloned()
            .or_else(|| env.var(name))
    })?;

    let has_input = is_bitnami || has_files || LOCAL.iter().any(|name| env.var(name).is_some());
    let has_state = volumes.has_state() || variables.dir.as_deref().is_some_and(volumes::has_state);
    let is_dev = given.is_on("dev") || (form == AgentForm::Bare && !has_input && !has_state);

    launch.add_sources(&dirs, &given, env)?;
    launch.add_variables(&variables, is_dev);
    if !is_dev {
        launch.defaults.set_unless_set("data_dir", UNSET);
    }
    let config = launch.load();
    let configured = config
        .as_ref()
        .map_or(given.value("data-dir").map(PathBuf::from), |config| {
            config.data_dir.clone()
        });
    let is_final = given.value("data-dir").is_some()
        || given.values("hcl").any(|text| text.contains("data_dir"))
        || variables.dir.is_some()
        || matches!(form, AgentForm::Program { .. });
    let dir = match configured.filter(|dir| dir != Path::new(UNSET)) {
        Some(dir) if is_final || is_dev => Some(dir),
        Some(dir) => Some(volumes.instead_of(dir)),
        None if is_dev => None,
        None => Some(variables.dir.map_or_else(|| volumes.choose(), Ok)?),
    };
    launch
        .added
        .extend(dir.iter().map(|dir| format!("-data-dir={}", dir.display())));
    volumes
        .unused(dir.as_deref())
        .iter()
        .for_each(|notice| say(format!("==> {notice}")));
    // `-dev` keeps its log in a temporary directory, and `docker run --read-only` leaves it none.
    let temp_dir =
        (dir.is_none() && is_read_only(&std::env::temp_dir())).then(|| PathBuf::from(volumes::OWN));
    if let Some(config) = &config {
        launch.review(config, dir.as_deref())?;
    }
    if form != (AgentForm::Program { by_path: true }) {
        let paths = ContainerPaths {
            is_bitnami,
            ..launch.paths(config.as_ref(), dir.or(temp_dir.clone()), env)
        };
        account::settle(&paths, env)?;
    }
    let second_port = launch.choose_dns_ports(config.as_ref());
    let mut command = init::own(
        name,
        &[
            vec!["agent".to_owned(), format!("-config-env={DEFAULTS}")],
            launch.added,
            launch.args,
        ]
        .concat(),
    )?;
    command
        .env(DEFAULTS, launch.defaults.text())
        .envs(launch.variables)
        .envs(second_port.map(|port| (SECOND_DNS_PORT, port.to_string())));
    command.envs(temp_dir.map(|dir| ("TMPDIR", dir)));
    Ok(command)
}

/// Such a variable may be meant to protect the agent. Values may be secret, so only names are shown.
fn report_unused_variables(given: &Args) {
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let names = set.filter_map(|(name, _)| name.into_string().ok());
    let unused = variables::unused(names, &Vec::from_iter(given.values("config-env")));
    if !unused.is_empty() {
        say(format!("==> This image does not use {}", unused.join(", ")));
    }
}

/// From the working directory `/`, the relative path in Consul's manual leads into `/data`. Unless the agent's state is
/// there, that is an anonymous volume.
fn stray_audit_log(sink: &Path, working_dir: &Path, data_dir: Option<&Path>) -> Option<String> {
    let absolute = working_dir.join(sink);
    let has_state = data_dir.is_some_and(|dir| dir.starts_with(volumes::OWN));
    let is_stray = sink.is_relative() && absolute.starts_with(volumes::OWN) && !has_state;

    is_stray.then(|| {
        format!(
            "==> The audit log goes to {}, outside the data directory's volume: give the sink an absolute path on a volume that you keep",
            absolute.display()
        )
    })
}

impl AgentLaunch {
    /// Takes the defaults of Bitnami's image if the container was written for it, and returns whether it was.
    ///
    /// Other images ignore its variables, and users set them for scripts of their own. So they count only where nothing
    /// else configures the agent.
    fn add_bitnami(
        &mut self,
        has_files: bool,
        volumes: &Volumes,
        env: &dyn CommandEnvironment,
    ) -> Result<bool, String> {
        let var = |name: &str| env.var(name);
        let inputs = bitnami::inputs(&var, volumes);
        let is_configured = has_files || env.var(LOCAL[1]).is_some();

        let applies = match self.form {
            AgentForm::Bitnami => true,
            AgentForm::Bare => bitnami::has_volume(volumes) || !inputs.is_empty() && !is_configured,
            AgentForm::Flags | AgentForm::Agent | AgentForm::Program { .. } => false,
        };
        if !applies {
            let is_named = |input: &&String| self.args.iter().any(|arg| arg.contains(*input));
            for input in inputs.iter().filter(|input| !is_named(input)) {
                say(format!(
                    "==> {input} has no effect by itself: Bitnami's settings apply only without a command or other configuration"
                ));
            }
            return Ok(false);
        }

        for (key, value) in bitnami::settings(&var, volumes)? {
            self.defaults.set(key, value);
        }
        self.variables = bitnami::shared_variables(&var)?;
        Ok(true)
    }

    fn add_sources(
        &mut self,
        dirs: &[PathBuf],
        given: &Args,
        env: &dyn CommandEnvironment,
    ) -> Result<(), String> {
        let local_file = variables::config_dir(env).join(variables::LOCAL_FILE);
        if named_sources(given).any(|path| path == local_file) {
            variables::write_local_config(env)?;
        }
        for dir in [
            PathBuf::from(variables::OWN_CONFIG_DIR),
            PathBuf::from(variables::CONFIG_DIR),
            variables::config_dir(env),
        ] {
            let is_read = |file: &Path| {
                dirs.iter()
                    .cloned()
                    .chain(named_sources(given))
                    .any(|path| is_same(&path, &dir) || is_same(&path, file))
            };
            for file in config_files(&dir).iter().filter(|file| !is_read(file)) {
                say(format!(
                    "==> {} is not read: add -config-file={0} if it is meant for this agent",
                    file.display()
                ));
            }
        }
        for dir in dirs {
            // Consul's image does not read this one, so other programs keep their files there.
            let is_shared = dir == Path::new(variables::OWN_CONFIG_DIR)
                && !is_same(dir, &variables::config_dir(env));
            let flag = if is_shared {
                "config-dir-shared"
            } else {
                "config-dir"
            };
            self.added.push(format!("-{flag}={}", dir.display()));
        }
        self.added
            .extend(LOCAL.map(|name| format!("-config-env={name}")));
        Ok(())
    }

    fn add_variables(&mut self, variables: &ConsulVariables, is_dev: bool) {
        for (key, address) in &variables.defaults {
            self.defaults.set(key, address.as_str());
        }
        for (flag, key, address) in &variables.addresses {
            match self.form {
                AgentForm::Program { .. } => self.defaults.set(key, address.as_str()),
                // Consul's image serves all addresses here, so health checks of the container rely on loopback.
                AgentForm::Bare
                    if *flag == "client"
                        && is_dev
                        && address != "127.0.0.1"
                        && address != "0.0.0.0" =>
                {
                    self.added.push(format!("-client={address} 127.0.0.1"));
                }
                AgentForm::Bare | AgentForm::Bitnami | AgentForm::Flags | AgentForm::Agent => {
                    self.added.push(format!("-{flag}={address}"))
                }
            }
        }
        self.added.extend(variables.flags.iter().cloned());
        match (self.form, variables.dir.as_ref().filter(|_| !is_dev)) {
            (AgentForm::Program { .. }, Some(dir)) => {
                self.defaults.set("data_dir", dir.display().to_string())
            }
            (_, dir) => self
                .added
                .extend(dir.map(|dir| format!("-data-dir={}", dir.display()))),
        }
        if is_dev && variables.dir.is_some() {
            say("==> CONSUL_DATA_DIR is not used: -dev keeps no state");
        }
        if self.form == AgentForm::Bare && is_dev {
            self.added.push("-dev".to_owned());
        }
        // On the host's network no published port stands between the API and other hosts.
        let is_private = matches!(self.form, AgentForm::Agent | AgentForm::Program { .. })
            && bridge::is_host_network();
        self.defaults.set_unless_set(
            "client_addr",
            if is_private { "127.0.0.1" } else { "0.0.0.0" },
        );
    }

    fn parsed(&self) -> Option<Args> {
        Args::parse(
            &[self.added.as_slice(), &self.args].concat(),
            &agent::flags(),
        )
        .ok()
    }

    /// The configuration as it stands. `None` if it is invalid, which the agent will report, or comes from a pipe,
    /// which can be read only once.
    fn load(&self) -> Option<Config> {
        let args = self
            .parsed()
            .filter(|args| named_sources(args).all(|path| path.is_file() || path.is_dir()))?;
        let variable = |name: &str| match self.variables.get(name) {
            Some(value) => Some(value.into()),
            None => std::env::var_os(name),
        };
        let mut sources = agent::read_sources(&args, &variable).ok()?;
        sources.files.insert(
            0,
            ConfigSource {
                name: DEFAULTS.to_owned(),
                format: SourceFormat::Json,
                text: self.defaults.text(),
            },
        );
        agent::check(&sources).ok()
    }

    /// Refuses or reports what cannot work in this container.
    fn review(&mut self, config: &Config, dir: Option<&Path>) -> Result<(), String> {
        // The agent checks this too, but by then the directory would have another owner.
        if let Some(dir) = dir.filter(|dir| config.server && dir.is_dir())
            && let Ok(disk) = Tokio::disk(dir)
        {
            refuse_consul_server(&disk, dir).map_err(|refusal| refusal.to_string())?;
        }
        if self.form == AgentForm::Bare
            && !config.server
            && config.retry_join.is_empty()
            && config.start_join.is_empty()
        {
            say(
                "==> This is a client agent with nobody to join: with configuration or state, no arguments do not mean -dev. \
                 Set retry_join, or give the command: agent -dev",
            );
        }
        if config.dns.recursors.is_empty()
            && config.dns.unresolved_recursors.is_empty()
            && resolvers::is_only_the_host()
        {
            say(
                "==> Names outside of the cluster's domain are refused, because Docker names no DNS server but this host. \
                 Give the agent -recursor=ADDRESS",
            );
        }
        // The registrar would take the container's loopback for the host's.
        if config.dev
            && config.docker.enabled
            && config.advertise_addr.is_loopback()
            && !bridge::is_host_network()
        {
            let own = bridge::own_addresses()
                .into_iter()
                .map(|(_, ip)| ip)
                .find(|ip| ip.is_ipv4() && !ip.is_loopback());
            self.defaults.set_unless_set(
                "bind_addr",
                own.unwrap_or(Ipv4Addr::LOCALHOST.into()).to_string(),
            );
        }
        let working_dir = std::env::current_dir().unwrap_or_default();
        for sink in &config.audit {
            if let Some(notice) = stray_audit_log(&sink.file.path, &working_dir, dir) {
                say(notice);
            }
        }
        health::watch(config);
        Ok(())
    }

    fn paths(
        &self,
        config: Option<&Config>,
        dir: Option<PathBuf>,
        env: &dyn CommandEnvironment,
    ) -> ContainerPaths {
        let sources: Vec<PathBuf> = self.parsed().iter().flat_map(named_sources).collect();
        let from_variable = env
            .var("DOCKER_HOST")
            .and_then(|host| host.strip_prefix("unix://").map(PathBuf::from));
        let socket = config
            .and_then(|config| config.docker.socket.clone())
            .or(from_variable)
            .unwrap_or(USUAL_SOCKET.into());
        let mut read: Vec<PathBuf> = sources
            .iter()
            .flat_map(|source| config_files(source))
            .chain(sources.clone())
            .collect();
        let mut written = Vec::new();
        if let Some(config) = config {
            for tls in [&config.tls.rpc, &config.tls.https] {
                let identity = tls
                    .identity
                    .iter()
                    .flat_map(|(certificate, key)| [certificate, key]);
                read.extend(identity.chain(&tls.ca_file).chain(&tls.ca_path).cloned());
            }
            // The entry point chooses the data directory itself.
            for path in config.written_paths() {
                if path.setting != PathSetting::DataDir {
                    written.push(path.dir(Path::is_dir).to_owned());
                }
            }
        }
        ContainerPaths {
            dir,
            socket: Some(socket),
            config_dir: Some(variables::config_dir(env)),
            read,
            written,
            is_bitnami: false,
        }
    }

    /// Sets the default DNS port, and returns a second one. A port that the user configured is the only one.
    fn choose_dns_ports(&mut self, config: Option<&Config>) -> Option<u16> {
        if config.is_some_and(|config| !config.listen.dns.is_empty()) {
            return None;
        }

        self.defaults.set_dns_port(image_defaults::DNS_PORTS[0]);
        let config = self.load()?;
        let (first, second) = image_defaults::free_dns_ports(&config.listen);
        self.defaults.set_dns_port(first);
        second
    }
}

/// The image's configuration directories that this agent reads beside the sources that its flags name.
fn config_dirs(form: AgentForm, given: &Args, env: &dyn CommandEnvironment) -> Vec<PathBuf> {
    // Such a command may pick its files from a directory that several agents share.
    if matches!(form, AgentForm::Program { .. }) && named_sources(given).next().is_some() {
        return Vec::new();
    }
    let mut dirs = vec![
        PathBuf::from(variables::OWN_CONFIG_DIR),
        variables::config_dir(env),
    ];
    dirs.dedup_by(|one, other| is_same(one, other));
    // A directory that the user named must exist; the agent reports it otherwise.
    let is_named = |dir: &Path| {
        env.var(variables::CONFIG_DIR_VARIABLE)
            .is_some_and(|named| dir == Path::new(&named))
    };
    dirs.retain(|dir| {
        (dir.is_dir() || is_named(dir)) && !named_sources(given).any(|source| is_same(&source, dir))
    });
    dirs
}

fn named_sources(args: &Args) -> impl Iterator<Item = PathBuf> {
    args.values("config-dir")
        .chain(args.values("config-dir-shared"))
        .chain(args.values("config-file"))
        .map(PathBuf::from)
}

/// The files that an agent reads in a directory.
pub(super) fn config_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    paths
        .filter(|path| SourceFormat::of_file(&path.to_string_lossy()).is_some())
        .collect()
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other
        || fs::canonicalize(one)
            .is_ok_and(|one| fs::canonicalize(other).is_ok_and(|other| one == other))
}

fn is_read_only(dir: &Path) -> bool {
    statvfs(dir).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
}

#[cfg(test)]
mod tests {
    use super::stray_audit_log;
    use std::path::Path;

    #[test]
    fn an_audit_log_that_falls_into_an_anonymous_volume_is_reported() {
        let is_reported = |sink: &str, data_dir: &str| {
            stray_audit_log(Path::new(sink), Path::new("/"), Some(Path::new(data_dir))).is_some()
        };

        assert!(is_reported("data/audit/audit.json", "/consul/data"));
        assert!(!is_reported("data/audit/audit.json", "/data"));
        assert!(!is_reported("/data/audit/audit.json", "/consul/data"));
        assert!(!is_reported("logs/audit.json", "/consul/data"));
    }
}
