//! Evidence that needs a second look at the catalog, because a deployment in progress looks the same at first.

use super::Collector;
use super::agents::VitalsQuery;
use crate::rules::{AgentEvidence, CHURN_READS, ListedInstance, RowMismatch, row_mismatches};
use muster_acl::Resource;
use muster_model::Index;
use muster_query::{Instance, Query, RowFilter, Rows};
use muster_runtime::{Runtime, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Long enough for a registration to reach the catalog.
const SYNC_TIME: Duration = Duration::from_secs(1);
const CHURN_PAUSE: Duration = Duration::from_millis(200);
/// A larger service is not read again and again.
const MAX_CHURN_INSTANCES: usize = 2_000;

impl<R: Runtime> Collector<'_, R> {
    /// Notes where `rows`, which `query` has read, differ from the lists of `agents` now and a moment later.
    pub(super) async fn compare_with_agents(
        &mut self,
        (asked, agents): (VitalsQuery, &[AgentEvidence]),
        (query, rows): (Query, Vec<ListedInstance>),
    ) {
        // A hidden row would count as a missing one, and a stale one as a wrong one.
        let sees_all = match &asked.service {
            Some(name) => self.require(Resource::Service, name).is_ok(),
            None => self.inquiry.rights.reads_all(Resource::Service),
        };
        if !sees_all || self.inquiry.diagnosis.stale_millis.is_some() {
            return;
        }

        let mut mismatches = self.mismatches(agents, &rows);
        if mismatches.is_empty() {
            return;
        }

        sleep::<R>(SYNC_TIME).await;
        let nodes = mismatches.iter().map(|it| it.node.clone()).collect();
        let agents = Box::pin(self.explainer.ask_again(&asked, nodes)).await;
        let Some(rows) = self.read("the catalog", query).await else {
            return;
        };

        let later = BTreeSet::from_iter(self.mismatches(&agents, &instances_in(&rows)));
        mismatches.retain(|it| later.contains(it));
        self.inquiry.mismatches = mismatches;
    }

    fn mismatches(&self, agents: &[AgentEvidence], rows: &[ListedInstance]) -> Vec<RowMismatch> {
        let is_visible = |it: &&AgentEvidence| self.require(Resource::Node, &it.node).is_ok();
        row_mismatches(agents.iter().filter(is_visible), rows)
    }

    /// The node and the ID of those of `instances` that are another in each of several reads.
    pub(super) async fn find_churn(
        &mut self,
        service: &str,
        instances: &[Instance],
    ) -> Vec<(String, String)> {
        if self.is_quick || instances.len() > MAX_CHURN_INSTANCES {
            return Vec::new();
        }

        let mut changing = versions_of(instances);
        for _ in 1..CHURN_READS {
            if changing.is_empty() {
                break;
            }

            sleep::<R>(CHURN_PAUSE).await;
            let query = Query::HealthService {
                service: service.to_owned(),
                choice: RowFilter::default(),
            };
            let Some(Rows::Instances(instances)) = self.read("the catalog", query).await else {
                return Vec::new();
            };

            let mut now = versions_of(&instances.into_vec());
            now.retain(|place, index| changing.get(place).is_some_and(|before| before != index));
            changing = now;
        }
        changing.into_keys().collect()
    }
}

/// The modify index of each instance, by its node and its ID. Its checks may change without a fault.
fn versions_of(instances: &[Instance]) -> BTreeMap<(String, String), Index> {
    let rows = instances.iter().map(|it| &it.service);
    rows.map(|row| {
        (
            (row.node().to_string(), row.id().to_owned()),
            row.modify_index(),
        )
    })
    .collect()
}

fn instances_in(rows: &Rows) -> Vec<ListedInstance> {
    match rows {
        Rows::Instances(instances) => instances.iter().map(ListedInstance::of_instance).collect(),
        Rows::WholeNode(node) => node.iter().flat_map(ListedInstance::all_on).collect(),
        Rows::WholeNodes(nodes) => nodes.iter().flat_map(ListedInstance::all_on).collect(),
        _ => Vec::new(),
    }
}
