//! Registers containers with an agent over HTTP.

use crate::client::{QueryParams, path};
use crate::remote::{HttpAgent, RemoteError};
use futures_util::stream::{self, StreamExt};
use muster_api::definition::service_to_json;
use muster_containers::ServiceRegistry;
use muster_containers::rules::{RegisteredServices, RegistrationChange, docker_check_id};
use muster_health::CheckResult;
use muster_model::CheckStatus;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Maximum number of services registered concurrently.
const MAX_BATCH_SIZE: usize = 8;

#[derive(Clone)]
pub(super) struct HttpRegistry {
    pub agent: HttpAgent,
    /// See [`muster_containers::rules::RegistrarOptions::registrar`].
    pub registrar: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteService {
    #[serde(default)]
    meta: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteCheck {
    #[serde(default)]
    status: String,
    #[serde(default)]
    output: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteSelf {
    member: RemoteMember,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoteMember {
    addr: IpAddr,
}

impl HttpRegistry {
    /// The address of the agent's node.
    pub async fn node_address(&self) -> Result<IpAddr, String> {
        let RemoteSelf { member } = self.read("/v1/agent/self").await?;
        Ok(member.addr)
    }

    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let answered = self
            .agent
            .ask("GET", path, QueryParams::default(), Vec::new())
            .await
            .map_err(|error| error.to_string())?;
        serde_json::from_slice(&answered.body)
            .map_err(|error| format!("{path} is not answered as an agent does: {error}"))
    }

    async fn make(&self, change: RegistrationChange) -> Result<(), RemoteError> {
        let (target, query, body) = match change {
            RegistrationChange::Register(definition) => {
                let query = QueryParams::default().with("replace-existing-checks", "true");
                (
                    "/v1/agent/service/register".to_owned(),
                    query,
                    service_to_json(&definition),
                )
            }
            RegistrationChange::Deregister(id) => (
                format!("/v1/agent/service/deregister/{}", path(&id)),
                QueryParams::default(),
                json!(null),
            ),
            RegistrationChange::Report { service, says } => {
                let body = json!({"Status": says.status.as_str(), "Output": says.output});
                (
                    format!(
                        "/v1/agent/check/update/{}",
                        path(&docker_check_id(&service))
                    ),
                    QueryParams::default(),
                    body,
                )
            }
        };
        let body = if body.is_null() {
            Vec::new()
        } else {
            body.to_string().into_bytes()
        };
        self.agent.ask("PUT", &target, query, body).await.map(drop)
    }

    /// Applies one service's changes in order. Returns a rejection, if any; fails if the agent is unreachable.
    async fn make_all(
        &self,
        changes: Vec<RegistrationChange>,
    ) -> Result<Option<(String, String)>, String> {
        for change in changes {
            let service = change.service().to_owned();
            match self.make(change).await {
                Ok(()) => {}
                Err(RemoteError::Passing(why)) => return Err(why),
                Err(refusal) => return Ok(Some((service, refusal.to_string()))),
            }
        }
        Ok(None)
    }
}

impl ServiceRegistry for HttpRegistry {
    async fn registered(&self) -> Result<RegisteredServices, String> {
        let services: BTreeMap<String, RemoteService> = self.read("/v1/agent/services").await?;
        let mut checks: BTreeMap<String, RemoteCheck> = self.read("/v1/agent/checks").await?;
        let mut registered = RegisteredServices::default();
        for (id, service) in services {
            registered.add(
                &self.registrar,
                &id,
                &service.meta.unwrap_or_default(),
                |check| {
                    let RemoteCheck { status, output } = checks.remove(check)?;
                    Some(CheckResult {
                        status: CheckStatus::parse(&status)?,
                        output,
                    })
                },
            );
        }
        Ok(registered)
    }

    async fn apply(
        &self,
        changes: Vec<RegistrationChange>,
    ) -> Result<Vec<(String, String)>, String> {
        let mut refused = Vec::new();
        for together in in_stages(changes) {
            let mut made = stream::iter(together)
                .map(|changes| self.make_all(changes))
                .buffer_unordered(MAX_BATCH_SIZE);
            while let Some(outcome) = made.next().await {
                refused.extend(outcome?);
            }
        }
        Ok(refused)
    }
}

/// Groups changes by service into sequential stages: initial removals, registrations, final removals.
fn in_stages(changes: Vec<RegistrationChange>) -> Vec<Vec<Vec<RegistrationChange>>> {
    let mut stages: Vec<(bool, Vec<Vec<RegistrationChange>>)> = Vec::new();
    for change in changes {
        let removes = matches!(change, RegistrationChange::Deregister(_));
        if stages
            .last()
            .is_none_or(|(removing, _)| *removing != removes)
        {
            stages.push((removes, Vec::new()));
        }
        let (_, stage) = stages.last_mut().expect("just pushed");
        // The changes of one service are adjacent.
        match stage
            .last_mut()
            .filter(|last| last[0].service() == change.service())
        {
            Some(last) => last.push(change),
            None => stage.push(vec![change]),
        }
    }
    stages.into_iter().map(|(_, stage)| stage).collect()
}

#[cfg(test)]
mod tests {
    use super::in_stages;
    use muster_containers::rules::RegistrationChange;
    use muster_health::CheckResult;
    use muster_model::{CheckStatus, ServiceDefinition, ServiceSpec};

    #[test]
    fn removals_do_not_overlap_with_registrations_and_reports_follow_theirs() {
        let remove = |id: &str| RegistrationChange::Deregister(id.to_owned());
        let register = |id: &str| {
            let spec = ServiceSpec::new(id, id);
            RegistrationChange::Register(Box::new(ServiceDefinition {
                spec,
                checks: Vec::new(),
                token: String::new(),
            }))
        };
        let says = CheckResult {
            status: CheckStatus::Passing,
            output: String::new(),
        };
        let report = |id: &str| RegistrationChange::Report {
            service: id.to_owned(),
            says: says.clone(),
        };
        let changes = vec![
            remove("a"),
            remove("b"),
            register("c"),
            report("c"),
            register("d"),
            remove("e"),
        ];
        let expected = vec![
            vec![vec![remove("a")], vec![remove("b")]],
            vec![vec![register("c"), report("c")], vec![register("d")]],
            vec![vec![remove("e")]],
        ];
        assert_eq!(in_stages(changes), expected);
    }
}
