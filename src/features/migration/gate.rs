//! Lets forwarded writes end before the epoch changes. Their outcome would otherwise be unknown.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// More than there can be writes. Each holds one, and shutting a gate takes all.
const PERMITS: u32 = 1 << 20;

/// Two gates in a row. Only writes that Muster copies pass the outer one, so that keys and sessions need not wait
/// while the last copy is made.
pub(super) struct WriteGate {
    outer: Arc<Semaphore>,
    inner: Arc<Semaphore>,
}

impl Default for WriteGate {
    fn default() -> WriteGate {
        let open = || Arc::new(Semaphore::new(PERMITS as usize));
        WriteGate {
            outer: open(),
            inner: open(),
        }
    }
}

impl WriteGate {
    /// The write holds the result until it has its outcome.
    pub async fn pass(&self, is_copied: bool) -> [OwnedSemaphorePermit; 2] {
        [
            take(&self.outer, is_copied.into()).await,
            take(&self.inner, 1).await,
        ]
    }

    pub async fn shut_for_copied_writes(&self) -> OwnedSemaphorePermit {
        take(&self.outer, PERMITS).await
    }

    pub async fn shut(&self) -> OwnedSemaphorePermit {
        take(&self.inner, PERMITS).await
    }
}

async fn take(gate: &Arc<Semaphore>, permits: u32) -> OwnedSemaphorePermit {
    gate.clone()
        .acquire_many_owned(permits)
        .await
        .expect("a gate is never closed")
}
