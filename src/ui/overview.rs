//! The first page: the cluster in a sentence, what is wrong, and what has changed.

use super::catalog::{OF_INSTANCES, cause, passing};
use super::servers::ServerList;
use super::visit::{Visit, settled};
use super::widgets::{self, counted, link, mark, number, prose, section, status, text, time};
use super::{Diversion, Screen, Shown, checks, doctor, explain, keys};
use maud::{Markup, html};
use muster_query::browse::{Browse, BrowseSubject, BrowsedPage, HealthGrade};

/// Of each kind of problem, and of changes.
const ROWS: u32 = 10;

pub(super) fn page(visit: &Visit<'_>) -> Shown {
    let subjects = [
        BrowseSubject::Services,
        BrowseSubject::Nodes,
        BrowseSubject::CheckChanges,
        BrowseSubject::KeyChanges,
    ];
    let [services, nodes, checks, keys] =
        subjects.map(|subject| settled(visit.browse(Browse::first(ROWS, subject))));
    let (servers, services, nodes, checks, keys) = (
        settled(ServerList::read(visit))?,
        services?,
        nodes?,
        checks?,
        keys?,
    );
    let catalog = services.and_then(|services| Ok((services, nodes?)));
    // Before a cluster has formed there is no catalog, and the servers tell why.
    if let Some(error) = catalog.as_ref().err().filter(|_| servers.is_err()) {
        return Err(Diversion::Failed(error.clone()));
    }
    let (hidden, counts) = (
        widgets::hidden_by_acls(visit, OF_INSTANCES),
        servers.as_ref().ok().and_then(ServerList::counts),
    );
    let problems = problems(visit, servers.as_ref().ok(), catalog.clone().ok());
    let unread = [
        ("The servers", servers.as_ref().err()),
        ("The catalog", catalog.as_ref().err()),
    ];
    let wrong = html! { ul.feed.card {
        (problems)
        @for (what, error) in unread { @if let Some(error) = error {
            li { (mark("unknown", "unknown")) div { (what) " cannot be read." span.cause { (prose(&error.text)) } } }
        } }
        @if let Some(hidden) = &hidden { li { (mark("unknown", "unknown")) div { (hidden) } } }
        @else if problems.0.is_empty() && catalog.is_ok() {
            @if visit.is_stale() { li { (mark("unknown", "unknown")) "Every check passed in the last known state." } }
            @else { li { (status(HealthGrade::Passing)) "Every check passes." } }
        }
    } };
    let body = html! {
        p #summary {
            @if let Ok(servers) = &servers { (servers.summary(visit)) @if catalog.is_ok() { ", " } }
            @if let Ok((services, _)) = catalog {
                (counted(services.total, if hidden.is_some() { "visible service" } else { "service" }))
                @if services.unserved > 0 { ", " span.fault { (number(services.unserved.into())) " without a passing instance" } }
            }
            "."
        }
        @if let Ok((services, nodes)) = catalog { #tiles {
            (tile(visit, "service", services)) (tile(visit, "node", nodes))
            @if let Some((responding, all)) = counts { .card {
                a href=(visit.href("servers", &[])) { b { (all) } " server" @if all != 1 { "s" } }
                @for (tone, count, word) in [("critical", all as usize - responding, "missing"), ("passing", responding, "responding")] {
                    @if count > 0 { (mark(tone, &format!("{count} {word}"))) }
                }
            } }
        } }
        (section("What is wrong", wrong))
        (section("Recent changes", changes(visit, checks.ok(), keys.ok())))
        (doctor::timeline(visit))
    };
    Ok(Screen::new("Overview", body))
}

fn tile(visit: &Visit<'_>, noun: &str, page: &BrowsedPage) -> Markup {
    let href = visit.href(&format!("{noun}s"), &[]);
    html! { .card {
        a href=(href) { b { (number(page.total.into())) } " " (noun) @if page.total != 1 { "s" } }
        @for (grade, count) in HealthGrade::ALL.map(HealthGrade::as_str).into_iter().zip(page.grades) { @if count > 0 {
            a href={ (href) "?status=" (grade) } { (mark(grade, &format!("{} {grade}", number(count.into())))) }
        } }
    } }
}

