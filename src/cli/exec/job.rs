//! The life cycle of a job, from creating its session to deleting its keys.

use super::results::JobResults;
use super::{ExecFailure, ExecPlan};
use crate::client::{QueryParams, decoded, path, unexpected};
use crate::http::HttpResponse;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError, took_effect};
use crate::report::CommandResult;
use muster_model::duration;
use muster_runtime::{Runtime, sleep};
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;

/// The session TTL: how long the job outlives a killed `exec`.
const TTL: Duration = Duration::from_secs(15);
const RENEWAL: Duration = Duration::from_secs(5);
/// Delay before retrying a transient failure.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs the job and prints its results to `out`, until it is over or `interrupted` completes.
pub(super) async fn execute<T: AgentTransport>(
    plan: &ExecPlan,
    agent: &RemoteAgent<T>,
    out: &mut dyn Write,
    interrupted: impl Future<Output = ()>,
) -> CommandResult {
    let mut interrupted = std::pin::pin!(interrupted);
    let session = tokio::select! {
        biased;
        session = create_session(plan, agent) => session.map_err(|e| format!("Failed to create session: {e}"))?,
        () = &mut interrupted => return Err("Interrupted before the command was sent".to_owned()),
    };
    let job = SentJob {
        plan,
        agent,
        dir: format!("{}/{session}/", plan.prefix),
        session,
    };
    let mut results = JobResults::new(out, plan.verbose);
    let ended = tokio::select! {
        biased;
        () = interrupted => Err(ExecFailure::Message("Interrupted: commands that have begun may still run".to_owned())),
        ended = job.run(&mut results) => ended,
        why = job.keep_session() => Err(ExecFailure::Message(format!("Failed to renew session: {why}"))),
    };
    let mut report = ended
        .and_then(|()| results.summary(plan.program))
        .unwrap_or_else(ExecFailure::report);
    if let (Err(why), 0 | 2) = (job.remove().await, report.code) {
        report.err.push_str(&format!(
            "Failed to remove the keys below {}: {why}\n",
            job.dir
        ));
    }
    Ok(report)
}

/// Requires status 200.
fn found(answer: Result<HttpResponse, RemoteError>) -> Result<HttpResponse, String> {
    answer.map_err(|e| e.to_string()).and_then(|answer| {
        if answer.status == 200 {
            Ok(answer)
        } else {
            Err(unexpected(&answer))
        }
    })
}

async fn create_session<T: AgentTransport>(
    plan: &ExecPlan,
    agent: &RemoteAgent<T>,
) -> Result<String, String> {
    let mut session =
        json!({"Name": "Remote Exec", "Behavior": "delete", "TTL": duration::format(TTL)});
    if let Some(datacenter) = &plan.datacenter {
        // Our node may be unknown in that datacenter, so the session uses a server's node and ends only by its TTL.
        let servers = agent
            .ask(
                "GET",
                "/v1/health/service/consul",
                QueryParams::default().with("passing", "true"),
                Vec::new(),
            )
            .await;
        let servers: Value = decoded(&found(servers)?.body)?;
        let none = || {
            format!(
                "no healthy server of {datacenter} is listed. With ACLs, the token needs service:read on consul, and node:read"
            )
        };
        session["Node"] = servers.pointer("/0/Node/Node").ok_or_else(none)?.clone();
        session["NodeChecks"] = json!([]);
    }
    let created = agent
        .ask(
            "PUT",
            "/v1/session/create",
            QueryParams::default(),
            session.to_string().into_bytes(),
        )
        .await;
    let created: Value = decoded(&found(created)?.body)?;
    created["ID"]
        .as_str()
        .filter(|id| !id.is_empty())
        .map(str::to_owned)
        .ok_or_else(|| "the answer has no ID".to_owned())
}

struct SentJob<'a, T> {
    plan: &'a ExecPlan,
    agent: &'a RemoteAgent<T>,
    session: String,
    /// The prefix of the job's keys.
    dir: String,
}

