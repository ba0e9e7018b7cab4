//! Collects the lines of the agents' audit logs. In production a thread of their own writes them to files.

use serde_json::Value;
use sim_record::HostId;
use std::cell::RefCell;
use std::sync::Arc;

thread_local! {
    static LINES: RefCell<Vec<(HostId, Arc<[u8]>)>> = RefCell::default();
}

pub(super) fn sink(host: HostId) -> Arc<dyn Fn(Arc<[u8]>) + Send + Sync> {
    Arc::new(move |line| LINES.with_borrow_mut(|lines| lines.push((host, line))))
}

/// The lines of this thread's run. One that is not JSON is `null`.
pub(crate) fn take() -> Vec<(HostId, Value)> {
    let parsed = |(host, line): (HostId, Arc<[u8]>)| {
        (host, serde_json::from_slice(&line).unwrap_or_default())
    };
    LINES.take().into_iter().map(parsed).collect()
}
