//! Records the observations of the `catalog` scenario.

use super::plan::CatalogPlan;
use crate::harness::recorder;
use muster_checker::Nanos;
use muster_model::CheckStatus;
use sim_invariants::catalog::observed::{
    BehaviorChange, CatalogObservations, CheckTransition, EndpointAnswer, Heartbeat, InstanceOp,
    InstanceRequest, ObservedLookup, ObservedRead, Wipe,
};
use sim_plan::catalog::EndpointBehavior;
use sim_record::Outcome;
use sim_record::observation::Malformed;
use sim_world::trace_line;

pub use sim_world::now;

/// A shared handle to the recording.
pub type CatalogRecorder = recorder::Recorder<CatalogRecording>;

/// The observations, and the current behaviour of the endpoints.
#[derive(Debug)]
pub struct CatalogRecording {
    seen: CatalogObservations,
    /// By instance.
    behaviors: Vec<EndpointBehavior>,
}

impl CatalogRecorder {
    /// Starts recording a run of `plan`.
    pub fn new(plan: &CatalogPlan) -> CatalogRecorder {
        let seen = CatalogObservations {
            servers: plan.base.servers.iter().copied().collect(),
            max_stale: plan.base.dns_max_stale().map(|it| it.as_nanos() as u64),
            instances: plan.instances.clone(),
            ..CatalogObservations::default()
        };
        CatalogRecorder::begin(CatalogRecording {
            seen,
            behaviors: vec![EndpointBehavior::Well; plan.instances.len()],
        })
    }

    /// Takes everything recorded so far.
    pub fn take(&self) -> CatalogObservations {
        std::mem::take(&mut self.lock().seen)
    }

    /// Reads the observations so far.
    pub fn with<T>(&self, f: impl FnOnce(&CatalogObservations) -> T) -> T {
        f(&self.lock().seen)
    }

    /// The current behaviour of an instance's endpoint.
    pub fn behavior(&self, instance: usize) -> EndpointBehavior {
        self.lock().behaviors[instance]
    }

    /// Records a request to an instance's endpoint, and returns how the endpoint treats it.
    pub(super) fn answer(&self, instance: usize) -> EndpointBehavior {
        let (at, behavior) = (now(), self.behavior(instance));
        let answer = EndpointAnswer {
            at,
            instance,
            behavior,
        };
        self.lock().seen.answers.push(answer);
        behavior
    }

    /// Changes the behaviour of an endpoint from now on.
    pub fn turn(&self, instance: usize, behavior: EndpointBehavior) {
        let mut recording = self.lock();
        recording.behaviors[instance] = behavior;
        recording.seen.behavior_changes.push(BehaviorChange {
            at: now(),
            instance,
            behavior,
        });
    }

    /// Records a heartbeat that times out at `over`. Returns its index.
    pub fn heartbeat(&self, instance: usize, status: CheckStatus, over: Nanos) -> usize {
        let mut recording = self.lock();
        recording.seen.heartbeats.push(Heartbeat {
            instance,
            invoked: now(),
            over,
            status,
            outcome: Outcome::Unknown,
        });
        recording.seen.heartbeats.len() - 1
    }

    /// Records the outcome of a heartbeat.
    pub fn heartbeat_finished(&self, number: usize, outcome: Outcome) {
        let mut recording = self.lock();
        let heartbeat = &mut recording.seen.heartbeats[number];
        (heartbeat.outcome, heartbeat.over) = (
            outcome,
            if outcome == Outcome::Unknown {
                heartbeat.over
            } else {
                now()
            },
        );
    }

    /// Records the start of a request. Returns its index.
    pub fn order(&self, instance: usize, action: InstanceOp) -> usize {
        let mut recording = self.lock();
        trace_line(format_args!(
            "order {action:?} of {:?}",
            recording.seen.instances[instance]
        ));
        recording.seen.orders.push(InstanceRequest {
            instance,
            action,
            invoked: now(),
            done: None,
        });
        recording.seen.orders.len() - 1
    }

    /// Records that a request was acknowledged.
    pub fn order_done(&self, number: usize) {
        let mut recording = self.lock();
        recording.seen.orders[number].done = Some(now());
        let InstanceRequest {
            instance, action, ..
        } = recording.seen.orders[number];
        trace_line(format_args!(
            "done {action:?} of {:?}",
            recording.seen.instances[instance]
        ));
    }

    /// Records a direct removal from the catalog.
    pub fn wipe(&self, instance: usize) {
        let mut recording = self.lock();
        trace_line(format_args!(
            "wipe {:?}",
            recording.seen.instances[instance]
        ));
        recording.seen.wipes.push(Wipe {
            instance,
            invoked: now(),
        });
    }

    /// Records a status change of a check inside an agent.
    pub fn inside(&self, inside: CheckTransition) {
        trace_line(format_args!("inside {inside:?}"));
        self.lock().seen.inside.push(inside);
    }

    /// Records an answered read.
    pub fn observed_read(&self, observed_read: ObservedRead) {
        trace_line(format_args!("look {observed_read:?}"));
        self.lock().seen.reads.push(observed_read);
    }

    /// Records an answered DNS lookup.
    pub fn lookup(&self, lookup: ObservedLookup) {
        trace_line(format_args!("{lookup:?}"));
        self.lock().seen.lookups.push(lookup);
    }

    /// Records a malformed response.
    pub fn malformed(&self, message: String) {
        self.lock()
            .seen
            .malformed
            .push(Malformed { at: now(), message });
    }
}
