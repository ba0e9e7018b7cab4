//! The pages of one instance and of one node, with their checks.

use super::catalog::{self, OF_INSTANCES, address, cause};
use super::links::escaped;
use super::visit::Visit;
use super::widgets::{
    self, block, button, facts, link, mark, notice, prose, section, status, tags, text, time,
};
use super::{Diversion, Screen, Shown, explain, maintenance};
use crate::acl::Resource;
use crate::logic::query::browse::{
    Browse, BrowseSubject, BrowsedPage, HealthGrade, ListedCheck, ListedEntity,
};
use crate::model::{CatalogStatus, quote};
use crate::state::checks::StatusChange;
use maud::{Markup, html};

const PAGE_CHECKS: u32 = 20;

fn read<'a>(visit: &Visit<'a>, node: &str, id: Option<&str>) -> Shown<&'a BrowsedPage> {
    if let Some(denied) = widgets::denial(visit, Resource::Node.read(), node.as_bytes()) {
        return Err(Diversion::Failed(denied));
    }
    let subject = BrowseSubject::Checks(node.to_owned(), id.map(str::to_owned));
    visit.browse(Browse {
        skip: widgets::offset(visit, "checks")?,
        ..Browse::first(PAGE_CHECKS, subject)
    })
}

pub(super) fn instance(visit: &Visit<'_>, name: &str, node: &str, id: &str) -> Shown {
    if let Some(denied) = widgets::denial(visit, Resource::Service.read(), name.as_bytes()) {
        return Err(Diversion::Failed(denied));
    }
    let page = read(visit, node, Some(id))?;
    let Some(
        row @ ListedEntity {
            service: Some(service),
            ..
        },
    ) = page.members.first()
    else {
        let more = html! { p { "See the other instances of " (link(&visit.href("services", &[name]), name)) "." } };
        return Err(widgets::not_found(
            visit,
            "instance",
            id,
            if visit.is_local() { &[] } else { OF_INSTANCES },
            more,
        ));
    };
    let (name, node) = (&**service.name(), row.node.spec.name.as_str());
    let crumbs = link(&visit.href("services", &[name]), name);
    if let Some(screen) = maintenance::page(visit, row) {
        return Ok(Screen { crumbs, ..screen? });
    }
    let verdict = match row.grade() {
        HealthGrade::Passing => "No check hides it from DNS or from ?passing queries.",
        HealthGrade::Warning if !visit.site.only_passing => {
            "A warning hides it from ?passing queries, but not from DNS."
        }
        _ => "Hidden from DNS and from ?passing queries.",
    };
    let filter =
        escaped(format!("Node.Node=={} and Service.ID=={}", quote(node), quote(id)).as_bytes());
    let filter = filter.replace("%3D", "=").replace("%20", "+");
    let mut lines = Vec::from_iter(widgets::dig(visit, name, "service"));
    lines.push(widgets::curl(
        visit,
        &format!(
            "health/service/{}?filter={filter}&",
            escaped(name.as_bytes())
        ),
    ));
    let body = html! {
        #verdict { (notice(row.grade().as_str(), html! { b { (verdict) } (cause(row.cause.as_ref())) })) }
        (facts(&[
            ("Node", link(&visit.href("nodes", &[node]), node)),
            ("Address", address(row)),
            ("Tags", tags(&mut service.tags().iter().map(|tag| &**tag), 32)),
            ("Metadata", meta(row, 64)),
        ]))
        (checks(visit, page))
        (explain::member(visit, row))
        (widgets::commands(&lines))
    };
    Ok(Screen {
        crumbs,
        badge: status(row.grade()),
        actions: maintenance::action(visit, row),
        ..Screen::new(id, body)
    })
}

pub(super) fn sessions_href(visit: &Visit<'_>, node: &str) -> String {
    format!(
        "{}?filter={}",
        visit.href("sessions", &[]),
        escaped(node.as_bytes())
    )
}

