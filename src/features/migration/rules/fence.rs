//! The fence takes the right to write keys, sessions, ACLs and prepared queries from every token but the mover's.
//!
//! A fenced row is marked in its description, and Muster's copy of it has the original rights. So any leader can lift
//! the fence, even from a row that a delayed request of an earlier leader has fenced.
//!
//! Muster may be lost meanwhile, so Consul gets a *record* of what the fence takes, as a comment in rules. A policy has
//! its original rules there, and [`FENCE_POLICY`] the templated policies of tokens and roles.

use muster_acl::{
    Access, Disposition, GLOBAL_MANAGEMENT, Resource, UnknownWords, parse_rules, write_rules,
};
use muster_consul::acl::{legacy_twin, links_json};
use muster_consul::record::merged;
use muster_model::AclId;
use muster_model::simulation::if_planted;
use muster_query::Rows;
use muster_state::acl::{AclLink, AclLinks, AclRow, AclRowId, AclTables, AuthRow};
use serde_json::{Value, json};
use std::sync::Arc;

const MARK: &str = " [fenced by muster migrate]";
const RECORD: &str = "\n# Before muster migrate: ";
/// Replaces the management policy, whose rules cannot change, so that its holders can still read.
pub const FENCE_POLICY: &str = "muster-migrate-fence";

fn description(row: &AclRow) -> &str {
    match row {
        AclRow::Token(token) => &token.spec.description,
        AclRow::Policy(policy) => &policy.spec.description,
        AclRow::Role(role) => &role.spec.description,
    }
}

fn links(row: &AclRow) -> Option<&AclLinks> {
    match row {
        AclRow::Token(token) => Some(&token.spec.links),
        AclRow::Role(role) => Some(&role.spec.links),
        AclRow::Policy(_) => None,
    }
}

/// The path of an ACL row in Consul's API, after `/v1/`.
pub fn path(id: AclRowId) -> String {
    match id {
        AclRowId::Token(id) => format!("acl/token/{id}"),
        AclRowId::Policy(id) => format!("acl/policy/{id}"),
        AclRowId::Role(id) => format!("acl/role/{id}"),
    }
}

/// `rules` without the rights that the fence takes; `None` if they grant none.
fn read_only(rules: &str) -> Option<String> {
    let before = parse_rules(rules, UnknownWords::Ignored).ok()?;
    let mut after = before.clone();
    for rule in after
        .iter_mut()
        .filter(|rule| rule.disposition.allows(Access::Write))
    {
        match rule.resource {
            Resource::Key => rule.disposition = Disposition::Allow(Access::List),
            Resource::Session | Resource::Query | Resource::Acl => {
                rule.disposition = Disposition::Allow(Access::Read)
            }
            _ => {}
        }
    }
    (after != before).then(|| write_rules(&after))
}

fn with_record(rules: &str, record: &Value) -> String {
    format!("{rules}{RECORD}{record}\n")
}

/// JSON has no line breaks, so a record cannot contain the beginning of another.
fn record_in(policy: &Value) -> Option<Value> {
    let (_, record) = policy["Rules"].as_str()?.rsplit_once(RECORD)?;
    serde_json::from_str(record).ok()
}

/// The body that creates [`FENCE_POLICY`].
pub fn fence_policy(own: &AclTables) -> Value {
    let management = own.policies().find(&GLOBAL_MANAGEMENT.into());
    let rules = management.and_then(|it| read_only(&it.spec.rules));

    let mut record = json!({});
    for row in own.rows() {
        if let AuthRow::Acl(row, _) = row
            && let Some(links) = links(&row)
            && without_writing_templates(links.clone()) != *links
        {
            record[path(row.id())] = links_json(links)["TemplatedPolicies"].take();
        }
    }

    let rules = with_record(&rules.unwrap_or_default(), &record);
    json!({"Name": FENCE_POLICY, "Description": MARK, "Rules": rules})
}

