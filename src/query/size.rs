//! What a result costs, measured before anything is built or encoded.
//!
//! Rows share their fields in memory, but not in a response: 3,000 checks repeat their service's tags 3,000 times. So
//! they are measured as they are encoded between agents, which has every field that JSON has.

use super::catalog::seats;
use super::prepared::service_of;
use super::{Instance, LONG_FROM, Query, Rows};
use muster_acl::{Resource, Rights};
use muster_model::simulation::{bound, reached};
use muster_model::{FormatLevel, Key, codec};
use muster_route::response_budget::ResultTooLarge;
use muster_state::checks::Check;
use muster_state::kv::Entry;
use muster_state::txn::TxnRow;
use muster_state::{State, TxnReply};
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;

/// What a row counts besides its key and value. That much of a value takes as long to encode and compress as a row.
pub(crate) const BYTES_PER_ROW: usize = 256;
/// A row of the catalog up to this size counts as one of the usual size.
const USUAL_CATALOG_ROW_BYTES: usize = 1_024;
/// The part of the budget that the pointers of one list of instances may take. Filtering and sorting copy them.
const INSTANCE_LIST_SHARE: usize = 4;

/// The encoded length of `value`. It is exact only up to `enough`.
pub(crate) fn encoded_bytes(value: &impl Serialize, enough: usize) -> usize {
    let length = codec::encoded_length_up_to(FormatLevel::NEWEST.version(), value, enough);
    length.unwrap_or(enough.saturating_add(1))
}

impl Rows {
    /// The work of encoding them, in rows of the usual size. It is exact only below [`LONG_FROM`].
    pub fn weight(&self) -> usize {
        self.weight_by(|enough| self.bytes_up_to(enough))
    }

    /// The size of a result. It is exact only up to `enough`.
    pub fn bytes_up_to(&self, enough: usize) -> usize {
        let mut bytes = self.min_bytes();
        if bytes > enough {
            return bytes;
        }

        match self {
            Rows::Entry(entry) => entry.iter().map(|it| it.key.len() + it.value.len()).sum(),
            Rows::Instances(instances) => bytes.max(instances.encoded_bytes(enough)),
            _ if self.is_of_keys() => {
                let mut payloads = self.payloads(0, enough);
                while bytes <= enough
                    && let Some(payload) = payloads.next()
                {
                    bytes += payload;
                }
                bytes
            }
            _ => bytes.max(encoded_bytes(self, enough)),
        }
    }

    /// Whether this is a list of more than `bytes` that can be split.
    pub fn exceeds(&self, bytes: usize) -> bool {
        self.exceeds_by(bytes, |enough| self.bytes_up_to(enough))
    }

    /// The memory that holding this list takes, if its rows are those of the state.
    pub fn own_bytes(&self) -> usize {
        match self {
            Rows::Entries(rows) => rows.len() * size_of::<Arc<Entry>>(),
            Rows::Keys(rows) => rows.len() * size_of::<Key>(),
            Rows::Txn(TxnReply::Done(rows)) => rows.len() * size_of::<TxnRow>(),
            Rows::Instances(rows) => rows.iter().map(own_bytes_of).sum(),
            Rows::Executed(Ok(found)) => found.instances.iter().map(own_bytes_of).sum(),
            _ => self.min_bytes(),
        }
    }

    /// A lower bound of the size, which visits no row.
    pub(super) fn min_bytes(&self) -> usize {
        self.pageable_rows() * BYTES_PER_ROW
    }

    pub(super) fn weight_by(&self, bytes_up_to: impl FnOnce(usize) -> usize) -> usize {
        let row_bytes = if self.is_of_keys() {
            BYTES_PER_ROW
        } else {
            USUAL_CATALOG_ROW_BYTES
        };
        let by_size = bytes_up_to(LONG_FROM * row_bytes) / row_bytes;
        self.count().max(by_size)
    }

    pub(super) fn exceeds_by(&self, max: usize, bytes_up_to: impl FnOnce(usize) -> usize) -> bool {
        let max = bound("paged-list", max, 0);
        let is_large = self.pageable_rows() > 1 && bytes_up_to(max) > max;
        reached("paged-list", is_large)
    }
}

fn own_bytes_of(instance: &Instance) -> usize {
    BYTES_PER_ROW + instance.checks.len() * size_of::<Arc<Check>>()
}

impl Query {
    /// Fails if the answer's rows, even as pointers, would take too much of a `budget` for responses.
    ///
    /// Most answers have at most one pointer for each row of the state. But every instance lists the checks of its
    /// node, so 10,000 of each on one node would take 800 MB.
    pub fn check_cost(
        &self,
        state: &State,
        rights: &Rights,
        budget: usize,
    ) -> Result<(), ResultTooLarge> {
        let max_bytes = budget / INSTANCE_LIST_SHARE;
        let max_checks = max_bytes / size_of::<Arc<Check>>();
        let instances = state.services().len();
        if instances.saturating_mul(state.nodes().max_own_checks()) <= max_checks {
            return Ok(());
        }

        let Some(service) = self.service_with_checks(state, rights) else {
            return Ok(());
        };
        let instances = state.services().count_named(&service);
        if instances.saturating_mul(state.nodes().max_own_checks()) <= max_checks {
            return Ok(());
        }

        let checks: usize = seats(state, &service).map(|seat| seat.above.len()).sum();
        if checks > max_checks {
            return Err(ResultTooLarge { max_bytes });
        }
        Ok(())
    }

    /// The service whose instances this query collects with their checks.
    fn service_with_checks<'a>(&'a self, state: &State, rights: &Rights) -> Option<Cow<'a, str>> {
        match self {
            Query::HealthService { service, .. } => {
                may_read_any(state, service, rights).then(|| service.into())
            }
            Query::ViewOf { view, .. } => {
                let query = view.query();
                let service = query.service_with_checks(state, rights)?;
                Some(service.into_owned().into())
            }
            // It may run with a token of its own.
            Query::ExecutePrepared { name, execution } => {
                service_of(state, name, &execution.segment).map(Cow::from)
            }
            Query::ExecuteForOther { query, .. } => Some((&query.service).into()),
            _ => None,
        }
    }
}

/// Whether `rights` cover the name of some instance of `service`. Its instances may spell it differently.
pub(super) fn may_read_any(state: &State, service: &str, rights: &Rights) -> bool {
    let mut instances = state.services().named(service);
    rights.reads_all(Resource::Service)
        || instances.any(|row| rights.allows(Resource::Service.read(), &**row.name()))
}
