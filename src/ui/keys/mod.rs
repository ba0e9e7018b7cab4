//! Folders, keys and locks.

mod deleted;
pub(super) mod edit;
mod history;

use super::forms::{self, FormControl};
use super::links::{escaped, split_key};
use super::visit::{UiCall, Visit, settled, string};
use super::widgets::{
    self, block, button, counted, facts, link, list_end, section, selected, size, table, text,
    toolbar,
};
use super::{Diversion, Screen, Shown, UiResponse, redirect};
use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Markup, html};
use muster_acl::{Resource, UnknownWords, parse_rules};
use muster_api::ApiError;
use muster_model::{Key, SessionId, duration};
use muster_query::access::KEY_LIST;
use muster_query::browse::{Browse, BrowseSubject, BrowsedPage, MAX_PAGE_ROWS};
use muster_query::{Query, Rows};
use muster_state::kv::Entry;
use serde_json::json;
use std::collections::BTreeSet;

/// How much of a value the read view shows.
const SHOWN_BYTES: usize = 24_000;

pub(super) fn lossy(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// The key or folder prefix in the path, and whether it is a folder.
pub(super) fn addressed(visit: &Visit<'_>) -> (Vec<u8>, bool) {
    let folder = |names: &[Vec<u8>]| {
        (
            names
                .iter()
                .flat_map(|name| name.iter().copied().chain([b'/']))
                .collect(),
            true,
        )
    };
    match &visit.parts[2..] {
        names if names.is_empty() || visit.path.ends_with('/') => folder(names),
        [names @ .., last] if last == b"create" => folder(names),
        [names @ .., last] if last == b"edit" && !names.is_empty() => (names.join(&b'/'), false),
        names => (names.join(&b'/'), false),
    }
}

pub(super) fn page(visit: &Visit<'_>) -> Shown {
    let (path, is_folder) = addressed(visit);
    let key = Key::new(&path);
    let screen = match (is_folder, visit.param("do")) {
        (true, _) if visit.path.ends_with("/create") => edit::create(visit, &key),
        (true, "delete") if !key.is_empty() => delete_folder(visit, &key),
        (true, "deleted") => deleted::page(visit, &key),
        (true, "restore") => deleted::restore(visit, &key),
        (true, _) => folder(visit, &key),
        (false, "edit") => edit::edit(visit, &key),
        (false, "history") => history::page(visit, &key),
        (false, "rollback") => history::rollback(visit, &key),
        (false, action) => match (entry(visit, &key, 0)?, action) {
            (None, _) => absent(visit, &key),
            (Some(entry), "download") => Err(Diversion::Respond(UiResponse::Download(
                entry.value.to_vec(),
            ))),
            (Some(entry), "delete") => delete(visit, entry),
            (Some(entry), "lock" | "unlock") => lock(visit, entry, action),
            (Some(entry), _) => view(visit, entry),
        },
    }?;
    let slashes = (0..path.len()).filter(|at| path[*at] == b'/').take(16);
    let crumbs = html! {
        @for at in slashes { (link(&visit.folder_href(&path[..=at]), &label(split_key(&path[..at]).1))) }
        @if !is_folder && !key.ends_with(b"/") { (link(&visit.key_href(&key), &label(split_key(&key).1))) }
    };
    Ok(Screen { crumbs, ..screen })
}

/// A link needs a text, and a segment of a key may be empty.
fn label(name: &[u8]) -> String {
    if name.trim_ascii().is_empty() {
        format!("\"{}\"", lossy(name))
    } else {
        lossy(name)
    }
}

fn entry<'a>(visit: &Visit<'a>, key: &Key, round: u64) -> Shown<Option<&'a Entry>> {
    match visit.rows(Query::KvGet { key: key.clone() }, round)? {
        Rows::Entry(entry) => Ok(entry.as_deref()),
        _ => super::visit::unexpected(),
    }
}

fn call(method: &'static str, key: &[u8]) -> UiCall {
    UiCall::new(method, [b"kv/", key].concat())
}

/// Writes `value` if the key is still at `cas`, with the flags and the TTL of `like`.
fn put(key: &[u8], value: &[u8], cas: &str, [flags, ttl]: &[String; 2]) -> UiCall {
    let put = UiCall {
        body: value.to_vec(),
        ..call("PUT", key)
    }
    .with("cas", cas)
    .with("flags", flags);
    if ttl.is_empty() {
        put
    } else {
        put.with("ttl", ttl)
    }
}

/// The flags and the TTL, which is empty if there is none.
fn attributes(entry: Option<&Entry>) -> [String; 2] {
    [
        entry.map_or(0, |entry| entry.flags).to_string(),
        entry
            .and_then(Entry::ttl)
            .map(duration::format)
            .unwrap_or_default(),
    ]
}

