//! Parses a check definition.

use super::error::DefinitionError;
use super::field_names;
use super::fields::{Dialect, Fields, ObjectShape};
use super::native;
use super::probe::{self, CheckPosition, ProbeFields, Timing, is_given};
use super::value::DefinitionValue;
use muster_model::{CheckDefinition, CheckStatus, Probe, ProbeTree, Thresholds, quote};
use std::time::Duration;

/// Maximum nesting depth of a check tree.
const DEEPEST_TREE: usize = 8;
/// Maximum number of checks in a tree.
const MAX_LEAVES: usize = 64;
/// No DNS name is longer.
const MAX_GRANTED_TAG_BYTES: usize = 255;

/// The defaults for a check's identity and service.
#[derive(Debug, Clone)]
pub(super) struct CheckDefaults {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) service_id: String,
    pub(super) position: CheckPosition,
    pub(super) interval: Duration,
    pub(super) timeout: Option<Duration>,
}

/// Parses a check's initial status.
pub(super) fn status(
    fields: &Fields<'_>,
    refusal: &str,
) -> Result<Option<CheckStatus>, DefinitionError> {
    let word = fields.text("Status")?;
    if word.is_empty() {
        return Ok(None);
    }

    match (CheckStatus::parse(&word), fields.dialect) {
        (Some(status), _) => Ok(Some(status)),
        // Consul validates it only in requests, and packages write "failing".
        (None, Dialect::File) => Ok(Some(CheckStatus::Critical)),
        (None, Dialect::Http) => Err(fields.broken("Status", refusal)),
    }
}

/// Reads a check whose id and name have been chosen.
pub(super) fn read(
    fields: &Fields<'_>,
    defaults: CheckDefaults,
    initial: Option<CheckStatus>,
) -> Result<CheckDefinition, DefinitionError> {
    let given = Timing {
        interval: fields.span("Interval")?,
        ttl: fields.span("TTL")?,
    };
    let unless_given =
        |given: Duration, default: Duration| if given.is_zero() { default } else { given };
    let timing = Timing {
        interval: unless_given(given.interval, defaults.interval),
        ttl: given.ttl,
    };
    let timeout = Some(fields.span("Timeout")?)
        .filter(|timeout| !timeout.is_zero())
        .or(defaults.timeout);
    let kinds = ProbeFields::read(fields)?;
    kinds.check_rules(fields, timing, defaults.position)?;
    let output_limit = output_limit(fields)?;
    let thresholds = thresholds(fields)?;
    let grants_tag = granted_tag(fields, &defaults)?;
    let whole = CheckDefaults {
        interval: timing.interval,
        timeout,
        ..defaults.clone()
    };
    let probe = match kinds.ours {
        None => probe::read(fields, kinds, timing)?,
        Some(ours) => match native::read(fields, ours)? {
            Some(native) => native,
            None => Probe::Tree(tree(
                fields,
                &whole,
                &mut TreeBound {
                    depth: 0,
                    leaves: 0,
                },
            )?),
        },
    };
    let is_run = !matches!(probe, Probe::Ttl { .. } | Probe::Alias { .. });
    Ok(CheckDefinition {
        id: defaults.id,
        name: defaults.name,
        notes: fields.text("Notes")?,
        service_id: defaults.service_id,
        initial,
        probe,
        interval: if is_run {
            timing.interval
        } else {
            Duration::ZERO
        },
        timeout,
        thresholds,
        deregister_after: Some(fields.span("DeregisterCriticalServiceAfter")?)
            .filter(|after| !after.is_zero()),
        output_limit,
        token: String::new(),
        grants_tag,
    })
}

fn granted_tag(
    fields: &Fields<'_>,
    defaults: &CheckDefaults,
) -> Result<Option<String>, DefinitionError> {
    let tag = fields.text("GrantsTag")?;
    if tag.is_empty() {
        return Ok(None);
    }

    let name = |field| fields.name_of(field);
    let rule = if tag.len() > MAX_GRANTED_TAG_BYTES {
        format!(
            "has {} bytes, and the limit is {MAX_GRANTED_TAG_BYTES}",
            tag.len()
        )
    } else if matches!(defaults.position, CheckPosition::Leaf) {
        "belongs to the tree as a whole".to_owned()
    } else if defaults.service_id.is_empty() {
        format!("needs {}, because a node has no tags", name("ServiceID"))
    } else if !fields.span("DeregisterCriticalServiceAfter")?.is_zero() {
        let other = name("DeregisterCriticalServiceAfter");
        format!(
            "cannot be combined with {other}, because such a check never makes its instance critical"
        )
    } else if fields.text("Status")? == CheckStatus::Passing.as_str() {
        format!(
            "cannot be combined with {} \"passing\", because only a result grants the tag",
            name("Status")
        )
    } else {
        return Ok(Some(tag));
    };

    let subject = match fields.dialect {
        Dialect::Http => "GrantsTag ",
        Dialect::File => "",
    };
    Err(fields.broken("GrantsTag", format!("{subject}{} {rule}", quote(&tag))))
}

fn output_limit(fields: &Fields<'_>) -> Result<Option<usize>, DefinitionError> {
    match fields.int("OutputMaxSize")?.map(usize::try_from) {
        None | Some(Ok(0)) => Ok(None),
        Some(Ok(limit)) => Ok(Some(limit)),
        Some(Err(_)) => Err(fields.broken("OutputMaxSize", "MaxOutputMaxSize must be positive")),
    }
}

