//! Lets forwarded writes end before the epoch changes. Their outcome would otherwise be unknown.

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Two gates in a row. Only writes that Muster copies pass the outer one, so that keys and sessions need not wait
/// while the last copy is made.
#[derive(Default)]
pub(super) struct WriteGate {
    outer: RwLock<()>,
    inner: RwLock<()>,
}

impl WriteGate {
    /// The write holds the result until it has its outcome.
    pub async fn pass(
        &self,
        is_copied: bool,
    ) -> (Option<RwLockReadGuard<'_, ()>>, RwLockReadGuard<'_, ()>) {
        let outer = if is_copied {
            Some(self.outer.read().await)
        } else {
            None
        };
        (outer, self.inner.read().await)
    }

    pub async fn shut_for_copied_writes(&self) -> RwLockWriteGuard<'_, ()> {
        self.outer.write().await
    }

    pub async fn shut(&self) -> RwLockWriteGuard<'_, ()> {
        self.inner.write().await
    }
}
