//! Terminal handling: wall-clock time, Ctrl-C, the progress line, and output that may be closed early.

use signal_hook::consts::{SIGINT, SIGTERM};
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

/// A progress line that wraps cannot be overwritten.
const WIDTH: usize = 79;

static ENDED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// From now on Ctrl-C ends the command with what it has found so far. A second one ends it at once.
pub fn catch_interrupt() {
    for signal in [SIGINT, SIGTERM] {
        // If this fails the signal ends the process, as it did before.
        let _ = signal_hook::flag::register_conditional_default(signal, ENDED.clone());
        let _ = signal_hook::flag::register(signal, ENDED.clone());
    }
}

/// False after Ctrl-C, or once the output is closed.
pub fn should_continue() -> bool {
    !ENDED.load(Ordering::Relaxed)
}

/// Prints a line over the progress display.
pub fn print(line: impl std::fmt::Display) {
    progress(&[]);
    match writeln!(std::io::stdout(), "{line}") {
        Ok(()) => {}
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => {
            ENDED.store(true, Ordering::Relaxed)
        }
        Err(e) => {
            complain(format!("cannot write the output: {e}"));
            std::process::exit(2);
        }
    }
}

/// Prints a line on standard error, ignoring write errors.
pub fn complain(line: impl std::fmt::Display) {
    progress(&[]);
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Replaces the progress display, if there is a terminal.
pub fn progress(lines: &[String]) {
    if std::io::stderr().is_terminal() {
        let text: String = lines
            .iter()
            .flat_map(|line| line.chars().take(WIDTH).chain(['\n']))
            .collect();
        let _ = write!(
            std::io::stderr(),
            "\r\x1b[J{text}{}",
            "\x1b[A".repeat(lines.len())
        );
    }
}

/// A progress bar that is filled to `share`.
pub fn bar(share: f64) -> String {
    let filled = "#".repeat((share.min(1.0) * 30.0) as usize);
    format!("[{filled:-<30}]")
}

/// Returns a function that gives the wall-clock time since this call.
#[expect(clippy::disallowed_methods, reason = "outside of any run")]
pub fn stopwatch() -> impl Fn() -> Duration {
    let began = Instant::now();
    move || began.elapsed()
}

/// An unused seed: the microseconds since 1970, which JSON still holds exactly.
#[expect(clippy::disallowed_methods, reason = "outside of any run")]
pub fn fresh_seed() -> u64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_micros() as u64
}
