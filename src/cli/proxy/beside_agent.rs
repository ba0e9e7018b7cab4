//! A standalone proxy in a command's process. It gets the instances from an agent and reports its status back.

use crate::client::{QueryParams, decoded, path, unexpected};
use crate::remote::{HttpAgent, RemoteError};
use muster_client::HttpResponse;
use muster_config::{ListenAddress, ProxySettings};
use muster_model::{CatalogStatus, Index, Weights};
use muster_proxy::rules::{ProxiedInstance, Upstream, upstreams};
use muster_proxy::{InstanceSource, ProxyListener, ServiceProxy};
use muster_query::worst_status;
use muster_runtime::tokio::Tokio;
use muster_runtime::{OpenFiles, Runtime, sleep, timeout};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) const PROXIES: &str = "/v1/agent/proxies";
const WAIT: Duration = Duration::from_secs(30);
/// Timeout for network distances. They need a server, and must not delay health updates.
const DISTANCES_WITHIN: Duration = Duration::from_millis(250);
/// Timeout for the preferred instances, which come from the agent's cache.
const PREFERENCE_WITHIN: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// Delay after the agent rejects a report, because the token lacks write access.
const REPORT_AGAIN: Duration = Duration::from_secs(60);
/// Maximum instances in a report, to stay within the agent's body limit.
const MAX_REPORTED: usize = 500;

/// Starts a proxy that runs until the process exits, and returns its listen address. `flag` names the flag that set the
/// address.
pub(crate) async fn start(
    agent: &HttpAgent,
    settings: ProxySettings,
    flag: &str,
) -> Result<ListenAddress, String> {
    let listener = ProxyListener::bind::<Tokio>(&settings.listen).await;
    let listener = listener.map_err(|error| {
        format!(
            "Cannot listen on {}: {error}; change {flag}",
            settings.listen
        )
    })?;
    let listen = listener.address.clone();
    let proxy = ServiceProxy::new(
        ProxySettings {
            listen: listen.clone(),
            ..settings
        },
        OpenFiles::UNLIMITED,
    );
    drop(Tokio::spawn(proxy.clone().serve::<Tokio>(
        listener,
        InstancesOverHttp {
            agent: agent.clone(),
            config: OnceLock::new(),
        },
    )));
    drop(Tokio::spawn(keep_reporting(agent.clone(), proxy)));
    Ok(listen)
}

async fn keep_reporting(agent: HttpAgent, proxy: Arc<ServiceProxy>) {
    loop {
        let mut status = proxy.status();
        status.instances.truncate(MAX_REPORTED);
        let sent = agent
            .ask(
                "PUT",
                PROXIES,
                QueryParams::default(),
                serde_json::to_vec(&status).unwrap_or_default(),
            )
            .await;
        let is_refused = matches!(
            sent,
            Err(RemoteError::Lasting(_)) | Ok(HttpResponse { status: 404, .. })
        );
        sleep::<Tokio>(if is_refused {
            REPORT_AGAIN
        } else {
            REPORT_EVERY
        })
        .await;
    }
}

struct InstancesOverHttp {
    agent: HttpAgent,
    /// The agent's node and datacenter, or null if the token may not read them.
    config: OnceLock<Value>,
}

impl InstancesOverHttp {
    /// Marks the instances that a `query` with `prefer` leaves out. The agent chooses, because only it knows its zone
    /// whatever the token. Without its response all are equal.
    async fn mark_fallbacks(
        &self,
        target: &str,
        query: QueryParams,
        instances: &mut [ProxiedInstance],
    ) {
        let asking = self.agent.ask("GET", target, query, Vec::new());
        let Ok(Ok(answer)) = timeout::<Tokio, _>(PREFERENCE_WITHIN, asking).await else {
            return;
        };

        let rows: Vec<Value> = decoded(&answer.body).unwrap_or_default();
        let preferred = BTreeSet::from_iter(rows.iter().map(listed).map(|it| (it.node, it.id)));
        for instance in instances {
            instance.is_fallback =
                !preferred.contains(&(instance.node.clone(), instance.id.clone()));
        }
    }

    async fn own_node(&self, settings: &ProxySettings) -> Option<&str> {
        if self.config.get().is_none() {
            let config = match self
                .agent
                .ask("GET", "/v1/agent/self", QueryParams::default(), Vec::new())
                .await
            {
                Ok(answer) => decoded::<Value>(&answer.body).unwrap_or_default()["Config"].clone(),
                Err(RemoteError::Lasting(_)) => Value::Null,
                Err(_) => return None,
            };
            let _ = self.config.set(config);
        }
        let config = self.config.get()?;
        config["NodeName"].as_str().filter(|_| {
            settings
                .datacenter
                .as_deref()
                .is_none_or(|name| config["Datacenter"] == name)
        })
    }
}

impl InstanceSource for InstancesOverHttp {
    async fn instances(
        &self,
        settings: &ProxySettings,
        index: Index,
    ) -> Result<(Index, Vec<Upstream>), String> {
        let own = self.own_node(settings).await;
        let query = settings
            .tags
            .iter()
            .fold(QueryParams::default().with("cached", true), |query, tag| {
                query.with("tag", tag)
            });
        let target = format!("/v1/health/service/{}", path(&settings.service));
        let waiting = query
            .clone()
            .with("index", index)
            .with("wait", format!("{}s", WAIT.as_secs()));
        let mut answer = self
            .agent
            .wait("GET", &target, waiting, Vec::new(), WAIT)
            .await
            .map_err(|error| error.to_string())?;
        if let Some(near) = &settings.near
            && let Ok(Ok(sorted)) = timeout::<Tokio, _>(
                DISTANCES_WITHIN,
                self.agent
                    .ask("GET", &target, query.clone().with("near", near), Vec::new()),
            )
            .await
        {
            answer = sorted;
        }
        let rows: Vec<Value> = decoded(&answer.body).map_err(|_| unexpected(&answer))?;
        let mut instances = Vec::from_iter(rows.iter().map(listed));

        if let Some(preference) = settings.prefer {
            let query = query
                .with("prefer", preference.as_str())
                .with("passing", settings.only_passing);
            self.mark_fallbacks(&target, query, &mut instances).await;
        }
        Ok((
            answer.index.unwrap_or(0),
            upstreams(&instances, settings, own),
        ))
    }
}

fn listed(row: &Value) -> ProxiedInstance {
    let (node, service, text) = (&row["Node"], &row["Service"], |value: &Value| {
        value.as_str().unwrap_or_default().to_owned()
    });
    let statuses: Vec<_> = row["Checks"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|check| CatalogStatus::parse(&text(&check["Status"])))
        .collect();
    let [passing, warning] =
        ["Passing", "Warning"].map(|status| service["Weights"][status].as_i64().unwrap_or(1));
    ProxiedInstance {
        node: text(&node["Node"]),
        id: text(&service["ID"]),
        host: Some(text(&service["Address"]))
            .filter(|own| !own.is_empty())
            .unwrap_or_else(|| text(&node["Address"])),
        port: service["Port"].as_i64().unwrap_or(0),
        socket_path: text(&service["SocketPath"]),
        status: worst_status(statuses.iter()),
        weights: Weights { passing, warning },
        is_fallback: false,
    }
}
