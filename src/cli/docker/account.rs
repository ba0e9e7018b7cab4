//! The user that an agent runs as in a container, and the permissions it needs.

use super::volumes::STATE_FILES;
use crate::client::CommandEnvironment;
use crate::preflight::check_dir;
use crate::supervise::say;
use muster_runtime::tokio::sys::system;
use rustix::fs::{Access, access};
use rustix::process::{Gid, Uid, geteuid, getgroups};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The users `muster` and `consul` of the image's `/etc/passwd`. The second is that of Consul's image.
const OWN: ContainerUser = ContainerUser {
    uid: 8500,
    gid: 8500,
};
const CONSUL: ContainerUser = ContainerUser {
    uid: 100,
    gid: 1000,
};
/// The user of Bitnami's image.
const BITNAMI: ContainerUser = ContainerUser { uid: 1001, gid: 0 };

/// Variables of Consul's image: the user and group to run as, and a switch that leaves users and owners alone.
pub(super) const UID: &str = "CONSUL_UID";
const GID: &str = "CONSUL_GID";
const DISABLE: &str = "CONSUL_DISABLE_PERM_MGMT";
pub(super) const VARIABLES: [&str; 3] = [UID, GID, DISABLE];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ContainerUser {
    uid: u32,
    gid: u32,
}

/// The paths that an agent needs access to in its container. None of them has to exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ContainerPaths {
    /// The data directory.
    pub(super) dir: Option<PathBuf>,
    /// The Docker socket.
    pub(super) socket: Option<PathBuf>,
    /// The configuration directory that Consul's image hands to its user.
    pub(super) config_dir: Option<PathBuf>,
    /// Configuration, certificates and keys.
    pub(super) read: Vec<PathBuf>,
    /// The other directories that the agent writes in.
    pub(super) written: Vec<PathBuf>,
    /// Whether the container was written for Bitnami's image.
    pub(super) is_bitnami: bool,
}

/// If running as root, drops to the agent's user, which gets its directories, the group of the Docker socket and the
/// capability to bind low ports. Other users are left as they are. Prints warnings about missing permissions.
///
/// This changes only the calling thread, so it must run before other threads start.
///
/// # Errors
/// A variable names no user or group.
pub(super) fn settle(paths: &ContainerPaths, env: &dyn CommandEnvironment) -> Result<(), String> {
    let mut warnings = Vec::new();
    // As in Consul's image, an empty value counts too.
    if geteuid().is_root() && std::env::var_os(DISABLE).is_none() {
        let user = choose_user(paths, env)?;
        warnings.extend(hand_over(paths, user));
        let group = paths
            .socket
            .as_deref()
            .and_then(|socket| fs::metadata(socket).ok())
            .map(|socket| socket.gid());
        if user.uid != 0
            && let Err(error) = drop_privileges(user, group)
        {
            warnings.push(format!(
                "the agent runs as root, because it cannot become the user {}: {error}",
                user.uid
            ));
        }
    }
    warnings
        .into_iter()
        .chain(missing(paths))
        .for_each(|warning| say(format!("==> {warning}")));
    Ok(())
}

/// The user that the variables name, or else the one that the paths were prepared for.
fn choose_user(
    paths: &ContainerPaths,
    env: &dyn CommandEnvironment,
) -> Result<ContainerUser, String> {
    let number = |name: &str| {
        let parse = |text: String| {
            text.parse()
                .ok()
                .filter(|id| *id != u32::MAX)
                .ok_or(format!("{name}={text:?} must be a numeric ID"))
        };
        env.var(name).map(parse).transpose()
    };
    let (uid, gid) = (number(UID)?, number(GID)?);
    let usual = if uid.or(gid).is_some() {
        CONSUL
    } else {
        let dirs = paths.dir.iter().chain(&paths.written);
        let read = paths.read.iter().flat_map(|path| path.ancestors());
        intended_user(
            &Vec::from_iter(dirs.filter_map(|dir| FileOwner::of(dir))),
            &Vec::from_iter(read.filter_map(FileOwner::of)),
            paths.is_bitnami,
        )
    };
    Ok(ContainerUser {
        uid: uid.unwrap_or(usual.uid),
        gid: gid.unwrap_or(usual.gid),
    })
}

