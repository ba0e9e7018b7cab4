//! Sharing of one result among many readers: reference-counted rows, and a version to check that they are current.

use super::fingerprint::Fingerprint;
use super::size::BYTES_PER_ROW;
use super::{Query, RowFilter, Rows};
use muster_model::Index;
use muster_model::simulation::{bound, is_at_bound, reached};
use muster_state::State;
use muster_state::kv::Entry;
use muster_state::nodes::fold;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock, Weak};

/// A smaller result is rebuilt and encoded about as fast as it is looked up, and its body is not compressed.
const SHARED_FROM_BYTES: usize = 1_024;
/// About the JSON of an instance with its node and checks.
const INSTANCE_BYTES: usize = 1_024;
/// A list of this many rows is worth sharing even where that saves no encoding, or costs a round trip.
const SHARED_FROM: usize = 32;
/// This many rows take about a millisecond, too long to block other requests.
pub const LONG_FROM: usize = 512;

/// The size of shared rows is remembered up to this.
const MAX_MEASURED_BYTES: usize = 16 << 20;

/// The value behind the pointer of [`SharedRows`].
pub(super) const SHARED_ROWS_BYTES: usize = size_of::<FingerprintedRows>();

/// Whether a list of this many rows is worth sharing, whatever their size.
pub fn is_worth_sharing(rows: usize) -> bool {
    is_at_bound("shared-answer", rows, SHARED_FROM, 1)
}

/// Whether a result of about this size is built and encoded once for all its readers.
fn is_large_enough(bytes: usize) -> bool {
    is_at_bound("shared-answer", bytes, SHARED_FROM_BYTES, 1)
}

/// Whether this many rows are processed outside the tasks that serve requests.
pub fn is_long(rows: usize) -> bool {
    reached("long-answer", rows >= long_from())
}

/// [`LONG_FROM`], which some simulated runs lower.
pub fn long_from() -> usize {
    bound("long-answer", LONG_FROM, 2)
}

/// The rows of a result, shared between clones and copied on write.
#[derive(Debug, Clone)]
pub struct SharedRows(Arc<FingerprintedRows>);

#[derive(Clone)]
struct FingerprintedRows {
    rows: Rows,
    fingerprint: OnceLock<Option<Fingerprint>>,
    /// Exact up to [`MAX_MEASURED_BYTES`].
    bytes: OnceLock<usize>,
    /// Whether they have come from another agent, and so share nothing with a state.
    is_decoded: bool,
}

/// The other fields only describe the rows.
impl std::fmt::Debug for FingerprintedRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.rows.fmt(f)
    }
}

/// Equal for clones of one [`SharedRows`]. It does not keep the rows alive.
#[derive(Debug, Clone)]
pub struct RowsIdentity(Weak<FingerprintedRows>);

impl PartialEq for RowsIdentity {
    fn eq(&self, other: &RowsIdentity) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Eq for RowsIdentity {}

impl PartialOrd for RowsIdentity {
    fn partial_cmp(&self, other: &RowsIdentity) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// By address, which differs between runs.
impl Ord for RowsIdentity {
    fn cmp(&self, other: &RowsIdentity) -> Ordering {
        self.0.as_ptr().cmp(&other.0.as_ptr())
    }
}

impl RowsIdentity {
    /// The rows, if anything still holds them.
    pub(crate) fn upgrade(&self) -> Option<SharedRows> {
        self.0.upgrade().map(SharedRows)
    }

