//! The fence takes the right to write keys, sessions, ACLs and prepared queries from every token but the mover's.
//!
//! A fenced row is marked in its description, and Muster's copy of it has the original rights. So any leader can lift
//! the fence, even from a row that a delayed request of an earlier leader has fenced.

use crate::consul::acl::{legacy_twin, links_json};
use crate::consul::record::merged;
use muster_acl::{
    Access, Disposition, GLOBAL_MANAGEMENT, Resource, UnknownWords, parse_rules, write_rules,
};
use muster_model::AclId;
use muster_state::acl::{AclLink, AclLinks, AclRow, AclRowId, AclTables, AuthRow};
use serde_json::{Value, json};

const MARK: &str = " [fenced by muster migrate]";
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

/// The body that creates [`FENCE_POLICY`].
pub fn fence_policy(own: &AclTables) -> Value {
    let rules = own
        .policies()
        .find(&GLOBAL_MANAGEMENT.into())
        .and_then(|management| read_only(&management.spec.rules));
    json!({"Name": FENCE_POLICY, "Description": MARK, "Rules": rules})
}

pub fn is_fence_policy(row: &AclRow) -> bool {
    matches!(row, AclRow::Policy(policy) if policy.spec.name == FENCE_POLICY && policy.spec.description == MARK)
}

/// The fields that fence `row`; `None` if it needs no change. `own` tells which links are alive.
pub fn fenced_fields(row: &AclRow, mover: AclId, own: &AclTables) -> Option<Value> {
    let fields = match row {
        AclRow::Token(token) if token.accessor == mover => return None,
        AclRow::Policy(policy) => {
            json!({"Rules": read_only(&policy.spec.rules).filter(|_| !policy.is_built_in())?})
        }
        AclRow::Token(_) | AclRow::Role(_) => {
            let before = own.current(links(row)?);
            let mut after = before.clone();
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
            after
                .templated
                .retain(|one| read_only(&one.template.rules(&one.name)).is_none());
            (after != before).then(|| links_json(&after))?
        }
    };
    Some(merged(
        fields,
        json!({"Description": format!("{}{MARK}", description(row))}),
    ))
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

/// Gives the rows of a snapshot their original rights. Returns a row that the fence has missed, if there is one.
pub fn unfence(rows: &mut Vec<AuthRow>, mover: AclId, own: &AclTables) -> Option<AclRowId> {
    let mut missed = None;
    rows.retain_mut(|row| {
        let AuthRow::Acl(row, _) = row else {
            return true;
        };
        missed = missed.or_else(|| fenced_fields(row, mover, own).map(|_| row.id()));
        if let Some(original) = original(row, own) {
            *row = original.with_indexes(row.version().create_index, row.version().modify_index);
        }
        !is_fence_policy(row)
    });
    missed
}
