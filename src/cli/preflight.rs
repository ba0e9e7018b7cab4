//! What would stop an agent's start, found without starting it and without changing anything.
//!
//! Ports and the lock of the data directory are not tried, because the agent that is to be replaced holds them.

use crate::agent::resolve_recursor;
use muster_agent::identity::SECURE_MARK;
use muster_agent::support::certificates::read_certificates;
use muster_agent::support::data_dir::refuse_consul_server;
use muster_agent::support::start_error::StartError;
use muster_assembly::check_start;
use muster_config::{Config, IdentityMode, PathSetting, WrittenPath};
use muster_runtime::Runtime;
use muster_runtime::tokio::{Tokio, unix};
use muster_tls::{TlsFileError, TlsSetup};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The reasons why an agent would not start.
#[derive(Debug, Default)]
pub(crate) struct Preflight {
    /// These hold on any host.
    pub errors: Vec<String>,
    /// These hold on this host, for this user and with these files alone.
    pub warnings: Vec<String>,
}

pub(crate) fn run(config: &Config) -> Preflight {
    let mut found = Preflight::default();

    match check_start::<Tokio>(config) {
        Ok(()) => {}
        // A partial configuration may be completed by other files.
        Err(lacking @ (StartError::Scripts(_) | StartError::Definitions(_)))
            if config.data_dir.is_none() =>
        {
            found.warnings.push(format!(
                "an agent with these files alone does not start: {lacking}"
            ));
        }
        Err(refused) => found.errors.push(refused.to_string()),
    }

    let tls = TlsSetup::load::<Tokio>(&config.tls, config.server, &read_certificates);
    match tls.and_then(|setup| setup.validate()) {
        Ok(()) => {}
        Err(error) if is_unreadable_here(&error) => found.warnings.push(error.to_string()),
        Err(error) => found.errors.push(error.to_string()),
    }

    for written in config.written_paths() {
        if written.setting != PathSetting::LogFile {
            found.warnings.extend(refusal(config, &written));
        }
    }
    found.warnings.extend(closed_subdirectory(config));
    found.warnings.extend(foreign_state(config));
    found.warnings.extend(foreign_addresses(config));
    found.warnings.extend(foreign_socket_owner(config));
    for name in &config.dns.unresolved_recursors {
        found.warnings.extend(resolve_recursor(name).err());
    }
    found
}

/// Remarks about paths that do not stop a start.
pub(crate) fn path_advice(config: &Config) -> Vec<String> {
    let mut advice = Vec::new();
    for written in config.written_paths() {
        match written.setting {
            PathSetting::LogFile => advice.extend(refusal(config, &written)),
            PathSetting::AuditSink if written.path.is_relative() => advice.push(format!(
                "audit: the path {} is relative: if the agent cannot create it in its working directory, it goes below data_dir",
                written.path.display()
            )),
            _ => {}
        }
    }
    advice
}

fn is_unreadable_here(error: &TlsFileError) -> bool {
    let (TlsFileError::Authority { path, .. } | TlsFileError::Identity { path, .. }) = error else {
        return false;
    };
    read_certificates(path).is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::NotFound | ErrorKind::PermissionDenied
        )
    })
}

/// The message of a start that cannot write this path.
fn refusal(config: &Config, written: &WrittenPath) -> Option<String> {
    let dir = written.dir(Path::is_dir);
    let data_dir = config.data_dir.as_deref();
    let is_created = written.setting.creates_dir() || is_created_first(config, dir);

    let writable = match (written.setting, fs::metadata(&written.path)) {
        (PathSetting::PidFile, Ok(found)) if found.is_dir() => Err(Errno::ISDIR.into()),
        (PathSetting::PidFile, Ok(_)) => check_access(&written.path, Access::WRITE_OK),
        (PathSetting::HttpSocket, Ok(found)) if !found.file_type().is_socket() => {
            Err(Errno::EXIST.into())
        }
        _ => check_dir(dir, is_created),
    };
    let error = writable.err()?;

    if written.setting == PathSetting::AuditSink && written.path.is_relative() {
        let sink = config
            .audit
            .iter()
            .find(|it| it.file.path == written.path)?;
        if let Some(moved) = sink.path_below(data_dir?) {
            let moved = PathSetting::AuditSink.at(&moved);
            let dir = moved.dir(Path::is_dir);
            return check_dir(dir, true)
                .err()
                .map(|error| moved.refusal(dir, &error));
        }
    }
    Some(written.refusal(dir, &error))
}

/// Whether the start has created `dir` for another setting by the time that it writes its pid file and its sockets.
fn is_created_first(config: &Config, dir: &Path) -> bool {
    config.written_paths().iter().any(|other| {
        matches!(other.setting, PathSetting::DataDir | PathSetting::AuditSink)
            && other.dir(Path::is_dir).starts_with(dir)
    })
}

