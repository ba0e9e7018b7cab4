//! The active format level, for the parts that encode entries.

use muster_model::FormatLevel;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The format level of the newest applied state. Clones share it.
///
/// It may lag behind the cluster's, but is never ahead of it. So an entry gets a layout that older
/// releases cannot read only when they can no longer take part.
#[derive(Debug, Clone, Default)]
pub struct ActiveFormat(Arc<AtomicU8>);

impl ActiveFormat {
    pub(super) fn set(&self, level: FormatLevel) {
        self.0.store(level.version(), Ordering::Relaxed);
    }

    /// The level whose layout entries get.
    pub(super) fn layout(&self) -> FormatLevel {
        FormatLevel::of_version(self.0.load(Ordering::Relaxed)).layout()
    }
}
