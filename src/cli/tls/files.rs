//! Writes a certificate and its key atomically, never overwriting an existing file.

use super::ca::KeyedCertificate;
use muster_runtime::{Runtime, tokio::Tokio};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The files of `stem`: the certificate's and its key's.
pub(super) fn names(stem: &str) -> [String; 2] {
    [format!("{stem}.pem"), format!("{stem}-key.pem")]
}

/// The first file of `stem` that already exists.
pub(super) fn taken(dir: &Path, stem: &str) -> Option<String> {
    names(stem)
        .into_iter()
        .find(|name| fs::symlink_metadata(dir.join(name)).is_ok())
}

/// A certificate and its key in temporary files.
pub(super) struct UnplacedFiles {
    dir: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl UnplacedFiles {
    pub(super) fn write(dir: &Path, pair: &KeyedCertificate) -> io::Result<UnplacedFiles> {
        let name = |what: &str| dir.join(format!("{what}.{:016x}.unfinished", Tokio::random()));
        let files = UnplacedFiles {
            dir: dir.to_owned(),
            certificate: name("certificate"),
            key: name("key"),
        };
        create(&files.key, &pair.key, 0o600)?;
        create(&files.certificate, &pair.certificate, 0o644)?;
        Ok(files)
    }

    /// Renames them to the names of `stem`; `false` if one exists. The key goes first, so a certificate never lacks its
    /// key.
    pub(super) fn place(&self, stem: &str) -> io::Result<bool> {
        let [certificate, key] = names(stem).map(|name| self.dir.join(name));
        if !rename(&self.key, &key)? {
            return Ok(false);
        }
        let placed = rename(&self.certificate, &certificate);
        if !matches!(placed, Ok(true)) {
            // Undo the key's rename, for the next attempt.
            fs::rename(&key, &self.key)?;
            return placed;
        }
        File::open(&self.dir)?.sync_all()?;
        Ok(true)
    }
}

impl Drop for UnplacedFiles {
    /// Removes the temporary files, unless they were renamed.
    fn drop(&mut self) {
        let _ = (
            fs::remove_file(&self.key),
            fs::remove_file(&self.certificate),
        );
    }
}

fn create(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Renames without replacing; `false` if the target exists.
fn rename(from: &Path, to: &Path) -> io::Result<bool> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        // Some file systems, such as NFS, lack this flag and need two steps.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => link(from, to),
        Err(error) => Err(error.into()),
    }
}

fn link(from: &Path, to: &Path) -> io::Result<bool> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        linked => linked.and_then(|()| fs::remove_file(from)).map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyedCertificate, UnplacedFiles, link, rename};
    use crate::tls::tests::TestDir;
    use std::fs;

    #[test]
    fn both_ways_to_rename_leave_what_is_there() {
        for (way, name) in [(rename as fn(&_, &_) -> _, "rename"), (link, "link")] {
            let dir = TestDir::new(name);
            let [new, old, free] = ["new", "old", "free"].map(|name| dir.0.join(name));
            fs::write(&new, "new").unwrap();
            fs::write(&old, "old").unwrap();
            assert!(!way(&new, &old).unwrap(), "{name}");
            assert_eq!(
                (fs::read_to_string(&old).unwrap().as_str(), new.exists()),
                ("old", true),
                "{name}"
            );
            assert!(way(&new, &free).unwrap(), "{name}");
            assert_eq!(
                (fs::read_to_string(&free).unwrap().as_str(), new.exists()),
                ("new", false),
                "{name}"
            );
        }
    }

    #[test]
    fn a_pair_takes_two_free_names_or_none() {
        let dir = TestDir::new("pair");
        let text = |name: &str| fs::read_to_string(dir.0.join(name)).ok();
        let pair = KeyedCertificate {
            certificate: "new".to_owned(),
            key: "secret".to_owned(),
        };
        fs::write(dir.0.join("a.pem"), "old").unwrap();
        let files = UnplacedFiles::write(&dir.0, &pair).unwrap();
        assert!(!files.place("a").unwrap());
        assert_eq!(
            (text("a.pem").as_deref(), text("a-key.pem")),
            (Some("old"), None)
        );
        assert!(files.place("b").unwrap());
        assert_eq!(
            (text("b.pem").as_deref(), text("b-key.pem").as_deref()),
            (Some("new"), Some("secret"))
        );
        drop(UnplacedFiles::write(&dir.0, &pair).unwrap());
        assert_eq!(fs::read_dir(&dir.0).unwrap().count(), 3);
    }
}
