//! Watch definitions, parsed from configuration files and from the `watch` command.

use super::definition::{
    DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape, field,
};
use super::tree::ConfigTree;
use muster_model::typed_key;
use muster_model::{CertificateTrust, Datacenter, HttpProbe, Redirects, Secret, TlsProbe};
use std::collections::BTreeMap;
use std::time::Duration;

/// The default timeout of an HTTP handler.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// What is watched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchTarget {
    /// One key.
    Key(String),
    /// The keys with a prefix.
    KeyPrefix(String),
    /// The names of all services.
    Services,
    /// All nodes.
    Nodes,
    /// A service's instances.
    Service {
        /// The service name.
        name: String,
        /// Tags that instances must have.
        tags: Vec<String>,
        /// Whether to include only instances whose checks all pass.
        passing: bool,
    },
    /// The checks of a service.
    ChecksOf(String),
    /// The checks with this status; `any` matches all.
    ChecksIn(String),
    /// User events; of this name, if one is given.
    Event(Option<String>),
    /// Gossip queries with this name (a Muster extension). The handler's output is the response.
    Query(String),
    /// Membership events (a Muster extension), optionally of one kind.
    Member(Option<MemberTransition>),
}

/// The kinds of member events that handlers are run for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberTransition {
    /// The member joined or rejoined.
    Join,
    /// The member left gracefully, or was forced to leave.
    Leave,
    /// The member was declared failed.
    Failed,
    /// Its tags or its address changed.
    Update,
}

impl MemberTransition {
    /// Serf's name for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            MemberTransition::Join => "member-join",
            MemberTransition::Leave => "member-leave",
            MemberTransition::Failed => "member-failed",
            MemberTransition::Update => "member-update",
        }
    }
}

impl WatchTarget {
    /// Reads a type and its parameters; `given` looks one up.
    ///
    /// # Errors
    /// An unknown type, or a missing required parameter.
    pub fn parse(
        kind: &str,
        tags: Vec<String>,
        passing: bool,
        given: impl Fn(&str) -> Option<String>,
    ) -> Result<WatchTarget, String> {
        let some = |name: &str| given(name).filter(|value| !value.is_empty());
        let needed = |name: &str| {
            some(name).ok_or_else(|| format!("a watch of type {kind} must have a {name}"))
        };
        Ok(match kind {
            "key" => match needed("key")? {
                // No key has an empty name.
                slash if slash == "/" => WatchTarget::Key(slash),
                name => WatchTarget::Key(typed_key(&name).to_owned()),
            },
            "keyprefix" => WatchTarget::KeyPrefix(typed_key(&needed("prefix")?).to_owned()),
            "services" => WatchTarget::Services,
            "nodes" => WatchTarget::Nodes,
            "service" => WatchTarget::Service {
                name: needed("service")?,
                tags,
                passing,
            },
            "checks" => match (some("service"), some("state")) {
                (Some(_), Some(_)) => {
                    return Err(
                        "a watch of type checks has a service or a state, not both".to_owned()
                    );
                }
                (Some(service), None) => WatchTarget::ChecksOf(service),
                (None, state) => WatchTarget::ChecksIn(state.unwrap_or_else(|| "any".to_owned())),
            },
            "event" => WatchTarget::Event(some("name")),
            "query" => WatchTarget::Query(needed("name")?),
            _ if kind.starts_with("member") && (!tags.is_empty() || some("name").is_some()) => {
                return Err(format!(
                    "a watch of type {kind} has no tag or name: its handler receives the events of all members"
                ));
            }
            "member" => WatchTarget::Member(None),
            "member-join" => WatchTarget::Member(Some(MemberTransition::Join)),
            "member-leave" => WatchTarget::Member(Some(MemberTransition::Leave)),
            "member-failed" => WatchTarget::Member(Some(MemberTransition::Failed)),
            "member-update" => WatchTarget::Member(Some(MemberTransition::Update)),
            "connect_roots" | "connect_leaf" | "agent_service" => {
                return Err(format!("watches of type {kind} are not in this version"));
            }
            other => {
                let known = "key, keyprefix, services, nodes, service, checks, event, query, \
                    member, member-join, member-leave, member-failed or member-update";
                return Err(format!("watch type {other:?} must be {known}"));
            }
        })
    }

