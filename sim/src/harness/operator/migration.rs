//! A live migration as in `docs/migrate.md`. A second cluster of one server stands in for Consul.

use super::{Abandoned, FINISHES_WITHIN, Operator, RETRY_DELAY, fail};
use crate::harness::fault::Faults;
use crate::harness::real_agent::HTTP;
use crate::plan::Feature;
use crate::plan::outsiders::OLD_SERVER;
use crate::record::judgements::judged;
use serde_json::{Value, json};
use std::cell::RefCell;

const PROGRESS: &str = "V3-migration-makes-progress";
const STATUS: &str = "GET operator/migration";

thread_local! {
    /// The body that starts the migration, once the cluster follows the old one.
    static SOURCE: RefCell<Option<Value>> = const { RefCell::new(None) };
}

/// Starts the migration. Until this returns, a write to the new cluster would be lost at the switch.
pub(crate) async fn follow_old_cluster(faults: &Faults) {
    let mut operator = Operator::new(faults, FINISHES_WITHIN);
    operator.deadline += operator.plan.storm.as_nanos() as u64;

    judged(PROGRESS, 1);
    if let Err(step) = operator.start_following().await {
        fail(PROGRESS, format!("the migration does not start: {step}"));
    }
}

impl Operator {
    async fn start_following(&mut self) -> Result<(), Abandoned> {
        let mut source = json!({"Addresses": [OLD_SERVER.addr(HTTP)]});

        while self.plan.has(Feature::Acls) && source["Token"].is_null() {
            let mover = json!({"Policies": [{"Name": "global-management"}]});
            match self.ask(OLD_SERVER, "PUT acl/token", &mover).await {
                Ok(mut token) => source["Token"] = token["SecretID"].take(),
                Err(step) => self.pause(RETRY_DELAY, step).await?,
            }
        }

        self.insist("PUT operator/migration/start", &source).await?;
        self.insist_on(STATUS, &Value::Null, |status| status["LagMillis"].is_u64())
            .await?;
        SOURCE.set(Some(source));
        Ok(())
    }

    async fn source(&self) -> Result<Value, Abandoned> {
        self.wait_for("the migration's start", || {
            SOURCE.with_borrow(Option::is_some)
        })
        .await?;
        Ok(SOURCE.with_borrow(Clone::clone).expect("it has started"))
    }

    pub(super) async fn switch(&mut self) -> Result<(), Abandoned> {
        let source = self.source().await?;
        // Without ACLs there is no fence.
        let force = !self.plan.has(Feature::Acls);
        let switch = format!("PUT operator/migration/switch?force={force}");

        loop {
            let status = self.insist(STATUS, &Value::Null).await?;
            if status["Phase"] == "switched" {
                return Ok(());
            }

            let server = self.any_server();
            let attempt = if status["Aborted"] == true {
                self.ask(server, "PUT operator/migration/start", &source)
                    .await
            } else {
                self.ask(server, &switch, &Value::Null).await
            };
            let step = attempt.map_or_else(|failure| failure, |status| status.to_string());
            self.pause(RETRY_DELAY, step).await?;
        }
    }

    pub(super) async fn abort_switch(&mut self) -> Result<(), Abandoned> {
        self.source().await?;

        loop {
            // It fails if it comes too late, which the status tells.
            let server = self.any_server();
            let _ = self
                .ask(server, "PUT operator/migration/abort", &Value::Null)
                .await;

            let status = self.insist(STATUS, &Value::Null).await?;
            let is_aborted = status["Aborted"] == true && status["Phase"] == "following";
            if is_aborted || status["Phase"] == "switched" {
                return Ok(());
            }
            self.pause(RETRY_DELAY, status).await?;
        }
    }
}
