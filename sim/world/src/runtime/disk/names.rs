//! Directory entries: changes are visible at once, and durable when their directory is synced.

use super::inode::InodeId;
use sim_record::Prng;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The target of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirEntry {
    /// A file.
    File(InodeId),
    /// A directory.
    Directory,
}

#[derive(Debug, Clone)]
enum NameChange {
    Set(String, DirEntry),
    Unset(String),
    Move(String, String, InodeId),
}

/// A tree of names, by whole path.
#[derive(Debug, Clone, Default)]
pub struct Names {
    visible: BTreeMap<String, DirEntry>,
    durable: BTreeMap<String, DirEntry>,
    /// Changes that are not durable yet, numbered.
    unsynced: BTreeMap<u64, NameChange>,
    changes: u64,
}

fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

impl NameChange {
    fn touches(&self, directory: &str) -> bool {
        match self {
            NameChange::Set(path, _) | NameChange::Unset(path) => directory_of(path) == directory,
            NameChange::Move(from, to, _) => {
                directory_of(from) == directory || directory_of(to) == directory
            }
        }
    }

    fn apply(self, names: &mut BTreeMap<String, DirEntry>) {
        match self {
            NameChange::Set(path, named) => drop(names.insert(path, named)),
            NameChange::Unset(path) => drop(names.remove(&path)),
            NameChange::Move(from, to, inode) => {
                if names.get(&from) == Some(&DirEntry::File(inode)) {
                    names.remove(&from);
                }
                names.insert(to, DirEntry::File(inode));
            }
        }
    }
}

