//! A live migration as in `docs/operate/migrate.md`. A second cluster of one server stands in for Consul.
//!
//! Like a real Consul, it has a far higher index and a policy that Muster cannot read.

use super::{Abandoned, FINISHES_WITHIN, Operator, REQUEST_TIMEOUT, RETRY_DELAY, fail};
use crate::harness::fault::Faults;
use crate::harness::real_agent::HTTP;
use crate::harness::workload::Connection;
use bytes::Bytes;
use hyper::Method;
use muster_model::AclId;
use muster_state::acl::{AclPolicy, AclRow, AclVersion, AuthRow, PolicySpec};
use muster_state::archive::{ArchiveReader, Meta, write_encoded};
use serde_json::{Value, json};
use sim_plan::Feature;
use sim_plan::outsiders::OLD_SERVER;
use sim_record::judgements::judged;
use std::cell::RefCell;
use std::io::Cursor;
use std::sync::Arc;

const PROGRESS: &str = "V3-migration-makes-progress";
const STATUS: &str = "GET operator/migration";
const OLD_INDEX: u64 = 50_000_000;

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

/// `archive` with a far higher index and, in a cluster with ACLs, an unreadable policy. `None` if it is invalid.
pub(crate) fn aged_archive(archive: &[u8], has_acls: bool) -> Option<Bytes> {
    let state = ArchiveReader::open(archive).and_then(ArchiveReader::load);
    let mut rows = state.ok()?.rows();

    rows.index += OLD_INDEX;
    for entry in &mut rows.entries {
        Arc::make_mut(entry).modify_index = rows.index;
    }
    if has_acls {
        let policy = AclPolicy {
            id: AclId::from_u128(0x0dd),
            spec: PolicySpec {
                name: "odd".to_owned(),
                rules: r#"service_prefix { policy = "read" }"#.into(),
                ..PolicySpec::default()
            },
            version: AclVersion {
                hash: [0; 32],
                create_index: rows.index,
                modify_index: rows.index,
            },
        };
        let row = AclRow::Policy(Arc::new(policy));
        rows.acl.push(AuthRow::Acl(row, None));
    }

    let mut aged = Cursor::new(Vec::new());
    let meta = Meta::new(rows.index, 1, 0);
    let sections = rows.encode().expect("rows of a state");
    write_encoded(&mut aged, sections.into_iter(), meta).expect("it is in memory");
    Some(aged.into_inner().into())
}

/// The body of the old cluster's response, if it has the status 200.
async fn old_snapshot(method: Method, body: Bytes) -> Option<Bytes> {
    let reply = Connection::new(OLD_SERVER)
        .ask(method, "/v1/snapshot", body, REQUEST_TIMEOUT)
        .await
        .ok()?;
    (reply.status == 200).then_some(reply.body)
}

impl Operator {
    async fn age_old_cluster(&mut self) -> Result<(), Abandoned> {
        let has_acls = self.plan.has(Feature::Acls);

        // With ACLs, a snapshot is allowed only once the management token exists.
        let aged = loop {
            let saved = old_snapshot(Method::GET, Bytes::new()).await;
            match saved.and_then(|archive| aged_archive(&archive, has_acls)) {
                Some(aged) => break aged,
                None => self.pause(RETRY_DELAY, "saving the old cluster").await?,
            }
        };

        while old_snapshot(Method::PUT, aged.clone()).await.is_none() {
            self.pause(RETRY_DELAY, "restoring the old cluster").await?;
        }
        Ok(())
    }

    async fn start_following(&mut self) -> Result<(), Abandoned> {
        self.age_old_cluster().await?;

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
        let switch = format!("PUT operator/migration/switch?drop-set-aside=true&force={force}");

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
