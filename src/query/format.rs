//! The format level that a query requires, since it may be sent to an older server.

use super::{AclQuery, Query, RowFilter};
use muster_model::FormatLevel;
use muster_state::TxnRead;

impl Query {
    fn selects_locality(&self) -> bool {
        match self {
            Query::ViewOf { view, .. } => view.query().selects_locality(),
            query => query.row_filter().is_some_and(RowFilter::selects_locality),
        }
    }

    /// The format level required to decode this query and its result.
    pub fn needs(&self) -> FormatLevel {
        match self {
            _ if self.selects_locality() => FormatLevel::ROLES_AND_ZONES,
            Query::NodeBelow { .. } | Query::PreparedBelow { .. } => FormatLevel::new(1),
            Query::Acl(AclQuery::Auth(_)) => FormatLevel::IDENTITY,
            Query::ViewOf { .. } if self.is_confirmed_view() => FormatLevel::SHARED_VIEWS,
            Query::Acl(_) | Query::ViewOf { .. } => FormatLevel::ACL,
            Query::HealthHistory { .. } => FormatLevel::ACL,
            Query::WebLogin(_) => FormatLevel::WEB_LOGINS,
            Query::KvIndexAt(_) => FormatLevel::TIMED_HISTORY,
            Query::Browse(browse) if browse.subject.is_of_deletions() => FormatLevel::WEB_LOGINS,
            Query::Usage | Query::Browse(_) => FormatLevel::LATER_CONSUL,
            Query::Trust => FormatLevel::IDENTITY,
            Query::Txn { reads } => reads
                .iter()
                .map(TxnRead::needs)
                .max()
                .unwrap_or(FormatLevel::FIRST),
            Query::KvGet { .. }
            | Query::KvList { .. }
            | Query::KvKeys { .. }
            | Query::CatalogNodes { .. }
            | Query::CatalogServices { .. }
            | Query::CatalogService { .. }
            | Query::CatalogNode { .. }
            | Query::HealthService { .. }
            | Query::HealthChecks { .. }
            | Query::HealthState { .. }
            | Query::HealthNode { .. }
            | Query::WholeNode { .. }
            | Query::AtAddress { .. }
            | Query::WholeCatalog
            | Query::AutopilotConfiguration
            | Query::Coordinates { .. }
            | Query::PreparedQueries { .. }
            | Query::ExecutePrepared { .. }
            | Query::ExecuteForOther { .. }
            | Query::ExplainPrepared { .. }
            | Query::KvAt { .. }
            | Query::KvListAt { .. }
            | Query::KvHistory { .. }
            | Query::KvChanges { .. }
            | Query::LastChange
            | Query::Session { .. }
            | Query::Sessions
            | Query::SessionsOfNode { .. } => FormatLevel::FIRST,
        }
    }
}
