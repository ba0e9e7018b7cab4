//! The user that an agent runs as in a container, and the permissions it needs.

use crate::agent::LAYOUT_FILE;
use rustix::fs::{Access, access};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, configure_capability_in_ambient_set, set_capabilities, set_keep_capabilities,
    set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The UID and GID. The image's `/etc/passwd` names them `muster`.
const OWN: u32 = 8500;

/// Holds the lowest port that an unprivileged process may bind.
const FIRST_FREE_PORT: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
const DNS_PORT: u32 = 53;

/// The paths that an agent needs access to in its container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ContainerPaths {
    /// The data directory.
    pub(super) dir: Option<PathBuf>,
    /// The Docker socket, which may not exist.
    pub(super) socket: Option<PathBuf>,
}

/// If running as root, drops to Muster's user, which gets the data directory, the group of the Docker socket and the
/// capability to bind low ports. Other users are left as they are. Returns warnings about missing permissions.
///
/// This changes only the calling thread, so it must run before other threads start.
pub(super) fn settle(paths: &ContainerPaths) -> Vec<String> {
    let mut warnings = Vec::new();
    if geteuid().is_root() {
        if let Some(dir) = &paths.dir
            && let Err(error) = fs::create_dir_all(dir).and_then(|()| chown_dir(dir))
        {
            warnings.push(format!("{} cannot be chowned to the user {OWN}: {error}", dir.display()));
        }
        let group = paths.socket.as_deref().and_then(|socket| fs::metadata(socket).ok()).map(|socket| socket.gid());
        if let Err(error) = drop_privileges(group) {
            warnings.push(format!("the agent runs as root, because it cannot become the user {OWN}: {error}"));
        }
    }
    warnings.extend(missing(paths));
    warnings
}

/// Chowns a directory. Recurses only if it holds the data of an agent that ran as another user, because mounted host
/// directories may contain unrelated files.
fn chown_dir(dir: &Path) -> io::Result<()> {
    let mark = dir.join(LAYOUT_FILE);
    if fs::symlink_metadata(&mark).is_ok_and(|mark| !is_own(&mark)) {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path != mark {
                chown_all(&path)?;
            }
        }
        // Do this last, so that an interrupted run starts over.
        lchown(mark, Some(OWN), Some(OWN))?;
    }
    if is_own(&fs::symlink_metadata(dir)?) { Ok(()) } else { lchown(dir, Some(OWN), Some(OWN)) }
}

/// Links are not followed.
fn chown_all(path: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if !is_own(&metadata) {
        lchown(path, Some(OWN), Some(OWN))?;
    }
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_all(&entry?.path())?;
        }
    }
    Ok(())
}

fn is_own(metadata: &Metadata) -> bool {
    (metadata.uid(), metadata.gid()) == (OWN, OWN)
}

/// Permanently drops root. One capability is kept, and is inherited by child processes.
fn drop_privileges(group: Option<u32>) -> io::Result<()> {
    let (user, own) = (Uid::from_raw(OWN), Gid::from_raw(OWN));
    let kept = capabilities(None)?.permitted & CapabilitySet::NET_BIND_SERVICE;
    set_thread_groups(&group.map(Gid::from_raw).into_iter().collect::<Vec<_>>())?;
    set_thread_res_gid(own, own, own)?;
    set_keep_capabilities(true)?;
    set_thread_res_uid(user, user, user)?;
    set_capabilities(None, CapabilitySets { effective: kept, permitted: kept, inheritable: kept })?;
    if !kept.is_empty() {
        configure_capability_in_ambient_set(kept, true)?;
    }
    Ok(())
}

/// Warnings about missing permissions, with their fixes.
fn missing(paths: &ContainerPaths) -> Vec<String> {
    let mut warnings = Vec::new();
    let who = geteuid().as_raw();
    if let Some(dir) = paths.dir.as_deref().filter(|dir| access(*dir, Access::WRITE_OK | Access::EXEC_OK).is_err()) {
        warnings.push(format!("the user {who} cannot write to {}: mount a directory that it owns", dir.display()));
    }
    if let Some(socket) = paths.socket.as_deref()
        && let Ok(metadata) = fs::metadata(socket)
        && access(socket, Access::READ_OK | Access::WRITE_OK).is_err()
    {
        warnings.push(format!("the user {who} may not use {}: start the container with --group-add {}", socket.display(), metadata.gid()));
    }
    let first_free = fs::read_to_string(FIRST_FREE_PORT).ok().and_then(|text| text.trim().parse::<u32>().ok()).unwrap_or(1024);
    let may_listen = capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::NET_BIND_SERVICE));
    if !may_listen && first_free > DNS_PORT {
        let ways = "--sysctl net.ipv4.ip_unprivileged_port_start=53, or the agent with -dns-port=8600";
        warnings.push(format!("the user {who} may not answer DNS on port {DNS_PORT}: start the container with {ways}"));
    }
    warnings
}