    /// The watch's name in the log.
    pub fn label(&self) -> String {
        match self {
            WatchTarget::Key(key) => format!("key {key}"),
            WatchTarget::KeyPrefix(prefix) => format!("keyprefix {prefix}"),
            WatchTarget::Services => "services".to_owned(),
            WatchTarget::Nodes => "nodes".to_owned(),
            WatchTarget::Service { name, .. } => format!("service {name}"),
            WatchTarget::ChecksOf(service) => format!("checks of {service}"),
            WatchTarget::ChecksIn(state) => format!("checks in {state}"),
            WatchTarget::Event(name) => format!("event {}", name.as_deref().unwrap_or("(any)")),
            WatchTarget::Query(name) => format!("query {name}"),
            WatchTarget::Member(kind) => kind.map_or("member", MemberTransition::as_str).to_owned(),
        }
    }
}

/// The action to take on a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchHandler {
    /// Runs a program with the update on its standard input.
    Script {
        /// The program to run.
        program: HandlerProgram,
        /// The format of its input.
        contract: HandlerInput,
    },
    /// Sends the update as the body of an HTTP request.
    Http {
        /// The request, without its body.
        request: Box<HttpProbe>,
        /// The request timeout.
        timeout: Duration,
    },
}

/// The program of a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerProgram {
    /// Program and arguments (`args`).
    Args(Vec<String>),
    /// A line for the shell (`handler`).
    Line(String),
}

impl HandlerProgram {
    /// The program and its arguments; a command line is run through `shell`.
    pub fn args(&self, shell: &str) -> Vec<String> {
        match self {
            HandlerProgram::Args(args) => args.clone(),
            HandlerProgram::Line(line) => [shell, "-c", line].map(str::to_owned).to_vec(),
        }
    }
}

/// The input convention of a handler program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandlerInput {
    /// Consul's: the whole result as JSON on standard input, its index in `CONSUL_INDEX`.
    Consul,
    /// Serf's: one run for each event or query, its payload on standard input, the rest in `SERF_` variables.
    Serf,
}

/// A watch of a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchConfig {
    /// What is watched.
    pub target: WatchTarget,
    /// A `filter=` expression on its rows; empty for all.
    pub filter: String,
    /// The action to take on a change.
    pub handler: WatchHandler,
    /// Whether stale reads are allowed.
    pub stale: bool,
    /// Whether to run the handler for the current state at startup (`initial`, a Muster extension).
    pub initial: bool,
    /// The ACL token; `None` uses the agent's default token.
    pub token: Option<Secret>,
    /// The target datacenter; `None` for the agent's own.
    pub datacenter: Option<Datacenter>,
}

pub(super) static WATCH: ObjectShape = ObjectShape {
    name: "Watch",
    fields: &[TARGET_FIELDS, HANDLER_FIELDS],
};

const TARGET_FIELDS: &[FieldSpec] = &[
    field("Type", "type")
        .means("[what is watched](../use/events.md#run-a-program-when-something-changes)"),
    field("Key", "key").means("for `key`: the key"),
    field("Prefix", "prefix").means("for `keyprefix`: the prefix"),
    field("Service", "service").means("for `service` and `checks`: the service"),
    field("Tag", "tag").means("for `service`: a tag that instances must have, or a list"),
    field("PassingOnly", "passingonly")
        .means("for `service`: only instances whose checks all pass"),
    field("State", "state").means("for `checks`: their status, in place of a service"),
    field("Name", "name").means("for `event` and `query`: its name"),
    field("Filter", "filter").means("an expression that narrows the result"),
];