    /// Whether anything still holds the rows.
    pub fn is_held(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl SharedRows {
    /// A cache key for data derived from these rows, if they are worth sharing and have another holder.
    pub fn identity(&self) -> Option<RowsIdentity> {
        let is_shared = Arc::strong_count(&self.0) > 1 && is_large_enough(self.rough_bytes());
        is_shared.then(|| self.address_identity())
    }

    pub(crate) fn address_identity(&self) -> RowsIdentity {
        RowsIdentity(Arc::downgrade(&self.0))
    }

    /// The rows themselves, copied if they are shared.
    pub fn into_rows(self) -> Rows {
        Arc::unwrap_or_clone(self.0).rows
    }

    /// Lists with different fingerprints differ. `None` for a kind of rows that has none.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        *self.0.fingerprint.get_or_init(|| Fingerprint::of(self))
    }

    /// Precomputes the fingerprint that blocking queries compare, and the size of their responses.
    pub fn prepare_for_waiting(&self) {
        self.fingerprint();
        self.bytes_up_to(MAX_MEASURED_BYTES);
    }

    fn new(rows: Rows, is_decoded: bool) -> SharedRows {
        SharedRows(Arc::new(FingerprintedRows {
            rows,
            fingerprint: OnceLock::new(),
            bytes: OnceLock::new(),
            is_decoded,
        }))
    }
}

/// The sizes of [`Rows`], measured once for all readers.
impl SharedRows {
    /// Like [`Rows::bytes_up_to`].
    pub fn bytes_up_to(&self, enough: usize) -> usize {
        let rows = &self.0.rows;
        if rows.min_bytes() > enough {
            return rows.min_bytes();
        }

        let measured = *(self.0.bytes).get_or_init(|| rows.bytes_up_to(MAX_MEASURED_BYTES));
        if measured > MAX_MEASURED_BYTES && measured <= enough {
            return rows.bytes_up_to(enough);
        }
        measured
    }

    /// Like [`Rows::weight`].
    pub fn weight(&self) -> usize {
        self.weight_by(|enough| self.bytes_up_to(enough))
    }

    /// Like [`Rows::exceeds`].
    pub fn exceeds(&self, bytes: usize) -> bool {
        self.exceeds_by(bytes, |enough| self.bytes_up_to(enough))
    }

    /// The memory that is freed with the last clone. It is exact only up to `enough`.
    pub fn held_bytes(&self, enough: usize) -> usize {
        if self.0.is_decoded {
            self.bytes_up_to(enough)
        } else {
            self.own_bytes()
        }
    }

    /// Equal for clones, as long as one exists.
    pub fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

impl From<Rows> for SharedRows {
    fn from(rows: Rows) -> SharedRows {
        SharedRows::new(rows, false)
    }
}

impl Deref for SharedRows {
    type Target = Rows;

    fn deref(&self) -> &Rows {
        &self.0.rows
    }
}

impl DerefMut for SharedRows {
    fn deref_mut(&mut self) -> &mut Rows {
        let own = Arc::make_mut(&mut self.0);
        own.fingerprint.take();
        own.bytes.take();
        &mut own.rows
    }
}

impl PartialEq for SharedRows {
    fn eq(&self, other: &SharedRows) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.rows == other.0.rows
    }
}

impl Serialize for SharedRows {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.rows.serialize(to)
    }
}

impl<'de> Deserialize<'de> for SharedRows {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SharedRows, D::Error> {
        Rows::deserialize(from).map(|rows| SharedRows::new(rows, true))
    }
}

impl Rows {
    /// The length of a KV, catalog or session list. Zero for other results.
    pub fn count(&self) -> usize {
        match self {
            Rows::Entries(rows) => rows.len(),
            Rows::Keys(rows) => rows.len(),
            Rows::Nodes(rows) => rows.len(),
            Rows::Checks(rows) => rows.len(),
            Rows::ServiceNames(rows) => rows.len(),
            Rows::Instances(rows) => rows.len(),
            Rows::Sessions(rows) => rows.len(),
            Rows::NodeServices(Some(found)) => found.services.len(),
            Rows::Partial(partial) => partial.rows.count(),
            _ => 0,
        }
    }

