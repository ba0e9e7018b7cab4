//! The lists of services, instances and nodes.

use super::links::{api_segment, escaped, segment};
use super::visit::{UiSource, Visit, string};
use super::widgets::{
    self, link, list_end, number, section, selected, status, table, tags, text, time, toolbar,
};
use super::{Diversion, Screen, Shown, explain};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_model::{RegionAndZone, visible};
use muster_query::browse::{
    Browse, BrowseSubject, BrowsedPage, GradeCounts, HealthGrade, ListedCheck, ListedEntity,
    MAX_PAGE_ROWS,
};
use muster_state::services::Service;

/// An instance is visible with both.
pub(super) const OF_INSTANCES: &[Resource] = &[Resource::Service, Resource::Node];

/// Such as "2 of 3 passing".
pub(super) fn passing(grades: GradeCounts) -> String {
    format!(
        "{} of {} passing",
        number(grades[HealthGrade::Passing as usize].into()),
        number(grades.iter().sum::<u32>().into())
    )
}

/// A failing check in one line: its name, since when, and what it says.
pub(super) fn cause(cause: Option<&ListedCheck>) -> Markup {
    let Some(ListedCheck { check, changes }) = cause else {
        return html! {};
    };
    let said = check
        .output()
        .lines()
        .chain(check.notes().lines())
        .find(|line| !line.trim().is_empty());
    html! { span.cause {
        (text(check.name()))
        @if let Some(change) = changes.first() { " since " (time(change.at)) }
        @if let Some(said) = said { ": " samp { (text(said)) } }
    } }
}

