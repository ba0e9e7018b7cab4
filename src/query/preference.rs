//! Narrows a list of instances to the caller's host or zone. The agent that answers does so last, after the filters for
//! health and ACLs.

use super::{Instance, InstanceList, RowPosition, worst_status};
use muster_config::Config;
use muster_model::simulation::is_planted;
use muster_model::{CatalogFields, CheckStatus, NodeName, Preference, RegionAndZone};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// How much more than their even share the instances of a zone may get. Callers are taken to be spread evenly over the
/// zones. Envoy's overprovisioning factor is the same.
pub const MAX_ZONE_LOAD_PERCENT: usize = 140;

/// Where the agent runs, and so its callers. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerPlace(Arc<(NodeName, CatalogFields)>);

/// The instances that an answer keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreferredScope {
    /// Those on the caller's node.
    Host,
    /// Those in the caller's zone.
    Zone,
    /// All of them.
    Everywhere,
}

/// A scope, and the counts of healthy instances that have led to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScopeChoice {
    /// The result.
    pub scope: PreferredScope,
    /// In the caller's zone.
    pub in_zone: usize,
    /// In all zones.
    pub total: usize,
    /// The zones that have any. Instances without a zone count as one more.
    pub zones: usize,
}

impl CallerPlace {
    /// The node with the `Locality` among `fields`.
    pub fn new(node: NodeName, fields: CatalogFields) -> CallerPlace {
        CallerPlace(Arc::new((node, fields)))
    }

    /// The place of the agent that has started with `config`.
    pub fn of(config: &Config) -> CallerPlace {
        let mut fields = CatalogFields::default();
        fields.take_reserved_keys(&mut config.locality.clone());
        CallerPlace::new(config.node_name.clone(), fields)
    }

    /// Its locality, if that has a zone.
    pub fn zone(&self) -> Option<RegionAndZone<'_>> {
        self.0.1.locality().filter(|it| !it.zone.is_empty())
    }

    /// Chooses the narrowest scope whose share of the `healthy` instances can take the load.
    pub fn choose<'a>(
        &self,
        preference: Preference,
        healthy: impl Iterator<Item = &'a Instance>,
    ) -> ScopeChoice {
        let (mut on_host, mut in_zone, mut total) = (0, 0, 0);
        let mut other_zones = BTreeSet::new();

        for instance in healthy {
            total += 1;
            on_host += usize::from(self.includes(PreferredScope::Host, instance));
            if self.includes(PreferredScope::Zone, instance) {
                in_zone += 1;
            } else {
                other_zones.insert(zone_of(instance).map(|it| (it.zone, it.region)));
            }
        }

        let zones = other_zones.len() + usize::from(in_zone > 0);
        let can_take_load = in_zone * zones * MAX_ZONE_LOAD_PERCENT >= total * 100
            || is_planted("zone-never-spills");
        let scope = if preference == Preference::Host && on_host > 0 {
            PreferredScope::Host
        } else if in_zone > 0 && can_take_load {
            PreferredScope::Zone
        } else {
            PreferredScope::Everywhere
        };

        ScopeChoice {
            scope,
            in_zone,
            total,
            zones,
        }
    }

    /// Whether `instance` lies within `scope`.
    pub fn includes(&self, scope: PreferredScope, instance: &Instance) -> bool {
        match scope {
            PreferredScope::Host => {
                let node = instance.node.spec.name.as_str();
                node.eq_ignore_ascii_case(self.0.0.as_str())
            }
            PreferredScope::Zone => self.zone().zip(zone_of(instance)).is_some_and(is_same_zone),
            PreferredScope::Everywhere => true,
        }
    }
}

fn zone_of(instance: &Instance) -> Option<RegionAndZone<'_>> {
    let own = instance.service.optional();
    own.locality_on(&instance.node.spec.optional)
        .filter(|it| !it.zone.is_empty())
}

/// A region that is left out matches any.
fn is_same_zone((one, other): (RegionAndZone<'_>, RegionAndZone<'_>)) -> bool {
    one.zone == other.zone
        && (one.region == other.region || one.region.is_empty() || other.region.is_empty())
}

/// The choices that were made from one list, so that a DNS query need not count its instances again. An agent has one
/// place, so the chain has at most one link for each preference and status.
#[derive(Clone, Default)]
pub(super) struct PreferredMemo(OnceLock<Box<MemoLink>>);

#[derive(Clone)]
struct MemoLink {
    caller: CallerPlace,
    asked: (Preference, CheckStatus),
    rows: Option<Vec<RowPosition>>,
    next: PreferredMemo,
}

impl PreferredMemo {
    pub(super) const fn new() -> PreferredMemo {
        PreferredMemo(OnceLock::new())
    }
}

impl InstanceList {
    /// The rows in the scope that `caller` prefers, healthy or not. `None` if that is all of them. Instances count as
    /// healthy up to the status `worst`.
    pub fn preferred_rows(
        &self,
        caller: &CallerPlace,
        preference: Preference,
        worst: CheckStatus,
    ) -> Option<&[RowPosition]> {
        let asked = (preference, worst);
        let choose = || {
            let is_healthy =
                |it: &&Instance| worst_status(it.checks.iter().map(|it| it.status())) <= worst;
            let scope = caller
                .choose(preference, self.iter().filter(is_healthy))
                .scope;

            let within = self
                .positions()
                .filter(|(_, it)| caller.includes(scope, it));
            Box::new(MemoLink {
                caller: caller.clone(),
                asked,
                rows: (scope != PreferredScope::Everywhere)
                    .then(|| within.map(|(row, _)| row).collect()),
                next: PreferredMemo::new(),
            })
        };

        let mut memo = &self.preferred;
        loop {
            let link = memo.0.get_or_init(choose);
            if link.asked == asked && link.caller == *caller {
                return link.rows.as_deref();
            }
            memo = &link.next;
        }
    }

    /// The same as a list.
    pub fn preferred(
        &self,
        caller: &CallerPlace,
        preference: Preference,
        worst: CheckStatus,
    ) -> Option<InstanceList> {
        let rows = self.preferred_rows(caller, preference, worst)?;
        Some(rows.iter().map(|row| self[*row].clone()).collect())
    }
}

#[cfg(test)]
mod tests;
