//! Chooses between the image's two data directories.

use muster_agent::support::data_dir::LAYOUT_FILE;
use std::path::{Path, PathBuf};

/// The data directories of Muster's image and of Consul's. Both are volumes.
pub(super) const OWN: &str = "/data";
const CONSUL: &str = "/consul/data";

/// Files that every data directory has: Muster's, and Consul's.
pub(super) const STATE_FILES: [&str; 2] = [LAYOUT_FILE, "node-id"];

pub(super) fn has_state(dir: &Path) -> bool {
    STATE_FILES
        .iter()
        .chain(&["raft"])
        .any(|name| dir.join(name).exists())
}

/// What is known of the container's directories.
#[derive(Debug)]
pub(super) struct Volumes {
    /// Where the user mounted something.
    mounted: Vec<PathBuf>,
    /// Those of the two directories that hold state.
    used: Vec<&'static str>,
}

impl Volumes {
    pub(super) fn find() -> Volumes {
        let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        Volumes {
            mounted: mounted_by_user(&table),
            used: [OWN, CONSUL]
                .into_iter()
                .filter(|dir| has_state(Path::new(dir)))
                .collect(),
        }
    }

    pub(super) fn has_state(&self) -> bool {
        !self.used.is_empty()
    }

    pub(super) fn is_mounted(&self, dir: &str) -> bool {
        self.mounted.iter().any(|mounted| mounted == Path::new(dir))
    }

    /// The data directory of an agent that names none.
    ///
    /// # Errors
    /// Both hold state.
    pub(super) fn choose(&self) -> Result<PathBuf, String> {
        match self.used.as_slice() {
            [only] => Ok(only.into()),
            [] => Ok(if self.is_mounted(CONSUL) { CONSUL } else { OWN }.into()),
            _ => Err(format!(
                "{OWN} and {CONSUL} both hold an agent's state: mount only one of them, or choose one with -data-dir"
            )),
        }
    }

    /// The data directory of an agent whose files name `configured`. Consul's image overrides that, so files that were
    /// written for it may name a place that ends with the container, while the volume is at its usual place.
    pub(super) fn instead_of(&self, configured: PathBuf) -> PathBuf {
        let is_kept = has_state(&configured)
            || self
                .mounted
                .iter()
                .any(|mounted| configured.starts_with(mounted));
        let is_replaced = self.used.contains(&CONSUL) && !has_state(&configured)
            || self.is_mounted(CONSUL) && !is_kept;
        if is_replaced {
            CONSUL.into()
        } else {
            configured
        }
    }

    /// Notices about directories that the user handed over, and that an agent with this data directory does not use.
    pub(super) fn unused(&self, chosen: Option<&Path>) -> Vec<String> {
        let is_handed_over = |dir: &&str| self.is_mounted(dir) || self.used.contains(dir);
        let unused = [OWN, CONSUL]
            .into_iter()
            .filter(is_handed_over)
            .filter(|dir| !chosen.is_some_and(|chosen| chosen.starts_with(dir)));
        let mut notices: Vec<String> = unused
            .map(|dir| match chosen {
                Some(chosen) => format!("{dir} is not used: the agent's state is in {}. -data-dir chooses another place", chosen.display()),
                None => format!("{dir} is not used: -dev keeps no state. To keep it, start the agent with -server -bootstrap-expect=1"),
            })
            .collect();
        let is_anonymous = chosen.is_some_and(|chosen| {
            [OWN, CONSUL]
                .iter()
                .any(|dir| chosen.starts_with(dir) && !self.is_mounted(dir))
        });
        if is_anonymous && self.is_mounted("/consul") {
            notices.push(format!(
                "the mount at /consul does not hold the agent's state: mount {CONSUL} itself"
            ));
        }
        notices
    }
}

/// The mount points in `/proc/self/mountinfo`, without the root and the anonymous volumes that engines create for
/// `VOLUME`. Those are named by 64 hexadecimal digits.
fn mounted_by_user(table: &str) -> Vec<PathBuf> {
    let is_anonymous = |source: &str| {
        let name = source
            .trim_end_matches("/_data")
            .rsplit('/')
            .next()
            .unwrap_or_default();
        name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let mounts =
        table.lines().filter_map(
            |line| match line.split(' ').collect::<Vec<_>>().as_slice() {
                [_, _, _, source, target, ..] if *target != "/" && !is_anonymous(source) => {
                    Some(target.replace("\\040", " ").into())
                }
                _ => None,
            },
        );
    mounts.collect()
}

#[cfg(test)]
mod tests {
    use super::{CONSUL, OWN, Volumes, mounted_by_user};
    use std::path::{Path, PathBuf};

    fn volumes(mounted: &[&str], used: &[&'static str]) -> Volumes {
        Volumes {
            mounted: mounted.iter().map(PathBuf::from).collect(),
            used: used.to_vec(),
        }
    }

    #[test]
    fn an_anonymous_volume_is_not_the_users() {
        let table = format!(
            "1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /var/lib/docker/volumes/{}/_data /data rw - ext4 /dev/sda rw\n\
             3 1 8:1 /var/lib/docker/volumes/kept/_data /consul/data rw - ext4 /dev/sda rw\n",
            "0f".repeat(32)
        );
        assert_eq!(mounted_by_user(&table), [PathBuf::from(CONSUL)]);
    }

    #[test]
    fn state_decides_and_then_the_mount() {
        for (mounted, used, chosen) in [
            (&[][..], &[][..], OWN),
            (&[OWN], &[], OWN),
            (&[CONSUL], &[], CONSUL),
            (&[OWN, CONSUL], &[], CONSUL),
            (&[CONSUL], &[OWN], OWN),
            (&[OWN], &[CONSUL], CONSUL),
        ] {
            assert_eq!(
                volumes(mounted, used).choose(),
                Ok(chosen.into()),
                "{mounted:?} {used:?}"
            );
        }
        assert!(
            volumes(&[], &[OWN, CONSUL])
                .choose()
                .unwrap_err()
                .starts_with("/data and /consul/data both hold")
        );
    }

    #[test]
    fn a_configured_directory_yields_to_the_volume_only_if_it_would_be_lost() {
        let chosen = |mounted: &[&str]| volumes(mounted, &[]).instead_of("/no/such/place".into());
        assert_eq!(chosen(&[CONSUL]), Path::new(CONSUL));
        assert_eq!(
            [chosen(&[]), chosen(&[CONSUL, "/no/such"])],
            [Path::new("/no/such/place"); 2]
        );
    }

    #[test]
    fn a_mount_that_is_not_used_is_named() {
        assert_eq!(
            volumes(&[CONSUL], &[]).unused(Some(Path::new("/consul/data/a"))),
            [""; 0]
        );
        assert!(
            volumes(&[CONSUL], &[OWN]).unused(Some(Path::new(OWN)))[0]
                .starts_with("/consul/data is not used")
        );
        assert!(volumes(&[CONSUL], &[]).unused(None)[0].contains("-dev keeps no state"));
        assert!(
            volumes(&["/consul"], &[]).unused(Some(Path::new(OWN)))[0]
                .contains("mount /consul/data itself")
        );
    }
}