fn cas_of(entry: Option<&Entry>) -> String {
    entry.map_or(0, |entry| entry.modify_index).to_string()
}

fn value(value: &[u8]) -> Markup {
    match str::from_utf8(value) {
        Ok("") => html! { .empty { p { "The value is empty." } } },
        Ok(text) => block(text, SHOWN_BYTES),
        Err(_) => {
            html! { p.muted { "Binary, shown in Base64." } (block(&BASE64_STANDARD.encode(value), SHOWN_BYTES)) }
        }
    }
}

/// The folders below `prefix` that the token's rules let it list, for `enable_key_list_policy`.
fn listable_folders(visit: &Visit<'_>, prefix: &Key) -> BTreeSet<String> {
    let Some(rights) = visit.rights() else {
        return BTreeSet::new();
    };
    let policies = rights.grant().into_iter().flat_map(|grant| &grant.policies);
    policies
        .flat_map(|policy| parse_rules(&policy.rules, UnknownWords::Ignored).unwrap_or_default())
        .filter(|rule| rule.resource == Resource::Key && rule.name.as_bytes().starts_with(prefix))
        .map(|rule| format!("{}/", rule.name.strip_suffix('/').unwrap_or(&rule.name)))
        .filter(|folder| folder.len() > prefix.len() && rights.allows(KEY_LIST, folder))
        .collect()
}

fn folder_title(prefix: &Key) -> String {
    if prefix.is_empty() {
        "Keys".to_owned()
    } else {
        lossy(prefix)
    }
}

/// The page of a folder whose list has failed.
fn unlisted(visit: &Visit<'_>, prefix: &Key, error: ApiError) -> Shown {
    let folders = listable_folders(visit, prefix);
    if error.status != 403 || folders.is_empty() {
        return Err(Diversion::Failed(error));
    }

    let mut rows = folders
        .iter()
        .skip(widgets::offset(visit, "from")? as usize)
        .take(widgets::PAGE_ROWS as usize)
        .map(|name| {
            vec![html! { a.folder href=(visit.folder_href(name.as_bytes())) { (text(name)) } }]
        });
    let body = html! {
        p.muted { "Your token may not list this folder, but these below it." }
        (table(visit, &["Name"], folders.len() as u32, &mut rows))
    };
    Ok(Screen::new(folder_title(prefix), body))
}

fn folder(visit: &Visit<'_>, prefix: &Key) -> Shown {
    let listed = visit.browse(selected(visit, BrowseSubject::Keys(prefix.clone()))?);
    let page = match settled(listed)? {
        Ok(page) => page,
        Err(error) => return unlisted(visit, prefix, error),
    };
    let create = button(
        "primary",
        &(visit.folder_href(prefix) + "create"),
        "New key",
    );
    if let Some(path) = prefix
        .strip_suffix(b"/")
        .filter(|_| page.total == 0 && visit.param("filter").is_empty())
    {
        if visit.param("done") == "deleted" {
            // Browsers follow at most 20 redirects.
            let above = if visit.parts.len() < 16 {
                split_key(path).0
            } else {
                &[]
            };
            return redirect(visit.folder_href(above) + "?done=deleted");
        }
        let deletions = settled(deleted::list(visit, prefix))?.ok();
        let more = html! {
            @if let Some(page) = deletions.filter(|page| page.total > 0) { (section("Deleted", deleted::deletions(visit, page))) }
            (nearest_sibling(visit, path)?)
            .actions { (create) }
        };
        return Err(widgets::not_found(
            visit,
            "folder",
            &lossy(prefix),
            &[Resource::Key],
            more,
        ));
    }
    let mut rows = page.keys.iter().map(|row| {
        let (class, href) = if row.keys > 0 { ("folder", visit.folder_href(&row.key)) } else { ("key", visit.key_href(&row.key)) };
        vec![
            html! {
                a class=(class) href=(href) { @match row.key.get(prefix.len()..).unwrap_or_default() {
                    // Consul's UI makes a folder by writing this key.
                    [] => i { "The folder's own key" },
                    name => (text(&label(name))),
                } }
                @if row.session.is_some() { " " span.tag { "locked" } }
            },
            html! { @if row.keys > 0 { (counted(row.keys, "key")) } },
            html! { (size(row.bytes.unwrap_or(0))) },
            html! { (row.index) },
        ]
    });
    let body = html! {
        (toolbar(visit, "Search all keys below this folder", None))
        (table(visit, &["Name", "Contains", "Size", "Last index"], page.total, &mut rows))
        (list_end(visit, page.total, "keys", &[Resource::Key]))
    };
    let actions = html! {
        @if !prefix.is_empty() && page.total > 0 { (button("risky", "?do=delete", "Delete folder")) }
        (button("", "?do=deleted", "Deleted keys"))
        (create)
    };
    Ok(Screen {
        actions,
        ..Screen::new(folder_title(prefix), body)
    })
}

