//! Which page a path leads to. The paths are those of Consul's UI, so that existing links work.

use super::visit::{Visit, items, string};
use super::widgets::text;
use super::{
    Diversion, Screen, Shown, catalog, checks, doctor, frame, keys, login, objects, overview,
    redirect, servers,
};
use maud::html;
use muster_config::nearest;

/// The path and title of each section.
pub(super) const SECTIONS: [(&str, &str); 11] = [
    ("overview", "Overview"),
    ("services", "Services"),
    ("nodes", "Nodes"),
    ("servers", "Servers"),
    ("doctor", "Doctor"),
    ("kv", "Keys"),
    ("sessions", "Sessions"),
    ("locks", "Locks"),
    ("queries", "Queries"),
    ("events", "Events"),
    ("acls", "ACLs"),
];

pub(super) fn screen(visit: &Visit<'_>) -> Shown {
    let parts: Vec<_> = visit
        .parts
        .iter()
        .map(|part| String::from_utf8_lossy(part))
        .collect();
    let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
    let below = match parts[..] {
        ["@login"] => return login::page(visit),
        [] => &[],
        [dc, ..] if !dc.eq_ignore_ascii_case(&visit.dc) || frame::is_unknown_datacenter(visit) => {
            return Err(unknown(visit, &parts));
        }
        _ => &parts[1..],
    };
    match *below {
        [] => redirect(visit.href("overview", &[])),
        ["overview"] => overview::page(visit),
        ["servers"] | ["overview", "server-status"] => servers::page(visit),
        ["doctor"] => doctor::page(visit),
        ["services"] => catalog::services(visit),
        ["services", service, "instances", node, id, ..] => {
            checks::instance(visit, service, node, id)
        }
        ["services", service] | ["services", service, _] => catalog::service(visit, service),
        ["services", service, node, id] => redirect(visit.instance_href(service, node, id)),
        ["nodes"] => catalog::nodes(visit),
        ["nodes", node, "lock-sessions"] => redirect(checks::sessions_href(visit, node)),
        ["nodes", node] | ["nodes", node, _] => checks::node(visit, node),
        ["kv", ..] => keys::page(visit),
        ["locks"] => keys::locks(visit),
        ["acls"] => redirect(visit.href("acls/tokens", &[])),
        _ => objects::page(visit, below).unwrap_or_else(|| Err(unknown(visit, &parts))),
    }
}

/// Offers the nearest page: it corrects the datacenter and the section, and keeps the rest if either was wrong.
fn unknown(visit: &Visit<'_>, parts: &[&str]) -> Diversion {
    let section_like = |word: &str| {
        let like = |(path, title): &(&str, &str)| {
            nearest(&word.to_lowercase(), [*path, &title.to_lowercase()]).is_some()
        };
        nearest(word, SECTIONS.map(|(path, _)| path))
            .or_else(|| Some(SECTIONS.into_iter().find(like)?.0))
    };
    let known = nearest(
        parts[0],
        items(frame::datacenters(visit)).iter().map(string),
    );
    let at = usize::from(known.is_some() || section_like(parts[0]).is_none());
    let (dc, section) = (
        known.unwrap_or(&visit.site.datacenter),
        parts.get(at).and_then(|word| section_like(word)),
    );
    let mut path = format!("{dc}/{}", section.unwrap_or("overview"));
    if section.is_some() && !parts.starts_with(&[dc, section.unwrap_or_default()]) {
        visit
            .path
            .split('/')
            .skip(at + 1)
            .for_each(|part| path += &format!("/{part}"));
    } else if let Some(kind) = parts
        .get(1..3)
        .and_then(|two| nearest(&two.join("/"), objects::sections()))
    {
        path = format!("{dc}/{kind}");
    } else if let Some(kind) = parts
        .get(1)
        .and_then(|word| objects::sections().find(|kind| kind.strip_prefix("acls/") == Some(word)))
    {
        path = format!("{dc}/{kind}");
    }
    let body = html! { .empty {
        p { "There is no page at " code { (text(&parts.join("/"))) } "." }
        @if parts.contains(&"intentions") || parts.contains(&"peers") { p { "Muster has no service mesh and no cluster peering." } }
        p { "The nearest is " a href={ (visit.root()) (path) } { (text(&path)) } "." }
    } };
    Screen::new("No such page", body).missing()
}