pub(super) fn node(visit: &Visit<'_>, name: &str) -> Shown {
    let instances = visit.browse(widgets::selected(
        visit,
        BrowseSubject::InstancesOn(name.to_owned()),
    )?);
    let page = read(visit, name, None)?;
    let Some(row) = page.members.first() else {
        let resources: &[_] = if visit.is_local() {
            &[]
        } else {
            &[Resource::Node]
        };
        let more = widgets::suggestion(visit, "nodes", BrowseSubject::NodeLike(name.to_owned()));
        return Err(widgets::not_found(visit, "node", name, resources, more));
    };
    if let Some(screen) = maintenance::page(visit, row) {
        return screen;
    }
    let name = row.node.spec.name.as_str();
    let mut lines = Vec::from_iter(widgets::dig(visit, name, "node"));
    lines.push(widgets::curl(
        visit,
        &format!("health/node/{}?", escaped(name.as_bytes())),
    ));
    let body = html! {
        (facts(&[
            ("Address", address(row)),
            ("Version", catalog::release(visit, name)),
            ("ID", html! { @if let Some(id) = row.node.spec.id { code { (id.to_string()) } } }),
            ("Metadata", meta(row, 64)),
        ]))
        (checks(visit, page))
        (catalog::instances(visit, instances?, "Service"))
        (explain::member(visit, row))
        (widgets::commands(&lines))
    };
    let actions = html! { (button("", &sessions_href(visit, name), "Its sessions")) (maintenance::action(visit, row)) };
    Ok(Screen {
        badge: status(row.grade()),
        actions,
        ..Screen::new(name, body)
    })
}

/// The metadata, without the keys that every agent sets.
pub(super) fn meta(row: &ListedEntity, most: usize) -> Markup {
    let pairs: Vec<_> = row.service.as_ref().map_or_else(
        || {
            row.node
                .spec
                .meta
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect()
        },
        |one| one.meta().iter().collect(),
    );
    let pairs: Vec<_> = pairs
        .iter()
        .filter(|(key, _)| !key.starts_with("consul-"))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    tags(&mut pairs.iter().map(String::as_str), most)
}

fn checks(visit: &Visit<'_>, page: &BrowsedPage) -> Markup {
    let (cards, shown) =
        widgets::within(widgets::PAGE_BYTES / 2, &mut page.checks.iter().map(check));
    let list = html! {
        @if page.total == 0 { .empty { p { "It has no checks, so it counts as passing." } } }
        (cards)
        (widgets::pager(visit, "checks", shown, PAGE_CHECKS, page.total))
    };
    section("Checks", list)
}

/// A status that is none of the standard ones counts as a warning.
pub(super) fn tone(change: &StatusChange) -> &str {
    if let CatalogStatus::Known(status) = change.status {
        status.as_str()
    } else {
        "warning"
    }
}

fn check(ListedCheck { check, changes }: &ListedCheck) -> Markup {
    let grade = HealthGrade::of(check);
    html! { article.card.check id={ "check-" (escaped(check.id().as_bytes())) } {
        header {
            h3 { (text(check.name())) } (status(grade))
            small {
                @if check.service_id().is_empty() { "node check · " }
                @if !check.kind().is_empty() { (text(check.kind())) " · " }
                @if !matches!(check.interval(), "" | "0s") { "every " (text(check.interval())) " · " }
                code { (text(check.id())) }
            }
        }
        @if !check.notes().is_empty() { p { (prose(check.notes())) } }
        @if !check.output().is_empty() { (block(check.output(), 4_200)) }
        @if !changes.is_empty() && grade != HealthGrade::Maintenance {
            ol.timeline aria-label="Changes of status, oldest first" { @for change in changes.iter().rev() {
                li class=(tone(change)) { (mark(tone(change), tone(change))) " " (time(change.at)) }
            } }
        }
        @if changes.len() > 1 { details {
            summary { "Output at each change" }
            ul.feed { @for change in changes {
                li { (time(change.at)) (mark(tone(change), tone(change))) samp { (prose(&change.output)) } }
            } }
        } }
    } }
}
