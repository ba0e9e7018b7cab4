//! `docker entrypoint`: what Muster's image runs first. It also stands in for the start script of Consul's image.

use super::account::{self, ContainerPaths};
use super::launch::{self, AgentForm};
use super::{bitnami, init, run_line, variables};
use crate::args::FlagSpec;
use crate::call::Invocation;
use crate::client::CommandEnvironment;
use crate::help::{self, HelpTopic};
use crate::program::ProgramName;
use crate::registrator;
use crate::report::{CommandResult, Report};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

pub(crate) const FLAGS: &[FlagSpec] = &[];

/// The name of the start script in Consul's image. Here it is a link to this program.
const SCRIPT: &str = "docker-entrypoint.sh";

/// What a container's arguments ask for.
#[derive(Debug, PartialEq, Eq)]
enum ContainerTask {
    /// `cmd:run`, with its words.
    PrintRunLine(Vec<String>),
    /// An agent with these arguments.
    Agent(AgentForm, Vec<String>),
    /// Another of our commands.
    Command(ProgramName, Vec<String>),
    /// Another program, such as `sh`, with its arguments.
    Program(String, Vec<String>),
}

impl ContainerTask {
    fn of(words: &[String]) -> ContainerTask {
        let Some((first, rest)) = words.split_first() else {
            return ContainerTask::Agent(AgentForm::Bare, Vec::new());
        };
        let is_ours = Path::new(first)
            .file_name()
            .is_some_and(|name| name == "consul" || name == "muster");
        let asks_version =
            rest.is_empty() && matches!(first.as_str(), "-v" | "-version" | "--version");
        match (first.as_str(), rest.split_first()) {
            ("cmd:run", _) => ContainerTask::PrintRunLine(rest.to_vec()),
            (bitnami::START_SCRIPT, _) => ContainerTask::Agent(AgentForm::Bitnami, rest.to_vec()),
            ("agent", _) => ContainerTask::Agent(AgentForm::Agent, rest.to_vec()),
            (_, Some((second, args))) if is_ours && second == "agent" => ContainerTask::Agent(
                AgentForm::Program {
                    by_path: first.contains('/'),
                },
                args.to_vec(),
            ),
            _ if is_ours => ContainerTask::Command(ProgramName::of(first.as_ref()), rest.to_vec()),
            _ if asks_version || is_command(first) => {
                ContainerTask::Command(ProgramName::Muster, words.to_vec())
            }
            _ if first.starts_with('-') => ContainerTask::Agent(AgentForm::Flags, words.to_vec()),
            _ => ContainerTask::Program(first.clone(), rest.to_vec()),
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

/// The command line that `args` stand for: this command's, if the program was started as Consul's start script.
pub(crate) fn arguments(args: &[String]) -> Vec<String> {
    let is_script = std::env::args_os()
        .next()
        .is_some_and(|own| Path::new(&own).ends_with(SCRIPT));
    let prefix = ["docker", "entrypoint", "--"]
        .into_iter()
        .filter(|_| is_script)
        .map(str::to_owned);
    prefix.chain(args.iter().cloned()).collect()
}

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let command = match ContainerTask::of(&call.args.words) {
        ContainerTask::PrintRunLine(words) => return Ok(run_line::report(&words, None, call.env)),
        ContainerTask::Agent(form, args) => {
            launch::prepare(form, args, call.env).map_err(|why| format!("==> {why}"))?
        }
        ContainerTask::Command(name, words) => own_command(name, &words, call.env)?,
        ContainerTask::Program(program, args) => {
            variables::write_local_config(call.env)?;
            let mut command = Command::new(program);
            command.args(crate::raw_args::program_words(&args));
            command
        }
    };
    let program = command.get_program().display().to_string();
    let end = Tokio::block_on(async { init::run(command).await }).map_err(|error| match error.kind() {
        ErrorKind::NotFound => format!(
            "==> {program:?} is neither a command of Muster nor a program in this image. Build the image on a base that has it: \
             BASE=IMAGE scripts/image"
        ),
        _ => format!("==> cannot start {program}: {error}"),
    })?;
    Ok(Report {
        code: end.exit_code(),
        ..Report::default()
    })
}

fn own_command(
    name: ProgramName,
    words: &[String],
    env: &dyn CommandEnvironment,
) -> Result<Command, String> {
    // `registrator` is long-running, like an agent. Other commands stay root, so that they can write to mounts.
    if words.first().is_some_and(|name| name == "registrator") {
        account::settle(
            &ContainerPaths {
                socket: registrator::socket(env).ok(),
                ..ContainerPaths::default()
            },
            env,
        )?;
    } else if env.var(account::UID).is_some() {
        account::settle(&ContainerPaths::default(), env)?;
    }
    init::own(name, words)
}

#[cfg(test)]
mod tests {
    use super::{AgentForm, ContainerTask, ProgramName};

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn arguments_name_an_agent_a_command_or_a_program() {
        let command = |line| ContainerTask::Command(ProgramName::Muster, words(line));
        for (line, task) in [
            ("", ContainerTask::Agent(AgentForm::Bare, vec![])),
            (
                "-server -join a",
                ContainerTask::Agent(AgentForm::Flags, words("-server -join a")),
            ),
            (
                "-help",
                ContainerTask::Agent(AgentForm::Flags, words("-help")),
            ),
            (
                "agent -dev",
                ContainerTask::Agent(AgentForm::Agent, words("-dev")),
            ),
            (
                "consul agent -dev",
                ContainerTask::Agent(AgentForm::Program { by_path: false }, words("-dev")),
            ),
            (
                "/bin/consul agent",
                ContainerTask::Agent(AgentForm::Program { by_path: true }, vec![]),
            ),
            (
                "consul version",
                ContainerTask::Command(ProgramName::Consul, words("version")),
            ),
            (
                "sh -c consul",
                ContainerTask::Program("sh".to_owned(), words("-c consul")),
            ),
            (
                "cmd:run 10.0.0.1 -d",
                ContainerTask::PrintRunLine(words("10.0.0.1 -d")),
            ),
            ("members -detailed", command("members -detailed")),
            ("muster kv get a", command("kv get a")),
            ("help", command("help")),
            ("-version", command("-version")),
        ] {
            assert_eq!(ContainerTask::of(&words(line)), task, "{line}");
        }
    }
}
