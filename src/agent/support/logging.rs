//! Sets up logging: text, or JSON with `log_json`, and the stream for `/v1/agent/monitor`.

use crate::support::log_stream::{LogStream, LogWriter};
use muster_api::monitor::{Level, LogLine, escape_controls};
use muster_config::Config;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::{Map, Value, json};
use std::fmt;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, reload};

/// Installs the global logger at the configured level. A second call has no effect, and neither has the stream it
/// returns.
pub fn install(
    config: &Config,
    outputs: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
) -> LogStream {
    let journal = LogStream::new();
    let (own, own_filter) = reload::Layer::new(filter(filter_of(configured_level(config))));
    // Without readers this filter passes only warnings and errors, which the stream keeps for diagnostics.
    let (readers, readers_filter) = reload::Layer::new(filter(LevelFilter::WARN));
    // Reporting an error on a closed stderr would panic, and the agent must outlive its log's reader.
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(outputs)
        .with_ansi(false)
        .log_internal_errors(false);
    let layer = if config.log_json {
        lines.event_format(JsonFormat).boxed()
    } else {
        lines.event_format(TextFormat).boxed()
    };
    let log = tracing_subscriber::registry()
        .with(layer.with_filter(own))
        .with(LogStreamLayer(journal.clone()).with_filter(readers));
    // Fails only if a subscriber is already installed, which then stays.
    let _ = log.try_init();
    journal.write_by(Box::new(Filters {
        own: move |level| drop(own_filter.reload(filter(level))),
        readers: move |level: Option<LevelFilter>| {
            let level = level.unwrap_or(LevelFilter::OFF).max(LevelFilter::WARN);
            drop(readers_filter.reload(filter(level)));
        },
    }));
    journal
}

/// Installs a logger to stderr, for commands that run beside an agent. A second call has no effect.
pub fn log_to_stderr() {
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .log_internal_errors(false);
    let _ = tracing_subscriber::registry()
        .with(
            lines
                .event_format(TextFormat)
                .with_filter(filter(LevelFilter::INFO)),
        )
        .try_init();
}

/// One line of `log_json`. The names with `@` are Consul's; the others are those of release 0.1.
pub fn json_line(level: tracing::Level, target: &str, fields: Map<String, Value>) -> String {
    let time = chrono::DateTime::from_timestamp_nanos(
        i64::try_from(Tokio::wall().as_unix_nanos()).unwrap_or(i64::MAX),
    );
    let (time, message) = (
        time.to_rfc3339_opts(chrono::SecondsFormat::Micros, true),
        fields.get("message").and_then(Value::as_str),
    );
    let line = json!({
        "@level": level.as_str().to_ascii_lowercase(),
        "@message": message.unwrap_or_default(),
        "@module": module_of(target),
        "@timestamp": time,
        "timestamp": time,
        "level": level.as_str(),
        "fields": fields,
        "target": public_target(target),
    });
    format!("{line}\n")
}

/// tracing's text format, with one line for each event whatever its message and fields contain.
struct TextFormat;

impl<S: Subscriber + for<'a> LookupSpan<'a>, N: for<'a> FormatFields<'a> + 'static>
    FormatEvent<S, N> for TextFormat
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        let format = tracing_subscriber::fmt::format().with_target(false);
        format.format_event(context, Writer::new(&mut line), event)?;

        let line = line.strip_suffix('\n').unwrap_or(&line);
        writeln!(writer, "{}", escape_controls(line))
    }
}

struct JsonFormat;

impl<S: Subscriber + for<'a> LookupSpan<'a>, N: for<'a> FormatFields<'a> + 'static>
    FormatEvent<S, N> for JsonFormat
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = JsonEventFields(Map::new());
        event.record(&mut fields);
        writer.write_str(&json_line(
            *event.metadata().level(),
            event.metadata().target(),
            fields.0,
        ))
    }
}

/// The fields of a tracing event. Numbers and booleans keep their types.
struct JsonEventFields(Map<String, Value>);

impl JsonEventFields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for JsonEventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value);
    }
}

/// The two reloadable filters. A reload fails only if the subscriber is gone.
struct Filters<O, R> {
    own: O,
    readers: R,
}

