//! Parses and prints the results that agents write under a job's prefix.

use super::ExecFailure;
use crate::program::ProgramName;
use crate::report::Report;
use muster_model::visible;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write;

/// Maximum number of values fetched before printing.
const BATCH: usize = 64;
/// Maximum buffered length of an unfinished line. Longer lines are printed in parts.
const MAX_LINE_BYTES: usize = 64 << 10;

/// The kind of a result key, in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ResultKind {
    Ack,
    /// A numbered chunk of output; an empty one is a heartbeat.
    Output(u64),
    Exit,
}

/// Parses a result key into its node and kind.
fn meaning(name: &str) -> Option<(&str, ResultKind)> {
    match name.rsplit_once('/')? {
        (node, "ack") => Some((node, ResultKind::Ack)),
        (node, "exit") => Some((node, ResultKind::Exit)),
        (dir, number) => Some((
            dir.strip_suffix("/out")?,
            ResultKind::Output(u64::from_str_radix(number, 16).ok()?),
        )),
    }
}

/// The results so far.
pub(super) struct JobResults<'a> {
    out: &'a mut dyn Write,
    verbose: bool,
    /// Keys already processed. Bounded by the size of one list response.
    taken: BTreeSet<String>,
    /// Nodes whose command is running, with their unfinished line of output.
    running: BTreeMap<String, Vec<u8>>,
    completed: usize,
    failed: usize,
}

impl<'a> JobResults<'a> {
    pub(super) fn new(out: &'a mut dyn Write, verbose: bool) -> JobResults<'a> {
        JobResults {
            out,
            verbose,
            taken: BTreeSet::new(),
            running: BTreeMap::new(),
            completed: 0,
            failed: 0,
        }
    }

    pub(super) fn is_anybody_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// The next batch of keys to process, in order, and whether it includes all new keys.
    pub(super) fn due<'n>(&self, names: impl Iterator<Item = &'n str>) -> (Vec<&'n str>, bool) {
        let new: BTreeMap<_, _> = names
            .filter(|name| !self.taken.contains(*name))
            .filter_map(|name| Some((meaning(name)?, name)))
            .collect();
        (
            new.values().copied().take(BATCH).collect(),
            new.len() <= BATCH,
        )
    }

    /// Prints the result in one key.
    pub(super) fn take(&mut self, name: String, value: &[u8]) -> Result<(), ExecFailure> {
        let Some((node, kind)) = meaning(&name) else {
            return Ok(());
        };
        let (shown, mut begun) = (visible(node), self.running.remove(node).unwrap_or_default());
        match kind {
            ResultKind::Ack => self.tell(format_args!("    {shown}: acknowledged"))?,
            ResultKind::Output(_) => {
                begun.extend_from_slice(value);
                let ended = begun
                    .iter()
                    .rposition(|byte| *byte == b'\n')
                    .map_or(0, |at| at + 1);
                let whole = if begun.len() - ended > MAX_LINE_BYTES {
                    begun.len()
                } else {
                    ended
                };
                self.print_lines(&shown, begun.drain(..whole).as_slice())?;
            }
            ResultKind::Exit => {
                self.print_lines(&shown, &begun)?;
                let code = String::from_utf8_lossy(value.trim_ascii());
                self.completed += 1;
                self.failed += usize::from(code != "0");
                self.print(format_args!(
                    "==> {shown}: finished with exit code {}",
                    visible(&code)
                ))?;
            }
        }
        if kind != ResultKind::Exit {
            self.running.insert(node.to_owned(), begun);
        }
        self.taken.insert(name);
        Ok(())
    }

    /// Prints only with `-verbose`.
    pub(super) fn tell(&mut self, text: fmt::Arguments<'_>) -> Result<(), ExecFailure> {
        if self.verbose {
            self.print(text)
        } else {
            Ok(())
        }
    }

    fn print(&mut self, text: fmt::Arguments<'_>) -> Result<(), ExecFailure> {
        writeln!(self.out, "{text}").map_err(ExecFailure::Unprinted)
    }

    fn print_lines(&mut self, node: &str, output: &[u8]) -> Result<(), ExecFailure> {
        String::from_utf8_lossy(output)
            .lines()
            .try_for_each(|line| self.print(format_args!("    {node}: {line}")))
    }

    /// The last line, and the exit code: 2 if a command failed, did not end, or ran nowhere.
    pub(super) fn summary(&mut self, program: ProgramName) -> Result<Report, ExecFailure> {
        let running = std::mem::take(&mut self.running);
        let mut err = String::new();
        for (node, begun) in &running {
            self.print_lines(&visible(node), begun)?;
            err.push_str(&format!(
                "{} fell silent without an exit code; a longer -wait gives it more time\n",
                visible(node)
            ));
        }
        let (completed, acknowledged) = (self.completed, self.completed + running.len());
        if acknowledged == 0 {
            err.push_str("No agent took the job. Agents need disable_remote_exec = false, and with ACLs key:write on -prefix\n");
        }

        // Consul exits with 0 then.
        let ran_nowhere = acknowledged == 0 && program != ProgramName::Consul;
        let code = if self.failed > 0 || !running.is_empty() || ran_nowhere {
            2
        } else {
            0
        };
        Ok(Report {
            err,
            code,
            ..Report::line(format_args!(
                "{completed} / {acknowledged} node(s) completed / acknowledged"
            ))
        })
    }
}
