//! `event` and `query`: broadcast a user event or a query over gossip.

use super::args::{FlagSpec, value};
use super::call::Invocation;
use super::client::{QueryParams, decoded, path};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

const SCOPE: [FlagSpec; 4] = [
    value(
        "member-tag",
        "key=regex",
        "Target only members with a matching member tag. May be repeated.",
    ),
    value("node", "regex", "Target only nodes whose name matches."),
    value(
        "service",
        "regex",
        "Target only nodes that run a service whose name matches.",
    ),
    value(
        "tag",
        "regex",
        "Target only nodes where that service has a matching tag.",
    ),
];

pub(super) fn event_flags() -> Vec<FlagSpec> {
    [&SCOPE[..], &[value("name", "string", "Name of the event.")]].concat()
}

pub(super) fn query_flags() -> Vec<FlagSpec> {
    let own = [
        FORMAT,
        value(
            "relay-factor",
            "n",
            "Also relay each response through this many members (0 to 5), for lossy networks.",
        )
        .or("0"),
        value("timeout", "duration", "How long to wait for responses.")
            .or("scales with the cluster size"),
        value(
            "until",
            "percent",
            "Stop once this share of the members has responded, such as 90%.",
        )
        .or("100%"),
    ];
    [&SCOPE[..], &own].concat()
}

fn scoped(call: &Invocation<'_>) -> QueryParams {
    let scope = ["node", "service", "tag"];
    let tags = call
        .args
        .values("member-tag")
        .fold(QueryParams::default(), |query, filter| {
            query.with("member-tag", filter)
        });
    scope.into_iter().fold(tags, |query, name| {
        query.with_some(name, call.args.value(name))
    })
}

#[derive(Deserialize)]
struct Fired {
    #[serde(rename = "ID")]
    id: String,
}

pub(super) fn fire(call: &Invocation<'_>) -> CommandResult {
    let Some(name) = call.args.value("name").filter(|name| !name.is_empty()) else {
        return Err("Event name must be specified: -name=deploy".to_owned());
    };
    let payload = match call.args.words.as_slice() {
        [] => Vec::new(),
        [payload] => super::raw_args::last_word(payload),
        [_, more @ ..] => {
            return Err(format!(
                "Too many command line arguments: {} beside the payload",
                more.len()
            ));
        }
    };
    let query = scoped(call).with_some("dc", call.args.value("datacenter"));
    let answer = call.client()?.succeed(
        "PUT",
        &format!("/v1/event/fire/{}", path(name)),
        query,
        payload,
    );
    let fired: Fired = decoded(&answer.map_err(|e| format!("Error firing event: {e}"))?)?;
    Ok(Report::line(format!("Event ID: {}", fired.id)))
}

/// The responses to a query.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AnswerList {
    members: usize,
    acks: Vec<String>,
    silent: Vec<String>,
    answers: Vec<MemberAnswer>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct MemberAnswer {
    node: String,
    payload: Option<String>,
}

impl MemberAnswer {
    fn text(&self) -> String {
        let bytes = STANDARD
            .decode(self.payload.as_deref().unwrap_or_default())
            .unwrap_or_default();
        String::from_utf8_lossy(&bytes).trim_end().to_owned()
    }
}

pub(super) fn query(call: &Invocation<'_>) -> CommandResult {
    let (name, payload) = match call.args.words.as_slice() {
        [name] => (name, Vec::new()),
        [name, payload] => (name, payload.clone().into_bytes()),
        other => {
            return Err(format!(
                "query takes a name and an optional payload, not {} arguments",
                other.len()
            ));
        }
    };
    let format = OutputFormat::of(&call.args)?;
    let own = ["relay-factor", "timeout", "until"];
    let query = own.into_iter().fold(
        scoped(call).with_some("dc", call.args.value("datacenter")),
        |query, name| query.with_some(name, call.args.value(name)),
    );
    let answer = call.client()?.succeed(
        "PUT",
        &format!("/v1/event/query/{}", path(name)),
        query,
        payload,
    );
    let answers: AnswerList = decoded(&answer.map_err(|e| format!("Error asking: {e}"))?)?;
    let code = if answers.silent.is_empty() { 0 } else { 2 };
    let report = match format {
        OutputFormat::Json => Report::json(&answers),
        OutputFormat::Pretty => Report::text(render(&answers)),
    };
    Ok(Report { code, ..report })
}

fn render(answers: &AnswerList) -> String {
    let mut text: String = answers
        .answers
        .iter()
        .map(|answer| format!("{}: {}\n", answer.node, answer.text()))
        .collect();
    let (acks, spoke) = (
        answers.acks.len(),
        answers.members.saturating_sub(answers.silent.len()),
    );
    text.push_str(&format!(
        "{} answered, {acks} acknowledged, {spoke} of {} members spoke\n",
        answers.answers.len(),
        answers.members
    ));
    if !answers.silent.is_empty() {
        text.push_str(&format!("Silent: {}\n", answers.silent.join(", ")));
    }
    text
}
