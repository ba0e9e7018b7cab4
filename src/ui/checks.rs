//! The pages of one instance and of one node, with their checks.

use super::catalog::{self, OF_INSTANCES, cause, host_and_port};
use super::links::{api_segment, escaped};
use super::visit::{Visit, unexpected};
use super::widgets::{
    self, all_tags, block, button, facts, link, mark, notice, prose, section, status, tags, text,
    time, whole,
};
use super::{Diversion, Screen, Shown, explain, maintenance};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_model::{CatalogStatus, TagAuthority, quote};
use muster_query::browse::{
    Browse, BrowseSubject, BrowsedPage, HealthGrade, ListedCheck, ListedEntity,
};
use muster_query::{Query, Rows};
use muster_state::checks::StatusChange;
use muster_state::services::Service;
use std::time::Duration;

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
    let filter = escaped(
        format!(
            "Node.Node=={} and Service.ID=={}",
            literal(node),
            literal(id)
        )
        .as_bytes(),
    );
    let filter = filter.replace("%3D", "=").replace("%20", "+");
    let mut lines = Vec::from_iter(widgets::dig(visit, name, "service"));
    lines.push(widgets::curl(
        visit,
        &format!("health/service/{}?filter={filter}&", api_segment(name)),
    ));
    let body = html! {
        #verdict { (notice(row.grade().as_str(), html! { b { (verdict) } (cause(row.cause.as_ref())) })) }
        (maintenance::progress(visit, row)?)
        (instance_facts(visit, row, service))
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

/// A string in a filter, which ends at the first quote even if that is escaped.
fn literal(text: &str) -> String {
    let escape = |part: &str| {
        let quoted = quote(part);
        quoted[1..quoted.len() - 1].to_owned()
    };
    format!(
        "\"{}\"",
        Vec::from_iter(text.split('"').map(escape)).join(r"\x22")
    )
}

fn instance_facts(visit: &Visit<'_>, row: &ListedEntity, service: &Service) -> Markup {
    let node = row.node.spec.name.as_str();
    let addresses = service.tagged_addresses().iter();
    let addresses = addresses.map(|tagged| {
        format!(
            "{}={}",
            tagged.tag,
            host_and_port(&tagged.address, tagged.port)
        )
    });
    let ports = service.optional().ports().unwrap_or_default().iter();
    let weights = service.weights();
    let mesh = service.mesh();

    facts(&[
        ("Node", link(&visit.href("nodes", &[node]), node)),
        (
            "Address",
            html! { code { (whole(&catalog::endpoint(row))) } },
        ),
        (
            "Ports",
            all_tags(ports.map(|named| format!("{}={}", named.name, named.port))),
        ),
        ("Tagged addresses", all_tags(addresses)),
        ("Locality", locality(row)),
        (
            "Weights",
            html! { (weights.passing) " when passing, " (weights.warning) " with a warning" },
        ),
        ("Tags", all_tags(service.tags())),
        ("Tag checks", tag_checks(service)),
        (
            "Tag override",
            html! { @if service.tag_authority() == TagAuthority::Catalog { "enabled" } },
        ),
        ("Metadata", all_tags(meta_pairs(row))),
        (
            "Kind",
            html! { @if let Some(mesh) = mesh.filter(|mesh| !mesh.kind.is_empty()) { (whole(&mesh.kind)) } },
        ),
        (
            "Proxy",
            html! { @if let Some(mesh) = mesh.filter(|mesh| !mesh.proxy.is_empty()) { code { (whole(&mesh.proxy)) } } },
        ),
        (
            "Connect",
            html! { @if mesh.is_some_and(|mesh| mesh.native) { "native" } },
        ),
    ])
}

fn tag_checks(service: &Service) -> Markup {
    html! { @for check in &service.optional().tag_checks { div {
        span.tag { (text(&check.tag)) }
        @if check.is_passing { " is granted by " } @else { " is withheld by " }
        code { (text(&check.id)) }
    } } }
}

fn locality(row: &ListedEntity) -> Markup {
    let parts = catalog::locality(row)
        .into_iter()
        .flat_map(|place| [place.region, place.zone]);
    all_tags(parts.filter(|part| !part.is_empty()))
}

/// Estimates from network coordinates. They are read only on request, since that takes those of all nodes.
fn round_trips(visit: &Visit<'_>, name: &str) -> Shown {
    let Rows::Located(all) = visit.rows(Query::Coordinates { nodes: None }, 0)? else {
        return unexpected();
    };
    let own = all.iter().find(|row| row.node.as_str() == name);
    let others = all.iter().filter(|row| row.node.as_str() != name);
    let mut distances: Vec<_> = others
        .filter_map(|other| {
            Some((
                own?.coordinate.distance(&other.coordinate),
                other.node.as_str(),
            ))
        })
        .collect();
    distances.sort();

    let millis = |(distance, _): &(Duration, &str)| html! { (format!("{:.2} ms", distance.as_secs_f64() * 1e3)) };
    let summary = [
        ("Minimum", distances.first()),
        ("Median", distances.get(distances.len() / 2)),
        ("Maximum", distances.last()),
    ];
    let mut rows = distances
        .iter()
        .skip(widgets::offset(visit, "from")? as usize)
        .take(widgets::PAGE_ROWS as usize)
        .map(|row| vec![link(&visit.href("nodes", &[row.1]), row.1), millis(row)]);
    let body = html! {
        @if distances.is_empty() {
            .empty { p { "There is no estimate: it takes the network coordinates of this node's agent and of another." } }
        } @else {
            (facts(&summary.map(|(label, row)| (label, row.map(millis).unwrap_or_default()))))
            (widgets::table(visit, &["Node", "Estimate"], distances.len() as u32, &mut rows))
        }
    };
    Ok(Screen {
        crumbs: link(&visit.here(), name),
        ..Screen::new(format!("Round-trip times from {name}"), body)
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
    if visit.param("do") == "rtt" {
        return round_trips(visit, name);
    }
    let addresses = row.node.spec.tagged_addresses.iter();
    let mut lines = Vec::from_iter(widgets::dig(visit, name, "node"));
    lines.push(widgets::curl(
        visit,
        &format!("health/node/{}?", api_segment(name)),
    ));
    let body = html! {
        (maintenance::progress(visit, row)?)
        (facts(&[
            ("Address", html! { code { (whole(&row.node.spec.address)) } }),
            ("Tagged addresses", all_tags(addresses.map(|(tag, address)| format!("{tag}={address}")))),
            ("Locality", locality(row)),
            ("Version", catalog::release(visit, name)),
            ("ID", html! { @if let Some(id) = row.node.spec.id { code { (id.to_string()) } } }),
            ("Metadata", all_tags(meta_pairs(row))),
        ]))
        (checks(visit, page))
        (catalog::instances(visit, instances?, "Service", &[]))
        (explain::member(visit, row))
        (widgets::commands(&lines))
    };
    let actions = html! {
        (button("", "?do=rtt", "Round-trip times"))
        (button("", &sessions_href(visit, name), "Its sessions"))
        (maintenance::action(visit, row))
    };
    Ok(Screen {
        badge: status(row.grade()),
        actions,
        ..Screen::new(name, body)
    })
}

fn meta_pairs(row: &ListedEntity) -> Vec<String> {
    let pair = |(key, value): (&str, &str)| format!("{key}={value}");
    match &row.service {
        Some(service) => service.meta().iter().map(pair).collect(),
        None => {
            let pairs = row.node.spec.meta.iter();
            pairs.map(|(key, value)| pair((key, value))).collect()
        }
    }
}

/// The metadata in a list, without the keys that every agent sets.
pub(super) fn meta(row: &ListedEntity, most: usize) -> Markup {
    let pairs = meta_pairs(row);
    let own = pairs.iter().filter(|pair| !pair.starts_with("consul-"));
    tags(&mut own.map(String::as_str), most)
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
            h3 { (whole(check.name())) } (status(grade))
            small {
                @if check.service_id().is_empty() { "node check · " }
                @if !check.kind().is_empty() { (text(check.kind())) " · " }
                @if !matches!(check.interval(), "" | "0s") { "every " (text(check.interval())) " · " }
                @if !matches!(check.timeout(), "" | "0s") { "timeout " (text(check.timeout())) " · " }
                code { (whole(check.id())) }
            }
        }
        @if !check.notes().is_empty() { p { (whole(check.notes())) } }
        @if !check.output().is_empty() { (block(check.output(), check.output().len())) }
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
