//! Which queries views answer, and how.

use crate::logic::query::{
    AclQuery, Answer, InstanceList, PreparedFilter, Query, RowFilter, RowShape, RowVerdict, Rows, Selection, ServiceView,
};
use crate::model::{Requester, Secret};
use crate::state::{IndexMarks, State};

/// How long a view of instances and their health is kept after its last use, as in Consul's streaming.
const STREAMED: std::time::Duration = std::time::Duration::from_secs(20 * 60);
/// How long any other view is kept, as in Consul's cache.
const CACHED: std::time::Duration = std::time::Duration::from_secs(72 * 60 * 60);

/// A query that a view answers.
enum ViewScope<'a> {
    /// The instances of a service with their health.
    Health { service: &'a str, choice: &'a RowFilter },
    /// The instances of a service.
    Rows { service: &'a str, choice: &'a RowFilter },
    /// The names of services.
    Names { choice: &'a RowFilter },
}

impl Query {
    /// What a view shows of this query; `None` if no view answers it. The one list of them.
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
            | Query::AutopilotConfiguration => None,
        }
    }

    /// The query of the view that answers this one: all instances, whatever the choice, so that one view serves every
    /// choice. `None` if no view does: of such queries Consul takes no notice of `cached` either.
    pub fn view(&self) -> Option<Query> {
        // `?passing` and `?tag=blue` of `web` share one view with all its instances, and `narrow` picks from it. One
        // copy, one subscription.
        let choice = RowFilter::default();
        Some(match self.shown()? {
            ViewScope::Health { service, .. } => Query::HealthService { service: service.to_owned(), choice },
            ViewScope::Rows { service, .. } => Query::CatalogService { service: service.to_owned(), choice },
            ViewScope::Names { choice: asked } if asked.takes_all() => Query::CatalogServices { choice },
            // The tags of those instances that count are joined on the way, so each choice is a view of its own.
            ViewScope::Names { .. } => self.clone(),
        })
    }

    /// This view as `requester` sees it. Servers filter it, so each token has a copy of its own.
    #[must_use]
    pub fn seen_by(self, requester: &Requester) -> Query {
        let (Requester::Token(token), Some(shown)) = (requester, self.shown()) else { return self };
        let view = match shown {
            ViewScope::Health { service, .. } => ServiceView::Health(service.to_owned()),
            ViewScope::Rows { service, .. } => ServiceView::Instances(service.to_owned()),
            ViewScope::Names { choice } => ServiceView::Names(choice.clone()),
        };
        Query::ViewOf { token: token.clone(), view: Box::new(view) }
    }

    /// The token whose rights decide what this view shows.
    pub(super) fn viewer(&self) -> &Secret {
        match self {
            Query::ViewOf { token, .. } | Query::Acl(AclQuery::GrantOf(token, _)) => token,
            _ => Secret::anonymous(),
        }
    }

    /// Whether it is one that a view shows as it is.
    pub(super) fn is_view(&self) -> bool {
        matches!(self, Query::ViewOf { .. } | Query::Acl(AclQuery::GrantOf(..))) || self.view().as_ref() == Some(self)
    }

    /// How long its view is kept after its last use.
    pub(super) fn view_life(&self) -> std::time::Duration {
        match self {
            Query::ViewOf { view, .. } => view.query().view_life(),
            _ if self.is_streamed() => STREAMED,
            _ => CACHED,
        }
    }

    /// Whether Consul answers it from a stream, too.
    pub fn is_streamed(&self) -> bool {
        matches!(self, Query::HealthService { .. })
    }

    /// How current its view's answer is, if that can be told without the answer.
    pub(super) fn marks(&self, state: &State) -> Option<IndexMarks> {
        match self {
            Query::ViewOf { view, .. } => view.query().marks(state),
            _ => self.marks_of_rows(state).map(|marks| marks.at_least(state.restored_at())),
        }
    }

    fn marks_of_rows(&self, state: &State) -> Option<IndexMarks> {
        match self.shown()? {
            ViewScope::Health { service, .. } => Some(state.services().marks_of_health(service)),
            ViewScope::Rows { service, .. } => Some(state.services().marks_of_rows(service)),
            ViewScope::Names { .. } => None,
        }
    }

    /// Whether it leaves out rows of its view.
    pub fn narrows(&self) -> bool {
        matches!(self.shown(), Some(ViewScope::Health { choice, .. } | ViewScope::Rows { choice, .. }) if !choice.takes_all())
    }

    /// Answers from the answer of its view.
    pub fn narrow(&self, wide: &Answer) -> Answer {
        let (Some(chooser), Rows::Instances(instances)) = (self.narrowing(), &*wide.rows) else { return wide.clone() };
        let rows = instances.iter().filter(|instance| chooser.takes_instance(instance)).cloned().collect();
        Answer { rows: Rows::Instances(rows).into(), ..*wide }
    }

    /// What [`Query::narrow`] takes from `instances`. `before` is what it took from another version of them.
    pub fn narrow_again(&self, instances: &InstanceList, before: &Selection) -> Selection {
        let chooser = self.narrowing();
        let takes = |instance: &_| chooser.as_ref().is_none_or(|chooser| chooser.takes_instance(instance));
        before.of_version(instances, |instance| if takes(instance) { RowVerdict::Taken } else { RowVerdict::Unwanted })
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