const HANDLER_FIELDS: &[FieldSpec] = &[
    field("HandlerType", "handler_type").means("`script` by default. `http` sends a request, and `serf` passes an event's payload as Serf does"),
    field("Handler", "handler").means("a command line for the shell"),
    field("Args", "args").means("a program and its arguments, in place of `handler`"),
    field("HTTPHandlerConfig", "http_handler_config").means("for `http`: the request").holds(&HTTP),
    field("Datacenter", "datacenter").means("the datacenter to read from"),
    field("Token", "token").means("the ACL token to read with"),
    field("Stale", "stale").means("allows stale reads"),
    field("Initial", "initial").means("`false` skips the run at the agent's start"),
];

static HTTP: ObjectShape = ObjectShape {
    name: "HttpHandlerConfig",
    fields: &[&[
        field("Path", "path").means("its URL"),
        field("Method", "method").means("its method"),
        field("Timeout", "timeout").means("how long it may take"),
        field("Header", "header").means("its headers, each with a list of values"),
        field("TLSSkipVerify", "tls_skip_verify").means("accepts any certificate"),
    ]],
};

/// Reads one of `watches`.
pub(super) fn watch_from_file(block: &ConfigTree) -> Result<WatchConfig, DefinitionError> {
    let value = DefinitionValue::from(block);
    let fields = Fields::open(&value, &WATCH, Dialect::File, String::new())?;
    let tags = match fields.given("Tag") {
        Some(DefinitionValue::Text(tag)) => vec![tag.clone()],
        _ => fields.texts("Tag")?,
    };
    let mut parameters = BTreeMap::new();
    for (name, field) in [
        ("key", "Key"),
        ("prefix", "Prefix"),
        ("service", "Service"),
        ("state", "State"),
        ("name", "Name"),
    ] {
        parameters.insert(name, fields.text(field)?);
    }
    let passing = fields.switch("PassingOnly")?.unwrap_or(false);
    let target = WatchTarget::parse(&fields.text("Type")?, tags, passing, |name| {
        parameters.get(name).cloned()
    });
    let target = target.map_err(|text| fields.broken("Type", text))?;
    let (stale, initial) = (
        fields.switch("Stale")?.unwrap_or(false),
        fields.switch("Initial")?.unwrap_or(true),
    );
    let handler = handler(&fields, &target)?;
    let datacenter = Datacenter::parse(&fields.text("Datacenter")?).ok();
    Ok(WatchConfig {
        target,
        filter: fields.text("Filter")?,
        datacenter,
        handler,
        stale,
        initial,
        token: Secret::given(&fields.text("Token")?),
    })
}

fn handler(fields: &Fields<'_>, target: &WatchTarget) -> Result<WatchHandler, DefinitionError> {
    let (line, args) = (fields.text("Handler")?, fields.texts("Args")?);
    let kind = fields.text("HandlerType")?;
    let contract = match (kind.as_str(), target) {
        ("serf", WatchTarget::Event(_))
        | ("" | "script" | "serf", WatchTarget::Query(_) | WatchTarget::Member(_)) => {
            HandlerInput::Serf
        }
        ("serf", _) => {
            return Err(fields.broken(
                "HandlerType",
                "\"serf\" is for watches of type event, query and member",
            ));
        }
        ("http", WatchTarget::Query(_)) => {
            return Err(fields.broken("HandlerType", "\"http\" cannot answer a query"));
        }
        ("http", WatchTarget::Member(_)) => {
            return Err(fields.broken(
                "HandlerType",
                "\"http\" is not for member events: use a program",
            ));
        }
        (_, _) => HandlerInput::Consul,
    };
    match kind.as_str() {
        "" | "script" | "serf" => match (line.is_empty(), args.is_empty()) {
            (false, false) => Err(fields.broken("Args", "must not be given beside handler")),
            (true, true) => {
                Err(fields.broken("Args", "must name a program: args = [\"/usr/bin/handler\"]"))
            }
            (true, false) => Ok(WatchHandler::Script {
                program: HandlerProgram::Args(args),
                contract,
            }),
            (false, true) => Ok(WatchHandler::Script {
                program: HandlerProgram::Line(line),
                contract,
            }),
        },
        "http" => http(fields),
        other => Err(fields.broken(
            "HandlerType",
            format!("{other:?} must be script, serf or http"),
        )),
    }
}

