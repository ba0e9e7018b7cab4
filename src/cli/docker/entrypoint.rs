//! `docker entrypoint`: what Muster's image runs first.

use super::account::{self, ContainerPaths};
use super::image_defaults::{self, DATA_DIR};
use super::{init, resolvers, run_line};
use crate::cli::agent;
use crate::cli::args::{Args, FlagSpec};
use crate::cli::call::Invocation;
use crate::cli::help::{self, HelpTopic};
use crate::cli::program::ProgramName;
use crate::cli::report::{CommandResult, Report};
use crate::cli::supervise::say;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use std::path::{Path, PathBuf};

pub(in crate::cli) const FLAGS: &[FlagSpec] = &[];

/// The agent loads this directory if it exists.
const CONFIG_DIR: &str = "/config";

/// The environment variable that passes the image's defaults to the agent.
const DEFAULTS: &str = "MUSTER_IMAGE_CONFIG";

/// Environment variables with configuration that overrides the files.
const LOCAL: [&str; 2] = ["CONSUL_LOCAL_CONFIG", "MUSTER_LOCAL_CONFIG"];

/// The Docker socket's path if `DOCKER_HOST` is not set.
const SOCKET: &str = "/var/run/docker.sock";

/// What a container's arguments ask for.
#[derive(Debug, PartialEq, Eq)]
enum ContainerTask {
    /// `cmd:run`, with its words.
    PrintRunLine(Vec<String>),
    /// An agent with these arguments.
    Agent(Vec<String>),
    /// Another command, as it was typed.
    Command(Vec<String>),
}

impl ContainerTask {
    fn of(words: &[String]) -> ContainerTask {
        let asks_version = matches!(words, [only] if matches!(only.as_str(), "-v" | "-version" | "--version"));
        match words.split_first() {
            Some((first, rest)) if first == "cmd:run" => ContainerTask::PrintRunLine(rest.to_vec()),
            Some((first, rest)) if first == "agent" => ContainerTask::Agent(rest.to_vec()),
            Some((first, _)) if asks_version || is_command(first) => ContainerTask::Command(words.to_vec()),
            _ => ContainerTask::Agent(words.to_vec()),
        }
    }
}

/// Whether this is the first word of a command.
fn is_command(word: &str) -> bool {
    let is_known = match help::find(&[word.to_owned(), "-help".to_owned()], ProgramName::Muster) {
        HelpTopic::Command(..) => true,
        HelpTopic::Other(report) => report.code == 0,
    };
    is_known && !word.starts_with('-')
}

/// The arguments of `muster agent`. The image's defaults come first, so that everything else overrides them.
fn agent_words(args: Vec<String>, given: &Args, has_config_dir: bool) -> Vec<String> {
    let mut words = vec!["agent".to_owned(), format!("-config-env={DEFAULTS}")];
    if has_config_dir && !given.values("config-dir").any(|dir| Path::new(dir) == Path::new(CONFIG_DIR)) {
        words.push(format!("-config-dir={CONFIG_DIR}"));
    }
    words.extend(LOCAL.map(|name| format!("-config-env={name}")));
    words.extend(args);
    words
}

pub(in crate::cli) fn run(call: &Invocation<'_>) -> CommandResult {
    let (words, variables) = match ContainerTask::of(&call.args.words) {
        ContainerTask::PrintRunLine(words) => return Ok(run_line::report(&words, None, call.env)),
        ContainerTask::Command(words) => {
            // `registrator` is long-running, like an agent.
            if words.first().is_some_and(|name| name == "registrator") {
                settle(call, None);
            }
            (words, Vec::new())
        }
        ContainerTask::Agent(args) => {
            // The agent itself reports invalid flags.
            let given = Args::parse(&args, &agent::flags()).unwrap_or_default();
            let is_dev = given.is_on("dev");
            let dir = given.value("data-dir").or(Some(DATA_DIR).filter(|_| !is_dev)).map(PathBuf::from);
            settle(call, dir);
            let defaults = image_defaults::configuration(&resolvers::for_agent(), is_dev);
            (agent_words(args, &given, Path::new(CONFIG_DIR).is_dir()), vec![(DEFAULTS, defaults)])
        }
    };
    let end = Tokio::block_on(async { init::run(&words, &variables).await })
        .map_err(|e| format!("Error starting muster {}: {e}", words.join(" ")))?;
    Ok(Report { code: end.exit_code(), ..Report::default() })
}

fn settle(call: &Invocation<'_>, dir: Option<PathBuf>) {
    let host = call.env.var("DOCKER_HOST");
    let socket = host.as_deref().and_then(|host| host.strip_prefix("unix://")).unwrap_or(SOCKET);
    account::settle(&ContainerPaths { dir, socket: Some(socket.into()) }).iter().for_each(|actual| say(format!("==> {actual}")));
}

#[cfg(test)]
mod tests {
    use super::{Args, ContainerTask, agent, agent_words};

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn what_is_no_command_is_arguments_of_an_agent() {
        for (line, task) in [
            ("", ContainerTask::Agent(vec![])),
            ("-server -join a", ContainerTask::Agent(words("-server -join a"))),
            ("agent -dev", ContainerTask::Agent(words("-dev"))),
            ("-help", ContainerTask::Agent(words("-help"))),
            ("bash", ContainerTask::Agent(words("bash"))),
            ("cmd:run 10.0.0.1 -d", ContainerTask::PrintRunLine(words("10.0.0.1 -d"))),
            ("members -detailed", ContainerTask::Command(words("members -detailed"))),
            ("kv get a", ContainerTask::Command(words("kv get a"))),
            ("help", ContainerTask::Command(words("help"))),
            ("-version", ContainerTask::Command(words("-version"))),
        ] {
            assert_eq!(ContainerTask::of(&words(line)), task, "{line}");
        }
    }

    #[test]
    fn flags_come_last_and_a_directory_is_read_once() {
        let actual = |line: &str, is_there: bool| {
            let given = Args::parse(&words(line), &agent::flags()).unwrap();
            agent_words(words(line), &given, is_there).join(" ")
        };
        let (first, last) = ("agent -config-env=MUSTER_IMAGE_CONFIG", "-config-env=CONSUL_LOCAL_CONFIG -config-env=MUSTER_LOCAL_CONFIG");
        assert_eq!(actual("-dev", true), format!("{first} -config-dir=/config {last} -dev"));
        assert_eq!(actual("-dev", false), format!("{first} {last} -dev"));
        assert_eq!(actual("-config-dir /config/", true), format!("{first} {last} -config-dir /config/"));
    }
}
