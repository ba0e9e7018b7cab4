//! Why an instance has a tag, and why a lock or a preference leaves it out.

use super::words::{argument, counted, listed};
use super::{Inquiry, ServiceEvidence};
use muster_api::explain::Severity;
use muster_model::{Preference, TagCheck};
use muster_query::{FollowedLock, Instance, PreferredScope, PreparedResult, ScopeChoice};
use muster_state::nodes::fold;
use muster_state::queries::{PreparedQuery, QuerySpec, TemplateInput};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Each costs a linearizable read.
const MAX_LOCK_QUERIES: usize = 4;
/// With more instances, one finding stands for all that are alike.
const MAX_SINGLE_FINDINGS: usize = 8;

/// The result of a prepared query that follows a lock.
pub struct LockQuery {
    /// The name under which it selects the service.
    pub name: String,
    /// The lock, in the state that gave the result.
    pub lock: FollowedLock,
    /// The IDs of the instances that it returns.
    pub returned: Vec<String>,
    /// Whether it is a template, which also matches services that have no lock.
    pub is_template: bool,
}

impl LockQuery {
    /// `None` unless the query of this `result` follows a lock.
    pub fn of(name: String, is_template: bool, result: &PreparedResult) -> Option<LockQuery> {
        let mut returned =
            Vec::from_iter(result.instances.iter().map(|it| it.service.id().to_owned()));
        returned.sort();

        Some(LockQuery {
            name,
            lock: result.lock.clone()?,
            returned,
            is_template,
        })
    }
}

/// The names under which `queries` follow a lock to instances of `service`, each with whether it is a template's.
pub fn lock_query_names(queries: &[Arc<PreparedQuery>], service: &str) -> Vec<(String, bool)> {
    let with_lock = queries.iter().filter(|it| it.spec.lock().is_some());
    let names = with_lock.filter_map(|query| {
        let name = name_for(&query.spec, service).filter(|_| query.spec.is_named())?;
        let asked = TemplateInput {
            name: &name,
            segment: "",
        };

        // A row that has come over RPC lacks its compiled expression.
        let rendered = query.spec.rendered(&asked).ok()?;
        (fold(&rendered.service.service) == fold(service))
            .then_some((name, query.spec.is_template()))
    });
    names.take(MAX_LOCK_QUERIES).collect()
}

/// A guess: the service's name follows a template's prefix, or stands for the group of a simple expression.
fn name_for(spec: &QuerySpec, service: &str) -> Option<String> {
    let (prefix, regexp) = (&spec.name, &spec.template.regexp);
    if !spec.is_template() {
        return Some(prefix.clone());
    }
    if regexp.is_empty() {
        return Some(format!("{prefix}{service}"));
    }

    let (before, rest) = regexp.trim_start_matches('^').split_once('(')?;
    let (_, after) = rest.trim_end_matches('$').rsplit_once(')')?;
    Some(format!(
        "{}{service}{}",
        before.replace('\\', ""),
        after.replace('\\', "")
    ))
}

fn place(instance: &Instance) -> String {
    format!("{} on {}", instance.service.id(), instance.service.node())
}

impl Inquiry {
    pub(super) fn note_tag_checks(&mut self, evidence: &ServiceEvidence) {
        let mut alike: BTreeMap<(&str, bool), Vec<(&Instance, &TagCheck)>> = BTreeMap::new();
        for instance in &evidence.instances {
            let checks = &instance.service.optional().tag_checks;

            // Of two checks for one tag, the passing one decides.
            let is_overruled = |check: &TagCheck| {
                !check.is_passing && checks.iter().any(|it| it.tag == check.tag && it.is_passing)
            };
            for check in checks.iter().filter(|it| !is_overruled(it)) {
                alike
                    .entry((&check.tag, check.is_passing))
                    .or_default()
                    .push((instance, check));
            }
        }

        for ((tag, is_passing), members) in alike {
            let (code, has, passes) = if is_passing {
                ("tag-granted", "has", "passes")
            } else {
                (
                    "tag-withheld",
                    "lacks",
                    "does not pass, or has not since its agent started",
                )
            };
            let advice = "Its agent lists the check's output under /v1/agent/checks.";

            if members.len() > MAX_SINGLE_FINDINGS {
                let places = listed(members.iter().map(|(instance, _)| place(instance)));
                let summary = format!(
                    "Each of these {has} the tag {tag}, because its check {passes}: {places}."
                );
                self.add(Severity::Ok, code, summary).advise(advice);
                continue;
            }
            for (instance, check) in members {
                let summary = format!(
                    "{} {has} the tag {tag}, because its check {} {passes}.",
                    place(instance),
                    check.id
                );
                let finding = self.add(Severity::Ok, code, summary);
                finding.about(instance.service.node().as_str(), instance.service.id());
                if !is_passing {
                    finding.advise(advice);
                }
            }
        }
    }