impl<O, R> LogWriter for Filters<O, R>
where
    O: Fn(LevelFilter) + Send + Sync,
    R: Fn(Option<LevelFilter>) + Send + Sync,
{
    fn set_level(&self, level: Level) {
        (self.own)(filter_of(level));
    }

    fn set_readers_level(&self, level: Option<Level>) {
        (self.readers)(level.map(filter_of));
    }
}

/// Under this target openraft logs errors that it also returns, such as "raft stopped" during a graceful shutdown. The
/// caller reports them with context.
pub const ECHOED_ERRORS: &str = "openraft::raft::";
/// The only error under this target is a heartbeat's reply that arrives after Raft has stopped.
pub const LATE_HEARTBEATS: &str = "openraft::core::heartbeat::worker";

fn filter(level: LevelFilter) -> Targets {
    // openraft logs every message at info and debug. It also warns about normal events, such as a vote that arrives
    // after the election or an unanswered heartbeat.
    let dependencies = if level >= LevelFilter::DEBUG {
        LevelFilter::WARN
    } else {
        level.min(LevelFilter::ERROR)
    };
    let openraft = if level == LevelFilter::TRACE {
        dependencies
    } else {
        level.min(LevelFilter::ERROR)
    };
    let echoes = if level >= LevelFilter::DEBUG {
        openraft
    } else {
        LevelFilter::OFF
    };
    let targets = [
        ("openraft", openraft),
        (ECHOED_ERRORS, echoes),
        (LATE_HEARTBEATS, echoes),
        ("muster", level),
    ];
    Targets::new()
        .with_default(dependencies)
        .with_targets(targets)
}

fn filter_of(level: Level) -> LevelFilter {
    match level {
        Level::Error => LevelFilter::ERROR,
        Level::Warn => LevelFilter::WARN,
        Level::Info => LevelFilter::INFO,
        Level::Debug => LevelFilter::DEBUG,
        Level::Trace => LevelFilter::TRACE,
    }
}

/// `log_level`.
pub fn configured_level(config: &Config) -> Level {
    Level::parse(&config.log_level).unwrap_or(Level::Info)
}

/// Forwards events to the log stream's readers.
struct LogStreamLayer(LogStream);

impl<S: Subscriber> Layer<S> for LogStreamLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut output = EventText::default();
        event.record(&mut output);
        let metadata = event.metadata();
        let level = match *metadata.level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            tracing::Level::DEBUG => Level::Debug,
            tracing::Level::TRACE => Level::Trace,
        };
        let line = LogLine {
            time: Tokio::wall(),
            level,
            module: module_of(metadata.target()),
            message: output.message,
            fields: output.fields,
        };
        if level <= Level::Warn {
            self.0.remember(metadata.name(), &line);
        }
        self.0.write(&line);
    }
}

/// Modules that have moved, and the paths below `muster::agent` under which they were released. Operators filter logs
/// by the latter. The first match counts.
const RELEASED_TARGETS: [(&str, &str); 15] = [
    ("agent::cluster::identity::admin", "cluster::identity_admin"),
    (
        "agent::cluster::identity::duties",
        "cluster::identity_duties",
    ),
    (
        "agent::cluster::leader::liveness",
        "cluster::leader::duties",
    ),
    ("agent::cluster::requests::rpc", "cluster::requests"),
    ("agent::discover", "assembly::discover"),
    ("agent::identity", "assembly::identity"),
    ("assembly::production", "production"),
    ("assembly", "assembly"),
    ("checks::docker", "docker"),
    ("checks", "checks"),
    ("containers", "containers"),
    ("explain::crashes", "assembly::crashes"),
    ("explain", "explain"),
    ("migration", "cluster::migration"),
    ("proxy", "proxy"),
];

/// A tracing target as logs show it: `muster_raft::wal` is `muster::raft::wal`, its path in the crate `muster`.
pub fn public_target(target: &str) -> String {
    let Some(path) = target.strip_prefix("muster_") else {
        return target.to_owned();
    };

    for (module, released) in RELEASED_TARGETS {
        if let Some(rest) = path.strip_prefix(module)
            && (rest.is_empty() || rest.starts_with("::"))
        {
            return format!("muster::agent::{released}{rest}");
        }
    }

    format!("muster::{path}")
}

