//! Clients that read the catalog by blocking queries or by polling.

use super::plan::{CatalogPlan, Watcher};
use super::recorder::{CatalogRecorder, now};
use super::response::read;
use crate::harness::workload::Connection;
use bytes::Bytes;
use hyper::Method;
use muster_runtime::sleep;
use sim_invariants::catalog::observed::ObservedRead;
use sim_plan::catalog::{InstanceFilter, Staleness, Subject};
use sim_record::Prng;
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// Added to a query's wait. Without a leader the response takes 7 s.
const TIMEOUT: Duration = Duration::from_secs(9);
const RETRY_DELAY: Duration = Duration::from_millis(400);

/// Runs the watcher with index `place` in the plan.
pub async fn watch(place: usize, plan: Arc<CatalogPlan>, recorder: CatalogRecorder) {
    let watcher = &plan.watchers[place];
    let number = watcher.number;
    let mut rng = Prng::new(plan.base.seed, "watcher", u64::from(number));
    let mut connection = Connection::new(watcher.asked);
    let mut after = 0;
    sleep::<Sim>(Duration::from_millis(rng.within(100..4_000))).await;
    while recorder.passed() < plan.until {
        let seen = observed_read(number, watcher, &mut connection, &recorder, after).await;
        match (seen, watcher.wait) {
            (Some(index), Some(_)) => after = index,
            (Some(_), None) => sleep::<Sim>(Duration::from_millis(rng.within(200..900))).await,
            (None, _) => sleep::<Sim>(RETRY_DELAY).await,
        }
    }
}

/// Performs one read. Returns its index if it was answered.
async fn observed_read(
    number: u32,
    watcher: &Watcher,
    connection: &mut Connection,
    recorder: &CatalogRecorder,
    after: u64,
) -> Option<u64> {
    let wait = watcher.wait.filter(|_| after > 0).unwrap_or_default();
    let path = path(watcher, after, wait);
    let invoked = now();
    let reply = connection
        .ask(Method::GET, &path, Bytes::new(), TIMEOUT + wait + wait / 16)
        .await
        .ok()?;
    match read(&reply) {
        // The response is marked as differing from the catalog at its index. The `outage` scenario checks those.
        Ok(Some((index, _)))
            if watcher.staleness != Staleness::Fresh
                && reply.headers.contains_key("x-muster-own-checks") =>
        {
            Some(index)
        }
        Ok(Some((index, lines))) => {
            let (asked, subject, staleness) =
                (watcher.asked, watcher.subject.clone(), watcher.staleness);
            recorder.observed_read(ObservedRead {
                watcher: number,
                asked,
                subject,
                staleness,
                invoked,
                returned: now(),
                index,
                lines,
            });
            Some(index)
        }
        Ok(None) => None,
        Err(message) => {
            recorder.malformed(format!("{} {path}: {message}", watcher.asked));
            None
        }
    }
}

fn path(watcher: &Watcher, after: u64, wait: Duration) -> String {
    let mut path = match &watcher.subject {
        Subject::Health { service, which } => format!(
            "/v1/health/service/{service}?{}",
            parameters(which, "Service.Tags")
        ),
        Subject::Instances { service, which } => format!(
            "/v1/catalog/service/{service}?{}",
            parameters(which, "ServiceTags")
        ),
        Subject::Services => "/v1/catalog/services?".to_owned(),
        Subject::Nodes => "/v1/catalog/nodes?".to_owned(),
    };
    path.push_str(match watcher.staleness {
        Staleness::Fresh => "",
        Staleness::Stale => "stale&",
        Staleness::Cached => "cached&",
    });
    if after > 0 {
        path.push_str(&format!("index={after}&wait={}ms", wait.as_millis()));
    }
    path.trim_end_matches(['&', '?']).to_owned()
}

fn parameters(which: &InstanceFilter, selector: &str) -> String {
    match which {
        InstanceFilter::All => String::new(),
        InstanceFilter::Passing => "passing&".to_owned(),
        InstanceFilter::Tagged(tag) => format!("tag={tag}&"),
        InstanceFilter::Filtered(tag) => format!("filter=%22{tag}%22%20in%20{selector}&"),
    }
}
