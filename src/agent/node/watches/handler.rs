//! Watch handlers: a command that gets the result on stdin, or an HTTP request with it as the body.

use super::ConfiguredWatches;
use bytes::Bytes;
use muster_api::event::EventShape;
use muster_api::json::{Layout, to_vec};
use muster_checks::ProbeSetting;
use muster_config::{HandlerInput, HandlerProgram, MemberTransition, WatchConfig, WatchHandler};
use muster_gossip::{MAX_SAID, Question, UserEvent};
use muster_model::{CheckStatus, MemberTags, Probe};
use muster_node::events::index_of;
use muster_runtime::{ProgramEnd, ProgramOutcome, ProgramSpec, Runtime};
use std::sync::Arc;
use std::time::Duration;

/// A slow handler delays only its own next run.
const TIMEOUT: Duration = Duration::from_secs(600);
/// How much of a handler's output is logged.
const OUTPUT: usize = 4096;

type HandlerVariables = Vec<(String, String)>;

impl<R: Runtime> ConfiguredWatches<R> {
    /// Runs the watch's handler with `document`, and waits for it.
    pub(super) async fn hand_over(&self, watch: &WatchConfig, document: &[u8], index: u64) {
        match &watch.handler {
            WatchHandler::Script { program, .. } => {
                let env = ["CONSUL_INDEX", "MUSTER_INDEX"]
                    .map(|name| (name.to_owned(), index.to_string()))
                    .to_vec();
                self.run_handler(
                    watch,
                    program,
                    env,
                    Bytes::copy_from_slice(document),
                    TIMEOUT,
                )
                .await;
            }
            WatchHandler::Http { request, timeout } => {
                let mut request = request.clone();
                request.body = String::from_utf8_lossy(document).into_owned();
                request
                    .headers
                    .insert("X-Consul-Index".to_owned(), vec![index.to_string()]);
                request
                    .headers
                    .entry("Content-Type".to_owned())
                    .or_insert_with(|| vec!["application/json".to_owned()]);
                let setting = ProbeSetting::at(self.docker.clone());
                let verdict =
                    muster_checks::run::<R>(&Probe::Http(*request), *timeout, OUTPUT, &setting)
                        .await;
                if verdict.status != CheckStatus::Passing {
                    tracing::warn!(
                        watch = watch.target.label(),
                        output = verdict.output,
                        "watch HTTP handler failed"
                    );
                }
            }
        }
    }

    /// Passes events to the handler: as one batch, or one by one for a Serf-style handler.
    pub(super) async fn hand_over_events(&self, watch: &WatchConfig, events: &[Arc<UserEvent>]) {
        match &watch.handler {
            WatchHandler::Script {
                program,
                contract: HandlerInput::Serf,
            } => {
                for event in events {
                    let own = [
                        ("SERF_EVENT", "user"),
                        ("SERF_USER_EVENT", &event.name),
                        ("SERF_USER_LTIME", &event.at.to_string()),
                    ];
                    let env = self.serf_variables(&own);
                    self.run_handler(watch, program, env, with_line_end(&event.payload), TIMEOUT)
                        .await;
                }
            }
            WatchHandler::Script {
                contract: HandlerInput::Consul,
                ..
            }
            | WatchHandler::Http { .. } => {
                let shapes: Vec<EventShape<'_>> = events
                    .iter()
                    .map(|event| EventShape::from(&**event))
                    .collect();
                let index = events.last().map_or(1, |event| index_of(event.id));
                self.hand_over(watch, &to_vec(Layout::Pretty, &shapes), index)
                    .await;
            }
        }
    }

    /// Passes member events to the handler, one member per line.
    pub(super) async fn hand_over_members(
        &self,
        watch: &WatchConfig,
        kind: MemberTransition,
        lines: String,
    ) {
        let WatchHandler::Script { program, .. } = &watch.handler else {
            return;
        };
        self.run_handler(
            watch,
            program,
            self.serf_variables(&[("SERF_EVENT", kind.as_str())]),
            lines.into(),
            TIMEOUT,
        )
        .await;
    }

