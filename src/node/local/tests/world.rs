//! Test fixtures for the registry.

use crate::local::{
    Effects, Embedding, FileChange, Local, LocalChange, LocalCheck, LocalSettings, OtherChecks,
    RecordFile, RegistrationOrigin, StoredRecord,
};
use muster_health::{self as health, CheckResult};
use muster_model::{
    CheckDefinition, CheckStatus, NodeName, Probe, ServiceDefinition, ServiceSpec, Thresholds,
    Timestamp,
};
use std::sync::Arc;
use std::time::Duration;

/// An hour after the epoch.
pub fn wall() -> Timestamp {
    after(Duration::ZERO)
}

/// That long after [`wall`].
pub fn after(time: Duration) -> Timestamp {
    Timestamp::from_unix_nanos(3_600_000_000_000 + time.as_nanos() as u64)
}

pub fn settings() -> LocalSettings {
    LocalSettings::of(NodeName::parse("n1").unwrap())
}

pub fn empty() -> Local {
    Local::new(settings())
}

/// A TTL check of a minute.
pub fn check_of(service: &str, id: &str) -> CheckDefinition {
    CheckDefinition {
        id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: service.to_owned(),
        initial: None,
        probe: Probe::Ttl {
            ttl: Duration::from_secs(60),
        },
        interval: Duration::ZERO,
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    }
}

/// A service with those checks.
pub fn service(id: &str, checks: &[&str]) -> ServiceDefinition {
    let checks = checks.iter().map(|check| check_of(id, check)).collect();
    ServiceDefinition {
        spec: ServiceSpec::new(id, id),
        checks,
        token: String::new(),
    }
}

/// A standalone HTTP check before its first result.
pub fn held(definition: CheckDefinition) -> LocalCheck {
    let definition = Arc::new(definition);
    LocalCheck {
        definition,
        status: CheckStatus::Critical,
        output: String::new(),
        origin: RegistrationOrigin::Api,
        embedding: Embedding::Alone,
    }
}

/// A registration over HTTP.
pub fn register(local: &mut Local, definition: ServiceDefinition, others: OtherChecks) -> Effects {
    apply(
        local,
        LocalChange::RegisterService {
            definition: Box::new(definition),
            others,
        },
    )
}

/// Applies a change that must succeed.
pub fn apply(local: &mut Local, change: LocalChange) -> Effects {
    let effects = local.apply(wall(), change).expect("the change is made");
    local.check_invariants();
    effects
}

/// Records a check result.
pub fn settle(local: &mut Local, id: &str, status: CheckStatus, output: &str) -> Effects {
    local.settle(
        wall(),
        id,
        CheckResult {
            status,
            output: output.to_owned(),
        },
    )
}

/// Files written and removed, by directory and record ID.
pub fn files(effects: &Effects, ids: &[&str]) -> Vec<(&'static str, &'static str, String)> {
    let named = |file: &RecordFile| {
        let id = ids
            .iter()
            .find(|id| RecordFile::of(file.folder, id) == *file);
        id.map_or_else(|| file.name.clone(), |id| (*id).to_owned())
    };
    let reported = |change: &FileChange| match change {
        FileChange::Write { file, .. } => ("write", file.folder.path(), named(file)),
        FileChange::Remove(file) => ("remove", file.folder.path(), named(file)),
    };
    effects.files.iter().map(reported).collect()
}

/// The records that were written.
pub fn records(effects: &Effects) -> Vec<StoredRecord> {
    let record = |change: &FileChange| match change {
        FileChange::Write { file, bytes } => {
            Some(StoredRecord::decode(file, bytes).expect("a record"))
        }
        FileChange::Remove(_) => None,
    };
    effects.files.iter().filter_map(record).collect()
}

/// The last target status reported to an alias check.
pub fn target(effects: &Effects, alias: &str) -> Option<CheckResult> {
    let reported = |input: &health::HealthInput| match input {
        health::HealthInput::Target { check, verdict } if **check == *alias => {
            Some(verdict.clone())
        }
        health::HealthInput::Target { .. }
        | health::HealthInput::Watch { .. }
        | health::HealthInput::Forget(_)
        | health::HealthInput::OutputLimit(_)
        | health::HealthInput::Done { .. }
        | health::HealthInput::Heartbeat { .. } => None,
    };
    effects.health.iter().filter_map(reported).next_back()
}