fn http(fields: &Fields<'_>) -> Result<WatchHandler, DefinitionError> {
    let absent = DefinitionValue::Null;
    let given = fields.given("HTTPHandlerConfig").unwrap_or(&absent);
    let config = Fields::open(
        given,
        &HTTP,
        Dialect::File,
        fields.path_of("HTTPHandlerConfig"),
    )?;
    let url = config.text("Path")?;
    let scheme = url
        .split_once("://")
        .map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !matches!(scheme.as_deref(), Some("http" | "https")) {
        return Err(config.broken(
            "Path",
            format!(
                "{:?} must be an address: http://host:port/path",
                muster_model::without_credentials(&url)
            ),
        ));
    }
    let method = Some(config.text("Method")?)
        .filter(|method| !method.is_empty())
        .unwrap_or_else(|| "POST".to_owned());
    let timeout = match config.given("Timeout") {
        Some(given) if !given.is_blank() => config.span("Timeout")?,
        Some(_) | None => Duration::ZERO,
    };
    let timeout = if timeout.is_zero() {
        HTTP_TIMEOUT
    } else {
        timeout
    };
    let trust = if config.switch("TLSSkipVerify")?.unwrap_or(false) {
        CertificateTrust::Any
    } else {
        CertificateTrust::default()
    };
    let tls = TlsProbe {
        trust,
        server_name: String::new(),
    };
    let headers = config.texts_map("Header")?;
    let request = HttpProbe {
        url,
        method,
        headers,
        body: String::new(),
        tls,
        redirects: Redirects::Follow,
        expect: None,
    };
    Ok(WatchHandler::Http {
        request: Box::new(request),
        timeout,
    })
}

#[cfg(test)]
mod tests {
    use super::{HandlerInput, HandlerProgram, WatchConfig, WatchHandler, WatchTarget};
    use crate::{Config, DefaultsProfile, Host, Sources, load};
    use std::time::Duration;

    fn config(text: &str) -> Result<Config, String> {
        let sources = Sources {
            profile: DefaultsProfile::Dev,
            fragments: vec![text.to_owned()],
            ..Sources::default()
        };
        load(
            &sources,
            &Host {
                name: "box".to_owned(),
                ..Host::default()
            },
        )
        .map_err(|error| error.to_string())
    }

    fn watches(text: &str) -> Vec<WatchConfig> {
        config(text).unwrap().watches
    }