    /// The instances of `served` that this agent's DNS returns.
    pub(super) fn preferred<'a>(&self, served: &[&'a Instance]) -> Vec<&'a Instance> {
        let Some((preference, caller)) = &self.prefer else {
            return served.to_vec();
        };

        let scope = caller.choose(*preference, served.iter().copied()).scope;
        served
            .iter()
            .copied()
            .filter(|it| caller.includes(scope, it))
            .collect()
    }

    pub(super) fn note_preference(&mut self, served: &[&Instance]) {
        let Some((preference, caller)) = self.prefer.clone().filter(|_| served.len() > 1) else {
            return;
        };
        let ScopeChoice {
            scope,
            in_zone,
            total,
            zones,
        } = caller.choose(preference, served.iter().copied());

        let others = served.iter().filter(|it| !caller.includes(scope, it));
        let left_out = listed(others.map(|it| place(it)));
        let zone = caller.zone().map(|it| it.zone);

        let (code, outcome) = match (scope, zone) {
            (PreferredScope::Everywhere, None) => {
                let lacks = match preference {
                    Preference::Host => "none is on its host, and it has no locality.zone",
                    Preference::Zone => "it has no locality.zone",
                };
                ("zone-spillover", format!("returns all instances: {lacks}"))
            }
            (PreferredScope::Everywhere, Some(zone)) => (
                "zone-spillover",
                format!(
                    "returns all instances: its zone {zone} has {in_zone} of the {total} healthy ones in {}, which is too few",
                    counted(zones, "zone")
                ),
            ),
            _ if left_out.is_empty() => return,
            (PreferredScope::Host, _) => (
                "preferred",
                format!("prefers its host, and leaves out {left_out}"),
            ),
            (PreferredScope::Zone, zone) => (
                "preferred",
                format!(
                    "prefers its zone {}, and leaves out {left_out}",
                    zone.unwrap_or_default()
                ),
            ),
        };
        self.add(Severity::Ok, code, format!("DNS on this agent {outcome}."))
            .advise("This follows from dns_config.prefer.");
    }

    /// `instances` are all of the query's service.
    pub(super) fn note_lock_query(&mut self, query: &LockQuery, instances: &[Instance]) {
        let (name, key) = (&query.name, &query.lock.key);
        let advice = format!("Run 'muster explain lock {}'.", argument(key));

        let Some(holder) = &query.lock.holder else {
            let severity = if query.is_template {
                Severity::Ok
            } else {
                Severity::Warning
            };
            let summary = format!(
                "The query {name} returns nothing: the lock {key} has no holder that this token may see."
            );
            self.add(severity, "no-holder", summary).advise(advice);
            return;
        };
        if query.returned.is_empty() {
            let summary = format!(
                "The query {name} returns nothing: {holder} holds the lock {key}, and has no healthy instance that matches."
            );
            let advice = format!(
                "The holder must create its session at the agent that has its instance. {advice}"
            );
            self.add(Severity::Warning, "holder-not-served", summary)
                .advise(advice);
            return;
        }

        for id in query.returned.iter().take(MAX_SINGLE_FINDINGS) {
            let summary = format!(
                "The query {name} returns {id}, because its node {holder} holds the lock {key}."
            );
            self.add(Severity::Ok, "lock-holder", summary)
                .about(holder.as_str(), id);
        }

        let others = instances.iter().filter(|it| it.node.spec.name != *holder);
        let left_out = listed(others.map(place));
        if !left_out.is_empty() {
            let summary = format!(
                "The query {name} leaves out {left_out}: only {holder} holds the lock {key}."
            );
            self.add(Severity::Ok, "not-holder", summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::lock_query_names;
    use muster_state::queries::{NAME_PREFIX_MATCH, PreparedQuery, QuerySpec};
    use std::sync::Arc;

    #[test]
    fn the_name_of_a_lock_query_is_derived_from_its_service() {
        let names = |name: &str, regexp: Option<&str>, service: &str| {
            let mut spec = QuerySpec {
                name: name.to_owned(),
                ..QuerySpec::default()
            };
            spec.service.service = service.to_owned();
            spec.sent_empty.lock = Some("leader".to_owned());
            if let Some(regexp) = regexp {
                spec.template.kind = NAME_PREFIX_MATCH.to_owned();
                spec.template.regexp = regexp.to_owned();
            }

            let query = Arc::new(PreparedQuery::imported(String::new(), spec, [1, 1]));
            Vec::from_iter(
                lock_query_names(&[query], "db")
                    .into_iter()
                    .map(|(name, _)| name),
            )
        };

        assert_eq!(names("main", None, "DB"), ["main"]);
        assert_eq!(names("main", None, "web"), [""; 0]);
        assert_eq!(
            names("primary.", Some(""), "${name.suffix}"),
            ["primary.db"]
        );
        assert_eq!(names("", Some(r"^(.+)\.rw$"), "${match(1)}"), ["db.rw"]);
        assert_eq!(names("", Some(r"^(.+)-[0-9]$"), "${match(1)}"), [""; 0]);
    }
}
