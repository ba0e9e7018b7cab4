//! Maps queries to the views that serve them.

use crate::{
    AclQuery, Answer, InstanceList, PreparedFilter, Query, RowFilter, RowShape, RowVerdict, Rows,
    Selection, ServiceView,
};
use muster_model::simulation::visited;
use muster_model::{Requester, Secret, codec};
use std::hash::{DefaultHasher, Hasher};

/// How long a view of instances and their health is kept after its last use, as in Consul's streaming.
const STREAMED: std::time::Duration = std::time::Duration::from_secs(20 * 60);
/// How long any other view is kept, as in Consul's cache.
const CACHED: std::time::Duration = std::time::Duration::from_secs(72 * 60 * 60);

/// How long a confirmed view is kept. Unlike the others it is of no use in an outage.
const CONFIRMED: std::time::Duration = std::time::Duration::from_secs(2 * 60);

/// A query that a cached view can serve.
enum ViewScope<'a> {
    /// The instances of a service with their health.
    Health {
        service: &'a str,
        choice: &'a RowFilter,
    },
    /// The instances of a service.
    Rows {
        service: &'a str,
        choice: &'a RowFilter,
    },
    /// The names of services.
    Names { choice: &'a RowFilter },
}

impl Query {
    /// The scope of this query; `None` if no view serves it. This is the only list of such queries.
    fn shown(&self) -> Option<ViewScope<'_>> {
        match self {
            Query::HealthService { service, choice } => Some(ViewScope::Health { service, choice }),
            Query::CatalogService { service, choice } => Some(ViewScope::Rows { service, choice }),
            Query::CatalogServices { choice } => Some(ViewScope::Names { choice }),
            Query::KvGet { .. }
            | Query::KvList { .. }
            | Query::KvKeys { .. }
            | Query::CatalogNodes { .. }
            | Query::CatalogNode { .. }
            | Query::HealthChecks { .. }
            | Query::HealthHistory { .. }
            | Query::HealthState { .. }
            | Query::HealthNode { .. }
            | Query::WholeNode { .. }
            | Query::AtAddress { .. }
            | Query::WholeCatalog
            | Query::PreparedQueries { .. }
            | Query::ExecutePrepared { .. }
            | Query::ExecuteForOther { .. }
            | Query::ExplainPrepared { .. }
            | Query::NodeBelow { .. }
            | Query::PreparedBelow { .. }
            | Query::KvAt { .. }
            | Query::KvListAt { .. }
            | Query::KvHistory { .. }
            | Query::KvChanges { .. }
            | Query::LastChange
            | Query::Acl(_)
            | Query::ViewOf { .. }
            | Query::Session { .. }
            | Query::Sessions
            | Query::SessionsOfNode { .. }
            | Query::Txn { .. }
            | Query::Coordinates { .. }
            | Query::AutopilotConfiguration
            | Query::Usage
            | Query::Browse(_)
            | Query::KvIndexAt(_)
            | Query::WebLogin(_)
            | Query::Trust => None,
        }
    }

    /// The query of the view that serves this one: all instances, unfiltered, so that one view serves every filter.
    /// `None` if there is no such view; Consul ignores `cached` on those queries too.
    pub fn view(&self) -> Option<Query> {
        // `?passing` and `?tag=blue` of `web` share one view of all its instances, which `narrow` filters.
        let choice = RowFilter::default();
        Some(match self.shown()? {
            ViewScope::Health { service, .. } => Query::HealthService {
                service: service.to_owned(),
                choice,
            },
            ViewScope::Rows { service, .. } => Query::CatalogService {
                service: service.to_owned(),
                choice,
            },
            ViewScope::Names { choice: asked } if asked.takes_all() => {
                Query::CatalogServices { choice }
            }
            // Tags are merged over the matching instances, so each filter needs its own view.
            ViewScope::Names { .. } => self.clone(),
        })
    }

    /// This view as `requester` sees it. Servers filter it for each token.
    #[must_use]
    pub fn seen_by(self, requester: &Requester) -> Query {
        let (Requester::Token(token), Some(shown)) = (requester, self.shown()) else {
            return self;
        };
        let view = match shown {
            ViewScope::Health { service, .. } => ServiceView::Health(service.to_owned()),
            ViewScope::Rows { service, .. } => ServiceView::Instances(service.to_owned()),
            ViewScope::Names { choice } => ServiceView::Names(choice.clone()),
        };
        Query::ViewOf {
            token: token.clone(),
            view: Box::new(view),
        }
    }

    /// The token whose permissions filter this view.
    pub(crate) fn viewer(&self) -> &Secret {
        match self {
            Query::ViewOf { token, .. } | Query::Acl(AclQuery::GrantOf(token, _)) => token,
            _ => Secret::anonymous(),
        }
    }

    /// Whether this query is itself a view.
    pub(super) fn is_view(&self) -> bool {
        matches!(
            self,
            Query::ViewOf { .. } | Query::Acl(AclQuery::GrantOf(..))
        ) || self.view().as_ref() == Some(self)
    }

    /// How long its view is kept after its last use.
    pub(super) fn view_life(&self) -> std::time::Duration {
        match self {
            _ if self.is_confirmed_view() => CONFIRMED,
            Query::ViewOf { view, .. } => view.query().view_life(),
            _ if self.is_streamed() => STREAMED,
            _ => CACHED,
        }
    }

    /// Stands for a view in a table that must not keep its filter.
    pub(super) fn view_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&codec::encode(0, self));
        hasher.finish()
    }

    /// Whether Consul also serves it by streaming.
    pub fn is_streamed(&self) -> bool {
        matches!(self, Query::HealthService { .. })
    }

    /// Whether it filters out rows of its view.
    pub fn narrows(&self) -> bool {
        matches!(self.shown(), Some(ViewScope::Health { choice, .. } | ViewScope::Rows { choice, .. }) if !choice.takes_all())
    }

    /// Derives this query's result from that of its view.
    pub fn narrow(&self, wide: &Answer) -> Answer {
        let (Some(chooser), Rows::Instances(instances)) = (self.narrowing(), &*wide.rows) else {
            return wide.clone();
        };
        visited(instances.len());

        let rows = instances
            .iter()
            .filter(|instance| chooser.takes_instance(instance))
            .cloned()
            .collect();
        Answer {
            rows: Rows::Instances(rows).into(),
            ..*wide
        }
    }

    /// Incremental [`Query::narrow`]. `before` is the selection from another version of `instances`.
    pub fn narrow_again(&self, instances: &InstanceList, before: &Selection) -> Selection {
        let chooser = self.narrowing();
        let takes = |instance: &_| {
            chooser
                .as_ref()
                .is_none_or(|chooser| chooser.takes_instance(instance))
        };
        before.of_version(instances, |instance| {
            if takes(instance) {
                RowVerdict::Taken
            } else {
                RowVerdict::Unwanted
            }
        })
    }

    fn narrowing(&self) -> Option<PreparedFilter<'_>> {
        let (choice, subject) = match self.shown()? {
            ViewScope::Health { choice, .. } => (choice, RowShape::Instances),
            ViewScope::Rows { choice, .. } => (choice, RowShape::CatalogServices),
            ViewScope::Names { .. } => return None,
        };
        (!choice.takes_all()).then(|| choice.ready(subject))
    }
}
