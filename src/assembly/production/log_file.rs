//! `log_file`: log rotation.
//!
//! As in Consul 1.10, `/var/log/muster.log` yields files such as `/var/log/muster-1700000000000000000.log`, which are
//! never renamed. The configured name is a symlink to the newest. A start continues that file, so a restart loop uses
//! up no retention.

use muster_config::LogFileSettings;
use muster_model::Timestamp;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The length of the timestamp in a file name: nanoseconds since 1970.
const DIGITS: usize = 19;

pub(super) struct RotatingFile {
    settings: LogFileSettings,
    dir: PathBuf,
    stem: String,
    extension: String,
    mode: u32,
    current: Option<OpenLogFile>,
}

struct OpenLogFile {
    file: File,
    path: PathBuf,
    inode: u64,
    made: Timestamp,
}

impl RotatingFile {
    /// The first file is created with the first line.
    pub fn new(mut settings: LogFileSettings) -> RotatingFile {
        if settings.path.is_dir() {
            settings.path.push("consul.log");
        }
        let text = |part: &OsStr| part.to_string_lossy().into_owned();
        let path = &settings.path;
        RotatingFile {
            dir: path
                .parent()
                .filter(|dir| !dir.as_os_str().is_empty())
                .unwrap_or(Path::new("."))
                .to_owned(),
            stem: path.file_stem().map_or_else(|| "consul".to_owned(), text),
            extension: path.extension().map_or_else(|| "log".to_owned(), text),
            mode: 0o640,
            current: None,
            settings,
        }
    }

    /// Creates files with these permissions.
    pub fn with_mode(self, mode: u32) -> RotatingFile {
        RotatingFile { mode, ..self }
    }

    /// Fails unless a file can be created. It rotates and removes nothing.
    pub fn check(&self, now: Timestamp) -> io::Result<()> {
        if self.earlier_times().is_empty() {
            return self.open_next(now).map(drop);
        }
        Ok(rustix::fs::access(&self.dir, rustix::fs::Access::WRITE_OK)?)
    }

    /// A line is never split across two files.
    pub fn write(&mut self, line: &[u8], now: Timestamp) -> io::Result<()> {
        if line.is_empty() {
            return Ok(());
        }
        if self.current.is_none() {
            self.current = self.open_newest(now);
        }

        let is_over = |open: &OpenLogFile| {
            let age = Duration::from_nanos(
                now.as_unix_nanos()
                    .saturating_sub(open.made.as_unix_nanos()),
            );
            // logrotate may have renamed, removed or truncated the file.
            let Some(found) = fs::metadata(&open.path)
                .ok()
                .filter(|found| found.ino() == open.inode)
            else {
                return true;
            };
            age >= self.settings.rotate_after
                || self
                    .settings
                    .rotate_bytes
                    .is_some_and(|most| found.len() >= most)
        };
        let open = match self.current.take().filter(|open| !is_over(open)) {
            Some(open) => open,
            None => self.open_next(now)?,
        };

        // Half a line, as on a full disk, would stop a JSON parser.
        let file = &mut self.current.insert(open).file;
        let length = file.metadata()?.len();
        let written = file.write_all(line);
        if written.is_err() {
            let _ = file.set_len(length);
        }
        written
    }

    /// The file that an earlier process has left, unless others may read more of it than they should.
    fn open_newest(&self, now: Timestamp) -> Option<OpenLogFile> {
        let time = self.earlier_times().pop()?;
        let name = self.name_at(time);
        let path = self.dir.join(&name);

        let mut file = File::options().read(true).append(true).open(&path).ok()?;
        let found = file.metadata().ok()?;
        if found.mode() & 0o777 & !self.mode != 0 {
            return None;
        }

        // A power loss may have left half a line.
        let mut last = [b'\n'];
        if let Some(end) = found.len().checked_sub(1) {
            file.read_exact_at(&mut last, end).ok()?;
        }
        if last != [b'\n'] {
            file.write_all(b"\n").ok()?;
        }

        let _ = self.link_to(&name);
        Some(OpenLogFile {
            file,
            path,
            inode: found.ino(),
            made: Timestamp::from_unix_nanos(time).min(now),
        })
    }

    fn open_next(&self, now: Timestamp) -> io::Result<OpenLogFile> {
        fs::create_dir_all(&self.dir)?;
        let earlier = self.earlier_times();
        // Names must increase even if the clock goes back, or the newest file would be deleted first.
        let time = earlier
            .last()
            .map_or(0, |last| last.saturating_add(1))
            .max(now.as_unix_nanos());
        let name = self.name_at(time);
        let file = File::options()
            .append(true)
            .create(true)
            .mode(self.mode)
            .open(self.dir.join(&name))?;
        // A failed symlink or cleanup must not lose log lines.
        let _ = self.link_to(&name);
        for time in earlier
            .iter()
            .rev()
            .skip(self.settings.kept_files.unwrap_or(usize::MAX))
        {
            let _ = fs::remove_file(self.dir.join(self.name_at(*time)));
        }
        Ok(OpenLogFile {
            inode: file.metadata()?.ino(),
            file,
            path: self.dir.join(name),
            made: now,
        })
    }