/// Worst first. Within a grade: the servers, services without a passing instance, nodes, and other services.
fn problems(
    visit: &Visit<'_>,
    servers: Option<&ServerList<'_>>,
    catalog: Option<(&BrowsedPage, &BrowsedPage)>,
) -> Markup {
    let mut ranked: [[String; 5]; 4] = Default::default();
    let mut add =
        |grade: HealthGrade, rank: usize, item: Markup| ranked[grade as usize][rank] += &item.0;
    for one in servers
        .map_or(&[][..], |servers| servers.findings)
        .iter()
        .filter(|one| one["Severity"] != "ok")
    {
        add(
            if one["Severity"] == "critical" {
                HealthGrade::Critical
            } else {
                HealthGrade::Warning
            },
            0,
            explain::finding(one),
        );
    }
    for (page, noun) in catalog
        .into_iter()
        .flat_map(|(services, nodes)| [(services, "service"), (nodes, "node")])
    {
        for (row, why) in page
            .services
            .iter()
            .filter_map(|row| Some((row, row.cause.as_ref()?)))
        {
            let (grade, is_served) = (
                HealthGrade::worst(row.grades),
                row.grades[HealthGrade::Passing as usize] > 0,
            );
            let item = html! { li { (status(grade)) div {
                "Service " (link(&visit.href("services", &[&row.name]), &row.name)) ": " (passing(row.grades))
                ", worst on " (link(&visit.owner_href(&why.check), why.check.node().as_str())) (cause(Some(why)))
            } } };
            add(grade, if is_served { 3 } else { 1 }, item);
        }
        for row in page.members.iter().filter(|row| row.cause.is_some()) {
            let name = link(
                &visit.href("nodes", &[row.node.spec.name.as_str()]),
                row.node.spec.name.as_str(),
            );
            add(
                row.grade(),
                2,
                html! { li { (status(row.grade())) div { "Node " (name) (cause(row.cause.as_ref())) } } },
            );
        }
        if let more @ 1.. =
            (page.total - page.grades[HealthGrade::Passing as usize]).saturating_sub(ROWS)
        {
            let more = link(
                &visit.href(&format!("{noun}s"), &[]),
                &counted(more, &format!("more {noun}")),
            );
            add(HealthGrade::Passing, 4, html! { li { (more) } });
        }
    }
    maud::PreEscaped(ranked.as_flattened().concat())
}

fn changes(visit: &Visit<'_>, checks: Option<&BrowsedPage>, keys: Option<&BrowsedPage>) -> Markup {
    let mut by_time = Vec::new();
    let mut add = |at, item| {
        by_time.insert(
            by_time.partition_point(|(other, _)| *other <= at),
            (at, item),
        )
    };
    for row in checks.iter().flat_map(|page| &page.checks) {
        let (check, [now, earlier @ ..]) = (&row.check, &row.changes[..]) else {
            continue;
        };
        let owner = if check.service_id().is_empty() {
            check.node().as_str()
        } else {
            check.service_id()
        };
        let item = html! {
            (mark(checks::tone(now), checks::tone(now)))
            div {
                (link(&visit.owner_href(check), owner)) ": " (text(check.name()))
                @if let Some(before) = earlier.first() { span.muted { ", was " (checks::tone(before)) } }
            }
        };
        add(now.at, item);
    }
    // Busy keys must not crowd out the checks.
    for (at, row) in keys
        .iter()
        .flat_map(|page| &page.keys)
        .take(ROWS as usize / 2)
        .filter_map(|row| Some((row.at?, row)))
    {
        let change = mark(
            "unknown",
            if row.bytes.is_some() {
                "written"
            } else {
                "deleted"
            },
        );
        add(
            at,
            html! { (change) div { "Key " (link(&visit.key_href(&row.key), &keys::lossy(&row.key))) } },
        );
    }
    html! { @if !by_time.is_empty() { ul.feed.card {
        @for (at, item) in by_time.iter().rev().take(ROWS as usize) { li { (time(*at)) (item) } }
    } } }
}
