//! What surrounds every page: navigation, notices and the assets.

use super::routes::SECTIONS;
use super::visit::{UiCall, UiSource, Visit, items, settled, string};
use super::widgets::{notice, prose, text, time};
use super::{Diversion, Screen, Shown, UiResponse, forms, login};
use maud::{DOCTYPE, Markup, html};
use muster_api::ApiError;
use muster_model::visible;
use serde_json::Value;
use std::sync::LazyLock;

/// The name, type and content of each static file. No datacenter's name has an `@`.
pub static ASSETS: [(&str, &str, &str); 4] = [
    (
        "@style.css",
        "text/css; charset=utf-8",
        include_str!("assets/style.css"),
    ),
    (
        "@page.js",
        "text/javascript; charset=utf-8",
        include_str!("assets/page.js"),
    ),
    (
        "@stream.js",
        "text/javascript; charset=utf-8",
        include_str!("assets/stream.js"),
    ),
    (
        "@icon.svg",
        "image/svg+xml",
        include_str!("assets/icon.svg"),
    ),
];

/// The query in the URLs of the assets. It changes with them, so that browsers may cache them for ever.
pub fn assets_version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        format!(
            "{:08x}",
            crc32fast::hash(ASSETS.map(|(.., content)| content).concat().as_bytes())
        )
    });
    &VERSION
}

/// Every page waits for this first, because the agent reads differently during an outage.
pub(super) fn await_leader(visit: &Visit<'_>) -> Shown<()> {
    datacenters(visit);
    let asked = [UiSource::Leader, UiSource::Rights(None)].map(|source| visit.ask(source, 0, true));
    asked
        .into_iter()
        .try_for_each(|value| settled(value).map(drop))
}

pub(super) fn datacenters<'a>(visit: &Visit<'a>) -> &'a Value {
    visit.extra(UiSource::Api(UiCall::polled("catalog/datacenters", 5_000)))
}

pub(super) fn is_unknown_datacenter(visit: &Visit<'_>) -> bool {
    !visit.is_local()
        && matches!(
            visit.ask(UiSource::Leader, 0, true),
            Err(Diversion::Failed(_))
        )
}

pub(super) fn document(visit: &Visit<'_>, status: u16, screen: &Screen) -> UiResponse {
    let asset = |name: &str| format!("{}@{name}?{}", visit.root(), assets_version());
    let section = SECTIONS.into_iter().find(|(path, _)| {
        visit
            .parts
            .get(1)
            .is_some_and(|part| part == path.as_bytes())
    });
    // The first value of a parameter counts.
    let added: String = screen
        .watch
        .iter()
        .map(|(name, value)| format!("{name}={}&", super::links::escaped(value.as_bytes())))
        .collect();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (visible(&screen.title)) " · " (visit.dc) " · Muster" }
                link rel="icon" href=(asset("icon.svg"));
                link rel="stylesheet" href=(asset("style.css"));
                script defer src=(asset("page.js")) {}
            }
            body data-status=(status) data-rights=[visit.rights_version()] data-watch={ (visit.path) "?" (added) (visit.params.encode()) } {
                header #side {
                    a.skip href="#main" { "Skip to content" }
                    a.brand href=(visit.href("overview", &[])) { img src=(asset("icon.svg")) alt="" width="24" height="24"; "Muster" }
                    (datacenter_switch(visit, section.map_or("overview", |(path, _)| path)))
                    nav aria-label="Sections" { @for (path, title) in SECTIONS {
                        a href=(visit.href(path, &[])) aria-current=[(section == Some((path, title))).then_some("page")] { (title) }
                    } }
                    .agent {
                        span #live data-keep {}
                        span { "Agent " (text(&visit.site.node)) " · " (muster_model::VERSION) }
                        @if visit.request.has_acls {
                            (login::link(visit, "", if visit.request.is_logged_in { "Your token" } else { "Log in" }))
                        }
                    }
                }
                main #main tabindex="-1" {
                    #alerts role="status" { #lost data-keep {} #notices { (outage(visit, screen)) (login::lapse(visit)) (forms::outcome(visit)) } }
                    #page.stale[visit.is_stale() && status == 200 && !screen.is_first_hand] {
                        @if let Some((path, title)) = section.filter(|(_, title)| *title != screen.title) {
                            nav.crumbs aria-label="Breadcrumbs" { a href=(visit.href(path, &[])) { (title) } (screen.crumbs) }
                        }
                        #heading { h1 { (prose(&screen.title)) } (screen.badge) .actions { (screen.actions) } }
                        (screen.body)
                    }
                }
            }
        }
    };
    UiResponse::Page(status, page.into_string())
}

fn datacenter_switch(visit: &Visit<'_>, section: &str) -> Markup {
    let own = visit.site.datacenter.as_str();
    let others = items(datacenters(visit))
        .iter()
        .map(string)
        .filter(|name| *name != own);
    html! { details.switch {
        summary { small { "Datacenter " } b { @if is_unknown_datacenter(visit) { (own) } @else { (visit.dc) } } }
        div { @for name in [own].into_iter().chain(others) {
            a href={ (visit.root()) (super::links::segment(name.as_bytes())) "/" (section) } { (text(name)) }
        } }
    } }
}

fn outage(visit: &Visit<'_>, screen: &Screen) -> Markup {
    let read_at = html! { @if let Some(at) = visit.remembered_at() { ", read at " (time(at)) } };
    match visit.outage() {
        Some(outage) => notice(
            "critical",
            html! {
                b { "No " @if outage.has_server { "leader" } @else { "server" } " has answered since " (time(outage.since)) "." }
                @if !screen.is_first_hand {
                    " Anything shown is the last known state" (read_at) ". " a href=(visit.href("servers", &[])) { "See the servers" }
                }
            },
        ),
        None if visit.is_stale() => notice(
            "warning",
            html! { b { "A read has failed." } " This is the last known state" (read_at) "." },
        ),
        None => html! {},
    }
}

/// The page for a read that failed.
pub(super) fn failure(visit: &Visit<'_>, error: &ApiError) -> UiResponse {
    let (status, title) = match error.status {
        401 | 403 => (403, "Not allowed"),
        400..500 => (400, "Bad request"),
        _ => (503, "Cannot be read now"),
    };
    let body = html! {
        .empty {
            p #reason { (prose(&error.text)) }
            @if error.kind.is_some_and(muster_model::ErrorKind::is_of_the_token) { p { "The token was deleted or has expired." } }
            @if status == 503 && visit.form.is_none() {
                p { "The state is unknown, not empty. The page fills in as soon as it can be read." }
            }
            @if status == 403 && visit.request.has_acls { p { (login::link(visit, "button", "Use another token")) } }
        }
        (forms::unsent(visit))
    };
    document(visit, status, &Screen::new(title, body))
}