impl<T: AgentTransport> SentJob<'_, T> {
    fn key(&self, name: &str) -> String {
        format!("/v1/kv/{}", path(&format!("{}{name}", self.dir)))
    }

    async fn run(&self, results: &mut JobResults<'_>) -> Result<(), ExecFailure> {
        results.tell(format_args!(
            "Created remote execution session: {}",
            self.session
        ))?;
        self.store()
            .await
            .map_err(|e| ExecFailure::Message(format!("Failed to create job file: {e}")))?;
        results.tell(format_args!("Uploaded remote execution spec"))?;
        // Agents read the job from any server, so wait for it to replicate.
        sleep::<T::Runtime>(self.plan.replication).await;
        let event = self
            .fire()
            .await
            .map_err(|e| ExecFailure::Message(format!("Failed to fire event: {e}")))?;
        results.tell(format_args!("Fired remote execution event: {event}"))?;
        self.collect(results).await
    }

    async fn store(&self) -> Result<(), String> {
        let query = QueryParams::default().with("acquire", &self.session);
        let stored = found(
            self.agent
                .ask("PUT", &self.key("job"), query, self.plan.job.clone())
                .await,
        )?;
        if took_effect(&stored) {
            Ok(())
        } else {
            Err(format!("failed to acquire key {}job", self.dir))
        }
    }

    /// Fires the event that notifies the agents, and returns its ID.
    async fn fire(&self) -> Result<String, String> {
        let payload = json!({"Prefix": self.plan.prefix, "Session": self.session})
            .to_string()
            .into_bytes();
        let fired: Value = decoded(
            &found(
                self.agent
                    .ask(
                        "PUT",
                        "/v1/event/fire/_rexec",
                        self.plan.scope.clone(),
                        payload,
                    )
                    .await,
            )?
            .body,
        )?;
        Ok(fired["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Collects results until a read finds nothing new within the timeout.
    async fn collect(&self, results: &mut JobResults<'_>) -> Result<(), ExecFailure> {
        let (mut index, mut news, mut answered) = (0, T::Runtime::now(), T::Runtime::now());
        loop {
            // A command that is silent sends a heartbeat after `wait`.
            let timeout = if results.is_anybody_running() {
                self.plan.wait * 2
            } else {
                self.plan.wait
            };
            let left = timeout.saturating_sub(T::Runtime::now().since(news));
            match self.poll_keys(index, left, results).await {
                Ok((newest, fetched)) => {
                    (index, answered) = (newest, T::Runtime::now());
                    if fetched.is_empty() && left.is_zero() {
                        return Ok(());
                    }
                    for (name, value) in fetched {
                        results.take(name, &value)?;
                        news = T::Runtime::now();
                    }
                }
                Err(RemoteError::Passing(_))
                    if T::Runtime::now().since(answered) < TTL + timeout =>
                {
                    sleep::<T::Runtime>(PAUSE).await
                }
                Err(why) => {
                    return Err(ExecFailure::Message(format!(
                        "Failed to read results: {why}"
                    )));
                }
            }
        }
    }

    /// Blocks up to `wait` for keys newer than `index`. Returns the next index and a batch of new keys with their
    /// values.
    async fn poll_keys(
        &self,
        index: u64,
        wait: Duration,
        results: &JobResults<'_>,
    ) -> Result<(u64, Vec<(String, Vec<u8>)>), RemoteError> {
        let plain = || QueryParams::default().with_some("stale", self.plan.stale.then_some("true"));
        let mut query = plain().with("keys", "true");
        if !wait.is_zero() {
            query = query
                .with("index", index)
                .with("wait", format_args!("{}ms", wait.as_millis() + 1));
        }
        let listed = self
            .agent
            .wait("GET", &self.key(""), query, Vec::new(), wait)
            .await?;
        let keys: Vec<String> = if listed.status == 404 {
            Vec::new()
        } else {
            decoded(&listed.body).map_err(RemoteError::Lasting)?
        };
        let (due, is_all) = results.due(keys.iter().filter_map(|key| key.strip_prefix(&self.dir)));
        let mut fetched = Vec::new();
        for name in due {
            let value = self
                .agent
                .ask(
                    "GET",
                    &self.key(name),
                    plain().with("raw", "true"),
                    Vec::new(),
                )
                .await?;
            if value.status == 404 {
                return Err(RemoteError::Passing(format!(
                    "the key {}{name} is listed, but not there",
                    self.dir
                )));
            }
            fetched.push((name.to_owned(), value.body));
        }
        Ok((listed.index.filter(|_| is_all).unwrap_or(0), fetched))
    }

    /// Renews the session until that fails, and returns the error.
    async fn keep_session(&self) -> RemoteError {
        let renew = format!("/v1/session/renew/{}", path(&self.session));
        loop {
            sleep::<T::Runtime>(RENEWAL).await;
            match self
                .agent
                .ask("PUT", &renew, QueryParams::default(), Vec::new())
                .await
            {
                Ok(HttpResponse { status: 404, .. }) => return RemoteError::SessionGone,
                Ok(_) | Err(RemoteError::Passing(_)) => {}
                Err(why) => return why,
            }
        }
    }

    /// Destroys the session first: agents write with it, so nothing is written after the keys are deleted.
    async fn remove(&self) -> Result<(), RemoteError> {
        let destroy = format!("/v1/session/destroy/{}", path(&self.session));
        let destroyed = self
            .agent
            .ask("PUT", &destroy, QueryParams::default(), Vec::new())
            .await;
        self.agent
            .ask(
                "DELETE",
                &self.key(""),
                QueryParams::default().with("recurse", "true"),
                Vec::new(),
            )
            .await?;
        destroyed.map(drop)
    }
}
