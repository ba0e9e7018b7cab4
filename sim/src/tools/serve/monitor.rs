//! Passes each agent's log to its readers of `/v1/agent/monitor`.

use madsim::runtime::Handle;
use muster_agent::support::log_stream::LogStream;
use muster_api::monitor::{Level, LogLine};
use muster_runtime::Runtime;
use sim_world::{self as world, runtime::Sim};
use std::fmt;
use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, Interest};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

struct MonitorLayer;

/// Replaces this thread's subscriber until the guard is dropped.
pub(super) fn install() -> DefaultGuard {
    tracing::subscriber::set_default(tracing_subscriber::registry().with(MonitorLayer))
}

fn is_of_agent(metadata: &Metadata<'_>) -> bool {
    !metadata.is_span() && metadata.target().starts_with("muster")
}

/// The log of the running task's agent, if anybody reads it.
fn monitored_log() -> Option<LogStream> {
    Handle::try_current().ok()?;

    let node = madsim::plugin::node();
    let log = world::try_with(|w| w.logs.get(&w.host_id(node)).cloned())??;
    (log.readers() > 0).then_some(log)
}

impl<S: Subscriber> Layer<S> for MonitorLayer {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_of_agent(metadata) {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        is_of_agent(metadata) && monitored_log().is_some()
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(log) = monitored_log() else {
            return;
        };
        let level = match *event.metadata().level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            tracing::Level::DEBUG => Level::Debug,
            tracing::Level::TRACE => Level::Trace,
        };

        let mut line = LineVisitor(LogLine {
            time: Sim::wall(),
            level,
            module: muster_agent::public_target(event.metadata().target()),
            message: String::new(),
            fields: Vec::new(),
        });
        event.record(&mut line);
        log.write(&line.0);
    }
}

struct LineVisitor(LogLine);

impl Visit for LineVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.0.message = value.to_owned(),
            name => self.0.fields.push((name.to_owned(), value.to_owned())),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