pub(super) fn host_and_port(host: &str, port: i64) -> String {
    match port {
        0 => host.to_owned(),
        _ if host.contains(':') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

/// Where a node or an instance is reached.
pub(super) fn endpoint(row: &ListedEntity) -> String {
    let host = row
        .service
        .as_ref()
        .map(|service| service.address())
        .filter(|own| !own.is_empty())
        .unwrap_or(&row.node.spec.address);
    match &row.service {
        Some(service) if !service.socket_path().is_empty() => service.socket_path().to_owned(),
        Some(service) => host_and_port(host, service.port()),
        None => host.to_owned(),
    }
}

pub(super) fn address(row: &ListedEntity) -> Markup {
    html! { code { (text(&endpoint(row))) } }
}

pub(super) fn services(visit: &Visit<'_>) -> Shown {
    let page = visit.browse(selected(visit, BrowseSubject::Services)?)?;
    let mut rows = page.services.iter().map(|row| {
        vec![
            html! { (link(&visit.href("services", &[&row.name]), &row.name)) (cause(row.cause.as_ref())) },
            status(HealthGrade::worst(row.grades)),
            html! { span.count.fault[row.grades[HealthGrade::Passing as usize] == 0] { (passing(row.grades)) } },
            tags(&mut row.tags.iter().map(|tag| &**tag), 6),
        ]
    });
    let body = html! {
        (toolbar(visit, "Search by name, tag, node, address, ID or status", Some(page.grades)))
        (table(visit, &["Service", "Status", "Instances", "Tags"], page.total, &mut rows))
        (list_end(visit, page.total, "services", OF_INSTANCES))
    };
    Ok(Screen::new("Services", body))
}

pub(super) fn service(visit: &Visit<'_>, name: &str) -> Shown {
    if let Some(denied) = widgets::denial(visit, Resource::Service.read(), name.as_bytes()) {
        return Err(Diversion::Failed(denied));
    }
    let subject = BrowseSubject::InstancesOf(name.to_owned());
    let (all, page) = (
        visit.browse(Browse::first(widgets::PAGE_ROWS, subject.clone())),
        visit.browse(selected(visit, subject)?),
    );
    let (all, page) = (all?, page?);
    let why = explain::service(visit, name, all);
    if all.total == 0 {
        let more = html! { (widgets::suggestion(visit, "services", BrowseSubject::ServiceLike(name.to_owned()))) (why) };
        return Err(widgets::not_found(
            visit,
            "service",
            name,
            &[Resource::Node],
            more,
        ));
    }
    let lines = [
        widgets::dig(visit, name, "service"),
        Some(widgets::curl(
            visit,
            &format!("health/service/{}?", api_segment(name)),
        )),
    ];
    let holders = explain::lock_holders(visit, name, all);
    let body = html! { (instances(visit, page, "Node", &holders)) (why) (widgets::commands(&Vec::from_iter(lines.into_iter().flatten()))) };
    let badge =
        html! { (status(HealthGrade::worst(all.grades))) span.muted { (passing(all.grades)) } };
    let actions = html! { @if let Some(template) = &visit.site.settings.service_dashboard {
        a.button href=(dashboard(template, name, &visit.dc)) target="_blank" rel="noreferrer" { "Open dashboard" }
    } };
    Ok(Screen {
        badge,
        actions,
        ..Screen::new(name, body)
    })
}

/// Fills in the placeholders of `dashboard_url_templates`.
pub(super) fn dashboard(template: &str, service: &str, dc: &str) -> String {
    let mut parts = template.split("{{");
    let start = parts.next().unwrap_or_default().to_owned();
    parts
        .map(|part| part.split_once("}}").unwrap_or(("", part)))
        .fold(start, |url, (name, rest)| {
            let value = match name.trim() {
                "Service.Name" => service,
                "Datacenter" => dc,
                "Service.Namespace" | "Service.Partition" => "default",
                _ => "",
            };
            url + &escaped(value.as_bytes()) + rest
        })
}

/// The instances of a service with the column `Node`, or those of a node with `Service`. `holders` has the node and the
/// ID of those that hold a lock.
pub(super) fn instances(
    visit: &Visit<'_>,
    page: &BrowsedPage,
    column: &str,
    holders: &[[&str; 2]],
) -> Markup {
    let has_zones = page.members.iter().any(|row| !zone(row).is_empty());

    let mut rows = page.members.iter().filter_map(|row| {
        let (service, node) = (row.service.as_ref()?, row.node.spec.name.as_str());
        let (section, other) = if column == "Node" {
            ("nodes", node)
        } else {
            ("services", &**service.name())
        };
        let name = html! {
            (link(&visit.instance_href(service.name(), node, service.id()), service.id()))
            @if holders.contains(&[node, service.id()]) { " " span.tag { "lock holder" } }
            (cause(row.cause.as_ref()))
        };

        let mut cells = vec![
            name,
            status(row.grade()),
            link(&visit.href(section, &[other]), other),
            address(row),
        ];
        cells.extend(has_zones.then(|| text(zone(row))));
        cells.push(instance_tags(service));
        Some(cells)
    });

    let mut head = vec!["Instance", "Status", column, "Address"];
    head.extend(has_zones.then_some("Zone"));
    head.push("Tags");

    let list = html! {
        (toolbar(visit, "Search instances", Some(page.grades)))
        (table(visit, &head, page.total, &mut rows))
        (list_end(visit, page.total, "instances", &[if column == "Node" { Resource::Node } else { Resource::Service }]))
    };
    section("Instances", list)
}

/// The locality of an instance, which it may inherit, or of a node.
pub(super) fn locality(row: &ListedEntity) -> Option<RegionAndZone<'_>> {
    let of_node = &row.node.spec.optional;
    let service = row.service.as_ref();
    service.map_or(of_node.locality(), |it| it.optional().locality_on(of_node))
}

fn zone(row: &ListedEntity) -> &str {
    locality(row).map_or("", |it| it.zone)
}

/// The first registered tags, and then those that checks grant.
fn instance_tags(service: &Service) -> Markup {
    let is_granted = |tag: &&str| {
        service
            .optional()
            .tag_checks
            .iter()
            .any(|it| it.tag == *tag)
    };
    let all = || service.tags().iter().map(|tag| &**tag);

    html! {
        (tags(&mut all().filter(|tag| !is_granted(tag)), 6))
        @for tag in all().filter(is_granted) { span.tag { (text(tag)) " " small { "(granted)" } } " " }
    }
}

/// Muster's version on a node, if gossip knows it.
pub(super) fn release(visit: &Visit<'_>, node: &str) -> Markup {
    html! { @if visit.is_local() { (visible(string(&visit.extra(UiSource::Releases)[node]))) } }
}

pub(super) fn nodes(visit: &Visit<'_>) -> Shown {
    let (browse, is_grid) = (
        selected(visit, BrowseSubject::Nodes)?,
        visit.param("view") == "grid",
    );
    let page = visit.browse(Browse {
        limit: if is_grid { MAX_PAGE_ROWS } else { browse.limit },
        ..browse
    })?;
    let has_zones = page.members.iter().any(|row| !zone(row).is_empty());

    let mut rows = page.members.iter().map(|row| {
        let name = row.node.spec.name.as_str();
        let first =
            html! { (link(&visit.href("nodes", &[name]), name)) (cause(row.cause.as_ref())) };

        let mut cells = vec![first, status(row.grade()), address(row)];
        cells.extend(has_zones.then(|| text(zone(row))));
        cells.extend([release(visit, name), super::checks::meta(row, 4)]);
        cells
    });

    let mut head = vec!["Node", "Status", "Address"];
    head.extend(has_zones.then_some("Zone"));
    head.extend(["Version", "Metadata"]);

    let body = html! {
        (toolbar(visit, "Search by name, address or metadata", Some(page.grades)))
        @if is_grid { (grid(visit, page)) }
        @else { (table(visit, &head, page.total, &mut rows)) }
        (list_end(visit, page.total, "nodes", &[Resource::Node]))
    };
    let actions = widgets::choice(
        visit,
        "view",
        &[("", html! { "Table" }), ("grid", html! { "Grid" })],
    );
    Ok(Screen {
        actions,
        ..Screen::new("Nodes", body)
    })
}

/// The pager comes first, so that the keyboard reaches it without passing every cell.
fn grid(visit: &Visit<'_>, page: &BrowsedPage) -> Markup {
    let folder = if visit.path.ends_with('/') {
        ""
    } else {
        "nodes/"
    };
    let mut cells = page.members.iter().map(|row| {
        let (name, grade) = (row.node.spec.name.as_str(), row.grade().as_str());
        html! { a class=(grade) href={ (folder) (segment(name.as_bytes())) } title={ (visible(name)) ": " (grade) } {} }
    });
    let (cells, shown) = widgets::within(180_000, &mut cells);
    html! { (widgets::pager(visit, "from", shown, MAX_PAGE_ROWS, page.total)) @if shown > 0 { #grid.card { (cells) } } }
}