    fn name_at(&self, time: u64) -> String {
        format!("{}-{time:0DIGITS$}.{}", self.stem, self.extension)
    }

    fn time_of(&self, name: &OsStr) -> Option<u64> {
        let name = name.to_str()?;
        let time = name
            .strip_prefix(&self.stem)?
            .get(1..=DIGITS)?
            .parse()
            .ok()?;
        (self.name_at(time) == name).then_some(time)
    }

    /// The timestamps of the existing log files, oldest first.
    fn earlier_times(&self) -> Vec<u64> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut times: Vec<u64> = entries
            .filter_map(|entry| self.time_of(&entry.file_name()))
            .collect();
        times.sort_unstable();
        times
    }

    /// A file with that name that is not our symlink is left alone.
    fn link_to(&self, name: &str) -> io::Result<()> {
        let link = &self.settings.path;
        if fs::read_link(link).is_ok_and(|target| self.time_of(target.as_os_str()).is_some()) {
            fs::remove_file(link)?;
        }
        symlink(name, link)
    }
}

#[cfg(test)]
mod tests {
    use super::RotatingFile;
    use muster_config::LogFileSettings;
    use muster_model::Timestamp;
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    fn dir(test: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("muster-log-{test}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn log(dir: &Path, kept_files: Option<usize>, lines: &[(u64, &str)]) {
        let settings = LogFileSettings {
            path: dir.join("m.log"),
            rotate_bytes: Some(4),
            rotate_after: Duration::from_secs(60),
            kept_files,
        };
        let mut file = RotatingFile::new(settings);
        for (second, line) in lines {
            file.write(
                line.as_bytes(),
                Timestamp::from_unix_nanos(second * 1_000_000_000),
            )
            .unwrap();
        }
    }

    /// The files' contents in name order. Removes the directory.
    fn contents(dir: &Path) -> Vec<String> {
        let mut paths: Vec<PathBuf> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        paths.sort();
        let texts = paths
            .iter()
            .map(|path| fs::read_to_string(path).unwrap())
            .collect();
        fs::remove_dir_all(dir).unwrap();
        texts
    }

    #[test]
    fn a_file_that_is_full_or_old_is_followed_by_the_next_and_the_name_leads_to_the_newest() {
        let dir = dir("rotation");
        log(
            &dir,
            None,
            &[
                (100, "aaa"),
                (101, "bbb"),
                (102, "c"),
                (161, "d"),
                (162, "e"),
            ],
        );
        assert_eq!(contents(&dir), ["aaabbb", "cd", "e", "e"]);
    }

    #[test]
    fn a_file_that_is_moved_away_is_followed_by_a_new_one() {
        let dir = dir("moved");
        let settings = LogFileSettings {
            path: dir.join("m.log"),
            rotate_bytes: None,
            rotate_after: Duration::MAX,
            kept_files: None,
        };
        let mut file = RotatingFile::new(settings);
        file.write(b"before", Timestamp::from_unix_nanos(1))
            .unwrap();
        fs::rename(
            fs::canonicalize(dir.join("m.log")).unwrap(),
            dir.join("a.1"),
        )
        .unwrap();
        file.write(b"after", Timestamp::from_unix_nanos(2)).unwrap();
        assert_eq!(contents(&dir), ["before", "after", "after"]);
    }

    #[test]
    fn only_the_oldest_of_its_own_files_are_removed_also_after_the_clock_was_set_back() {
        let dir = dir("pruning");
        for name in ["m-1.log", "m-0000000000000000001.log.gz", "m.log"] {
            fs::write(dir.join(name), name).unwrap();
        }
        log(&dir, Some(1), &[(100, "first"), (101, "second")]);
        log(&dir, Some(1), &[(50, "third"), (51, "fourth")]);
        assert_eq!(
            contents(&dir),
            [
                "m-0000000000000000001.log.gz",
                "third",
                "fourth",
                "m-1.log",
                "m.log"
            ]
        );
    }

    #[test]
    fn a_file_that_a_wrong_clock_has_named_is_rotated_on_time() {
        let dir = dir("future");
        log(&dir, None, &[(1_000_000, "a\n")]);

        log(&dir, None, &[(100, "\n"), (161, "c")]);
        assert_eq!(contents(&dir), ["a\n\n", "c", "c"]);
    }

    #[test]
    fn a_restart_loop_rotates_and_removes_nothing() {
        let dir = dir("restarts");
        log(&dir, Some(1), &[(100, "old\n"), (101, "a")]);

        let settings = LogFileSettings {
            path: dir.join("m.log"),
            rotate_bytes: None,
            rotate_after: Duration::from_secs(60),
            kept_files: Some(1),
        };
        for second in 102..300 {
            let now = Timestamp::from_unix_nanos(second * 1_000_000_000);
            let mut file = RotatingFile::new(settings.clone());
            file.check(now).unwrap();
            file.write(if second < 104 { b"b\n" } else { b"" }, now)
                .unwrap();
        }
        assert_eq!(contents(&dir), ["old\n", "a\nb\nb\n", "a\nb\nb\n"]);
    }
}
