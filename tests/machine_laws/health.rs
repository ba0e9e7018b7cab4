//! An agent's checks: registered, run, updated and removed at random.

use muster_health::{CheckResult, Checks, HealthInput, HealthOutput, HealthSetup, RunNumber};
use muster_model::{CheckDefinition, CheckStatus, Instant, Probe, ProbeTree, Thresholds};
use proptest::prelude::{BoxedStrategy, Strategy, prop_oneof};
use proptest::sample::select;
use std::sync::Arc;
use std::time::Duration;
use test_laws::Specimen;

/// A machine with a handful of checks.
pub struct OfHealth;

impl Specimen for OfHealth {
    type Input = HealthInput;
    type Output = HealthOutput;
    type Machine = Checks;

    fn build(&self, seed: u64, _now: Instant) -> Checks {
        Checks::new(HealthSetup::consul(seed))
    }

    fn inputs(&self) -> BoxedStrategy<Vec<HealthInput>> {
        prop_oneof![3 => watch(), 3 => done(), 3 => told(), 1 => ids().prop_map(HealthInput::Forget)].prop_map(|input| vec![input]).boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(40)
    }
}

fn ids() -> impl Strategy<Value = Arc<str>> {
    select(vec!["a", "b", "c", "d"]).prop_map(Arc::from)
}

fn verdicts() -> impl Strategy<Value = CheckResult> {
    let statuses = select(vec![
        CheckStatus::Passing,
        CheckStatus::Warning,
        CheckStatus::Critical,
    ]);
    (statuses, "[a-c]{0,2}").prop_map(|(status, output)| CheckResult { status, output })
}

fn probes() -> impl Strategy<Value = Probe> {
    let tcp = || Probe::Tcp {
        addr: "h:1".to_owned(),
        tls: None,
    };
    let leaf = move || ProbeTree::Leaf(Box::new(definition("leaf", tcp())));
    prop_oneof![
        (1..20u64).prop_map(|ttl| Probe::Ttl {
            ttl: Duration::from_secs(ttl)
        }),
        select(vec![
            tcp(),
            Probe::Script {
                args: vec!["true".to_owned()]
            },
            Probe::Alias {
                node: String::new(),
                service: "web".to_owned()
            },
            Probe::Tree(ProbeTree::Any(vec![
                leaf(),
                ProbeTree::All(vec![leaf(), leaf()])
            ])),
            Probe::Maintenance,
        ]),
    ]
}

fn definition(id: &str, probe: Probe) -> CheckDefinition {
    CheckDefinition {
        id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: "web".to_owned(),
        initial: None,
        probe,
        interval: Duration::from_secs(5),
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    }
}

fn watch() -> impl Strategy<Value = HealthInput> {
    let after = proptest::option::of((1..90u64).prop_map(Duration::from_secs));
    (ids(), probes(), 0..4u32, after, verdicts()).prop_map(
        |(id, probe, failures, deregister_after, verdict)| {
            let thresholds = Thresholds {
                failures_before_critical: failures,
                ..Thresholds::default()
            };
            let definition = CheckDefinition {
                thresholds,
                deregister_after,
                ..definition(&id, probe)
            };
            HealthInput::Watch {
                definition: Arc::new(definition),
                verdict,
            }
        },
    )
}

fn done() -> impl Strategy<Value = HealthInput> {
    (ids(), 1..12u64, verdicts()).prop_map(|(check, run, verdict)| HealthInput::Done {
        check,
        run: RunNumber(run),
        verdict,
    })
}

fn told() -> impl Strategy<Value = HealthInput> {
    prop_oneof![
        (ids(), verdicts()).prop_map(|(check, verdict)| HealthInput::Heartbeat { check, verdict }),
        (ids(), verdicts()).prop_map(|(check, verdict)| HealthInput::Target { check, verdict }),
        (0..64usize).prop_map(HealthInput::OutputLimit),
    ]
}