    #[test]
    fn a_watch_may_have_a_leading_slash_a_capital_scheme_and_an_empty_timeout() {
        let handler = r#"handler_type = "http", http_handler_config = { path = "HTTP://:80/", timeout = "" }"#;
        let target = |subject: &str| {
            watches(&format!("watches = [{{ {subject}, {handler} }}]"))
                .remove(0)
                .target
        };

        assert_eq!(
            target(r#"type = "key", key = "//a""#),
            WatchTarget::Key("/a".to_owned())
        );
        assert_eq!(
            target(r#"type = "keyprefix", prefix = "/""#),
            WatchTarget::KeyPrefix(String::new())
        );
    }

    #[test]
    fn a_watch_is_read_with_its_handler() {
        let found = watches(
            r#"watches = [{ type = "key", key = "a/b", args = ["/bin/handler", "-v"] },
                { type = "service", service = "web", tag = ["v1", "eu"], passingonly = true, handler = "cat > /tmp/x", stale = true },
                { type = "event", handler_type = "http", initial = false,
                  http_handler_config { path = "https://127.0.0.1/hook", timeout = "5s", header = { X-Foo = ["bar"] }, tls_skip_verify = true } }]"#,
        );
        assert_eq!(found[0].target, WatchTarget::Key("a/b".to_owned()));
        assert_eq!(
            found[0].handler,
            WatchHandler::Script {
                program: HandlerProgram::Args(vec!["/bin/handler".to_owned(), "-v".to_owned()]),
                contract: HandlerInput::Consul
            }
        );
        assert!(found[0].initial && !found[0].stale);
        let tags = vec!["v1".to_owned(), "eu".to_owned()];
        assert_eq!(
            found[1].target,
            WatchTarget::Service {
                name: "web".to_owned(),
                tags,
                passing: true
            }
        );
        assert_eq!(
            found[1].handler,
            WatchHandler::Script {
                program: HandlerProgram::Line("cat > /tmp/x".to_owned()),
                contract: HandlerInput::Consul
            }
        );
        assert_eq!(
            HandlerProgram::Line("a | b".to_owned()).args("/bin/bash"),
            ["/bin/bash", "-c", "a | b"]
        );
        assert!(found[1].stale);
        let WatchHandler::Http { request, timeout } = &found[2].handler else {
            panic!("{:?}", found[2])
        };
        assert_eq!(
            (request.url.as_str(), request.method.as_str(), *timeout),
            ("https://127.0.0.1/hook", "POST", Duration::from_secs(5))
        );
        assert_eq!(request.headers["X-Foo"], ["bar"]);
        assert!(!found[2].initial);
    }

    #[test]
    fn who_answers_queries_is_told_as_serf_tells() {
        let found = watches(
            r#"watches = [{ type = "query", name = "load", args = ["uptime"] }, { type = "event", name = "deploy", handler_type = "serf", handler = "x" }]"#,
        );
        assert_eq!(found[0].target, WatchTarget::Query("load".to_owned()));
        assert!(found.iter().all(|watch| matches!(
            watch.handler,
            WatchHandler::Script {
                contract: HandlerInput::Serf,
                ..
            }
        )));
        for wrong in [
            r#"{ type = "nodes", handler_type = "serf", handler = "x" }"#,
            r#"{ type = "query", name = "x", handler_type = "http" }"#,
        ] {
            assert!(
                config(&format!("watches = [{wrong}]"))
                    .unwrap_err()
                    .contains("handler_type"),
                "{wrong}"
            );
        }
    }

    #[test]
    fn what_is_no_watch_is_refused_by_its_place() {
        for (text, message) in [
            (
                r#"{ type = "key", args = ["x"] }"#,
                "watches[0].type: a watch of type key must have a key",
            ),
            (
                r#"{ type = "keys", key = "x", args = ["x"] }"#,
                "watches[0].type: watch type \"keys\" must be key, keyprefix",
            ),
            (
                r#"{ type = "member-died", args = ["x"] }"#,
                "member-join, member-leave, member-failed or member-update",
            ),
            (
                r#"{ type = "member", tag = "a", args = ["x"] }"#,
                "has no tag or name",
            ),
            (
                r#"{ type = "nodes" }"#,
                "watches[0].args: must name a program",
            ),
            (
                r#"{ type = "nodes", handler = "x", args = ["x"] }"#,
                "watches[0].args: must not be given beside handler",
            ),
            (
                r#"{ type = "nodes", handler_type = "mail" }"#,
                "watches[0].handler_type: \"mail\" must be script, serf or http",
            ),
            (
                r#"{ type = "nodes", handler_type = "http" }"#,
                "http_handler_config.path: \"\" must be an address",
            ),
            (
                r#"{ type = "connect_roots", args = ["x"] }"#,
                "are not in this version",
            ),
            (
                r#"{ type = "checks", service = "a", state = "passing", args = ["x"] }"#,
                "not both",
            ),
            (
                r#"{ type = "nodes", args = ["x"], bogus = 1 }"#,
                "invalid config key watches[0].bogus",
            ),
        ] {
            let error = config(&format!("watches = [{text}]")).unwrap_err();
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
