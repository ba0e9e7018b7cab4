//! Registrations that follow each other faster than the agent can write them to the catalog.

use super::definitions::{self, SERVICES};
use super::{AgentOperator, PROMPTLY, SERVER};
use crate::harness::script::{disable_buggify_point, request};
use futures_util::future::{join, join_all};
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use std::time::Duration;

/// Far longer than a request takes to reach its agent, so the model knows their order.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

impl AgentOperator {
    /// Deregisters each service of a client agent, and registers it again before the server has answered.
    pub(super) async fn redeploy(&mut self, host: HostId) -> Result<(), String> {
        // Requests whose token is not cached would all wait for the server, and then go on in any order.
        disable_buggify_point("view-count");

        for (number, id) in SERVICES.iter().enumerate() {
            let register = |service: &Value| ("agent/service/register".to_owned(), service.clone());

            let mut service = definitions::service(host, number, &mut self.rng);
            self.put_overlapping(host, &[register(&service)]).await?;

            // The deregistration waits behind this update. Without one, it is in flight itself.
            let mut requests = Vec::new();
            if self.rng.chance(500_000) {
                requests.push(register(&definitions::service(host, number, &mut self.rng)));
            }

            service["checks"] = json!([]);
            requests.push((format!("agent/service/deregister/{id}"), Value::Null));
            requests.push(register(&service));
            self.put_overlapping(host, &requests).await?;

            self.agent(host).remove_service(id);
            self.agent(host).put_service(&service, false);
        }

        self.converge(PROMPTLY).await
    }

    /// Sends the requests in order, while the agent's packets to the server are held.
    async fn put_overlapping(
        &mut self,
        host: HostId,
        requests: &[(String, Value)],
    ) -> Result<(), String> {
        let hold = Fault::ClogLink(host, FaultTarget::At(SERVER));
        let active = self.cluster.faults.inject(&hold, None);

        let puts = (0u32..)
            .zip(requests)
            .map(|(place, (path, body))| async move {
                KernelWait::after(REQUEST_INTERVAL * place).await;
                match request(host, Method::PUT, path, body).await? {
                    (200, _) => Ok::<(), String>(()),
                    (status, text) => {
                        Err(format!("{host} answers PUT {path} with {status} {text}"))
                    }
                }
            });
        let release = async {
            KernelWait::after(REQUEST_INTERVAL * requests.len() as u32).await;
            self.cluster.faults.heal(active);
        };

        let (outcomes, ()) = join(join_all(puts), release).await;
        outcomes.into_iter().collect()
    }
}
