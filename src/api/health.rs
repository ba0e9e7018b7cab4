//! JSON encoding of checks, and of instances with their checks.

use super::ApiError;
use super::catalog::{EmptyList, write_indexes, write_node, write_service_in, write_tags};
use super::document::Document;
use super::params::{Params, SwitchValue};
use muster_model::{Datacenter, Preference, quote};
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use std::sync::Arc;

/// Writes a check, as every endpoint under `/v1/health/` shows it.
pub fn write_check(to: &mut Document, check: &Check, blank: EmptyList) {
    write_check_granting(to, check, None, blank);
}

/// The same for an agent's own check, which may grant a `tag`.
pub fn write_check_granting(to: &mut Document, check: &Check, tag: Option<&str>, blank: EmptyList) {
    to.raw("{\"Node\":");
    to.text(check.node().as_str());
    to.raw(",\"CheckID\":");
    to.text(check.id());
    to.raw(",\"Name\":");
    to.text(check.name());
    to.raw(",\"Status\":");
    to.text(check.status().as_str());
    to.raw(",\"Notes\":");
    to.text(check.notes());
    to.raw(",\"Output\":");
    to.text(check.output());
    to.raw(",\"ServiceID\":");
    to.text(check.service_id());
    to.raw(",\"ServiceName\":");
    to.text(check.service_name());
    to.raw(",\"ServiceTags\":");
    write_tags(to, check.service_tags(), blank);
    to.raw(",\"Type\":");
    to.text(check.kind());
    to.raw(",\"Interval\":");
    to.text(check.interval());
    to.raw(",\"Timeout\":");
    to.text(check.timeout());
    if let Some(tag) = tag {
        to.raw(",\"GrantsTag\":");
        to.text(tag);
    }
    to.raw(",\"ExposedPort\":0,\"Definition\":");
    to.raw(if check.definition().is_empty() {
        "{}"
    } else {
        check.definition()
    });
    write_indexes(to, check.create_index(), check.modify_index());
}

/// Writes an instance with its node and checks, as `/v1/health/service/` (with [`EmptyList::List`]) and prepared
/// queries list it.
pub fn write_instance(
    to: &mut Document,
    node: &Node,
    service: &Service,
    checks: &[Arc<Check>],
    datacenter: &Datacenter,
    blank: EmptyList,
) {
    to.raw("{\"Node\":");
    write_node(to, node, datacenter);
    to.raw(",\"Service\":");
    let locality = service.optional().locality_on(&node.spec.optional);
    write_service_in(to, service, locality, blank);
    to.raw(",\"Checks\":");
    to.list(checks, |to, check| write_check(to, check, blank));
    to.raw("}");
}

/// Parses `prefer`.
///
/// # Errors
/// 400 for an unknown value.
pub fn preference(params: &Params<'_>) -> Result<Option<Preference>, ApiError> {
    let refused = |text| {
        ApiError::bad_request(format!(
            "Invalid prefer {}: {}",
            quote(text),
            Preference::RULE
        ))
    };
    let parse = |text| Preference::parse(text).ok_or_else(|| refused(text));
    params.given("prefer").map(parse).transpose()
}

/// Parses `passing`, given alone or with a Go boolean: return only instances whose checks all pass.
///
/// # Errors
/// 400 for any other value.
pub fn passing(params: &Params<'_>) -> Result<bool, ApiError> {
    match params.switch_value("passing") {
        SwitchValue::Bare | SwitchValue::On => Ok(true),
        SwitchValue::Absent | SwitchValue::Off => Ok(false),
        SwitchValue::Other(_) => Err(ApiError::bad_request("Invalid value for ?passing")),
    }
}