fn delete_folder(visit: &Visit<'_>, prefix: &Key) -> Shown {
    let page = visit.browse(Browse::first(
        MAX_PAGE_ROWS,
        BrowseSubject::Keys(prefix.clone()),
    ))?;
    let parent = visit.folder_href(split_key(&prefix[..prefix.len() - 1]).0);
    let mut form = forms::submit(
        visit,
        call("DELETE", prefix).with("recurse", ""),
        &parent,
        "deleted",
    )?;
    form.needs(Resource::Key.write(), prefix);
    let keys = page.keys.iter().map(|row| row.keys.max(1)).sum::<u32>()
        + page.total.saturating_sub(MAX_PAGE_ROWS);
    let consequences = html! { p {
        "This deletes " b { @if page.total > MAX_PAGE_ROWS { "at least " } (counted(keys, "key")) } ". "
        "They can be restored under Deleted keys only while the servers remember them, at most about ten minutes."
    } };
    Ok(forms::confirmation(
        format!("Delete {}?", lossy(prefix)),
        consequences,
        form,
        "danger",
        "Delete",
    ))
}

/// A link to a session, with its name and node if the token may read them.
fn holder(visit: &Visit<'_>, id: SessionId) -> Shown<Markup> {
    let id = id.to_string();
    let session = settled(visit.api(UiCall::new("GET", format!("session/info/{id}"))))?
        .ok()
        .and_then(|found| found.get(0));
    let name = session
        .map(|session| string(&session["Name"]))
        .filter(|name| !name.is_empty());
    Ok(html! {
        (link(&visit.href("sessions", &[&id]), name.unwrap_or(&id)))
        @if let Some(session) = session { " on " (text(string(&session["Node"]))) }
    })
}

fn view(visit: &Visit<'_>, entry: &Entry) -> Shown {
    let path = escaped(&entry.key);
    let path = if path.contains("%2F.") || path.starts_with('.') {
        path
    } else {
        path.replace("%2F", "/")
    };
    let body = html! {
        (facts(&[
            ("Size", html! { (size(entry.value.len() as u64)) }),
            ("Written", html! { "at index " (entry.modify_index) }),
            ("Created", html! { "at index " (entry.create_index) }),
            ("Flags", html! { @if entry.flags != 0 { (entry.flags) } }),
            ("TTL", html! { @if let Some(ttl) = entry.ttl() { (duration::format(ttl)) } }),
            ("Locked by", entry.session().map(|id| holder(visit, id)).transpose()?.unwrap_or_default()),
        ]))
        (section("Value", value(&entry.value)))
        (widgets::commands(&[widgets::curl(visit, &format!("kv/{path}?raw&"))]))
    };
    let actions = html! {
        (button("risky", "?do=delete", "Delete"))
        @if entry.session().is_some() { (button("", "?do=unlock", "Release lock")) } @else { (button("", "?do=lock", "Lock")) }
        a.button href="?do=download" download=(lossy(split_key(&entry.key).1)) { "Download" }
        (button("", "?do=history", "History"))
        (button("primary", "?do=edit", "Edit"))
    };
    Ok(Screen {
        actions,
        ..Screen::new(lossy(&entry.key), body)
    })
}

/// A key that does not exist may have been deleted, be a folder, or be mistyped.
fn absent(visit: &Visit<'_>, key: &Key) -> Shown {
    let versions = settled(history::versions(visit, key, None))?.unwrap_or_default();
    if let [deleted, last, ..] = &versions[..]
        && let (Some(at), Some(entry)) = (deleted.at, last.entry)
    {
        let body = html! {
            (widgets::notice("warning", html! { b { "This key was deleted at " (widgets::time(at)) "." } }))
            (section("Last value", value(&entry.value)))
        };
        let actions = html! { (button("", "?do=history", "History")) (button("primary", &format!("?do=rollback&to={}", last.index), "Restore")) };
        return Ok(Screen {
            actions,
            ..Screen::new(lossy(key), body)
        });
    }
    let (parent, as_folder) = (split_key(key).0, Key::new(&[key, &b"/"[..]].concat()));
    if settled(visit.browse(Browse::first(0, BrowseSubject::Keys(as_folder.clone()))))?
        .is_ok_and(|page| page.total > 0)
    {
        return redirect(visit.folder_href(&as_folder));
    }
    let more = html! {
        (nearest_sibling(visit, key)?)
        .actions { (button("", &visit.folder_href(parent), "Open its folder")) (button("", "?do=edit", "Create it")) }
    };
    Err(widgets::not_found(visit, "key", &lossy(key), &[], more))
}

