//! Sessions, prepared queries, events and ACLs. They are read and written through the HTTP API, as `kinds` describes.

mod edit;
mod fields;
mod kinds;
mod users;

use super::forms::{self, FormBuilder, FormControl, FormFault};
use super::links::api_segment;
use super::visit::{UiCall, UiSource, Visit, items, settled, string};
use super::widgets::{self, PAGE_ROWS, button, facts, link, notice, prose, section, table, whole};
use super::{Diversion, Screen, Shown, keys};
use kinds::{KINDS, ObjectKind};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_model::SessionId;
use muster_query::browse::BrowseSubject;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) fn sections() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|kind| kind.section)
}

/// `None` if `path` is not that of an object or of its list.
pub(super) fn page(visit: &Visit<'_>, path: &[&str]) -> Option<Shown> {
    let (kind, rest) = KINDS.iter().find_map(|kind| {
        Some((
            kind,
            path.strip_prefix(&Vec::from_iter(kind.section.split('/'))[..])?,
        ))
    })?;
    let screen = match *rest {
        _ if kind.resource == Resource::Acl && !visit.request.has_acls => {
            return Some(Ok(acls_off()));
        }
        [] => return Some(kind.list_page(visit)),
        ["create"] => edit::page(visit, kind, None),
        [id] | [id, _] => kind.object_page(visit, id),
        _ => return None,
    };
    let crumbs = html! { @if kind.resource == Resource::Acl { (link(&visit.href(kind.section, &[]), kind.title)) } };
    Some(screen.map(|screen| Screen { crumbs, ..screen }))
}

pub(super) fn acls_off() -> Screen {
    let body = html! { .empty {
        p { "ACLs are off, so whoever reaches this agent may read and change everything." }
        p { "To turn them on, set " code { "acl.enabled" } " on every agent and run " code { "muster acl bootstrap" } "." }
    } };
    Screen::new("ACLs", body)
}

impl ObjectKind {
    fn name(&self, object: &Value) -> String {
        Some(self.fields[0].text(object))
            .filter(|name| !name.trim().is_empty())
            .unwrap_or_else(|| string(&object[self.id]).to_owned())
    }

    fn href(&self, visit: &Visit<'_>, object: &Value) -> String {
        match string(&object[self.id]) {
            "create" => visit.href(self.section, &["create", "view"]),
            id => visit.href(self.section, &[id]),
        }
    }

    fn is_editable(&self) -> bool {
        matches!(self.resource, Resource::Acl | Resource::Query)
    }

    /// The resources whose rules hide single rows. ACLs are readable as a whole or not at all.
    fn filtered_by(&self) -> &[Resource] {
        if self.resource == Resource::Acl {
            &[]
        } else {
            std::slice::from_ref(&self.resource)
        }
    }