impl Names {
    /// Creates a mount point and its parents, durably.
    pub fn found(&mut self, path: &str) {
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()]);
        for end in ends {
            for names in [&mut self.visible, &mut self.durable] {
                names.insert(path[..end].to_owned(), DirEntry::Directory);
            }
        }
    }

    /// The file called `path`.
    pub fn file(&self, path: &str) -> io::Result<InodeId> {
        match self.visible.get(path) {
            Some(named) => named
                .inode()
                .ok_or_else(|| io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The files in a directory, sorted, without their path.
    pub fn files_in(&self, directory: &str) -> Vec<String> {
        let inside = format!("{directory}/");
        let start = if directory.is_empty() {
            ""
        } else {
            inside.as_str()
        };
        let below = self
            .visible
            .range(start.to_owned()..)
            .take_while(|(path, _)| path.starts_with(start));
        let files = below
            .filter(|(_, named)| named.inode().is_some())
            .map(|(path, _)| &path[start.len()..]);
        files
            .filter(|name| !name.contains('/'))
            .map(str::to_owned)
            .collect()
    }

    /// The paths of all files, sorted.
    pub fn paths(&self) -> Vec<String> {
        let files = self
            .visible
            .iter()
            .filter(|(_, named)| named.inode().is_some());
        files.map(|(path, _)| path.clone()).collect()
    }

    /// Names a new file.
    pub fn create(&mut self, path: &str, inode: InodeId) -> io::Result<()> {
        self.need_folder(path)?;
        self.change(NameChange::Set(path.to_owned(), DirEntry::File(inode)));
        Ok(())
    }

    /// Creates a directory and its parents.
    pub fn create_dir(&mut self, path: &str) -> io::Result<()> {
        let ends: Vec<usize> = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()])
            .collect();
        for end in ends {
            match self.visible.get(&path[..end]) {
                Some(DirEntry::Directory) => {}
                Some(DirEntry::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => self.change(NameChange::Set(path[..end].to_owned(), DirEntry::Directory)),
            }
        }
        Ok(())
    }

    /// Renames a file. Returns the inode that it replaces, if any.
    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<Option<InodeId>> {
        let inode = self.file(from)?;
        self.need_folder(to)?;
        let replaced = self
            .visible
            .get(to)
            .and_then(|named| named.inode())
            .filter(|replaced| *replaced != inode);
        self.change(NameChange::Move(from.to_owned(), to.to_owned(), inode));
        Ok(replaced)
    }

    /// Removes a file's name.
    pub fn remove(&mut self, path: &str) -> io::Result<InodeId> {
        let inode = self.file(path)?;
        self.change(NameChange::Unset(path.to_owned()));
        Ok(inode)
    }

    /// Changes made so far.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Makes the changes to `directory` among the first `covered` durable.
    pub fn settle(&mut self, directory: &str, covered: u64) {
        let due: Vec<u64> = self
            .unsynced
            .range(..covered)
            .filter(|(_, change)| change.touches(directory))
            .map(|(n, _)| *n)
            .collect();
        for n in due {
            if let Some(change) = self.unsynced.remove(&n) {
                change.apply(&mut self.durable);
            }
        }
    }

    /// Simulates a power loss: each directory keeps a prefix of its unsynced changes, as with a journal.
    pub fn lose_power(&mut self, rng: &mut Prng) {
        let mut ended: BTreeSet<String> = BTreeSet::new();
        for change in std::mem::take(&mut self.unsynced).into_values() {
            let dirs: Vec<String> = match &change {
                NameChange::Set(path, _) | NameChange::Unset(path) => {
                    vec![directory_of(path).to_owned()]
                }
                NameChange::Move(from, to, _) => {
                    vec![directory_of(from).to_owned(), directory_of(to).to_owned()]
                }
            };
            if dirs.iter().any(|directory| ended.contains(directory)) || rng.chance(400_000) {
                ended.extend(dirs);
            } else {
                change.apply(&mut self.durable);
            }
        }
        // A lost directory takes its content with it. Paths are sorted, so a directory comes before its content.
        let mut kept: BTreeMap<String, DirEntry> = BTreeMap::new();
        for (path, named) in std::mem::take(&mut self.durable) {
            let directory = directory_of(&path);
            if directory.is_empty() || kept.get(directory) == Some(&DirEntry::Directory) {
                kept.insert(path, named);
            }
        }
        self.durable = kept.clone();
        self.visible = kept;
    }

    /// The files that have a name now.
    pub fn named(&self) -> BTreeSet<InodeId> {
        self.visible
            .values()
            .filter_map(|named| named.inode())
            .collect()
    }

    /// Whether any name refers to the file, now or after a power loss.
    pub fn hold(&self, inode: InodeId) -> bool {
        let named = DirEntry::File(inode);
        let later = |change: &NameChange| {
            matches!(change, NameChange::Set(_, n) if *n == named)
                || matches!(change, NameChange::Move(_, _, i) if *i == inode)
        };
        self.visible
            .values()
            .chain(self.durable.values())
            .any(|n| *n == named)
            || self.unsynced.values().any(later)
    }

    fn need_folder(&self, path: &str) -> io::Result<()> {
        match self.visible.get(directory_of(path)) {
            Some(DirEntry::Directory) => Ok(()),
            Some(DirEntry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None if directory_of(path).is_empty() => Ok(()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn change(&mut self, change: NameChange) {
        change.clone().apply(&mut self.visible);
        self.unsynced.insert(self.changes, change);
        self.changes += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{Names, Prng};

    fn with_file(path: &str) -> Names {
        let mut names = Names::default();
        names.found("data");
        names.create(path, 1).unwrap();
        names
    }

    #[test]
    fn a_rename_without_a_directory_sync_is_kept_in_some_power_losses_and_lost_in_others() {
        let (mut old, mut new) = (0, 0);
        for seed in 0..100 {
            let mut names = with_file("data/a.tmp");
            names.settle("data", names.changes());
            names.rename("data/a.tmp", "data/a").unwrap();
            names.lose_power(&mut Prng::new(seed, "test", 0));
            match names.files_in("data").join(" ").as_str() {
                "a" => new += 1,
                "a.tmp" => old += 1,
                other => panic!("{other}"),
            }
        }
        assert!(old > 10 && new > 10);
    }

    #[test]
    fn a_synced_file_in_a_directory_whose_own_name_was_not_synced_may_be_lost() {
        let lost = (0..100).filter(|seed| {
            let mut names = Names::default();
            names.found("data");
            names.create_dir("data/raft").unwrap();
            names.create("data/raft/log", 1).unwrap();
            names.settle("data/raft", names.changes());
            names.lose_power(&mut Prng::new(*seed, "test", 0));
            names.file("data/raft/log").is_err()
        });
        assert!((20..60).contains(&lost.count()));
    }

    #[test]
    fn a_directory_sync_covers_only_changes_made_before_it() {
        let mut names = with_file("data/a");
        let covered = names.changes();
        names.create("data/b", 2).unwrap();
        names.settle("data", covered);
        let survivors = |seed| {
            let mut names = Names {
                visible: names.visible.clone(),
                durable: names.durable.clone(),
                unsynced: names.unsynced.clone(),
                changes: 2,
            };
            names.lose_power(&mut Prng::new(seed, "test", 0));
            names.files_in("data").join(" ")
        };
        assert!(
            (0..50)
                .map(survivors)
                .all(|left| left == "a" || left == "a b")
        );
        assert!((0..50).map(survivors).any(|left| left == "a"));
    }

    #[test]
    fn listing_shows_files_of_one_directory_only() {
        let mut names = with_file("data/a");
        names.create_dir("data/sub").unwrap();
        names.create("data/sub/b", 2).unwrap();
        names.found("data2");
        names.create("data2/c", 3).unwrap();
        assert_eq!(names.files_in("data"), ["a"]);
        assert_eq!(names.files_in("data/sub"), ["b"]);
        assert!(names.create("missing/x", 4).is_err());
    }
}
