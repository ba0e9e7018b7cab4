//! An agent's record of integrity incidents. One call makes a log line, a metric and a finding of `doctor`.

use super::Runtime;
use muster_model::{IncidentKind, IncidentReport, Instant};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

/// Incidents of one kind are logged at most this often. All are counted.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const MAX_DETAIL_BYTES: usize = 600;

/// The incidents since the agent started, by kind. Clones share them.
#[derive(Clone)]
pub struct Incidents(Arc<IncidentTable>);

struct IncidentTable {
    now: fn() -> Instant,
    rows: Mutex<BTreeMap<IncidentKind, IncidentRow>>,
    listener: OnceLock<Box<dyn Fn(IncidentKind) + Send + Sync>>,
}

#[derive(Default)]
struct IncidentRow {
    count: u64,
    last: Instant,
    logged: Option<Instant>,
    is_open: bool,
    detail: String,
}

impl Incidents {
    /// An empty record that uses the clock of `R`.
    pub fn new<R: Runtime>() -> Incidents {
        Incidents(Arc::new(IncidentTable {
            now: R::now,
            rows: Mutex::default(),
            listener: OnceLock::new(),
        }))
    }

    /// Calls `listener` for each later incident. Only the first listener is kept.
    pub fn listen(&self, listener: impl Fn(IncidentKind) + Send + Sync + 'static) {
        self.0.listener.get_or_init(|| Box::new(listener));
    }

    /// Records an incident that is over.
    pub fn record(&self, kind: IncidentKind, detail: impl Display) {
        let now = (self.0.now)();
        let detail = bounded(detail);

        let mut rows = self.rows();
        let row = rows.entry(kind).or_default();
        let is_due = row.logged.is_none_or(|at| now.since(at) >= LOG_INTERVAL);
        row.count += 1;
        row.last = now;
        row.detail.clone_from(&detail);
        if is_due {
            row.logged = Some(now);
        }
        drop(rows);

        if is_due {
            tracing::warn!(
                incident = kind.code(),
                "this agent {}: {detail}. {}",
                kind.summary(),
                kind.advice()
            );
        }
        if let Some(listener) = self.0.listener.get() {
            listener(kind);
        }
    }

    /// Records an incident that lasts until it is closed. While it lasts, only its detail is updated.
    pub fn open(&self, kind: IncidentKind, detail: impl Display) {
        let detail = bounded(detail);

        let mut rows = self.rows();
        let row = rows.entry(kind).or_default();
        if row.is_open {
            row.detail = detail;
            return;
        }
        row.is_open = true;
        drop(rows);

        self.record(kind, detail);
    }

    /// Ends an incident. Returns whether one was open.
    pub fn close(&self, kind: IncidentKind) -> bool {
        let mut rows = self.rows();
        let Some(row) = rows.get_mut(&kind).filter(|row| row.is_open) else {
            return false;
        };
        row.is_open = false;
        row.last = (self.0.now)();
        true
    }

    /// The kinds that have occurred: open ones first, then the newest.
    pub fn reports(&self) -> Vec<IncidentReport> {
        let now = (self.0.now)();
        let report = |(kind, row): (&IncidentKind, &IncidentRow)| IncidentReport {
            code: kind.code().to_owned(),
            count: row.count,
            age: now.since(row.last).as_secs(),
            is_open: row.is_open,
            detail: row.detail.clone(),
        };

        let mut reports: Vec<_> = self.rows().iter().map(report).collect();
        reports.sort_by_key(|report| (!report.is_open, report.age));
        reports
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<IncidentKind, IncidentRow>> {
        self.0.rows.lock().expect("no panic while held")
    }
}

fn bounded(detail: impl Display) -> String {
    let mut detail = detail.to_string();
    detail.truncate(detail.floor_char_boundary(MAX_DETAIL_BYTES));
    detail
}

impl fmt::Debug for Incidents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.rows().keys()).finish()
    }
}
