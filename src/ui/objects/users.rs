//! Who uses a policy, a role or an auth method.

use super::kinds::{KINDS, ObjectKind};
use crate::Shown;
use crate::links::escaped;
use crate::visit::{UiCall, Visit, items, settled, string};
use crate::widgets::{PAGE_ROWS, counted, facts, link, prose};
use maud::{Markup, html};
use serde_json::Value;

/// The API's parameter that selects the users of a kind, and the kinds whose lists take it.
fn referrers(kind: &ObjectKind) -> (&'static str, &'static [&'static str]) {
    match kind.noun {
        "policy" => ("policy", &["token", "role"]),
        "role" => ("role", &["token"]),
        "auth method" => ("authmethod", &["token", "binding rule"]),
        _ => ("", &[]),
    }
}

/// Nothing for a kind that has no users.
pub(super) fn of(visit: &Visit<'_>, kind: &ObjectKind, object: &Value) -> Shown<Markup> {
    let (parameter, nouns) = referrers(kind);
    let users = KINDS.iter().filter(|user| nouns.contains(&user.noun));
    let read = |user: &'static ObjectKind| {
        let call = UiCall::new("GET", user.list).with(parameter, string(&object[kind.id]));
        (user, visit.api(call))
    };

    let mut rows = Vec::new();
    for (user, found) in Vec::from_iter(users.map(read)) {
        let shown = match settled(found)?.map(items) {
            Ok([]) => html! { "none" },
            Ok(found) => html! {
                @for one in found.iter().take(PAGE_ROWS as usize) { span.tag { (link(&user.href(visit, one), &user.name(one))) } " " }
                @if found.len() > PAGE_ROWS as usize {
                    a href={ (visit.href(user.section, &[])) "?filter=" (escaped(kind.name(object).as_bytes())) } {
                        (counted(found.len() as u32, user.noun)) " in all"
                    }
                }
            },
            Err(error) => prose(&error.text),
        };
        rows.push((user.title, shown));
    }
    Ok(html! { @if !rows.is_empty() { (facts(&rows)) } })
}
