//! A sampling CPU profiler: a timer signal interrupts the running thread and records its stack.

use super::{Tokio, cpu_time};
use crate::{CpuSamples, Runtime};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

/// Samples per second of CPU time. Not 100, to avoid lockstep with periodic work.
const RATE: u16 = 99;
/// A stack is not unwound inside these libraries, where the thread may hold the lock that unwinding needs.
const NOT_UNWOUND: [&str; 4] = ["libc.so", "libgcc", "libpthread", "vdso"];
/// The frame for all time spent there, mostly in system calls.
const UNSEEN: &str = "[libc and kernel]";
/// The frame for a stack without symbols, as in a stripped binary.
const UNNAMED: &str = "[no symbols]";

pub(super) async fn sample(
    length: Duration,
    enough: impl Future<Output = ()>,
) -> io::Result<CpuSamples> {
    let (finish, reported) = mpsc::channel();
    let mut sampling = pin!(Tokio::spawn_blocking(move || sample_until(
        length, &reported
    )));
    tokio::select! {
        biased;
        sampled = &mut sampling => return sampled?,
        () = enough => drop(finish.send(())),
    }
    sampling.await?
}

fn sample_until(length: Duration, reported: &Receiver<()>) -> io::Result<CpuSamples> {
    let profiler = pprof::ProfilerGuardBuilder::default()
        .frequency(RATE.into())
        .blocklist(&NOT_UNWOUND)
        .build()
        .map_err(explained)?;
    let (began, cpu_before) = (Tokio::now(), cpu_time());
    if reported.recv_timeout(length) == Err(RecvTimeoutError::Disconnected) {
        return Err(io::Error::other("nobody waits for the profile"));
    }
    let (length, cpu) = (
        Tokio::now().since(began),
        cpu_time().saturating_sub(cpu_before),
    );
    let report = profiler.report().build().map_err(explained)?;
    drop(profiler);
    let mut stacks: BTreeMap<Vec<String>, u64> = BTreeMap::new();
    for (frames, count) in &report.data {
        let mut stack: Vec<String> = frames
            .frames
            .iter()
            .flatten()
            .map(pprof::Symbol::name)
            .collect();
        // The profiler's own frames.
        let own = stack
            .iter()
            .take_while(|name| name.starts_with("backtrace::") || name.contains("pprof::"))
            .count();
        stack.drain(..own);
        *stacks
            .entry(if stack.is_empty() {
                vec![UNNAMED.to_owned()]
            } else {
                stack
            })
            .or_default() += count.unsigned_abs() as u64;
    }
    let period = Duration::from_secs(1) / u32::from(RATE);
    let unseen = (cpu.div_duration_f64(period) as u64).saturating_sub(stacks.values().sum());
    stacks.extend((unseen > 0).then(|| (vec![UNSEEN.to_owned()], unseen)));
    Ok(CpuSamples {
        stacks,
        period,
        length,
    })
}

fn explained(error: pprof::Error) -> io::Error {
    match error {
        pprof::Error::Running => io::Error::other("cpu profiling already in use"),
        pprof::Error::CreatingError => io::Error::other(format!(
            "no file can be made in {}; set TMPDIR and start the agent again",
            std::env::temp_dir().display()
        )),
        other => io::Error::other(other.to_string()),
    }
}