    fn all<'a>(&self, visit: &Visit<'a>, round: u64) -> Shown<&'a [Value]> {
        visit
            .json(UiSource::Api(UiCall::new("GET", self.list)), round, true)
            .map(items)
    }

    fn find<'a>(&self, visit: &Visit<'a>, id: &str, round: u64) -> Shown<Option<&'a Value>> {
        if self.resource == Resource::Event {
            return Ok(self
                .all(visit, round)?
                .iter()
                .find(|event| event["ID"] == id));
        }
        // Other text could name another route, such as `self` or `NAME/execute`.
        if self.id != "Name" && SessionId::parse(id).is_err() {
            return Ok(None);
        }
        match settled(visit.json(
            UiSource::Api(UiCall::new("GET", format!("{}/{id}", self.one))),
            round,
            true,
        ))? {
            Ok(found) => Ok(if found.is_object() {
                Some(found)
            } else {
                found.get(0)
            }),
            Err(error)
                if error.status == 404
                    || (error.kind == Some(muster_model::ErrorKind::TokenNotFound)
                        && visit.rights().is_some()) =>
            {
                Ok(None)
            }
            Err(error) => Err(Diversion::Failed(error)),
        }
    }

    /// The objects that have every word of `search`, and their number.
    fn table(&self, visit: &Visit<'_>, all: &[Value], search: &str) -> Shown<(Markup, u32)> {
        let columns: Vec<_> = self.fields.iter().filter(|field| field.is_listed).collect();
        let search = search.to_lowercase();
        let matches = |object: &Value| {
            let texts = || {
                self.fields
                    .iter()
                    .map(|field| field.text(object))
                    .chain([string(&object[self.id]).to_owned()])
            };
            search
                .split_whitespace()
                .take(8)
                .all(|word| texts().any(|text| text.to_lowercase().contains(word)))
        };
        let mut sorted = BTreeMap::new();
        for (age, object) in all
            .iter()
            .rev()
            .enumerate()
            .filter(|(_, object)| matches(object))
        {
            sorted.insert(
                (
                    (self.resource != Resource::Event).then(|| self.name(object).to_lowercase()),
                    age,
                ),
                object,
            );
        }
        let mut rows = sorted
            .values()
            .skip(widgets::offset(visit, "from")? as usize)
            .take(PAGE_ROWS as usize)
            .map(|object| {
                let name = html! { (link(&self.href(visit, object), &self.name(object))) (own_mark(visit, object)) };
                [name]
                    .into_iter()
                    .chain(columns.iter().map(|field| field.brief(visit, object)))
                    .collect()
            });
        let head: Vec<_> = [&self.fields[0]]
            .iter()
            .chain(&columns)
            .map(|field| field.label)
            .collect();
        Ok((
            table(visit, &head, sorted.len() as u32, &mut rows),
            sorted.len() as u32,
        ))
    }

    fn list_page(&self, visit: &Visit<'_>) -> Shown {
        let actions = button(
            "primary",
            &visit.href(self.section, &["create"]),
            &format!("New {}", self.noun),
        );
        if self.resource == Resource::Event && !visit.is_local() {
            let body = html! { .empty { p { "Events are not stored, so only an agent in " (visit.dc) " can list them." } } };
            return Ok(Screen {
                actions,
                ..Screen::new(self.title, body)
            });
        }
        let ((table, total), plural) = (
            self.table(visit, self.all(visit, 0)?, visit.param("filter"))?,
            self.title.to_lowercase(),
        );
        let body = html! {
            @if self.resource == Resource::Acl { nav.tabs aria-label="ACLs" {
                @for kind in KINDS.iter().filter(|kind| kind.resource == Resource::Acl) {
                    a href=(visit.href(kind.section, &[])) aria-current=[(kind.noun == self.noun).then_some("page")] { (kind.title) }
                }
            } }
            p.muted { (self.about) }
            (widgets::toolbar(visit, &format!("Search {plural}"), None))
            (table)
            (widgets::list_end(visit, total, &plural, self.filtered_by()))
        };
        Ok(Screen {
            actions,
            ..Screen::new(
                if self.resource == Resource::Acl {
                    "ACLs"
                } else {
                    self.title
                },
                body,
            )
        })
    }

    fn facts(&self, visit: &Visit<'_>, object: &Value) -> Markup {
        let (long, short): (Vec<&fields::ObjectField>, _) = self.fields[1..]
            .iter()
            .partition(|field| field.control() == FormControl::Lines);
        let mut rows = vec![(
            self.id,
            html! { code { (whole(string(&object[self.id]))) } },
        )];
        // The heading shows the name, but cuts a long one.
        let name = self.name(object);
        if prose(&name).0 != whole(&name).0 {
            rows.push((self.fields[0].label, whole(&name)));
        }
        rows.extend(
            short
                .iter()
                .map(|field| (field.label, field.shown(visit, object))),
        );

        let mut others = Vec::new();
        self.collect_others("", object, &mut others);
        rows.extend(
            others
                .iter()
                .map(|(path, value)| (path.as_str(), whole(value))),
        );
        html! { (facts(&rows)) @for field in long { (section(field.label, field.shown(visit, object))) } }
    }

    /// Adds the members below `path` that are set and have no field, by their names in the API.
    fn collect_others(&self, path: &str, value: &Value, found: &mut Vec<(String, String)>) {
        let has_field = path == self.id || self.fields.iter().any(|field| field.path == path);
        if has_field || matches!(path, "SecretID" | "Hash") {
            return;
        }

        match value {
            Value::Object(members) => {
                for (name, member) in members {
                    let below = format!("{path}.{name}");
                    self.collect_others(below.trim_start_matches('.'), member, found);
                }
            }
            Value::Null | Value::Bool(false) => {}
            Value::Array(list) if list.is_empty() => {}
            _ if *value == "" || *value == 0 => {}
            Value::String(text) => found.push((path.to_owned(), text.clone())),
            _ => found.push((path.to_owned(), value.to_string())),
        }
    }

    fn object_page(&self, visit: &Visit<'_>, id: &str) -> Shown {
        let Some(object) = self.find(visit, id, 0)? else {
            let more = html! { p { (button("", &visit.href(self.section, &[]), &format!("All {}", self.title.to_lowercase()))) } };
            return Err(widgets::not_found(
                visit,
                self.noun,
                id,
                self.filtered_by(),
                more,
            ));
        };
        match visit.param("do") {
            "edit" if self.is_editable() => return edit::page(visit, self, Some(object)),
            "delete" if self.resource != Resource::Event => return self.delete(visit, id, object),
            "duplicate" if self.noun == "token" => return self.duplicate(visit, id, object),
            "renew" if self.resource == Resource::Session => {
                let form = forms::submit(
                    visit,
                    UiCall::new("PUT", format!("session/renew/{id}")),
                    &visit.here(),
                    "done",
                )?;
                let title = format!("Renew the session {}?", self.name(object));
                return Ok(forms::confirmation(
                    title,
                    html! { p { "Its TTL starts again." } },
                    form,
                    "primary",
                    "Renew",
                ));
            }
            _ => {}
        }
        let more = match self.resource {
            Resource::Session => match settled(visit.browse(widgets::selected(
                visit,
                BrowseSubject::Locks(SessionId::parse(id).ok()),
            )?))? {
                Ok(page) => section("Locks", keys::lock_table(visit, page)),
                Err(error) => section("Locks", notice("unknown", prose(&error.text))),
            },
            Resource::Query if object["Template"]["Type"] == "" => {
                results(visit, id, &self.name(object))
            }
            _ => section("Used by", users::of(visit, self, object)?),
        };
        let actions = html! {
            @if self.resource != Resource::Event { (button("risky", "?do=delete", "Delete")) }
            @if !string(&object["TTL"]).is_empty() { form method="post" action="?do=renew" { button { "Renew" } } }
            @if self.noun == "token" { (button("", "?do=duplicate", "Duplicate")) }
            @if self.is_editable() { (button("primary", "?do=edit", "Edit")) }
        };
        Ok(Screen {
            actions,
            badge: own_mark(visit, object),
            ..Screen::new(
                self.name(object),
                html! { (self.facts(visit, object)) (more) },
            )
        })
    }

    fn duplicate(&self, visit: &Visit<'_>, id: &str, token: &Value) -> Shown {
        let description = visit.posted("Description").unwrap_or_default();
        let call = UiCall::new("PUT", format!("{}/{id}/clone", self.one))
            .sending(&serde_json::json!({"Description": description}));
        let fault = match visit.write(call)? {
            None => None,
            Some(Ok(copy)) => return Ok(edit::new_token(visit, self, copy)),
            Some(Err(error)) if forms::is_unknown(&error) => {
                return super::redirect(visit.href(self.section, &[]) + "?done=unknown");
            }
            Some(Err(error)) => Some(FormFault::new("", &error.text)),
        };

        let mut form = FormBuilder::new(visit, fault);
        form.needs(Resource::Acl.write(), b"");
        let name = self.name(token);
        form.field(
            FormControl::Line,
            "Description",
            "Description",
            "",
            &format!("Copy of {name}"),
        );
        Ok(forms::confirmation(
            format!("Duplicate the token {name}?"),
            html! { p { "The new token has the same permissions and expiry, and a secret of its own." } },
            form,
            "primary",
            "Duplicate",
        ))
    }

    fn delete(&self, visit: &Visit<'_>, id: &str, object: &Value) -> Shown {
        let (method, path, owner) = if self.resource == Resource::Session {
            ("PUT", "session/destroy", "Node")
        } else {
            ("DELETE", self.one, "Name")
        };
        let mut form = forms::submit(
            visit,
            UiCall::new(method, format!("{path}/{id}")),
            &visit.href(self.section, &[]),
            "deleted",
        )?;
        form.needs(
            self.resource.write(),
            if self.resource.has_names() {
                string(&object[owner]).as_bytes()
            } else {
                b""
            },
        );
        let consequences = html! {
            @if is_own_token(visit, object) {
                (notice("critical", html! { b { "This is the token that you are using." } " You lose your access with it." }))
            }
            p { (self.deletion) " This cannot be undone." }
            (section("Used by", users::of(visit, self, object)?))
        };
        Ok(forms::confirmation(
            format!("Delete the {} {}?", self.noun, self.name(object)),
            consequences,
            form,
            "danger",
            "Delete",
        ))
    }
}

