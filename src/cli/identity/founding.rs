//! What the first server of a secure cluster tells its operator.

use super::join_token::command;
use crate::client::CommandEnvironment;
use crate::docker::for_eval;
use muster_agent::identity::{CA_FILE, JOIN_COMMANDS_FILE, MANAGEMENT_TOKEN_FILE};
use muster_api::identity::NewJoinToken;
use muster_config::Config;
use muster_model::NodeRole;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Stores the commands that start the other agents, and returns the text to print. It has their join tokens only for
/// a terminal, because any other output is a log. Empty on any agent but the first server.
pub(crate) fn announce_founding(
    config: &Config,
    tokens: &[NewJoinToken],
    env: &dyn CommandEnvironment,
) -> String {
    let (Some(first), Some(directory)) = (tokens.first(), &config.data_dir) else {
        return String::new();
    };
    let [management, ca, stored] = [MANAGEMENT_TOKEN_FILE, CA_FILE, JOIN_COMMANDS_FILE]
        .map(|file| for_eval(&directory.join(file).display().to_string()).unwrap_or_default());

    // In the image, the reader is outside of the container that `cmd:run` has named.
    let program = env.program();
    let (export, show, create, trust) = if env.var("MUSTER_IMAGE").is_some() {
        (
            format!(
                "docker cp consul:{management} . && export CONSUL_HTTP_TOKEN_FILE=$PWD/management-token"
            ),
            format!("docker cp consul:{stored} - | tar -xO"),
            format!("docker exec consul {program} join-token create -token-file={management}"),
            format!("{ca}: docker cp consul:{ca} ."),
        )
    } else {
        (
            format!("export CONSUL_HTTP_TOKEN_FILE={management}"),
            format!("cat {stored}"),
            format!("{program} join-token create"),
            ca,
        )
    };

    let commands = join_commands(tokens, env);
    let path = directory.join(JOIN_COMMANDS_FILE);
    match write_private(&path, &commands) {
        Ok(()) => {
            tracing::info!(file = %path.display(), "wrote the commands that join other agents")
        }
        Err(error) => {
            tracing::error!(file = %path.display(), %error, "cannot write the commands that join other agents: run '{create}'");
        }
    }

    let commands = match env.stdout_is_terminal() {
        true => commands,
        false => format!(
            "==> The commands for the other agents hold secrets. To see them:\n\n    {show}\n\n"
        ),
    };
    let expires = &first.expiration_time;
    format!(
        "==> This is the first server of a secure cluster. Its management token is in a file:\n\n    {export}\n\n\
         {commands}\
         ==> Each line admits one machine until {expires}; '{create}' prints more.\n    HTTPS clients trust {trust}\n\n"
    )
}

fn join_commands(tokens: &[NewJoinToken], env: &dyn CommandEnvironment) -> String {
    let mut text = String::new();
    for (role, heading) in [
        (NodeRole::Server, "Run one of these on each other server:"),
        (NodeRole::Client, "Run this for a client agent:"),
    ] {
        let lines: String = tokens
            .iter()
            .filter(|token| token.role == role)
            .map(|token| format!("    {}\n\n", command(token, env)))
            .collect();
        if !lines.is_empty() {
            text += &format!("==> {heading}\n\n{lines}");
        }
    }
    text
}

/// A script may be waiting for the file, so it appears whole.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    // A leftover would keep its mode.
    _ = fs::remove_file(&temporary);

    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(&temporary)?.write_all(text.as_bytes())?;
    fs::rename(temporary, path)
}