    /// About the size of their JSON, up to [`SHARED_FROM_BYTES`].
    fn rough_bytes(&self) -> usize {
        match self {
            Rows::Entry(entry) => bytes_of_entries(entry.iter()),
            Rows::Entries(entries) => bytes_of_entries(entries.iter()),
            Rows::Instances(instances) => instances.len() * INSTANCE_BYTES,
            _ => self.count() * BYTES_PER_ROW,
        }
    }
}

/// It stops early where the number of entries settles whether they are worth sharing.
fn bytes_of_entries<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>) -> usize {
    let first = entries.take(SHARED_FROM_BYTES / BYTES_PER_ROW);
    first.map(|entry| BYTES_PER_ROW + entry.value.len()).sum()
}

/// A list's size and version, known before it is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListExtent {
    /// Rows to visit. If they must be counted, counting stops once the list [`is_long`].
    pub rows: usize,
    /// Two states between the same two restores that have the same version give the same rows.
    pub(crate) version: (Index, Index),
}

impl Query {
    /// Whether its filter [may be slow](RowFilter::may_be_slow).
    pub fn may_be_slow(&self) -> bool {
        self.row_filter().is_some_and(RowFilter::may_be_slow)
    }

    pub(crate) fn row_filter(&self) -> Option<&RowFilter> {
        match self {
            Query::CatalogNodes { choice }
            | Query::CatalogServices { choice }
            | Query::CatalogService { choice, .. }
            | Query::CatalogNode { choice, .. }
            | Query::HealthService { choice, .. }
            | Query::HealthChecks { choice, .. }
            | Query::HealthState { choice, .. }
            | Query::HealthNode { choice, .. } => Some(choice),
            _ => None,
        }
    }

    /// `None` unless the answer is worth sharing.
    pub fn extent(&self, state: &State) -> Option<ListExtent> {
        let (extent, is_shared) = self.list_extent(state)?;
        is_shared.then_some(extent)
    }

    /// With whether the answer is worth sharing. `None` if answers of its kind are never shared.
    pub(crate) fn list_extent(&self, state: &State) -> Option<(ListExtent, bool)> {
        let (nodes, services, checks) = (state.nodes(), state.services(), state.checks());
        let catalog = (nodes.index().max(services.index()), checks.index());
        let (rows, version) = match self {
            Query::KvGet { key } => (
                1,
                (state.kv().get(key)?.modify_index, state.kv().version().0),
            ),
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => (
                state.kv().below(prefix).take(LONG_FROM).count(),
                state.kv().version(),
            ),
            Query::HealthService { service, .. } | Query::CatalogService { service, .. } => (
                services.count_named(service),
                (services.marks_of_health(service).index, 0),
            ),
            Query::HealthChecks { service, .. } => (services.count_named(service), catalog),
            Query::HealthState { state: word, .. } => {
                (super::health::count_in(state, word), catalog)
            }
            Query::HealthNode { node, .. } => {
                (checks.on(&fold(node)).take(LONG_FROM).count(), catalog)
            }
            Query::CatalogNode { node, .. } => {
                (services.on(&fold(node)).take(LONG_FROM).count(), catalog)
            }
            Query::CatalogNodes { .. } => (nodes.len(), (nodes.index(), 0)),
            Query::CatalogServices { choice } if choice.takes_all() => {
                (services.len(), (services.marks_of_list().changed, 0))
            }
            Query::CatalogServices { .. } | Query::Usage => (services.len(), (catalog.0, 0)),
            Query::Browse(browse) => (
                browse.rows_to_visit(state),
                (state.last_change(), state.kv().version().1),
            ),
            Query::Sessions => (state.sessions().len(), (state.sessions().marks().index, 0)),
            _ => return None,
        };

        let bytes = match self {
            Query::KvGet { key } => bytes_of_entries(state.kv().get(key).into_iter()),
            Query::KvList { prefix } => bytes_of_entries(state.kv().below(prefix)),
            Query::HealthService { .. } | Query::CatalogService { .. } => rows * INSTANCE_BYTES,
            // These are built for one reader.
            Query::Browse(_) | Query::Usage if !is_worth_sharing(rows) => 0,
            _ => rows * BYTES_PER_ROW,
        };
        let is_shared = is_large_enough(bytes) || self.may_be_slow();
        Some((ListExtent { rows, version }, is_shared))
    }
}