fn thresholds(fields: &Fields<'_>) -> Result<Thresholds, DefinitionError> {
    let thresholds = Thresholds {
        success_before_passing: fields.count("SuccessBeforePassing")?.unwrap_or(0),
        failures_before_warning: fields
            .count("FailuresBeforeWarning")?
            .filter(|count| *count > 0),
        failures_before_critical: fields.count("FailuresBeforeCritical")?.unwrap_or(0),
    };
    if thresholds
        .failures_before_warning
        .is_some_and(|warning| warning > thresholds.failures_before_critical)
    {
        return Err(fields.broken(
            "FailuresBeforeWarning",
            "FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ));
    }
    Ok(thresholds)
}

/// Tracks a tree's size against its limits.
struct TreeBound {
    depth: usize,
    leaves: usize,
}

/// Reads `All` or `Any`, whichever is given, with its branches.
fn tree(
    fields: &Fields<'_>,
    defaults: &CheckDefaults,
    bound: &mut TreeBound,
) -> Result<ProbeTree, DefinitionError> {
    let (field, join): (_, fn(Vec<ProbeTree>) -> ProbeTree) = if is_given(fields, "All") {
        ("All", ProbeTree::All)
    } else {
        ("Any", ProbeTree::Any)
    };
    if bound.depth == DEEPEST_TREE {
        return Err(fields.broken(
            field,
            format!("a tree of checks must not nest deeper than {DEEPEST_TREE} levels"),
        ));
    }
    bound.depth += 1;
    let mut branches = Vec::new();
    for (at, (value, path)) in fields.objects(field)?.into_iter().enumerate() {
        let branch = Fields::open(value, &field_names::BRANCH, fields.dialect, path)?;
        let defaults = CheckDefaults {
            id: format!("{}/{}", defaults.id, at + 1),
            position: CheckPosition::Leaf,
            ..defaults.clone()
        };
        branches.push(branch_of(&branch, defaults, bound)?);
    }
    bound.depth -= 1;
    if branches.is_empty() {
        return Err(fields.broken(field, format!("{field} needs at least one check")));
    }
    Ok(join(branches))
}

fn branch_of(
    fields: &Fields<'_>,
    defaults: CheckDefaults,
    bound: &mut TreeBound,
) -> Result<ProbeTree, DefinitionError> {
    if is_given(fields, "All") || is_given(fields, "Any") {
        granted_tag(fields, &defaults)?;
        ProbeFields::read(fields)?.check_rules(
            fields,
            Timing {
                interval: defaults.interval,
                ttl: fields.span("TTL")?,
            },
            CheckPosition::Leaf,
        )?;
        return tree(fields, &defaults, bound);
    }
    bound.leaves += 1;
    if bound.leaves > MAX_LEAVES {
        return Err(DefinitionError::rule(
            fields.path.clone(),
            format!("a tree must not have more than {MAX_LEAVES} checks"),
        ));
    }
    if !fields.span("DeregisterCriticalServiceAfter")?.is_zero() {
        return Err(fields.broken(
            "DeregisterCriticalServiceAfter",
            "belongs to the tree as a whole",
        ));
    }
    let name = Some(fields.text("Name")?)
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| defaults.id.clone());
    let initial = status(
        fields,
        "Status for checks must 'passing', 'warning', 'critical'",
    )?;
    read(fields, CheckDefaults { name, ..defaults }, initial)
        .map(|leaf| ProbeTree::Leaf(Box::new(leaf)))
}

/// Reads a standalone check: `ID` (default: the name), `Name`, `ServiceID`.
pub(super) fn standalone(
    value: &DefinitionValue,
    dialect: Dialect,
) -> Result<CheckDefinition, DefinitionError> {
    let fields = Fields::open(value, &field_names::CHECK, dialect, String::new())?;
    super::refuse_enterprise(&fields)?;
    let (id, name, token) = (
        fields.text("ID")?,
        fields.text("Name")?,
        fields.text("Token")?,
    );
    // Consul asks for a name only over HTTP.
    if name.is_empty() && (dialect == Dialect::Http || id.is_empty()) {
        return Err(fields.broken("Name", "Missing check name"));
    }
    let initial = status(&fields, "Bad check status")?;
    let id = if id.is_empty() { name.clone() } else { id };
    let defaults = CheckDefaults {
        id,
        name,
        service_id: fields.text("ServiceID")?,
        position: CheckPosition::Whole,
        interval: Duration::ZERO,
        timeout: None,
    };
    let check = read(&fields, defaults, initial).map_err(as_invalid_check)?;
    Ok(CheckDefinition {
        token: if dialect == Dialect::File {
            token
        } else {
            String::new()
        },
        ..check
    })
}

/// Adds Consul's prefix to a check's validation error.
pub(super) fn as_invalid_check(error: DefinitionError) -> DefinitionError {
    match error.mistake {
        super::MistakeKind::Unreadable | super::MistakeKind::UnknownKey => error,
        super::MistakeKind::Rule => DefinitionError {
            text: format!("Invalid check: {}", error.text),
            ..error
        },
    }
}

/// The shape of a check inside a service.
pub(super) fn shape_in_service(dialect: Dialect) -> &'static ObjectShape {
    match dialect {
        Dialect::Http => &field_names::CHECK_OF_SERVICE,
        Dialect::File => &field_names::CHECK_OF_SERVICE_IN_FILE,
    }
}