#[derive(Debug, Clone, Copy)]
struct FileOwner {
    user: ContainerUser,
    mode: u32,
}

impl FileOwner {
    fn of(path: &Path) -> Option<FileOwner> {
        let found = fs::metadata(path).ok()?;
        Some(FileOwner {
            user: ContainerUser {
                uid: found.uid(),
                gid: found.gid(),
            },
            mode: found.mode(),
        })
    }

    /// Whether `user` may read it, and others may not.
    fn is_private_to(&self, user: ContainerUser) -> bool {
        let is_of_group = self.user.gid == user.gid && self.mode & 0o040 != 0;
        self.mode & 0o004 == 0 && (self.user.uid == user.uid || is_of_group)
    }
}

/// The user of the image that these directories and these files to read were prepared for.
fn intended_user(dirs: &[FileOwner], read: &[FileOwner], is_bitnami: bool) -> ContainerUser {
    let owns = |user: ContainerUser| dirs.iter().any(|dir| dir.user.uid == user.uid);
    let is_needed = |user| read.iter().any(|file| file.is_private_to(user));

    // 1001 is also a usual ID on hosts. It gets root's group only in a container that expects that.
    let bitnami = ContainerUser {
        gid: if is_bitnami { BITNAMI.gid } else { BITNAMI.uid },
        ..BITNAMI
    };

    if owns(CONSUL) || is_needed(CONSUL) {
        CONSUL
    } else if !is_needed(OWN) && (is_needed(bitnami) || is_bitnami && owns(bitnami)) {
        bitnami
    } else {
        OWN
    }
}

/// Gives the user its directories. Returns warnings.
fn hand_over(paths: &ContainerPaths, user: ContainerUser) -> Vec<String> {
    // A directory with other files in it is somebody else's, and so is one that everybody may write to.
    let is_unclaimed = |dir: &&PathBuf| {
        let is_shared = fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o002 != 0);
        let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
        // A new ext4 volume has this entry.
        dir.is_absolute() && !is_shared && entries.all(|entry| entry.file_name() == "lost+found")
    };
    let is_closed = |dir: &&PathBuf| {
        fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o005 != 0o005 && dir.gid() != user.gid)
    };
    // Judge them all first, because one may be created inside another.
    let dirs: Vec<&PathBuf> = paths
        .dir
        .iter()
        .chain(paths.written.iter().filter(is_unclaimed))
        .chain(paths.config_dir.iter().filter(is_closed))
        .collect();
    let failed = |dir: &PathBuf| {
        let error = fs::create_dir_all(dir)
            .and_then(|()| chown_dir(&fs::canonicalize(dir)?, user))
            .err()?;
        Some(format!(
            "{} cannot be chowned to the user {}: {error}",
            dir.display(),
            user.uid
        ))
    };
    dirs.into_iter().filter_map(failed).collect()
}

/// Chowns a directory. Recurses only if it holds the data of an agent that ran as another user, because mounted host
/// directories may contain unrelated files.
fn chown_dir(dir: &Path, user: ContainerUser) -> io::Result<()> {
    let mark = STATE_FILES
        .iter()
        .map(|name| dir.join(name))
        .find(|mark| mark.exists());
    if let Some(mark) =
        mark.filter(|mark| fs::symlink_metadata(mark).is_ok_and(|mark| mark.uid() != user.uid))
    {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path != mark {
                chown_all(&path, user)?;
            }
        }
        // Do this last, so that an interrupted run starts over.
        chown(&mark, user)?;
    }
    chown(dir, user).map(drop)
}

