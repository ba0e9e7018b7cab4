//! The format level that a question needs: it may go to an older server.

use super::Query;
use crate::model::FormatLevel;
use crate::state::TxnRead;

impl Query {
    /// The format level that whoever reads this question, and whoever reads its answer, must know.
    pub fn needs(&self) -> FormatLevel {
        match self {
            Query::NodeBelow { .. } | Query::PreparedBelow { .. } => FormatLevel::new(1),
            Query::Acl(_) | Query::ViewOf { .. } => FormatLevel::ACL,
            Query::HealthHistory { .. } => FormatLevel::ACL,
            Query::Txn { reads } => reads.iter().map(TxnRead::needs).max().unwrap_or(FormatLevel::FIRST),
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