/// Fails as creating a file in `dir` would. With `is_created`, missing directories would be created first.
pub(crate) fn check_dir(dir: &Path, is_created: bool) -> io::Result<()> {
    match fs::metadata(dir) {
        Ok(found) if found.is_dir() => check_access(dir, Access::WRITE_OK | Access::EXEC_OK),
        Ok(_) => Err(Errno::NOTDIR.into()),
        Err(error) if error.kind() != ErrorKind::NotFound || !is_created => Err(error),
        // A link that leads nowhere is in the way.
        Err(_) if dir.is_symlink() => Err(Errno::EXIST.into()),
        Err(error) => match dir.parent() {
            Some(parent) if parent.as_os_str().is_empty() => check_dir(Path::new("."), false),
            Some(parent) => check_dir(parent, true),
            None => Err(error),
        },
    }
}

fn check_access(path: &Path, access: Access) -> io::Result<()> {
    Ok(accessat(CWD, path, access, AtFlags::EACCESS)?)
}

/// A start as root leaves directories that the agent's user cannot write.
fn closed_subdirectory(config: &Config) -> Option<String> {
    let data_dir = config.data_dir.as_deref()?;
    check_dir(data_dir, false).ok()?;

    let of_server = ["raft", "raft/wal", "raft/snapshots"].into_iter();
    let mut names = of_server.filter(|_| config.server).chain(["serf"]);
    names.find_map(|name| {
        let dir = data_dir.join(name);
        let error = check_dir(&dir, true).err()?;
        Some(PathSetting::DataDir.at(&dir).refusal(&dir, &error))
    })
}

/// Why the contents of the data directory are not for this agent.
fn foreign_state(config: &Config) -> Option<String> {
    let dir = config.data_dir.as_deref().filter(|dir| dir.is_dir())?;

    if config.identity.mode != IdentityMode::Secure && dir.join(SECURE_MARK).is_file() {
        return Some(format!(
            "data_dir {} belongs to a secure cluster, so an agent would not start on this host without -secure: add \
             secure = true in place of a bootstrap_secret or join_token that was removed",
            dir.display()
        ));
    }
    if !config.server || check_dir(dir, false).is_err() {
        return None;
    }

    let refused = refuse_consul_server(&Tokio::disk(dir).ok()?, dir).err()?;
    Some(refused.to_string())
}