/// The logger name of a tracing target: `muster_agent::http::request` is `agent.http`, `openraft::core` is
/// `agent.openraft`. Operators filter by it, so it leaves out the directories that only group modules.
fn module_of(target: &str) -> String {
    const GROUPS: [&str; 6] = ["muster", "agent", "support", "cluster", "node", "assembly"];

    let path = public_target(target);
    match path.split("::").find(|segment| !GROUPS.contains(segment)) {
        None | Some("") => "agent".to_owned(),
        Some(module) => format!("agent.{module}"),
    }
}

/// The message and fields of a tracing event.
#[derive(Default)]
struct EventText {
    message: String,
    fields: Vec<(String, String)>,
}

impl EventText {
    fn add(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push((name.to_owned(), value)),
        }
    }
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::{LogStreamLayer, module_of, public_target};
    use crate::support::log_stream::LogStream;
    use muster_api::monitor::{Level, LineFormat, Monitor};
    use std::future::poll_fn;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn no_message_or_field_forges_a_line() {
        let path = std::env::temp_dir().join(format!("muster-log-{}", std::process::id()));
        let file = std::sync::Arc::new(std::fs::File::create(&path).unwrap());
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(file);
        let log = tracing_subscriber::registry().with(lines.event_format(super::TextFormat));

        let id = "a\nERROR forged\u{1b}[2J\u{2028}";
        tracing::subscriber::with_default(log, || tracing::warn!(%id, "about {id}"));

        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        assert!(
            text.ends_with("id=a\\nERROR forged\\u{1b}[2J\\u{2028}\n"),
            "{text}"
        );
        assert_eq!(text.matches(char::is_control).count(), 1, "{text}");
    }

    #[test]
    fn targets_are_paths_in_the_crate_muster() {
        assert_eq!(
            public_target(module_path!()),
            "muster::agent::support::logging::tests"
        );
        assert_eq!(public_target("openraft::core"), "openraft::core");
    }

    #[test]
    fn the_logger_name_is_the_first_module_of_the_target() {
        for (target, module) in [
            ("muster", "agent"),
            (module_path!(), "agent.logging"),
            (std::any::type_name::<muster_raft::RaftRole>(), "agent.raft"),
            ("muster_agent", "agent"),
            ("muster_agent::http::request", "agent.http"),
            ("muster_agent::cluster::leader::duties", "agent.leader"),
            ("muster_gossip::probe", "agent.gossip"),
            ("openraft::core", "agent.openraft"),
        ] {
            assert_eq!(module_of(target), module);
        }
    }

    #[test]
    fn moved_modules_log_under_their_released_names() {
        for (module, released, logger) in [
            (
                "agent::cluster::identity::admin",
                "cluster::identity_admin",
                "agent.identity_admin",
            ),
            (
                "agent::cluster::identity::duties",
                "cluster::identity_duties",
                "agent.identity_duties",
            ),
            ("agent::discover", "assembly::discover", "agent.discover"),
            ("agent::discovery", "discovery", "agent.discovery"),
            ("explain::crashes", "assembly::crashes", "agent.crashes"),
            ("assembly::start", "assembly::start", "agent.start"),
            (
                "assembly::production::exit",
                "production::exit",
                "agent.production",
            ),
            (
                "migration::switch",
                "cluster::migration::switch",
                "agent.migration",
            ),
            ("containers::link", "containers::link", "agent.containers"),
            ("proxy", "proxy", "agent.proxy"),
            (
                "agent::identity::renewal",
                "assembly::identity::renewal",
                "agent.identity",
            ),
        ] {
            let target = format!("muster_{module}");
            assert_eq!(public_target(&target), format!("muster::agent::{released}"));
            assert_eq!(module_of(&target), logger);
        }
    }

    #[tokio::test]
    async fn events_reach_the_journals_readers() {
        let journal = LogStream::new();
        let mut lines = journal
            .read(Monitor {
                level: Level::Debug,
                form: LineFormat::Text,
            })
            .unwrap();
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(LogStreamLayer(journal.clone())),
            || {
                tracing::info!(target: "muster_gossip", node = "n1", count = 7, why = %"two words", "joined");
            },
        );
        let line = poll_fn(|cx| lines.poll_next(cx)).await.unwrap();
        let text = String::from_utf8(line.to_vec()).unwrap();
        assert!(
            text.ends_with("Z [INFO]  agent.gossip: joined: node=n1 count=7 why=\"two words\"\n"),
            "{text}"
        );
    }
}
