//! `lock`: runs a command while holding a lock, so that at most one copy runs in the cluster, or `-n` copies.
//!
//! Without fencing, a lock is only advisory: a command on a paused host may still act after losing it. The command gets
//! its fencing token in `MUSTER_LOCK_TOKEN`, and a write that carries the token (`?fence=`) is rejected once the lock
//! has moved on.

mod abandoned;
mod compete;
mod hold;
mod keep;
mod who;

pub(super) use abandoned::LockHandoff;

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::program::ProgramName;
use super::remote::HttpAgent;
use super::report::{CommandResult, Report};
use super::supervise::{GuardedCommand, Notices, our_stdin};
use compete::{WaitEnd, compete};
use keep::keep;
use muster_client::lock::terms::{HoldTerms, MONITOR_RETRY};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch(
        "child-exit-code",
        "Exit with status 2 if COMMAND ran and failed.",
    )
    .or("true, but false under the name consul"),
    value("format", "pretty|json", "Output format of -who.").or("pretty"),
    value(
        "lock-delay",
        "duration",
        "How long the lock stays unavailable after its holder is lost; 0s disables it.",
    )
    .or("15s"),
    value(
        "monitor-retry",
        "n",
        "Consecutive failures to tolerate when checking that the lock is still held.",
    )
    .or("3"),
    value(
        "n",
        "n",
        "Maximum number of concurrent holders. Above 1, the lock is a semaphore.",
    )
    .or("1"),
    value("name", "string", "Name of the session.").or("derived from COMMAND and PREFIX"),
    switch("pass-stdin", "Pass standard input to COMMAND."),
    switch("shell", "Run COMMAND through $SHELL, or /bin/sh.").or("true"),
    value(
        "timeout",
        "duration",
        "Give up if the lock is not acquired within this time.",
    )
    .or("no timeout"),
    value("try", "duration", "Alias of -timeout."),
    value(
        "ttl",
        "duration",
        "Session TTL: the minimum time the lock outlives its holder's last renewal.",
    )
    .or("15s"),
    value("value", "string", "Value to store in the lock's key.")
        .or("-name, else the node's name and address"),
    switch("verbose", "Print progress messages."),
    switch(
        "who",
        "Show the holders and waiters of the lock at PREFIX instead of running a command.",
    ),
];

/// The default session TTL and lock-delay.
const DEFAULT_DURATION: Duration = Duration::from_secs(15);

/// Maximum size of `-value` in bytes: each waiter stores it, and all contenders read it.
const MAX_VALUE_BYTES: usize = 4096;

struct LockPlan {
    agent: HttpAgent,
    /// How the guard reaches the same agent.
    agent_flags: Vec<String>,
    prefix: String,
    limit: u64,
    name: String,
    /// How long to wait for the lock.
    timeout: Option<Duration>,
    terms: HoldTerms,
    /// The value of the lock's key; `None` uses the node's name and address.
    value: Option<String>,
    /// Whether the command gets our standard input.
    passes_stdin: bool,
    /// The program and its arguments.
    command: Vec<String>,
    /// Whether to fail if the command fails.
    child_exit_code: bool,
    verbose: bool,
}

impl LockPlan {
    fn of(call: &Invocation<'_>) -> Result<LockPlan, String> {
        let args = &call.args;
        let (prefix, command) = match args.words.as_slice() {
            [] | [_] => return Err("Key prefix and child command must be specified".to_owned()),
            [prefix, command @ ..] => (checked_prefix(prefix)?, command),
        };
        if let Some(format) = args.value("format") {
            return Err(format!("-format={format} is for -who only"));
        }
        if let Some(length) = args
            .value("value")
            .map(str::len)
            .filter(|length| *length > MAX_VALUE_BYTES)
        {
            return Err(format!(
                "invalid value of {length} bytes for flag -value: must be at most {MAX_VALUE_BYTES} bytes"
            ));
        }
        let limit = args.number("n")?.unwrap_or(1);
        if limit == 0 {
            return Err("Lock holder limit must be positive".to_owned());
        }
        let line = command.join(" ");
        let name = args
            .value("name")
            .map_or_else(|| format!("Lock for '{line}' at '{prefix}'"), str::to_owned);
        let in_shell = args.value("shell") != Some("false");
        Ok(LockPlan {
            agent: call.client()?.remote(args),
            agent_flags: abandoned::agent_flags(args),
            prefix,
            limit,
            name,
            timeout: timeout(args)?,
            terms: HoldTerms {
                ttl: args.duration("ttl")?.unwrap_or(DEFAULT_DURATION),
                lock_delay: args.duration("lock-delay")?.unwrap_or(DEFAULT_DURATION),
                monitor_retry: args
                    .number("monitor-retry")
                    .map_err(|e| format!("Number for 'monitor-retry' must be >= 0: {e}"))?
                    .unwrap_or(MONITOR_RETRY),
            },
            value: args
                .value("value")
                .or(args.value("name"))
                .map(str::to_owned),
            passes_stdin: args.is_on("pass-stdin"),
            command: if in_shell {
                call.in_shell(command)
            } else {
                command.to_vec()
            },
            child_exit_code: match args.value("child-exit-code") {
                Some(_) => args.is_on("child-exit-code"),
                None => call.env.program() != ProgramName::Consul,
            },
            verbose: args.is_on("verbose"),
        })
    }

    fn tell(&self, text: impl std::fmt::Display) {
        if self.verbose {
            super::supervise::say(text);
        }
    }
}

/// `given` without empty, `.` and `..` segments, so that all spellings of a path name the same keys.
pub(crate) fn checked_prefix(given: &str) -> Result<String, String> {
    let mut segments = Vec::new();
    for segment in given.split('/') {
        match segment {
            "" | "." => {}
            ".." if segments.pop().is_some() => {}
            ".." => return Err(format!("Key prefix {given:?} must not lead above the root")),
            name => segments.push(name),
        }
    }

    if segments.is_empty() {
        return Err("Key prefix must not be empty".to_owned());
    }
    Ok(segments.join("/"))
}

/// `-try` and `-timeout`, which mean the same.
fn timeout(args: &Args) -> Result<Option<Duration>, String> {
    if let Some((flag, given)) = ["try", "timeout"]
        .into_iter()
        .find_map(|flag| Some((flag, args.value(flag).filter(|text| text.starts_with('-'))?)))
    {
        return Err(format!("Timeout must be positive: -{flag} is {given}"));
    }

    // As in Consul, zero means no timeout.
    let given = |flag| Ok::<_, String>(args.duration(flag)?.filter(|it| !it.is_zero()));
    match (given("try")?, given("timeout")?) {
        (Some(_), Some(_)) => Err("Give either -try or -timeout, not both".to_owned()),
        (trying, timeout) => Ok(trying.or(timeout)),
    }
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    if call.args.is_on("who") {
        return who::run(call);
    }
    let plan = LockPlan::of(call)?;
    Tokio::block_on(async {
        let mut notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;
        // Start the guard early, so that its startup does not happen while the lock is held.
        let stdin = plan.passes_stdin.then(our_stdin).transpose();
        let guarded =
            stdin.and_then(|stdin| GuardedCommand::start(&plan.command, stdin, plan.terms.grace()));
        let mut guarded = guarded.map_err(|e| format!("Error executing command: {e}"))?;
        match compete(&plan, &mut guarded, &mut notices).await? {
            WaitEnd::Won(won) => keep(&plan, *won, guarded, &mut notices).await,
            WaitEnd::Left(why) => {
                guarded.entrust(None);
                Ok(Report::failed(why))
            }
        }
    })
}