fn foreign_addresses(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let for_clients = listen.http.iter().chain(&listen.https).chain(&listen.dns);
    let for_servers = listen.rpc.iter().chain(&listen.serf_wan);
    let addresses: BTreeSet<IpAddr> = for_clients
        .chain(for_servers.filter(|_| config.server))
        .chain([&listen.serf_lan])
        .map(SocketAddr::ip)
        .collect();

    let is_foreign = |ip: &IpAddr| {
        Tokio::block_on(Tokio::udp_bind(SocketAddr::new(*ip, 0)))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    let foreign = addresses.into_iter().filter(is_foreign);
    foreign
        .map(|ip| format!("{ip} is not an address of this host, so an agent cannot listen there"))
        .collect()
}

/// Why this user cannot give a socket to the owner in `unix_sockets`.
fn foreign_socket_owner(config: &Config) -> Option<String> {
    if config.listen.http_sockets.is_empty() {
        return None;
    }
    let owner = match unix::owner_of(&config.listen.socket_access) {
        Ok(owner) => owner,
        Err(unknown) => return Some(unknown.to_string()),
    };

    let added = getgroups().unwrap_or_default();
    let groups = Vec::from_iter(added.into_iter().chain([getegid()]).map(|it| it.as_raw()));
    chown_refusal(owner, geteuid().as_raw(), &groups)
}

/// The rule of chown(2) for a process without `CAP_CHOWN`.
fn chown_refusal(
    (user, group): (Option<u32>, Option<u32>),
    own_user: u32,
    own_groups: &[u32],
) -> Option<String> {
    if own_user == 0 {
        return None;
    }
    if let Some(user) = user.filter(|user| *user != own_user) {
        return Some(format!(
            "unix_sockets.user: the user {own_user} cannot give a socket to the user {user}: set only group and mode"
        ));
    }

    let group = group.filter(|group| !own_groups.contains(group))?;
    Some(format!(
        "unix_sockets.group: the user {own_user} is not in the group {group}: add the agent's user to it"
    ))
}

#[cfg(test)]
mod tests {
    use super::{chown_refusal, path_advice, run};
    use muster_config::{Config, Sources};
    use std::fs;
    use std::path::PathBuf;

    /// A directory with the regular file `file`.
    struct TestDir(PathBuf);

    impl TestDir {
        fn new(test: &str) -> TestDir {
            let name = format!("muster-preflight-{}-{test}", std::process::id());
            let dir = TestDir(std::env::temp_dir().join(name));
            fs::create_dir_all(&dir.0).unwrap();
            fs::write(dir.0.join("file"), "").unwrap();
            dir
        }

        /// A server's configuration, in which `~` stands for the directory.
        fn config(&self, text: &str) -> Config {
            let text =
                format!(r#"server = true bind_addr = "127.0.0.1" data_dir = "~/new/data" {text}"#);
            let sources = Sources {
                fragments: vec![text.replace('~', self.0.to_str().unwrap())],
                ..Sources::default()
            };
            crate::agent::check(&sources).unwrap()
        }
    }

    impl Drop for TestDir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn what_the_start_would_create_is_no_obstacle_and_is_not_created() {
        let dir = TestDir::new("created");
        for text in [
            r#"backup { dir = "~/a/b" } pid_file = "~/new/data/pid""#,
            r#"audit { enabled = true sink "a" { path = "~/a/b/log" } } pid_file = "~/a/pid""#,
            r#"recursors = ["localhost"] unix_sockets { user = "no such user" }"#,
        ] {
            let found = run(&dir.config(text));
            assert!(
                found.errors.is_empty() && found.warnings.is_empty(),
                "{text}: {found:?}"
            );
        }
        assert_eq!(fs::read_dir(&dir.0).unwrap().count(), 1);
    }

    #[test]
    fn what_only_this_host_lacks_is_a_warning() {
        let dir = TestDir::new("lacking");
        fs::create_dir_all(dir.0.join("consul/raft")).unwrap();
        fs::write(dir.0.join("consul/raft/raft.db"), "").unwrap();
        fs::create_dir_all(dir.0.join("used")).unwrap();
        fs::write(dir.0.join("used/serf"), "").unwrap();
        std::os::unix::fs::symlink("nowhere", dir.0.join("link")).unwrap();

        for (text, part) in [
            (r#"backup { dir = "~/file/b" }"#, "backup.dir"),
            (r#"backup { dir = "~/link" }"#, "backup.dir"),
            (
                r#"audit { enabled = true sink "a" { path = "~/file/a" } }"#,
                "audit: cannot write",
            ),
            (r#"pid_file = "~/none/pid""#, "does not exist"),
            (
                r#"addresses { http = "unix://~/none/s" }"#,
                "does not exist",
            ),
            (r#"addresses { http = "unix://~/file" }"#, "File exists"),
            (
                r#"addresses { http = "unix://~/s" } unix_sockets { group = "no such group" }"#,
                "unix_sockets.group",
            ),
            (r#"ca_file = "~/none.pem""#, "none.pem"),
            (r#"data_dir = "~/used""#, "used/serf"),
            (r#"data_dir = "~/consul""#, "the state of a Consul server"),
        ] {
            let found = run(&dir.config(text));
            let is_named = matches!(&found.warnings[..], [only] if only.contains(part));
            assert!(is_named && found.errors.is_empty(), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_recursor_without_an_address_is_a_warning() {
        let dir = TestDir::new("recursor");
        let mut config = dir.config("");
        // No resolver sends a query for a name with a label of this length.
        config.dns.unresolved_recursors.push("x".repeat(64));

        let found = run(&config);
        let is_named =
            matches!(&found.warnings[..], [only] if only.starts_with("recursors: cannot resolve"));
        assert!(is_named && found.errors.is_empty(), "{found:?}");
    }

    #[test]
    fn only_root_gives_a_socket_to_another_user_or_group() {
        let key = |owner, own_user| {
            let refusal = chown_refusal(owner, own_user, &[7, 8])?;
            Some(refusal.split_once(':')?.0.to_owned())
        };

        assert_eq!(key((Some(6), Some(9)), 0), None);
        assert_eq!(key((Some(5), Some(8)), 5), None);
        assert_eq!(key((Some(6), None), 5).unwrap(), "unix_sockets.user");
        assert_eq!(key((None, Some(9)), 5).unwrap(), "unix_sockets.group");
    }

    #[test]
    fn a_certificate_that_no_host_could_use_is_an_error() {
        let dir = TestDir::new("unusable");
        let found = run(&dir.config(r#"ca_file = "~/file""#));
        assert_eq!(
            (found.errors.len(), found.warnings.len()),
            (1, 0),
            "{found:?}"
        );
    }

    #[test]
    fn what_stops_no_start_is_only_advice() {
        let dir = TestDir::new("advice");
        // Tests run in the crate's directory, where `lib.rs` is a file.
        let config = dir.config(
            r#"log_file = "~/file/log" audit { enabled = true sink "a" { path = "lib.rs/a" } }"#,
        );

        let found = run(&config);
        assert!(
            found.errors.is_empty() && found.warnings.is_empty(),
            "{found:?}"
        );
        assert_eq!(path_advice(&config).len(), 2);
    }
}
