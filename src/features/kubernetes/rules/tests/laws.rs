//! The laws of all machines, under responses that fit their requests or do not.

use super::world::{cluster_ip, responded, slice};
use crate::rules::{
    CatalogSync, KubeFailure, KubeResponse, SyncAction, SyncEvent, SyncOptions, SyncRequestId,
};
use muster_model::Instant;
use proptest::prelude::{BoxedStrategy, Just, Strategy, prop_oneof};
use serde_json::{Value, json};
use std::time::Duration;
use test_laws::{Specimen, obeys};

/// Enough requests for the first writes.
const MAX_IDS: u64 = 24;

struct AnyReplica;

/// The same response for every request that may be in flight. Newer ones come first, so it takes only one step.
fn to_all(events: impl Fn(SyncRequestId) -> Vec<SyncEvent>) -> Vec<SyncEvent> {
    (1..MAX_IDS)
        .rev()
        .map(SyncRequestId)
        .flat_map(events)
        .collect()
}

fn of_api(body: &Value) -> Vec<SyncEvent> {
    let line = KubeResponse::Chunk(format!("{body}\n").into_bytes());
    let parts = [KubeResponse::Opened, line, KubeResponse::Ended];
    to_all(|id| {
        parts
            .iter()
            .map(|it| SyncEvent::Api(id, it.clone()))
            .collect()
    })
}

fn of_agent(status: u16, body: &Value) -> Vec<SyncEvent> {
    to_all(|id| vec![SyncEvent::Catalog(id, responded(status, body))])
}

/// Responses that lead to the next step, for every kind of request.
fn progress() -> Vec<Vec<SyncEvent>> {
    let list = |kind: &str, item: Value| {
        of_api(
            &json!({"kind": kind, "metadata": {"uid": "one", "resourceVersion": "1"}, "items": [item]}),
        )
    };
    let meta = json!({
        "external-source": "kubernetes", "external-k8s-cluster": "one",
        "external-sync-lock": SyncOptions::default().lock_key(),
    });
    let node = json!({"Meta": meta});
    let anything =
        json!({"ID": "s", "Node": node, "Results": [{"Node": node, "KV": {}}], "Errors": null});

    vec![
        list("ServiceList", cluster_ip("web", &[])),
        list("EndpointSliceList", slice("web-1", &[("10.0.0.1", true)])),
        list("NodeList", json!({})),
        of_agent(200, &anything),
        of_agent(200, &json!([])),
    ]
}

impl Specimen for AnyReplica {
    type Input = SyncEvent;
    type Output = SyncAction;
    type Machine = CatalogSync;

    fn build(&self, seed: u64, now: Instant) -> CatalogSync {
        let options = SyncOptions {
            is_dry_run: seed.is_multiple_of(4),
            ..SyncOptions::default()
        };
        CatalogSync::new(options, seed, now)
    }

    fn inputs(&self) -> BoxedStrategy<Vec<SyncEvent>> {
        let steps = progress();
        let to_tenure = [0, 0, 0, 0, 3, 3, 3, 3, 4]
            .map(|it| steps[it].clone())
            .concat();
        let failed = KubeResponse::Failed(KubeFailure::default());

        prop_oneof![
            1 => Just(to_tenure),
            8 => proptest::sample::select(steps),
            1 => Just(to_all(|id| vec![SyncEvent::Api(id, failed.clone())])),
            1 => proptest::sample::select(&[403, 404, 429, 500][..]).prop_map(|it| of_agent(it, &Value::Null)),
            1 => (1..MAX_IDS).prop_map(|id| match id {
                1..5 => vec![SyncEvent::Stop],
                id => vec![SyncEvent::Catalog(SyncRequestId(id), Err("lost".to_owned()))],
            }),
        ]
        .boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(400)
    }
}

#[test]
fn a_replica_obeys_the_laws_of_machines() {
    obeys(&AnyReplica);
}