    /// Runs a query's handler. Its output is the response if it exits with 0 before the query's timeout and the output
    /// fits.
    pub(crate) async fn answer_by_handler(
        &self,
        watch: &WatchConfig,
        question: &Question,
    ) -> Option<Bytes> {
        let WatchHandler::Script { program, .. } = &watch.handler else {
            return None;
        };
        let at = question.at.to_string();
        let env = self.serf_variables(&[
            ("SERF_EVENT", "query"),
            ("SERF_QUERY_NAME", &question.name),
            ("SERF_QUERY_LTIME", &at),
        ]);
        let time_limit = Duration::from_millis(u64::from(question.patience)).min(TIMEOUT);
        let ran = self
            .run_handler(
                watch,
                program,
                env,
                with_line_end(&question.payload),
                time_limit,
            )
            .await?;
        match ran.ended {
            ProgramEnd::Exited(0) if ran.output.written() <= MAX_SAID as u64 => {
                Some(Bytes::copy_from_slice(ran.output.bytes()))
            }
            ProgramEnd::Exited(0) => {
                tracing::warn!(
                    watch = watch.target.label(),
                    bytes = ran.output.written(),
                    limit = MAX_SAID,
                    "query response is too large to send"
                );
                None
            }
            ProgramEnd::Exited(_) | ProgramEnd::Signalled(_) | ProgramEnd::TimedOut => None,
        }
    }

    async fn run_handler(
        &self,
        watch: &WatchConfig,
        program: &HandlerProgram,
        env: HandlerVariables,
        input: Bytes,
        timeout: Duration,
    ) -> Option<ProgramOutcome> {
        let label = watch.target.label();
        let command = ProgramSpec {
            args: program.args(&self.shell),
            env,
            input,
            timeout,
            output_limit: OUTPUT,
        };
        match R::run_command(command).await {
            Ok(ran) => {
                let output = ran.output.text();
                match ran.ended {
                    ProgramEnd::Exited(0) => {
                        tracing::debug!(watch = label, %output, "the watch's handler ran")
                    }
                    ended => {
                        tracing::warn!(watch = label, ?ended, %output, "the watch's handler failed")
                    }
                }
                Some(ran)
            }
            Err(error) => {
                tracing::warn!(watch = label, %error, "the watch's handler could not be started");
                None
            }
        }
    }

    /// Serf's environment variables for this agent, plus the event's `own`.
    fn serf_variables(&self, own: &[(&str, &str)]) -> HandlerVariables {
        let local = self.lan.local();
        let tags = MemberTags::overlaid(local.tags().as_map());
        let mut env = vec![("SERF_SELF_NAME".to_owned(), local.name().to_string())];
        env.push((
            "SERF_SELF_ROLE".to_owned(),
            tags.get("role").copied().unwrap_or_default().to_owned(),
        ));
        env.extend(
            tags.into_iter()
                .map(|(name, value)| (format!("SERF_TAG_{}", variable(name)), value.to_owned())),
        );
        env.extend(
            own.iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        );
        env
    }
}

/// A tag name as part of an environment variable's name.
fn variable(name: &str) -> String {
    name.chars()
        .map(|letter| {
            if letter.is_ascii_alphanumeric() {
                letter.to_ascii_uppercase()
            } else {
                '_'
            }
        })
        .collect()
}

/// Appends a newline to a non-empty payload that lacks one, as Serf does.
fn with_line_end(payload: &Bytes) -> Bytes {
    match payload.last() {
        None | Some(b'\n') => payload.clone(),
        Some(_) => [payload, &b"\n"[..]].concat().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::{variable, with_line_end};

    #[test]
    fn payloads_end_with_a_line_and_tags_become_variables() {
        assert_eq!(with_line_end(&b"v42"[..].into()), &b"v42\n"[..]);
        assert_eq!(
            (
                with_line_end(&b"v42\n"[..].into()),
                with_line_end(&b""[..].into())
            ),
            (b"v42\n"[..].into(), b""[..].into())
        );
        assert_eq!(variable("wan_join.port-2"), "WAN_JOIN_PORT_2");
    }
}
