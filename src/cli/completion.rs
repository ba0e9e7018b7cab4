//! `completion`: shell completion.
//!
//! The scripts only call back into this program, so they work with whichever release is installed.

use super::args::{FlagArity, FlagSpec, value};
use super::call::Invocation;
use super::client::CommandEnvironment;
use super::command::{children, public_commands};
use super::report::{CommandResult, FORMAT, Report};
use std::collections::BTreeMap;

pub(super) const FLAGS: &[FlagSpec] = &[value(
    "line",
    "string",
    "Print the completions of this command line. Used by the scripts.",
)];

const BASH: &str = r#"_PROGRAM() {
    mapfile -t COMPREPLY < <(PROGRAM completion -line="${COMP_LINE:0:COMP_POINT}" 2> /dev/null | cut -f1)
}
complete -o default -F _PROGRAM PROGRAM
"#;

const ZSH: &str = r#"#compdef PROGRAM
_PROGRAM() {
    local -a found
    found=(${(f)"$(PROGRAM completion -line="${words[1,CURRENT-1]} $PREFIX" 2> /dev/null)"})
    if (( $#found )); then
        found=("${(@)found/$'\t'/:}")
        _describe PROGRAM found
    else
        compset -P '-*='
        _files
    fi
}
if [[ $funcstack[1] == _PROGRAM ]]; then _PROGRAM; else compdef _PROGRAM PROGRAM; fi
"#;

const FISH: &str = r#"function __PROGRAM_words
    PROGRAM completion -line=(commandline --current-process --cut-at-cursor | string collect) 2> /dev/null
end
complete --command PROGRAM --no-files --condition 'count (__PROGRAM_words) > /dev/null' --arguments '(__PROGRAM_words)'
"#;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    if let Some(line) = call.args.value("line") {
        call.args.no_words()?;
        return Ok(Report::text(
            candidates(line)
                .iter()
                .map(|(word, about)| format!("{word}\t{about}\n"))
                .collect::<String>(),
        ));
    }
    let script = match call.args.only_word("SHELL")? {
        "bash" => BASH,
        "zsh" => ZSH,
        "fish" => FISH,
        other => {
            return Err(format!(
                "invalid SHELL {other:?}: must be bash, zsh or fish"
            ));
        }
    };
    Ok(Report::text(
        script.replace("PROGRAM", &call.env.program().to_string()),
    ))
}

/// Handles a callback from a shell set up with `complete -C PROGRAM`, as Consul does; `None` if this is not one.
///
/// bash passes the program name, the current word and the previous word. zsh and fish pass no arguments.
pub(super) fn for_shell(args: &[String], env: &dyn CommandEnvironment) -> Option<Report> {
    let line = env.var("COMP_LINE")?;
    if !matches!(args, [])
        && !matches!(args, [program, _, _] if line.split_whitespace().next() == Some(program.as_str()))
    {
        return None;
    }
    let cursor = env
        .var("COMP_POINT")
        .and_then(|at| at.parse().ok())
        .unwrap_or(usize::MAX);
    let line: String = line.chars().take(cursor).collect();
    Some(Report::text(
        candidates(&line)
            .keys()
            .map(|word| format!("{word}\n"))
            .collect::<String>(),
    ))
}

/// The completions of the last word of `line`, with descriptions. Empty where a file or free text is expected.
fn candidates(line: &str) -> BTreeMap<String, &'static str> {
    let (before, begun) = line.rsplit_once(char::is_whitespace).unwrap_or((line, ""));
    let typed: Vec<&str> = before
        .split_whitespace()
        .skip(1)
        .skip_while(|word| *word == "help")
        .collect();
    let named = public_commands().find_map(|command| {
        Some((
            command,
            typed.strip_prefix(command.name.split(' ').collect::<Vec<_>>().as_slice())?,
        ))
    });
    let mut found = match named {
        Some((command, rest)) => after_command(&(command.flags)(), rest, begun),
        None => {
            let group: String = typed.iter().map(|word| format!("{word} ")).collect();
            children(&group)
                .into_iter()
                .map(|(name, about)| (name.to_owned(), about))
                .collect()
        }
    };
    found.retain(|word, _| word.starts_with(begun));
    found
}

/// The completions after a command with these flags and the words `typed`.
fn after_command(
    flags: &[FlagSpec],
    typed: &[&str],
    begun: &str,
) -> BTreeMap<String, &'static str> {
    let mut wants_value: Option<&FlagSpec> = None;
    for word in typed {
        if wants_value.take().is_none() {
            // Flags end at the first argument.
            let Some(name) = word
                .strip_prefix('-')
                .filter(|name| !matches!(*name, "" | "-"))
            else {
                return BTreeMap::new();
            };
            wants_value = flags.iter().find(|flag| {
                flag.name == name.trim_start_matches('-') && flag.takes == FlagArity::Value
            });
        }
    }
    let dashes = if begun.starts_with("--") { "--" } else { "-" };
    match wants_value {
        Some(flag) if *flag == FORMAT => [
            ("json".to_owned(), "Machine-readable."),
            ("pretty".to_owned(), "Human-readable."),
        ]
        .into(),
        None if begun.starts_with('-') => flags
            .iter()
            .map(|flag| (format!("{dashes}{}", flag.name), flag.about))
            .collect(),
        Some(_) | None => BTreeMap::new(),
    }
}