fn chown_all(path: &Path, user: ContainerUser) -> io::Result<()> {
    if chown(path, user)?.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_all(&entry?.path(), user)?;
        }
    }
    Ok(())
}

/// Links are not followed.
fn chown(path: &Path, user: ContainerUser) -> io::Result<Metadata> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.uid() != user.uid {
        lchown(path, Some(user.uid), Some(user.gid))?;
    }
    Ok(metadata)
}

/// Permanently drops root. One capability is kept, and is inherited by child processes.
fn drop_privileges(user: ContainerUser, group: Option<u32>) -> io::Result<()> {
    // Those of `--group-add` stay.
    let added = getgroups()?.into_iter().filter(|group| !group.is_root());
    let others = Vec::from_iter(added.chain(group.map(Gid::from_raw)));

    system().drop_privileges(Uid::from_raw(user.uid), Gid::from_raw(user.gid), &others)
}

/// Warnings about missing permissions, with their fixes.
fn missing(paths: &ContainerPaths) -> Vec<String> {
    let mut warnings = Vec::new();
    let who = geteuid().as_raw();
    if let Some(dir) = paths
        .dir
        .as_deref()
        .filter(|dir| check_dir(dir, true).is_err())
    {
        warnings.push(format!(
            "the user {who} cannot write to {}: mount a directory that it owns",
            dir.display()
        ));
    }
    if let Some(socket) = paths.socket.as_deref()
        && let Ok(metadata) = fs::metadata(socket)
        && access(socket, Access::READ_OK | Access::WRITE_OK).is_err()
    {
        warnings.push(format!(
            "the user {who} may not use {}: start the container with --group-add {}",
            socket.display(),
            metadata.gid()
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::{ContainerPaths, ContainerUser, FileOwner, intended_user, missing};
    use std::path::PathBuf;

    #[test]
    fn a_data_directory_that_the_agent_can_create_needs_no_warning() {
        let warnings = |dir: PathBuf| {
            missing(&ContainerPaths {
                dir: Some(dir),
                ..ContainerPaths::default()
            })
        };

        assert_eq!(
            warnings(std::env::temp_dir().join("muster-absent/data")),
            [""; 0]
        );
        assert_eq!(warnings("/dev/null/data".into()).len(), 1);
    }

    /// The user and group for a directory of `dir_uid`, and for files with these owners, groups and modes.
    fn chosen(dir_uid: u32, read: &[(u32, u32, u32)], is_bitnami: bool) -> (u32, u32) {
        let owner = |&(uid, gid, mode): &(u32, u32, u32)| FileOwner {
            user: ContainerUser { uid, gid },
            mode,
        };
        let read = Vec::from_iter(read.iter().map(owner));
        let user = intended_user(&[owner(&(dir_uid, 0, 0o755))], &read, is_bitnami);
        (user.uid, user.gid)
    }

    #[test]
    fn a_container_for_bitnamis_image_gets_its_user_if_its_files_need_that() {
        assert_eq!(chosen(0, &[(1001, 0, 0o600)], true), (1001, 0));
        assert_eq!(chosen(0, &[(0, 0, 0o640)], true), (1001, 0));
        assert_eq!(chosen(1001, &[], true), (1001, 0));
        assert_eq!(chosen(0, &[(1001, 0, 0o644)], true), (8500, 8500));
    }

    #[test]
    fn another_container_never_gets_roots_group() {
        assert_eq!(chosen(0, &[(1001, 0, 0o600)], false), (1001, 1001));
        assert_eq!(chosen(1001, &[(0, 0, 0o640)], false), (8500, 8500));
    }

    #[test]
    fn files_for_the_users_of_earlier_releases_keep_them() {
        assert_eq!(chosen(1001, &[(8500, 8500, 0o600)], true), (8500, 8500));
        assert_eq!(chosen(1001, &[(0, 1000, 0o640)], true), (100, 1000));
        assert_eq!(chosen(100, &[], false), (100, 1000));
    }
}
