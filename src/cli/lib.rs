//! Layer 7: the command line. Looks the command up, runs it, prints its report and returns the exit code.
//!
//! This crate may use all other layers.

mod acl;
mod agent;
mod args;
mod backup;
mod bench;
mod call;
mod catalog;
mod client;
mod command;
mod completion;
mod debug;
mod docker;
mod event;
mod exec;
mod explain;
mod files;
mod help;
mod http;
mod https;
mod identity;
mod info;
mod join;
mod keyring;
mod kubernetes;
mod kv;
mod leave;
mod lock;
mod maint;
mod manual;
mod members;
mod migrate;
mod monitor;
mod operator;
mod preflight;
mod program;
mod proxy;
mod raw_args;
mod registrator;
mod reload;
mod remote;
mod report;
mod rtt;
mod run;
mod services;
mod snapshot;
mod supervise;
mod table;
mod tags;
mod tls;
mod top;
mod upload;
mod validate;
mod version;
mod watch;
mod zero_values;

#[cfg(test)]
mod tests;

use args::{Args, ArgsError};
use call::{Action, CliCommand, Invocation};
use client::CommandEnvironment;
use help::HelpTopic;
use http::HttpAddress;
use muster_assembly::{ConsoleStream, LogOutputs, run_with_outputs};
use muster_client::{HttpRequest, HttpResponse};
use muster_config::Config;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::{require_linux, system};
use muster_runtime::{Runtime, sleep};
use program::ProgramName;
use report::Report;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use supervise::{ChildExit, GRACE, run_to_end};
use upload::FileBody;

/// Runs the command that `args` name. `args` excludes the program name.
// `inline` here and on `serve` leaves the agent on tokio to be compiled in the crate `muster`. So the simulation
// library, which uses this crate, does without it.
#[inline]
pub fn run(args: &[String]) -> ExitCode {
    let args = docker::entrypoint::arguments(args);
    let is_agent = args.first().is_some_and(|command| command == "agent");

    match execute(&args, &ThisProcess) {
        CommandEnd::Report(report) if is_agent && report.code != 0 => refuse_start(&report),
        CommandEnd::Report(report) => print(&report),
        CommandEnd::Serve(config, args) => serve(*config, &args),
    }
}

/// The result of dispatching a command line.
enum CommandEnd {
    /// The command has finished.
    Report(Report),
    /// Run an agent with this configuration. The arguments are kept for reloads.
    Serve(Box<Config>, Args),
}

fn execute(args: &[String], env: &dyn CommandEnvironment) -> CommandEnd {
    if let Some(words) = completion::for_shell(args, env) {
        return CommandEnd::Report(words);
    }
    let program = env.program();
    if matches!(args, [only] if matches!(only.as_str(), "-v" | "-version" | "--version")) {
        return CommandEnd::Report(Report::text(version::text(program)));
    }
    match help::find(args, program) {
        HelpTopic::Command(command, words) => call(command, &args[words..], env),
        HelpTopic::Other(report) => CommandEnd::Report(report),
    }
}

fn call(command: &CliCommand, args: &[String], env: &dyn CommandEnvironment) -> CommandEnd {
    let program = env.program();
    let args = match zero_values::parse(command.name, args, (command.flags)()) {
        Ok(args) => args,
        Err(ArgsError::HelpAsked) => {
            return CommandEnd::Report(Report::text(help::of_command(command, program)));
        }
        Err(ArgsError::Wrong(error)) => {
            let report = Report::failed(format!(
                "{error}\n'{program} {} -help' lists its flags",
                command.name
            ));
            return CommandEnd::Report(if command.name == explain::DOCTOR {
                explain::undiagnosed(report)
            } else {
                report
            });
        }
    };

    if command::LINUX_ONLY.contains(&command.name)
        && let Err(error) = require_linux(&format!("'{program} {}'", command.name))
    {
        return CommandEnd::Report(Report::failed(error.to_string()));
    }

    match command.action {
        Action::Report(run) => {
            let call = Invocation { args, env };
            let report = run(&call).unwrap_or_else(Report::failed);
            CommandEnd::Report(report.advised(|| client::empty_token_file(&call.args, env)))
        }
        Action::Serve => match agent::configuration(&args) {
            Ok(config) => CommandEnd::Serve(Box::new(config), args),
            Err(error) => CommandEnd::Report(Report::failed(format!("==> {error}"))),
        },
    }
}