fn nearest_sibling(visit: &Visit<'_>, path: &[u8]) -> Shown<Markup> {
    let (parent, name) = split_key(path);
    let siblings = settled(visit.browse(Browse::first(
        MAX_PAGE_ROWS,
        BrowseSubject::Keys(Key::new(parent)),
    )))?;
    let siblings = siblings.map_or(&[][..], |page| &page.keys).iter();
    let names = siblings.filter_map(|row| {
        Some(
            str::from_utf8(row.key.get(parent.len()..)?)
                .ok()?
                .trim_end_matches('/'),
        )
    });
    Ok(
        html! { @if let Some(near) = muster_config::nearest(&lossy(name), names) {
            p { "Did you mean " (link(&visit.key_href(&[parent, near.as_bytes()].concat()), near)) "?" }
        } },
    )
}

fn delete(visit: &Visit<'_>, entry: &Entry) -> Shown {
    let call = call("DELETE", &entry.key).with("cas", visit.posted("cas").unwrap_or_default());
    let mut form = forms::submit(
        visit,
        call,
        &visit.folder_href(split_key(&entry.key).0),
        "deleted",
    )?;
    form.needs(Resource::Key.write(), &entry.key);
    form.hidden("cas", &cas_of(Some(entry)));
    let consequences = html! {
        p { "It can be restored only while the servers remember this version, about ten minutes." }
        @if entry.session().is_some() { p { b { "Its holder loses the lock." } } }
        (value(&entry.value))
    };
    Ok(forms::confirmation(
        format!("Delete {}?", lossy(&entry.key)),
        consequences,
        form,
        "danger",
        "Delete",
    ))
}

/// Locking and unlocking also write the value, so a transaction makes sure that it is the one that was shown.
fn lock(visit: &Visit<'_>, entry: &Entry, verb: &str) -> Shown {
    let key = str::from_utf8(&entry.key).map_err(|_| {
        Diversion::Failed(ApiError::bad_request("The name of this key is not UTF-8."))
    })?;
    let held = entry.session().filter(|_| verb == "unlock");
    let session = held.map_or_else(
        || {
            visit
                .posted("session")
                .unwrap_or_default()
                .trim()
                .to_owned()
        },
        |id| id.to_string(),
    );
    let operations = json!([
        {"KV": {"Verb": "check-index", "Key": key, "Index": visit.posted("cas").and_then(|cas| cas.parse::<u64>().ok())}},
        {"KV": {"Verb": verb, "Key": key, "Value": BASE64_STANDARD.encode(&entry.value), "Flags": entry.flags, "Session": session}},
    ]);
    let mut form = forms::submit(
        visit,
        UiCall::new("PUT", "txn").sending(&operations),
        &visit.here(),
        "done",
    )?;
    form.needs(Resource::Key.write(), &entry.key);
    form.hidden("cas", &cas_of(Some(entry)));
    if verb == "lock" {
        form.blame("session");
        form.field(
            FormControl::Line,
            "session",
            "Session",
            "The ID of the session that will hold the lock.",
            "",
        );
        let consequences = html! {
            p { "No other session can lock it until it is released or the session ends." }
            @if let Some(ttl) = entry.ttl() { p { b { "Its TTL of " (duration::format(ttl)) " is removed: it will no longer expire." } } }
        };
        return Ok(forms::confirmation(
            format!("Lock {key}?"),
            consequences,
            form,
            "primary",
            "Lock",
        ));
    }
    let consequences = html! { p { @match held {
        Some(id) => { (holder(visit, id)?) " loses the lock. Another session can take it at once, even if the holder is still working." }
        None => "Nobody holds this lock any more.",
    } } };
    Ok(forms::confirmation(
        format!("Release the lock on {key}?"),
        consequences,
        form,
        "danger",
        "Release lock",
    ))
}

pub(super) fn locks(visit: &Visit<'_>) -> Shown {
    let page = visit.browse(selected(visit, BrowseSubject::Locks(None))?)?;
    Ok(Screen::new(
        "Locks",
        html! { (toolbar(visit, "Search locked keys", None)) (lock_table(visit, page)) },
    ))
}

pub(super) fn lock_table(visit: &Visit<'_>, page: &BrowsedPage) -> Markup {
    let mut rows = page.keys.iter().filter_map(|row| {
        let (href, session) = (visit.key_href(&row.key), row.session?.to_string());
        let spec = row.holder.as_ref().map(|holder| &holder.spec);
        let name = spec.map(|spec| &spec.name).filter(|name| !name.trim().is_empty()).unwrap_or(&session);
        let holder =
            html! { (link(&visit.href("sessions", &[&session]), name)) @if let Some(spec) = spec { " on " (text(spec.node.as_str())) } };
        Some(vec![link(&href, &lossy(&row.key)), holder, button("", &format!("{href}?do=unlock"), "Release")])
    });
    html! { (table(visit, &["Key", "Held by", "Actions"], page.total, &mut rows)) (list_end(visit, page.total, "locks", &[Resource::Key])) }
}
