//! Log outputs besides standard error. Invalid settings are only warnings, since standard error still works.

use super::reader::SettingsReader;
use std::path::PathBuf;
use std::time::Duration;

/// Where the log goes besides standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOutputSettings {
    /// `log_file`.
    pub file: Option<LogFileSettings>,
    /// `enable_syslog`.
    pub syslog: Option<SyslogSettings>,
}

/// `log_file` and `log_rotate_*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFileSettings {
    /// The file name, before the timestamp is inserted.
    pub path: PathBuf,
    /// Rotate at this size.
    pub rotate_bytes: Option<u64>,
    /// Rotate at this age.
    pub rotate_after: Duration,
    /// How many rotated files to keep; `None` keeps all.
    pub kept_files: Option<usize>,
}

/// `enable_syslog`, `syslog_facility` and `syslog_socket`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyslogSettings {
    /// The facility's number (RFC 5424, section 6.2.1).
    pub facility: u8,
    /// Where the daemon listens.
    pub socket: PathBuf,
}

/// By their numbers, from 0. `LOCAL0` to `LOCAL7` follow from 16.
const FACILITIES: [&str; 12] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV",
    "FTP",
];
const LOCAL0: u8 = 16;

pub(super) fn outputs(reader: &mut SettingsReader<'_>) -> LogOutputSettings {
    LogOutputSettings {
        file: log_file(reader),
        syslog: syslog(reader),
    }
}

fn log_file(reader: &SettingsReader<'_>) -> Option<LogFileSettings> {
    let settings = reader.settings;
    let path = settings.text("log_file").filter(|path| !path.is_empty())?;
    Some(LogFileSettings {
        path: if path.ends_with('/') {
            format!("{path}consul.log").into()
        } else {
            path.into()
        },
        rotate_bytes: settings
            .int("log_rotate_bytes")
            .and_then(|bytes| u64::try_from(bytes).ok())
            .filter(|bytes| *bytes > 0),
        rotate_after: settings
            .span("log_rotate_duration")
            .filter(|age| !age.is_zero())
            .unwrap_or(Duration::from_secs(24 * 3600)),
        kept_files: settings
            .int("log_rotate_max_files")
            .filter(|count| *count != 0)
            .map(|count| usize::try_from(count).unwrap_or(0)),
    })
}

fn syslog(reader: &mut SettingsReader<'_>) -> Option<SyslogSettings> {
    if !reader.switch("enable_syslog", false) {
        return None;
    }
    let name = reader
        .settings
        .text("syslog_facility")
        .filter(|name| !name.is_empty())
        .unwrap_or("LOCAL0");
    let facility = facility(&name.to_ascii_uppercase()).unwrap_or_else(|| {
        reader.warnings.push(format!(
            "syslog_facility {name:?} must be one of {}, LOCAL0 to LOCAL7: LOCAL0 is used",
            FACILITIES.join(", ")
        ));
        LOCAL0
    });
    let socket = reader
        .settings
        .text("syslog_socket")
        .filter(|path| !path.is_empty())
        .unwrap_or("/dev/log");
    Some(SyslogSettings {
        facility,
        socket: socket.into(),
    })
}

fn facility(name: &str) -> Option<u8> {
    match name.strip_prefix("LOCAL") {
        Some(number) => number
            .parse::<u8>()
            .ok()
            .filter(|number| *number < 8)
            .map(|number| LOCAL0 + number),
        None => (0..)
            .zip(FACILITIES)
            .find(|(_, known)| *known == name)
            .map(|(number, _)| number),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;

    #[test]
    fn numbers_of_rotation_mean_what_they_mean_to_consul() {
        let of = |more: &str| {
            parse(&format!("log_file = \"/l/\" {more}"))
                .unwrap()
                .log_outputs
                .file
                .unwrap()
        };
        let default = of("");
        assert_eq!(
            (
                default.path.to_str(),
                default.rotate_bytes,
                default.kept_files
            ),
            (Some("/l/consul.log"), None, None)
        );
        assert_eq!(
            of("log_rotate_bytes = -5 log_rotate_duration = \"0s\" log_rotate_max_files = 0"),
            default
        );
        assert_eq!(
            (
                of("log_rotate_max_files = -1").kept_files,
                of("log_rotate_max_files = 3").kept_files
            ),
            (Some(0), Some(3))
        );
    }

    #[test]
    fn an_unknown_facility_is_warned_of_and_stops_no_start() {
        for (name, number, warnings) in [
            ("daemon", 3, 0),
            ("LOCAL7", 23, 0),
            ("LOCAL8", 16, 1),
            ("none", 16, 1),
        ] {
            let config =
                parse(&format!("enable_syslog = true syslog_facility = {name:?}")).unwrap();
            assert_eq!(
                (
                    config.log_outputs.syslog.unwrap().facility,
                    config.warnings.len()
                ),
                (number, warnings),
                "{name}"
            );
        }
    }
}