fn print(report: &Report) -> ExitCode {
    let printed = io::stderr()
        .write_all(report.err.as_bytes())
        .and_then(|()| {
            let mut out = io::stdout().lock();
            out.write_all(&report.out)?;
            out.flush()
        });
    let Err(error) = printed else {
        return ExitCode::from(report.code);
    };
    let _ = io::stderr().write_all(Report::unprinted(&error).err.as_bytes());
    ExitCode::FAILURE
}

/// Like `print`, but does not wait for a stuck log, which would keep a supervisor from noticing the failure.
fn refuse_start(report: &Report) -> ExitCode {
    let outputs = LogOutputs::console(false);
    outputs.print_error(&report.err);
    outputs.flush();

    ExitCode::from(report.code)
}

/// Runs an agent until it shuts down.
#[inline]
fn serve(config: Config, args: &Args) -> ExitCode {
    let product = ThisProcess.program().product();
    // Consul logs to standard output, and test fixtures wait for its lines there.
    let stream = match ThisProcess.program() {
        ProgramName::Muster => ConsoleStream::Stderr,
        ProgramName::Consul => ConsoleStream::Stdout,
    };
    let outputs = LogOutputs::start(&config, stream);
    if !config.log_json {
        outputs.print(&format!("==> Starting {product} agent...\n"));
    }

    agent::raise_open_files();
    docker::health::watch(&config);

    let again = args.clone();
    run_with_outputs(
        config,
        &outputs,
        move || agent::configuration(&again),
        |agent| {
            if !system().is_linux() {
                tracing::warn!(
                    "Muster is experimental on this system: use Linux in production, see docs/start/platforms.md"
                );
            }

            outputs.print(&identity::announce_founding(
                agent.config(),
                agent.invitations(),
                &ThisProcess,
            ));

            if agent.config().log_json {
                tracing::info!(version = muster_model::VERSION, "{product} agent running!");
                if let Some(notice) = agent::BUILD_NOTICE {
                    tracing::info!("{notice}");
                }
            } else {
                let banner = agent::banner(agent.config(), agent.node_id());
                outputs.print(&banner.replacen("Muster", product, 1));
            }
        },
    )
}

/// Prints to standard output, ignoring errors.
fn say(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// The real process environment.
struct ThisProcess;

impl CommandEnvironment for ThisProcess {
    fn program(&self) -> ProgramName {
        ProgramName::of(&std::env::args_os().next().unwrap_or_default())
    }

    fn var(&self, name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    }

    fn stdin_is_terminal(&self) -> bool {
        io::stdin().is_terminal()
    }

    fn stdout_is_terminal(&self) -> bool {
        io::stdout().is_terminal() && self.var("TERM").as_deref() != Some("dumb")
    }

    fn confirm(&self, question: &str) -> bool {
        let mut line = String::new();
        let asked = write!(io::stderr(), "{question} [y/N] ")
            .and_then(|()| io::stdin().read_line(&mut line));
        asked.is_ok() && ["y", "yes"].contains(&line.trim().to_lowercase().as_str())
    }

    fn stdin(&self) -> io::Result<Vec<u8>> {
        files::read_at_most(io::stdin().lock(), files::MAX_INPUT_BYTES)
    }

    fn send(&self, to: &HttpAddress, request: HttpRequest) -> io::Result<HttpResponse> {
        http::send(to, request)
    }

    fn upload(
        &self,
        to: &HttpAddress,
        request: HttpRequest,
        file: FileBody,
    ) -> io::Result<HttpResponse> {
        http::upload(to, request, file)
    }

    fn run(&self, args: &[String], env: &[(&str, &str)], input: &[u8]) -> io::Result<()> {
        let variables: Vec<(&str, String)> = env
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()))
            .collect();
        match Tokio::block_on(async { run_to_end(args, &variables, input, GRACE).await })? {
            ChildExit::Code(0) => Ok(()),
            end => Err(io::Error::other(end.to_string())),
        }
    }

    fn pause(&self, pause: std::time::Duration, why: &str) -> io::Result<()> {
        writeln!(io::stderr(), "{why}; trying again in {pause:.1?}")?;
        // Create the timer inside the runtime; it cannot be created outside.
        Tokio::block_on(async { sleep::<Tokio>(pause).await });
        Ok(())
    }

    fn stream(
        &self,
        to: &HttpAddress,
        request: HttpRequest,
        into: &mut dyn Write,
    ) -> io::Result<HttpResponse> {
        Tokio::block_on(http::stream(to, request, |bytes| {
            into.write_all(bytes).and_then(|()| into.flush())
        }))
    }
}
