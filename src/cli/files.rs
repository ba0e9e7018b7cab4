//! File I/O of commands: size-limited reads and atomic writes.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Maximum size of a value, script or export, in bytes.
pub(super) const MAX_INPUT_BYTES: u64 = 1 << 30;

/// Reads `source` to the end; fails if it exceeds `max` bytes.
pub(super) fn read_at_most(source: impl Read, max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        Err(io::Error::other(format!(
            "it must have at most {max} bytes"
        )))
    } else {
        Ok(bytes)
    }
}

/// Like [`read_at_most`], for a file.
pub(super) fn read_file(path: &str, max: u64) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, max)
}

/// A temporary file or directory next to its final path. Removed on drop unless it was finished.
pub(super) struct UnfinishedPath {
    /// The temporary path.
    pub(super) beside: PathBuf,
    place: PathBuf,
}

impl UnfinishedPath {
    /// Chooses a temporary path for `place`.
    pub(super) fn of(place: &Path) -> UnfinishedPath {
        let mut beside = place.as_os_str().to_owned();
        beside.push(format!(".{}.unfinished", std::process::id()));
        UnfinishedPath {
            beside: beside.into(),
            place: place.to_owned(),
        }
    }

    /// Renames it to the final path.
    pub(super) fn finish(self) -> io::Result<()> {
        fs::rename(&self.beside, &self.place)
    }
}

impl Drop for UnfinishedPath {
    fn drop(&mut self) {
        // After `finish` the path no longer exists, and this does nothing.
        let _ = fs::remove_file(&self.beside).or_else(|_| fs::remove_dir_all(&self.beside));
    }
}

#[cfg(test)]
mod tests {
    use super::{UnfinishedPath, read_at_most};
    use std::{fs, io};

    #[test]
    fn input_without_end_is_refused() {
        assert_eq!(read_at_most(&b"abc"[..], 3).unwrap(), b"abc");
        assert_eq!(
            read_at_most(io::repeat(0), 3).unwrap_err().to_string(),
            "it must have at most 3 bytes"
        );
    }

    #[test]
    fn what_is_not_finished_leaves_nothing() {
        let dir = std::env::temp_dir().join(format!("muster-unfinished-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let [kept, file, tree] =
            ["kept", "file", "tree"].map(|name| UnfinishedPath::of(&dir.join(name)));
        fs::write(&kept.beside, "x")
            .and_then(|()| fs::write(&file.beside, "x"))
            .unwrap();
        fs::create_dir_all(tree.beside.join("below")).unwrap();
        kept.finish().unwrap();
        drop((file, tree));
        let left: Vec<_> = fs::read_dir(&dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(left, ["kept"]);
        fs::remove_dir_all(dir).unwrap();
    }
}
