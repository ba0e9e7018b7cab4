//! Captures the nodes' logs: prints them with the trace, and fails the run on an error.

use madsim::runtime::Handle;
use muster_agent::support::logging::{ECHOED_ERRORS, LATE_HEARTBEATS};
use sim_record::HostId;
use sim_record::judgements::judges;
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

/// The tracing subscriber of one run, with the printed level per host. `None` stands for all other hosts. Errors are
/// always printed.
#[derive(Debug, Clone, Default)]
pub struct Capture(pub BTreeMap<Option<HostId>, Level>);

/// Crates whose logs say nothing about the agents: the simulator's own executor, and HTTP's wire details.
const NOT_OURS: [&str; 4] = ["madsim", "hyper", "tokio", "mio"];

impl Capture {
    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let origin = metadata.target().split("::").next().unwrap_or_default();
        metadata.is_event() && *metadata.level() <= self.level() && !NOT_OURS.contains(&origin)
    }

    fn level(&self) -> Level {
        self.0.values().copied().fold(Level::ERROR, Level::max)
    }
}

impl Subscriber for Capture {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // Runs in other threads may want other levels, so the interest must not be cached.
        if metadata.is_event() {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::from_level(self.level()))
    }

    fn event(&self, event: &Event<'_>) {
        // Destructors may log while the runtime is dropped, when no task runs and the trace is closed.
        if Handle::try_current().is_err() || crate::try_with(|_| ()).is_none() {
            return;
        }
        let host_id = crate::me();
        let metadata = event.metadata();
        let target = muster_agent::public_target(metadata.target());
        let mut text = Text(format!("{} {target}:", metadata.level()));
        event.record(&mut text);
        crate::with(|w| {
            let now = w.now();
            if *metadata.level()
                <= *self
                    .0
                    .get(&Some(host_id))
                    .or(self.0.get(&None))
                    .unwrap_or(&Level::ERROR)
            {
                w.trace
                    .print(now, host_id.0, format_args!("log {}", text.0));
            }
            let has_cause = w.damage.troubled.contains(&host_id);
            let host = w.host(host_id);
            // A thin volume may also refuse to undo a change that it has refused half of.
            let is_half_done =
                host.disk_state.hardware.space_errors > 0 && text.0.contains("stays on disk");
            // The agent's own log omits echoed errors.
            let is_excused = host.has_met_failure
                || is_half_done
                || has_cause
                || [ECHOED_ERRORS, LATE_HEARTBEATS]
                    .iter()
                    .any(|target| metadata.target().starts_with(target));
            if *metadata.level() == Level::ERROR && judges("M2-no-errors", !is_excused) {
                w.fail("M2-no-errors", format!("{host_id} logged {}", text.0));
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let done = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
        done.expect("a string takes what is written");
    }
}
