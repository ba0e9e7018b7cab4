//! The form that creates or changes an object.

use super::fields::{MemberType, ObjectField};
use super::kinds::ObjectKind;
use crate::forms::{self, FormBuilder, FormFault};
use crate::visit::{UiCall, Visit, items, settled, string};
use crate::widgets::{button, copyable, notice};
use crate::{Screen, Shown, redirect};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_api::ApiError;
use serde_json::{Value, json};

pub(super) fn page(visit: &Visit<'_>, kind: &ObjectKind, stored: Option<&Value>) -> Shown {
    let fields: Vec<_> = kind
        .fields
        .iter()
        .filter(|field| field.kind != MemberType::Time && !(field.is_fixed && stored.is_some()))
        .collect();
    let mut object = stored.cloned().unwrap_or_else(|| json!({}));
    let version = object["ModifyIndex"].to_string();
    let store = |field: &&ObjectField| {
        field
            .store(&mut object, &visit.posted_list(field.path)?)
            .err()
            .map(|text| FormFault::new(field.path, &text))
    };
    let mut fault = fields.iter().find_map(store);
    // The API has no compare-and-set for these, so this catches all but a simultaneous write.
    let has_conflict = stored.is_some() && visit.posted("cas").is_some_and(|cas| cas != version);
    if has_conflict {
        fault = Some(FormFault::new(
            "",
            "Not saved: it was changed while you edited it. If you save again, yours replaces this version.",
        ));
    } else if kind.id == "Name"
        && stored.is_none()
        && visit.form.is_some()
        && kind.find(visit, string(&object["Name"]), 0)?.is_some()
    {
        fault = Some(FormFault::new("Name", "This name is taken."));
    }
    let mut sent = visit.params.given("sent").map(str::to_owned);
    match if fault.is_none() {
        visit.write(call(kind, &object, stored.is_some()))?
    } else {
        None
    } {
        None => {}
        Some(Ok(_)) if stored.is_some() => return redirect(visit.here() + "?done=saved"),
        Some(Ok(_)) if kind.resource == Resource::Event => {
            return redirect(visit.href(kind.section, &[]) + "?done=done");
        }
        Some(Ok(token)) if token["SecretID"].is_string() => {
            return Ok(new_token(visit, kind, token));
        }
        Some(Ok(created)) => return redirect(kind.href(visit, created) + "?done=saved"),
        Some(Err(error)) if forms::is_unknown(&error) => sent = Some(kind.fields[0].text(&object)),
        Some(Err(error)) => {
            fault = Some(FormFault::new(blamed(visit, &fields, &error), &error.text))
        }
    }
    let is_folded = |field: &&&ObjectField| {
        field.is_rare
            && field.text(&object).is_empty()
            && fault.as_ref().is_none_or(|fault| fault.field != field.path)
    };
    let (folded, open): (Vec<&ObjectField>, _) = fields.iter().partition(is_folded);
    let (mut form, mut more) = (
        FormBuilder::new(visit, fault),
        FormBuilder::new(visit, None),
    );
    form.add(html! { @if let Some(stored) = stored.filter(|_| has_conflict) { (kind.facts(visit, stored)) } });
    if kind.resource == Resource::Acl {
        form.needs(Resource::Acl.write(), b"");
    }
    form.hidden("cas", &version);
    for (form, fields) in [(&mut form, open), (&mut more, folded)] {
        for field in fields {
            add_field(visit, form, field, &object)?;
        }
    }
    form.add(more.folded());
    let is_event = kind.resource == Resource::Event;
    if is_event {
        form.add(html! { label { input type="checkbox" required; "Run its handlers on every matching agent. This cannot be undone." } });
    }
    let back = stored.map_or_else(|| visit.href(kind.section, &[]), |_| visit.here());
    let body = html! {
        @if let Some(name) = &sent { (look_up(visit, kind, stored, name)?) }
        #editor.card.dialog { (form.finish("primary", if is_event { "Fire" } else { "Save" }, &back)) }
    };
    let title = stored.map_or_else(
        || format!("New {}", kind.noun),
        |stored| format!("Edit {}", kind.name(stored)),
    );
    Ok(Screen {
        watch: Vec::from_iter(sent.map(|name| ("sent", name))),
        ..Screen::new(title, body)
    })
}