fn is_own_token(visit: &Visit<'_>, object: &Value) -> bool {
    let grant = visit.rights().and_then(|rights| rights.grant());
    grant.is_some_and(|grant| object["AccessorID"] == grant.accessor.to_string())
}

fn own_mark(visit: &Visit<'_>, object: &Value) -> Markup {
    html! { @if is_own_token(visit, object) { " " span.tag { "yours" } } }
}

/// What a prepared query returns now. It shuffles its results, so they are sorted to keep the page still.
fn results(visit: &Visit<'_>, id: &str, name: &str) -> Markup {
    let call =
        UiCall::polled(&format!("query/{id}/execute"), 400).with("limit", &PAGE_ROWS.to_string());
    let found = match settled(visit.json(UiSource::Api(call), 0, false)) {
        Ok(Ok(result)) => {
            let place = |one: &Value| {
                [&one["Service"]["ID"], &one["Node"]["Node"]]
                    .map(string)
                    .join(" on ")
            };
            let mut places: Vec<String> = items(&result["Nodes"]).iter().map(place).collect();
            places.sort();
            let is_cut = places.len() == PAGE_ROWS as usize;
            facts(&[
                ("Answered by", whole(string(&result["Datacenter"]))),
                ("Lock holder", holder(visit, &result["Lock"])),
                (
                    "Found",
                    html! { @if is_cut { "at least " } (widgets::counted(places.len() as u32, "instance")) },
                ),
                (
                    "Instances",
                    widgets::tags(
                        &mut places.iter().map(String::as_str).filter(|_| !is_cut),
                        usize::MAX,
                    ),
                ),
            ])
        }
        Ok(Err(error)) => notice("unknown", prose(&error.text)),
        Err(_) => html! {},
    };
    let mut lines = Vec::from_iter(widgets::dig(visit, name, "query"));
    lines.push(widgets::curl(
        visit,
        &format!("query/{}/execute?", api_segment(name)),
    ));
    html! { (section("Result", found)) (widgets::commands(&lines)) }
}

/// The node that holds the `lock` of a prepared query's result, if it follows one.
fn holder(visit: &Visit<'_>, lock: &Value) -> Markup {
    html! { @match lock["Node"].as_str() {
        None => {}
        Some("") => "none",
        Some(node) => (link(&visit.href("nodes", &[node]), node)),
    } }
}