fn without_writing_templates(mut links: AclLinks) -> AclLinks {
    links
        .templated
        .retain(|one| read_only(&one.template.rules(&one.name)).is_none());
    links
}

/// Whether `row` is the fence's own policy, by its name and description.
pub fn is_fence_policy(row: &AclRow) -> bool {
    matches!(row, AclRow::Policy(policy) if policy.spec.name == FENCE_POLICY && policy.spec.description == MARK)
}

/// The fields that fence `row`; `None` if it needs no change. `own` tells which links are alive.
pub fn fenced_fields(row: &AclRow, mover: AclId, own: &AclTables) -> Option<Value> {
    let fields = match row {
        AclRow::Token(token) if token.accessor == mover => return None,
        AclRow::Policy(policy) => {
            let rules = read_only(&policy.spec.rules).filter(|_| !policy.is_built_in())?;
            json!({"Rules": with_record(&rules, &json!(*policy.spec.rules))})
        }
        AclRow::Token(_) | AclRow::Role(_) => {
            let before = own.current(links(row)?);
            let mut after = without_writing_templates(before.clone());
            for link in after
                .policies
                .iter_mut()
                .filter(|link| link.id == Some(GLOBAL_MANAGEMENT))
            {
                *link = AclLink {
                    id: None,
                    name: FENCE_POLICY.to_owned(),
                };
            }
            (after != before).then(|| links_json(&after))?
        }
    };
    Some(merged(
        fields,
        json!({"Description": format!("{}{MARK}", description(row))}),
    ))
}

/// Whether fencing Consul's `current` row with `fields`, which come from the copy, loses no change that was made since.
pub fn is_unchanged(current: &AclRow, fields: &Value, mover: AclId, own: &AclTables) -> bool {
    if original(current, own).is_some() {
        return true;
    }

    // The switch takes the whole row from the copy. Its hash and the names in its links may differ without a change.
    let has_same_rest = match (current, &own.row(current.id())) {
        (AclRow::Policy(now), Some(AclRow::Policy(copy))) => {
            now.spec.name == copy.spec.name && now.spec.datacenters == copy.spec.datacenters
        }
        (AclRow::Role(now), Some(AclRow::Role(copy))) => {
            now.spec.name == copy.spec.name && now.spec.links.templated == copy.spec.links.templated
        }
        (AclRow::Token(now), Some(AclRow::Token(copy))) => {
            now.spec.links.templated == copy.spec.links.templated
        }
        _ => false,
    };
    has_same_rest && fenced_fields(current, mover, own).as_ref() == Some(fields)
}

/// The original of a fenced row.
pub fn original(row: &AclRow, own: &AclTables) -> Option<AclRow> {
    let before = description(row).strip_suffix(MARK)?;
    own.row(row.id()).filter(|copy| description(copy) == before)
}

/// The fields that give a row the rights of `original` again.
pub fn lifted_fields(original: &AclRow, own: &AclTables) -> Value {
    let fields = match original {
        AclRow::Policy(policy) => json!({"Rules": *policy.spec.rules}),
        other => links(other)
            .map(|links| links_json(&own.current(links)))
            .unwrap_or_default(),
    };
    merged(fields, json!({"Description": description(original)}))
}

/// The same with the rules in canonical form. Newer releases of Consul apply some texts that they refuse to write.
pub fn respelled_fields(original: &AclRow, own: &AclTables) -> Option<Value> {
    let AclRow::Policy(policy) = original else {
        return None;
    };
    let rules = parse_rules(&policy.spec.rules, UnknownWords::Ignored).ok()?;
    Some(merged(
        lifted_fields(original, own),
        json!({"Rules": write_rules(&rules)}),
    ))
}

/// The legacy token whose rules are `row`, if they can write. Consul converts such a token when it is updated, so a
/// fence on it could not be lifted.
pub fn legacy_writer(row: &AclRow) -> Option<AclId> {
    let AclRow::Policy(policy) = row else {
        return None;
    };
    Some(legacy_twin(policy.id)).filter(|accessor| {
        policy.spec.name == format!("legacy-{accessor}") && read_only(&policy.spec.rules).is_some()
    })
}