/// Links are picked from a list, or typed if that cannot be read.
fn add_field(
    visit: &Visit<'_>,
    form: &mut FormBuilder<'_>,
    field: &ObjectField,
    object: &Value,
) -> Shown<()> {
    let text = field.text(object);
    if let MemberType::Links(list) = field.kind {
        match settled(visit.api(UiCall::new("GET", list)))? {
            Ok(all) => {
                let names = Vec::from_iter(items(all).iter().map(|one| string(&one["Name"])));
                form.picker(field.path, field.label, &names, &text);
            }
            Err(_) => form.line(field.path, field.label, field.hint, &text),
        }
    } else {
        form.field(field.control(), field.path, field.label, field.hint, &text);
    }
    Ok(())
}

fn call(kind: &ObjectKind, object: &Value, exists: bool) -> UiCall {
    let member = |name: &str| string(&object[name]);
    match kind.resource {
        Resource::Event => UiCall {
            body: member("Payload").into(),
            ..UiCall::new("PUT", format!("{}/{}", kind.one, member("Name")))
        }
        .with("node", member("NodeFilter"))
        .with("service", member("ServiceFilter"))
        .with("tag", member("TagFilter")),
        _ if exists => {
            UiCall::new("PUT", format!("{}/{}", kind.one, member(kind.id))).sending(object)
        }
        Resource::Session => UiCall::new("PUT", "session/create").sending(object),
        Resource::Query => UiCall::new("POST", kind.one).sending(object),
        _ => UiCall::new("PUT", kind.one).sending(object),
    }
}

/// The field that an error mentions first, or the empty string. Of several, one whose value it quotes.
fn blamed(visit: &Visit<'_>, fields: &[&ObjectField], error: &ApiError) -> &'static str {
    let text = error.text.to_lowercase();
    let is_quoted = |path| {
        visit
            .posted_list(path)
            .unwrap_or_default()
            .split_terminator(',')
            .any(|item| error.text.contains(item.trim()))
    };
    let mentions = fields.iter().filter_map(|field| {
        Some((
            field
                .blame
                .split_terminator('|')
                .filter_map(|words| text.find(words))
                .min()?,
            !is_quoted(field.path),
            field.path,
        ))
    });
    mentions
        .min()
        .filter(|_| error.status != 403)
        .map_or("", |(.., path)| path)
}

/// What is stored after a save without an answer.
fn look_up(
    visit: &Visit<'_>,
    kind: &ObjectKind,
    stored: Option<&Value>,
    name: &str,
) -> Shown<Markup> {
    let found = match stored {
        Some(stored) => kind
            .find(visit, string(&stored[kind.id]), 1)
            .map(|now| now.map(|now| kind.facts(visit, now))),
        None => kind
            .all(visit, 1)
            .and_then(|all| kind.table(visit, all, name))
            .map(|(table, total)| (total > 0).then_some(table)),
    };
    let (finding, found) = match settled(found)?.ok().filter(|_| !visit.is_stale()) {
        None => ("It will be looked up as soon as a leader answers.", None),
        Some(None) => ("Looked up: nothing of this name is stored so far.", None),
        Some(found) => ("Looked up: this is stored now.", found),
    };
    Ok(html! {
        (notice("warning", html! { b { "The outcome of the save is unknown: no answer came in time. " } (finding) }))
        (found.unwrap_or_default())
    })
}

/// The only page with a token's secret.
pub(super) fn new_token(visit: &Visit<'_>, kind: &ObjectKind, token: &Value) -> Screen {
    let body = html! { #secret.card.dialog data-final {
        p { "This is its secret. Copy it now: the web UI does not show it again." }
        (copyable(string(&token["SecretID"])))
        .actions { (button("primary", &kind.href(visit, token), "Continue")) }
    } };
    Screen::new("The token was created", body)
}
