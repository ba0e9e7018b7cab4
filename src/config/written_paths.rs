//! The paths that an agent writes, and what an operator can do about one that it cannot write.

use super::{AuditSinkSettings, Config};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

/// The setting that names a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathSetting {
    /// `data_dir`.
    DataDir,
    /// `backup.dir`.
    BackupDir,
    /// The `path` of a sink of `audit`.
    AuditSink,
    /// `log_file`.
    LogFile,
    /// `pid_file`.
    PidFile,
    /// A Unix socket of `addresses.http`.
    HttpSocket,
}

impl PathSetting {
    /// Whether the agent creates missing directories.
    pub fn creates_dir(self) -> bool {
        !matches!(self, PathSetting::PidFile | PathSetting::HttpSocket)
    }

    /// The path with this setting.
    pub fn at(self, path: &Path) -> WrittenPath {
        WrittenPath {
            setting: self,
            path: path.to_owned(),
        }
    }
}

/// A file or directory that an agent writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenPath {
    /// The setting that names it.
    pub setting: PathSetting,
    /// The path as it is configured.
    pub path: PathBuf,
}

impl WrittenPath {
    /// The directory in which the agent creates files. The path of a log may name a file or a directory, which `is_dir`
    /// tells.
    pub fn dir(&self, is_dir: impl FnOnce(&Path) -> bool) -> &Path {
        let names_dir = match self.setting {
            PathSetting::DataDir | PathSetting::BackupDir => true,
            PathSetting::AuditSink | PathSetting::LogFile => is_dir(&self.path),
            PathSetting::PidFile | PathSetting::HttpSocket => false,
        };
        if names_dir {
            return &self.path;
        }

        let parent = self.path.parent().filter(|it| !it.as_os_str().is_empty());
        parent.unwrap_or(Path::new("."))
    }

    /// The message for a failure to write in `dir`, with its remedy.
    pub fn refusal(&self, dir: &Path, error: &io::Error) -> String {
        let path = self.path.display();
        let subject = match self.setting {
            PathSetting::DataDir => format!("data_dir {path}"),
            PathSetting::BackupDir => format!("backup.dir {path}"),
            PathSetting::AuditSink => format!("audit: cannot write to {path}"),
            PathSetting::LogFile => format!("log_file {path}"),
            PathSetting::PidFile => format!("pid_file {path}"),
            PathSetting::HttpSocket => format!("cannot listen on unix://{path} for HTTP"),
        };
        format!("{subject}: {error}: {}", self.remedy(dir, error.kind()))
    }

    /// What to do about a failure to write in `dir`.
    pub fn remedy(&self, dir: &Path, error: ErrorKind) -> String {
        let dir = dir.display();
        match (error, self.setting) {
            (ErrorKind::ReadOnlyFilesystem, _) => format!(
                "under systemd, create {dir} for the agent's user, and add ReadWritePaths={dir} to the unit's [Service] with \
                 'systemctl edit'. In a container, mount a volume there"
            ),
            (ErrorKind::NotFound, setting) if !setting.creates_dir() => {
                format!("it needs the directory {dir}, which does not exist on this host")
            }
            (ErrorKind::NotADirectory | ErrorKind::AlreadyExists, PathSetting::DataDir) => {
                format!("{dir} is not a directory, or lies below a file")
            }
            (_, PathSetting::DataDir) => {
                "check that the directory exists, is writable for this user, and that its disk has room".to_owned()
            }
            (_, PathSetting::BackupDir) => "make it a directory that this user can write to".to_owned(),
            (_, PathSetting::HttpSocket) => {
                "make its directory writable for this user, or change addresses.http".to_owned()
            }
            (_, PathSetting::AuditSink | PathSetting::LogFile | PathSetting::PidFile) => {
                "make its directory writable for this user, or change the path".to_owned()
            }
        }
    }
}

impl AuditSinkSettings {
    /// Whether the sink is the process's standard output.
    pub fn is_stdout(&self) -> bool {
        self.file.path == Path::new("/dev/stdout")
    }

    /// Whether the sink is the process's standard error.
    pub fn is_stderr(&self) -> bool {
        self.file.path == Path::new("/dev/stderr")
    }

    /// Where a relative path goes if it cannot be written in the working directory. Consul without a licence ignores
    /// the block, so files keep the relative path from its manual, while units run in `/`.
    pub fn path_below(&self, data_dir: &Path) -> Option<PathBuf> {
        let path = &self.file.path;
        let names = path
            .components()
            .filter(|part| matches!(part, Component::Normal(_)));
        let below: PathBuf = names.collect();
        (path.is_relative() && below.file_name().is_some()).then(|| data_dir.join(below))
    }
}

impl Config {
    /// Everything that an agent with this configuration writes, except for temporary files.
    pub fn written_paths(&self) -> Vec<WrittenPath> {
        let backup = self.backup.iter().filter(|it| !it.is_dir_url());
        let sinks = self
            .audit
            .iter()
            .filter(|sink| !sink.is_stdout() && !sink.is_stderr());
        let log = self.log_outputs.file.iter();
        let sockets = self.listen.http_sockets.iter();

        let mut paths = Vec::new();
        paths.extend(self.data_dir.iter().map(|it| PathSetting::DataDir.at(it)));
        paths.extend(backup.map(|it| PathSetting::BackupDir.at(&it.dir)));
        paths.extend(sinks.map(|it| PathSetting::AuditSink.at(&it.file.path)));
        paths.extend(log.map(|it| PathSetting::LogFile.at(&it.path)));
        paths.extend(self.pid_file.iter().map(|it| PathSetting::PidFile.at(it)));
        paths.extend(sockets.map(|it| PathSetting::HttpSocket.at(it)));
        paths
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;
    use std::io::ErrorKind;
    use std::path::Path;

    const ALL: &str = r#"
        server = true data_dir = "/d" backup { dir = "/b" } log_file = "/l/" pid_file = "pid"
        addresses { http = "unix:///s/http.sock" }
        audit { enabled = true sink "a" { path = "/a/a.json" } sink "b" { path = "/dev/stdout" } sink "c" { path = "/c" } }
    "#;

    #[test]
    fn every_setting_gives_the_directory_that_gets_its_files() {
        let paths = parse(ALL).unwrap().written_paths();
        let dirs = Vec::from_iter(
            paths
                .iter()
                .map(|it| it.dir(|path| path == Path::new("/c"))),
        );
        assert_eq!(
            dirs,
            ["/d", "/b", "/a", "/c", "/l", ".", "/s"].map(Path::new)
        );
    }

    #[test]
    fn only_a_read_only_file_system_names_the_units_setting() {
        for written in parse(ALL).unwrap().written_paths() {
            let refusal = |kind: ErrorKind| written.refusal(Path::new("/x"), &kind.into());
            assert!(refusal(ErrorKind::ReadOnlyFilesystem).contains("ReadWritePaths=/x "));
            assert!(!refusal(ErrorKind::PermissionDenied).contains("ReadWritePaths"));
        }
    }

    #[test]
    fn only_a_relative_sink_moves_and_it_stays_below_the_data_directory() {
        for (path, moved) in [
            ("data/audit/a.json", Some("/d/data/audit/a.json")),
            ("./../a.json", Some("/d/a.json")),
            ("..", None),
            ("/var/a.json", None),
        ] {
            let block = format!("audit {{ enabled = true sink \"a\" {{ path = {path:?} }} }}");
            let below = parse(&block).unwrap().audit[0].path_below(Path::new("/d"));
            assert_eq!(below.as_deref(), moved.map(Path::new), "{path}");
        }
    }
}
