//! One reload that fails the target of an alias check, and points the alias elsewhere.

use super::definitions::{self, SERVICES};
use super::{AgentOperator, PROMPTLY, SERVER};
use crate::harness::real_agent::TOKEN;
use crate::harness::script::configure;
use serde_json::{Value, json};
use sim_record::HostId;

impl AgentOperator {
    /// The alias must end with the status of its new target. Random files seldom make both changes at once.
    pub(super) async fn repoint_alias(&mut self, host: HostId) -> Result<(), String> {
        let [target, _, follower] = SERVICES;

        for (status, node, service) in [("passing", host, target), ("critical", SERVER, "")] {
            let ttl = json!({"id": format!("is-{status}"), "ttl": "24h", "status": status});
            let alias = json!({
                "id": "repointed", "alias_node": node.to_string(), "alias_service": service, "status": "passing",
            });
            let services =
                [(0, target, ttl), (2, follower, alias)].map(|(number, id, mut check)| {
                    for (field, value) in [
                        ("service_id", id),
                        ("name", "check"),
                        ("notes", "0"),
                        ("token", TOKEN),
                    ] {
                        check[field] = value.into();
                    }
                    let mut service = definitions::service(host, number, &mut self.rng);
                    service["checks"] = json!([check]);
                    service
                });

            let mut files = self.agent(host).files.clone();
            files["services"] = json!(services);
            configure(host, "services", files["services"].clone());
            self.put(host, "agent/reload", &Value::Null, false).await?;
            self.agent(host).reload(files);
            self.converge(PROMPTLY).await?;
        }
        Ok(())
    }
}
