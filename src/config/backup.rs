//! The `backup` block.

use super::reader::SettingsReader;
use std::path::PathBuf;
use std::time::Duration;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_hours(1);

/// A server's continuous backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSettings {
    /// `dir`: where the files go.
    pub dir: PathBuf,
    /// `interval`: the time between snapshot files.
    pub interval: Duration,
    /// `log_interval`: the time between log files.
    pub log_interval: Duration,
    /// `retain`: how far back a recovery can go.
    pub retain: Duration,
    /// `retain_bytes`: the most that the cluster's files take in `dir`, except for the newest chain.
    pub retain_bytes: u64,
    /// `ship_command`: a shell command that copies a finished file elsewhere.
    pub ship_command: Option<String>,
}

impl BackupSettings {
    /// Whether `dir` is like `s3://bucket`. Earlier releases took that for a relative path, so the agent still starts.
    pub fn is_dir_url(&self) -> bool {
        let dir = self.dir.to_string_lossy();
        let is_scheme = |text: &str| {
            text.chars()
                .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        dir.split_once("://")
            .is_some_and(|(scheme, _)| is_scheme(scheme))
    }

    /// Why no backup can be kept with these settings.
    pub fn fault(&self) -> Option<String> {
        self.is_dir_url().then(|| {
            format!(
                "backup.dir {:?} must be a local directory, not a URL: copy the files there with backup.ship_command",
                muster_model::MaskedUrl(&self.dir.to_string_lossy()).to_string()
            )
        })
    }
}

pub(super) fn read(reader: &mut SettingsReader<'_>, is_server: bool) -> Option<BackupSettings> {
    let text = |key| reader.settings.text(key).filter(|text| !text.is_empty());
    let dir = text("backup.dir");
    let ship_command = text("backup.ship_command");

    let settings = BackupSettings {
        dir: dir.unwrap_or_default().into(),
        interval: reader.span("backup.interval", Duration::from_hours(1), MIN_INTERVAL),
        log_interval: reader.span_within(
            "backup.log_interval",
            Duration::from_secs(30),
            MIN_INTERVAL,
            MAX_LOG_INTERVAL,
        ),
        retain: reader.span("backup.retain", Duration::from_hours(7 * 24), MIN_INTERVAL),
        retain_bytes: reader
            .int("backup.retain_bytes", 10 << 30, 1, i64::MAX)
            .unsigned_abs(),
        ship_command: ship_command.map(str::to_owned),
    };

    if dir.is_none() {
        let others = [
            "interval",
            "log_interval",
            "retain",
            "retain_bytes",
            "ship_command",
        ];
        let mut keys = others.into_iter().map(|key| format!("backup.{key}"));
        if let Some(key) = keys.find(|key| reader.settings.at(key).is_some())
            && !reader.is_part
        {
            reader.broken(format!("{key} needs backup.dir"));
        }
        return None;
    }
    if !is_server {
        let warning = "backup.dir has no effect on a client agent: set it on the servers";
        reader.warnings.push(warning.to_owned());
        return None;
    }
    Some(settings)
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;

    #[test]
    fn a_directory_is_enough_and_nothing_works_without_one() {
        let server = parse(r#"server = true backup { dir = "/b" }"#).unwrap();
        assert_eq!(server.backup.unwrap().interval.as_secs(), 3600);

        let client = parse(r#"backup { dir = "/b" }"#).unwrap();
        assert!(client.backup.is_none() && client.warnings[0].contains("backup.dir"));

        for (block, problem) in [
            (r#"retain = "1h""#, "backup.retain needs backup.dir"),
            (r#"dir = "/b" interval = "0s""#, "backup.interval"),
            (r#"dir = "/b" retain_bytes = 0"#, "backup.retain_bytes"),
        ] {
            let error = parse(&format!("server = true backup {{ {block} }}")).unwrap_err();
            assert!(error.to_string().contains(problem), "{error}");
        }
    }
}
