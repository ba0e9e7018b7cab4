//! Runs a command that does not outlive its parent, however the parent dies.
//!
//! Linux can signal a process when its parent dies (prctl(2), `PR_SET_PDEATHSIG`), and the setting survives exec.
//! Setting it between fork and exec would need unsafe code, so this program is started instead, sets it, and execs the
//! command. The command's descendants are not covered; its [`guard`](super::guard) handles them.

use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::raw_args;
use crate::report::{CommandResult, Report};
use muster_runtime::tokio::sys::system;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Signal, getpid, getppid};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The subcommand that sets the parent-death signal and execs a command.
pub(crate) const NAME: &str = "tethered";

pub(crate) const FLAGS: &[FlagSpec] = &[
    value("parent", "pid", "Kill the command when this process exits."),
    switch(
        "poised",
        "Read the command's environment from standard input before starting it.",
    ),
];

/// The search path if `PATH` is not set.
const PATH: &str = "/bin:/usr/bin";

/// Exit codes for a failed exec, as in a shell.
const NOT_FOUND: u8 = 127;
const NOT_STARTED: u8 = 126;

/// Whether `command` can be run.
///
/// # Errors
/// There is no such program, or we may not run it.
pub(super) fn check(command: &[String]) -> io::Result<()> {
    let program = command
        .first()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no program is named"))?;
    let path = std::env::var("PATH").unwrap_or_else(|_| PATH.to_owned());
    find(program, &path)
        .map(drop)
        .map_err(|e| io::Error::new(e.kind(), format!("{program}: {e}")))
}

/// Builds a process that runs `command` in its own process group and gets SIGTERM when this process dies.
fn tethered(command: &[OsString], flags: &[&str]) -> io::Result<Command> {
    let mut own = Command::new(system().own_executable()?);
    own.arg(NAME)
        .arg(format!("-parent={}", getpid().as_raw_nonzero()))
        .args(flags)
        .arg("--")
        .args(command);
    own.process_group(0);
    Ok(own)
}

/// Starts `command` with the additional environment `variables`.
pub(super) fn start(
    command: &[OsString],
    variables: &[(String, String)],
    stdin: Stdio,
) -> io::Result<Child> {
    tethered(command, &[])?
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(stdin)
        .spawn()
}

/// A command without standard input that is spawned and waiting to exec. It exits if this is dropped first.
pub(super) struct ReadyCommand {
    child: Child,
}

impl ReadyCommand {
    /// Spawns the process that will exec `command`.
    pub(super) fn start(command: &[OsString]) -> io::Result<ReadyCommand> {
        Ok(ReadyCommand {
            child: tethered(command, &["-poised"])?
                .stdin(Stdio::piped())
                .spawn()?,
        })
    }

    /// Lets it exec, with these additional environment variables. Fails if the process has exited.
    pub(super) fn go(mut self, env: &[(String, String)]) -> io::Result<Child> {
        let mut pipe = self.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        pipe.write_all(&encoded(env))?;
        Ok(self.child)
    }
}

/// Encodes the environment for a waiting command, with a terminator that tells it to proceed.
fn encoded(env: &[(String, String)]) -> Vec<u8> {
    let lines = env.iter().map(|(name, value)| format!("{name}={value}\0"));
    (lines.collect::<String>() + "\0").into_bytes()
}

/// Decodes the environment; `None` if the terminator is missing.
fn variables(encoded: &[u8]) -> Option<Vec<(String, String)>> {
    let text = String::from_utf8(encoded.to_vec()).ok()?;
    let lines = text
        .strip_suffix('\0')
        .filter(|lines| lines.is_empty() || lines.ends_with('\0'))?;
    lines
        .split_terminator('\0')
        .map(|line| {
            line.split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        })
        .collect()
}

/// The file that is run under this name, as execvp(3) finds it.
fn find(program: &str, path: &str) -> io::Result<PathBuf> {
    let dirs: Vec<&str> = if program.contains('/') {
        vec![""]
    } else {
        path.split(':').collect()
    };
    let mut why = Errno::NOENT;
    for dir in dirs {
        let file = Path::new(dir).join(program);
        match access(&file, Access::EXEC_OK) {
            Ok(()) if !file.is_dir() => return Ok(file),
            Ok(()) | Err(Errno::ACCESS) => why = Errno::ACCESS,
            Err(_) => {}
        }
    }
    Err(why.into())
}

/// Sets the parent-death signal and execs the command.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let parent = call
        .args
        .number("parent")?
        .ok_or("tethered is for the guard of a command to start")?;
    let program = call.args.words.first().ok_or("no program is named")?;
    system()
        .signal_at_parent_death(Signal::TERM)
        .map_err(|e| format!("Error tying {program} to its parent: {e}"))?;
    // The parent may have died before the signal was set up.
    let stands =
        getppid().is_some_and(|pid| u64::try_from(pid.as_raw_nonzero().get()) == Ok(parent));
    if !stands && call.args.is_on("poised") {
        // The command was only being prepared, and the parent has reported why it gave up.
        return Ok(Report {
            code: 1,
            ..Report::default()
        });
    }
    if !stands {
        return Err(format!(
            "{program} is not started: its parent process {parent} has exited"
        ));
    }
    let mut command = raw_args::program(&call.args.words);
    if call.args.is_on("poised") {
        let mut message = Vec::new();
        io::stdin()
            .lock()
            .read_to_end(&mut message)
            .map_err(|e| format!("Error reading the variables of {program}: {e}"))?;
        match variables(&message) {
            Some(variables) => command.envs(variables).stdin(Stdio::null()),
            // The parent no longer wants the command to run.
            None => return Ok(Report::default()),
        };
    }
    let error = command.exec();
    let code = if error.kind() == io::ErrorKind::NotFound {
        NOT_FOUND
    } else {
        NOT_STARTED
    };
    Ok(Report {
        code,
        ..Report::failed(format!("{program}: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::{check, encoded, find, variables};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_program_is_found_where_it_will_be_run_from() {
        let dir = std::env::temp_dir().join(format!("muster-tether-{}", std::process::id()));
        fs::create_dir_all(dir.join("folder")).unwrap();
        fs::write(dir.join("program"), "").unwrap();
        let path = format!("/none/such:{}:/bin", dir.display());
        let kind = |program: &str| find(program, &path).map_err(|e| e.kind());
        assert_eq!(kind("program"), Err(std::io::ErrorKind::PermissionDenied));
        assert_eq!(kind("folder"), Err(std::io::ErrorKind::PermissionDenied));
        fs::set_permissions(dir.join("program"), fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(kind("program"), Ok(dir.join("program")));
        assert_eq!(kind("sh"), Ok("/bin/sh".into()));
        assert_eq!(kind("/bin/sh"), Ok("/bin/sh".into()));
        assert_eq!(kind("none-such"), Err(std::io::ErrorKind::NotFound));
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn variables_are_told_whole_or_the_command_does_not_run() {
        let env =
            [("A", "1=\n"), ("B", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let whole = encoded(&env);
        assert_eq!(
            (variables(&whole), variables(&encoded(&[]))),
            (Some(env.to_vec()), Some(Vec::new()))
        );
        assert!((0..whole.len()).all(|length| variables(&whole[..length]).is_none()));
    }

    #[test]
    fn what_cannot_be_started_is_named_before_anything_is() {
        let error = check(&["/none/such".to_owned()]).unwrap_err().to_string();
        assert!(error.starts_with("/none/such: "), "{error}");
        check(&["/bin/sh".to_owned(), "-c".to_owned()]).unwrap();
        assert!(check(&[]).is_err());
    }
}