/// Gives a fenced row its original rights. Returns false for the fence's own policy.
fn restore(row: &mut AclRow, own: &AclTables) -> bool {
    if let Some(mut original) = original(row, own) {
        // Consul hides the secret from a reader without acl:write, and the copy has it.
        if let (AclRow::Token(copy), AclRow::Token(shown)) = (&mut original, &*row) {
            Arc::make_mut(copy).secret = shown.secret.clone();
        }
        *row = original.with_indexes(row.version().create_index, row.version().modify_index);
    }
    !is_fence_policy(row)
}

/// Gives the rows of a snapshot their original rights. Returns a row that the fence has missed, if there is one.
pub fn unfence(rows: &mut Vec<AuthRow>, mover: AclId, own: &AclTables) -> Option<AclRowId> {
    let mut missed = None;
    rows.retain_mut(|row| {
        let AuthRow::Acl(row, _) = row else {
            return true;
        };
        missed = missed.or_else(|| fenced_fields(row, mover, own).map(|_| row.id()));
        restore(row, own)
    });
    missed
}

/// Removes the fence from what a client has read. Otherwise it could write the fenced rights back, for good.
pub fn hide(rows: &mut Rows, own: &AclTables) {
    if_planted!("visible-fence" => return);
    match rows {
        Rows::Acl(rows) => rows.retain_mut(|row| restore(row, own)),
        Rows::Auth(rows) => rows.retain_mut(|row| match row {
            AuthRow::Acl(row, _) => restore(row, own),
            AuthRow::Method(_) | AuthRow::Rule(..) => true,
        }),
        _ => {}
    }
}

/// How to lift a fence without Muster's copies.
#[derive(Debug, Default, PartialEq)]
pub struct RecordedLift {
    /// The fields that give each row its original rights.
    pub patches: Vec<(AclRowId, Value)>,
    /// The fenced rows without a record.
    pub unrecorded: Vec<AclRowId>,
    /// To be deleted when no row is fenced any more.
    pub fence_policy: Option<AclRowId>,
}

impl RecordedLift {
    /// `rows` are all of Consul's tokens, roles and policies.
    pub fn of(rows: &[(AclRowId, Value)]) -> RecordedLift {
        let is_fence = |row: &Value| row["Name"] == FENCE_POLICY && row["Description"] == MARK;
        let fence = rows.iter().find(|(_, row)| is_fence(row));
        let templates = fence.and_then(|(_, row)| record_in(row));
        let mut lift = RecordedLift {
            fence_policy: fence.map(|(id, _)| *id),
            ..RecordedLift::default()
        };

        for (id, row) in rows.iter().filter(|(_, row)| !is_fence(row)) {
            let description = row["Description"].as_str().unwrap_or_default();
            let Some(description) = description.strip_suffix(MARK) else {
                continue;
            };

            let fields = match id {
                AclRowId::Policy(_) => record_in(row).map(|rules| json!({"Rules": rules})),
                _ => templates
                    .as_ref()
                    .map(|all| original_links(row, all.get(path(*id)))),
            };
            match fields {
                Some(fields) => {
                    let fields = merged(fields, json!({"Description": description}));
                    lift.patches.push((*id, fields));
                }
                None => lift.unrecorded.push(*id),
            }
        }
        lift
    }
}

fn original_links(row: &Value, templates: Option<&Value>) -> Value {
    let original = |link: &Value| {
        if link["Name"] == FENCE_POLICY {
            json!({"ID": GLOBAL_MANAGEMENT.to_string()})
        } else {
            link.clone()
        }
    };

    let policies = row["Policies"].as_array().into_iter().flatten();
    let mut fields = json!({"Policies": Value::from_iter(policies.map(original))});
    if let Some(templates) = templates {
        fields["TemplatedPolicies"] = templates.clone();
    }
    fields
}
