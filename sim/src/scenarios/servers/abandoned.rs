//! H3 with whole agents: one server is recovered alone and fails. It returns after others were recovered without it.

use super::{ServerOperator, WITHIN};
use crate::harness::peers_file;
use crate::harness::script::{configure, insist, note, request, until};
use hyper::Method;
use muster_model::NodeId;
use serde_json::{Value, json};
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Records};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeSet;
use std::time::Duration;

const APART: &str = "H3-histories-stay-apart";
/// Written only to the abandoned recovery.
const KEY: &str = "kv/abandoned";
/// Long enough for gossip to find the other side, and for autopilot to add and promote a server.
const SIDE_BY_SIDE: Duration = Duration::from_secs(45);

impl ServerOperator {
    /// All servers are down. `peers` lists only `host`.
    pub(super) async fn recover_and_abandon(
        &self,
        host: HostId,
        peers: Vec<(NodeId, HostId)>,
    ) -> Result<(), String> {
        note(format!("{host} is recovered alone, and then abandoned"));
        peers_file::put(host, peers);
        configure(host, "read_replica", json!(false));
        self.start_unaudited(host).await?;

        insist(host, Method::PUT, &format!("/v1/{KEY}"), &Value::Null).await?;
        self.cluster.nodes.crash(host, Crash::Power);
        Ok(())
    }

    /// Runs the abandoned server beside the cluster, and then stops it as `rival-history` advises.
    pub(super) async fn meet_abandoned(&mut self, host: HostId) -> Result<(), String> {
        note(format!("the abandoned {host} returns"));
        self.start_unaudited(host).await?;
        KernelWait::after(SIDE_BY_SIDE).await;

        judged(APART, 1);
        if let Err(message) = self.check_apart(host).await {
            world::with(|w| w.fail(APART, message));
        }

        self.cluster.nodes.crash(host, Crash::Power);
        self.converge().await
    }

    /// Raft's invariants compare the servers of one history, and this one has its own.
    async fn start_unaudited(&self, host: HostId) -> Result<(), String> {
        let audited = world::with(|w| {
            w.seen_elsewhere.insert(host, Records::default());
            w.raft_audit.processes.len()
        });
        self.cluster.nodes.restart(host);

        let has_started = until(WITHIN, || self.cluster.agent(host).is_some()).await;
        world::with(|w| w.raft_audit.processes.truncate(audited));
        has_started
            .then_some(())
            .ok_or_else(|| format!("{host} does not start"))
    }

    async fn check_apart(&self, abandoned: HostId) -> Result<(), String> {
        let written = json!(BTreeSet::from_iter(&self.keys));
        for &host in &self.running {
            let (_, keys) = request(host, Method::GET, "kv/?keys", &Value::Null).await?;
            if keys != written {
                return Err(format!("beside {abandoned}, {host} has the keys {keys}"));
            }
        }

        let (status, _) = request(abandoned, Method::GET, KEY, &Value::Null).await?;
        if status != 200 {
            return Err(format!("{abandoned} answers {status} for its own write"));
        }
        Ok(())
    }
}
