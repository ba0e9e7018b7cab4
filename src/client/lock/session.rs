//! The session that a lock is held with.

use super::terms::HoldTerms;
use crate::message::{decoded, unexpected};
use crate::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::target::{QueryParams, path};
use muster_model::{Instant, duration};
use muster_runtime::Runtime;
use serde::Deserialize;
use serde_json::json;
use std::cell::Cell;

/// What happens to a session's keys when it is invalidated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndBehavior {
    /// Other sessions may lock them.
    Release,
    /// They are deleted.
    Delete,
}

impl EndBehavior {
    /// What Consul's clients choose for a lock with `limit` holders.
    pub fn of(limit: u64) -> EndBehavior {
        if limit == 1 {
            EndBehavior::Release
        } else {
            EndBehavior::Delete
        }
    }
}

/// The node that a session belongs to, if the token may read the session.
pub async fn node_of<T: AgentTransport>(agent: &RemoteAgent<T>, session: &str) -> Option<String> {
    text_at(
        agent,
        &format!("/v1/session/info/{}", path(session)),
        "/0/Node",
    )
    .await
}

/// The name of a session's node, and its address if the token may read the node.
pub async fn node_and_address<T: AgentTransport>(
    agent: &RemoteAgent<T>,
    session: &str,
) -> Option<String> {
    let node = node_of(agent, session).await?;
    match text_at(
        agent,
        &format!("/v1/catalog/node/{}", path(&node)),
        "/Node/Address",
    )
    .await
    {
        Some(address) => Some(format!("{node} {address}")),
        None => Some(node),
    }
}

async fn text_at<T: AgentTransport>(
    agent: &RemoteAgent<T>,
    target: &str,
    pointer: &str,
) -> Option<String> {
    let response = agent
        .ask("GET", target, QueryParams::default(), Vec::new())
        .await
        .ok()?;
    decoded::<serde_json::Value>(&response.body)
        .ok()?
        .pointer(pointer)?
        .as_str()
        .map(str::to_owned)
}

/// A session that this process created.
pub struct LockSession<T> {
    agent: RemoteAgent<T>,
    terms: HoldTerms,
    /// The ID that the servers gave it.
    pub id: String,
    asked: Cell<Instant>,
}

impl<T: AgentTransport> LockSession<T> {
    /// Creates the session on the servers.
    pub async fn create(
        agent: RemoteAgent<T>,
        name: &str,
        behavior: EndBehavior,
        terms: HoldTerms,
    ) -> Result<Self, RemoteError> {
        #[derive(Deserialize)]
        struct NewSession {
            #[serde(rename = "ID")]
            id: String,
        }
        let behavior = match behavior {
            EndBehavior::Release => "release",
            EndBehavior::Delete => "delete",
        };
        let (ttl, delay) = (
            duration::format(terms.ttl),
            duration::format(terms.lock_delay),
        );
        let mut body = json!({"Name": name, "TTL": ttl, "LockDelay": delay, "Behavior": behavior});
        if !terms.is_bound_to_node() {
            body["NodeChecks"] = json!([]);
        }
        let asked = T::Runtime::boot_time();
        let response = agent
            .ask(
                "PUT",
                "/v1/session/create",
                QueryParams::default(),
                body.to_string().into_bytes(),
            )
            .await?;
        if response.status == 404 {
            return Err(RemoteError::Lasting(unexpected(&response)));
        }
        let created: NewSession = decoded(&response.body).map_err(RemoteError::Lasting)?;
        Ok(LockSession {
            agent,
            terms,
            id: created.id,
            asked: Cell::new(asked),
        })
    }

    /// When the last successful renewal was sent.
    pub fn asked(&self) -> Instant {
        self.asked.get()
    }

    /// Renews the session once, and returns when the request was sent.
    pub async fn renew(&self) -> Result<Instant, RemoteError> {
        let asked = T::Runtime::boot_time();
        let response = self
            .agent
            .ask(
                "PUT",
                &self.path("renew"),
                QueryParams::default(),
                Vec::new(),
            )
            .await?;
        if response.status == 404 {
            return Err(RemoteError::SessionGone);
        }
        self.asked.set(self.asked.get().max(asked));
        Ok(asked)
    }

    /// When the next renewal is due.
    pub fn due(&self) -> Instant {
        self.asked() + self.terms.renewal()
    }

    fn path(&self, what: &str) -> String {
        format!("/v1/session/{what}/{}", path(&self.id))
    }
}
