//! The elements that pages share. `maud` escapes all text; these also bound it, and disarm bidirectional controls.

use super::links::LIST_PARAMS;
use super::visit::Visit;
use super::{Diversion, Screen, Shown};
use maud::{Markup, PreEscaped, html};
use muster_acl::{GrantedPolicy, Permission, Resource};
use muster_api::ApiError;
use muster_model::{Timestamp, quote, visible};
use muster_query::browse::{Browse, BrowseSubject, GradeCounts, HealthGrade};

/// The rows of a table's page.
pub(super) const PAGE_ROWS: u32 = 50;
/// A page ends early once its rows take this much HTML.
pub(super) const PAGE_BYTES: usize = 80_000;

fn clipped(text: &str, max_bytes: usize) -> Markup {
    let end = text.floor_char_boundary(max_bytes);
    html! { bdi { (visible(&text[..end])) @if end < text.len() { "…" } } }
}

/// A name, or another short text of a user.
pub(super) fn text(text: &str) -> Markup {
    clipped(text, 160)
}

/// A sentence that may quote a user's text.
pub(super) fn prose(text: &str) -> Markup {
    clipped(text, 800)
}

/// A text on its object's own page. The size of a request has bounded it.
pub(super) fn whole(text: &str) -> Markup {
    clipped(text, text.len())
}

/// Makes control characters visible, except line ends and tabs.
pub(super) fn readable(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(visible).collect::<Vec<_>>().join("\t");
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Preformatted text.
pub(super) fn block(text: &str, max_bytes: usize) -> Markup {
    let end = text.floor_char_boundary(max_bytes);
    html! {
        pre { code { (readable(&text[..end])) } }
        @if end < text.len() { p.muted { "The first " (size(end as u64)) " of " (size(text.len() as u64)) "." } }
    }
}

pub(super) fn link(href: &str, label: &str) -> Markup {
    html! { a href=(href) { @if label.trim().is_empty() { "\"" (text(label)) "\"" } @else { (text(label)) } } }
}

pub(super) fn button(class: &str, href: &str, label: &str) -> Markup {
    html! { a class={ "button " (class) } href=(href) { (label) } }
}

/// In UTC, as `-time` takes it. The script adds the local time as a tooltip.
pub(super) fn time(at: Timestamp) -> Markup {
    let exact = at.rfc3339();
    html! { time datetime={ (exact[..19]) "Z" } { (exact[..10]) " " (exact[11..19]) " UTC" } }
}

pub(super) fn number(count: u64) -> String {
    if count < 1_000 {
        count.to_string()
    } else {
        format!("{},{:03}", number(count / 1_000), count % 1_000)
    }
}

pub(super) fn counted(count: u32, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        number(count.into()),
        if count == 1 { "" } else { "s" }
    )
}

pub(super) fn size(bytes: u64) -> String {
    if bytes < 10_000 {
        format!("{} B", number(bytes))
    } else {
        format!("{} kB", number(bytes / 1_000))
    }
}

/// A word with the shape and colour of `tone`.
pub(super) fn mark(tone: &str, word: &str) -> Markup {
    html! { span class={ "status " (tone) } { (word) } }
}

pub(super) fn status(grade: HealthGrade) -> Markup {
    mark(grade.as_str(), grade.as_str())
}

pub(super) fn notice(tone: &str, content: Markup) -> Markup {
    html! { div class={ "notice " (tone) } { div { (content) } } }
}

pub(super) fn section(title: &str, content: Markup) -> Markup {
    html! { @if !content.0.is_empty() { section id=(title.to_lowercase().replace(' ', "-")) { h2 { (title) } (content) } } }
}

pub(super) fn tags(tags: &mut dyn Iterator<Item = &str>, most: usize) -> Markup {
    html! { @for tag in tags.take(most) { span.tag { (text(tag)) } " " } @if tags.next().is_some() { "…" } }
}

/// The tags on an object's own page.
pub(super) fn all_tags(tags: impl IntoIterator<Item = impl AsRef<str>>) -> Markup {
    html! { @for tag in tags { span.tag { (whole(tag.as_ref())) } " " } }
}

/// Labelled values. Empty ones are left out.
pub(super) fn facts(facts: &[(&str, Markup)]) -> Markup {
    html! { dl.card { @for (label, value) in facts { @if !value.0.is_empty() { div { dt { (text(label)) } dd { (value) } } } } } }
}

/// Shell commands, each with a button that copies it.
pub(super) fn commands(lines: &[String]) -> Markup {
    section(
        "From the command line",
        html! { .card { @for line in lines { (copyable(line)) } } },
    )
}

pub(super) fn copyable(line: &str) -> Markup {
    html! { .copyable { code { (visible(line)) } button.copy type="button" { "Copy" } } }
}

/// `target` is below `/v1/`, escaped, and ends with `?` or `&`.
pub(super) fn curl(visit: &Visit<'_>, target: &str) -> String {
    let token = if visit.request.has_acls {
        "-H \"X-Consul-Token: $CONSUL_HTTP_TOKEN\" "
    } else {
        ""
    };
    // Some versions of curl resolve even escaped dots.
    let as_is = if target.contains("/%2E") {
        "--path-as-is "
    } else {
        ""
    };
    format!(
        "curl {as_is}{token}'{}/v1/{target}dc={}'",
        visit.request.origin.replace('\'', "%27"),
        visit.dc
    )
}

/// `None` if DNS is off, or cannot express the name.
pub(super) fn dig(visit: &Visit<'_>, name: &str, kind: &str) -> Option<String> {
    let is_plain = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || byte == b'.' && kind != "service"
    };
    let at = visit
        .site
        .dns
        .filter(|_| name.starts_with(char::is_alphanumeric) && name.bytes().all(is_plain))?;
    let record = if kind == "node" { "ANY" } else { "SRV" };
    Some(format!(
        "dig @{} -p {} {name}.{kind}.{}.{} {record}",
        at.ip(),
        at.port(),
        visit.dc,
        visit.site.domain
    ))
}

fn bad_parameter<T>(name: &str, value: &str, rule: &str) -> Shown<T> {
    Err(Diversion::Failed(ApiError::bad_request(format!(
        "The parameter {name}={} must be {rule}.",
        quote(value)
    ))))
}

/// The number of rows before the page.
pub(super) fn offset(visit: &Visit<'_>, name: &str) -> Shown<u32> {
    visit.params.value(name).map_or(Ok(0), |given| {
        given
            .parse()
            .or_else(|_| bad_parameter(name, given, "a number of entries"))
    })
}

/// The page of `subject` that the URL selects.
pub(super) fn selected(visit: &Visit<'_>, subject: BrowseSubject) -> Shown<Browse> {
    let (search, mut grades) = (visit.param("filter"), [visit.param("status").is_empty(); 4]);
    for word in visit.param("status").split_terminator(',') {
        // Consul's UI has this status for what has no checks, which counts as passing.
        let word = if word == "empty" { "passing" } else { word };
        match HealthGrade::ALL
            .into_iter()
            .find(|grade| grade.as_str() == word)
        {
            Some(grade) => grades[grade as usize] = true,
            None => {
                return bad_parameter("status", word, "critical, warning, maintenance or passing");
            }
        }
    }
    let by_name = visit.param("sort").to_lowercase().starts_with("name");
    let search = search[..search.floor_char_boundary(800)].to_owned();
    Ok(Browse {
        subject,
        search,
        grades,
        by_name,
        skip: offset(visit, "from")?,
        limit: PAGE_ROWS,
    })
}

/// Links that set the parameter `name`.
pub(super) fn choice(visit: &Visit<'_>, name: &str, options: &[(&str, Markup)]) -> Markup {
    html! { .choice role="group" aria-label=(name) { @for (value, label) in options {
        @let is_chosen = visit.param(name).split(',').any(|given| given == *value);
        a href=(visit.list_href(name, value)) aria-current=[is_chosen.then_some("true")] { (label) }
    } } }
}

/// The search field, and for a list with health the choice of status and order.
pub(super) fn toolbar(visit: &Visit<'_>, hint: &str, grades: Option<GradeCounts>) -> Markup {
    let by_health = grades.map(|grades| {
        let count = |count: u32| html! { " " small { (number(count.into())) } };
        let offered =
            HealthGrade::ALL.into_iter().filter(|grade| grades[*grade as usize] > 0 || visit.param("status").contains(grade.as_str()));
        let mut options = vec![("", html! { "All" (count(grades.iter().sum())) })];
        options.extend(offered.map(|grade| (grade.as_str(), html! { (status(grade)) (count(grades[grade as usize])) })));
        html! { (choice(visit, "status", &options)) (choice(visit, "sort", &[("", html! { "Worst first" }), ("name", html! { "A–Z" })])) }
    });
    html! { #toolbar {
        form #search role="search" data-keep {
            input type="search" name="filter" value=(visit.param("filter")) placeholder=(hint) aria-label=(hint) maxlength="200"
                autocomplete="off" spellcheck="false";
            @for name in &LIST_PARAMS[1..] {
                @if let Some(value) = visit.params.value(name) { input type="hidden" name=(name) value=(value); }
            }
        }
        (by_health.unwrap_or_default())
    } }
}

/// Joins rows until they exceed `max_bytes`, and counts them.
pub(super) fn within(max_bytes: usize, rows: &mut dyn Iterator<Item = Markup>) -> (Markup, u32) {
    let (mut joined, mut count) = (String::new(), 0);
    while let Some(row) = rows.next().filter(|_| joined.len() < max_bytes) {
        joined += &row.0;
        count += 1;
    }
    (PreEscaped(joined), count)
}

/// Links to the neighbouring pages. The parameter `name` holds the offset.
pub(super) fn pager(visit: &Visit<'_>, name: &str, shown: u32, step: u32, total: u32) -> Markup {
    let from = offset(visit, name).unwrap_or(0).min(total);
    let to = |offset: u32, label| button("", &visit.list_href(name, &offset.to_string()), label);
    // A page that ended early suggests that the one before it did too.
    let step = if from + shown < total { shown } else { step };
    html! { @if shown < total { .pager {
        @if shown > 0 { span { (number((from + 1).into())) "–" (number((from + shown).into())) " of " (number(total.into())) } }
        @else { span { "The list ends before this page." } }
        @if from > 0 { (to(from.saturating_sub(step), "Previous")) }
        @if from + shown < total { (to(from + shown, "Next")) }
    } } }
}

/// One page of a list with `total` rows.
pub(super) fn table(
    visit: &Visit<'_>,
    head: &[&str],
    total: u32,
    rows: &mut dyn Iterator<Item = Vec<Markup>>,
) -> Markup {
    let row = |cells: Vec<Markup>| html! { tr { @for (cell, label) in cells.iter().zip(head) { td data-label=(label) { (cell) } } } };
    let (rows, shown) = within(PAGE_BYTES, &mut rows.map(row));
    html! {
        @if shown > 0 { .card { table { thead { tr { @for label in head { th scope="col" { (label) } } } } tbody { (rows) } } } }
        (pager(visit, "from", shown, PAGE_ROWS, total))
    }
}

/// Says that the token may not read all of `resources`. It rests on the rules alone, so it reveals no hidden row.
pub(super) fn hidden_by_acls(visit: &Visit<'_>, resources: &[Resource]) -> Option<Markup> {
    // Policies can differ between datacenters, and this agent knows only their effect in its own.
    let is_global = |policy: &GrantedPolicy| policy.name == "global-management";
    let rights = visit.rights().filter(|rights| {
        visit.is_local()
            || rights.is_unrestricted()
            || rights
                .grant()
                .is_some_and(|grant| grant.policies.iter().any(is_global))
    });
    let lacking: Vec<_> = resources
        .iter()
        .filter(|resource| !rights.is_some_and(|rights| rights.reads_all(**resource)))
        .collect();
    (!lacking.is_empty()).then(|| {
        html! {
            @if visit.rights().is_some_and(|rights| rights.is_anonymous()) { "The anonymous token" } @else { "Your token" }
            @if rights.is_some() { " lacks " } @else { " may lack " }
            @for (at, resource) in lacking.iter().enumerate() { @if at > 0 { " and " } code { (resource.read().to_string()) } }
            " on some or all names, and those are not shown. " (super::login::link(visit, "", "Use another token"))
        }
    })
}

/// What follows a list: why it is empty, or that it may be incomplete.
pub(super) fn list_end(
    visit: &Visit<'_>,
    total: u32,
    plural: &str,
    resources: &[Resource],
) -> Markup {
    let hidden = hidden_by_acls(visit, resources);
    let is_narrowed = !visit.param("filter").is_empty() || !visit.param("status").is_empty();
    html! {
        @if total == 0 { .empty {
            p {
                @if visit.is_stale() { "It is not known which " (plural) " there are now." }
                @else if is_narrowed { "No " (plural) " match. " a href=(visit.here()) { "Show all" } }
                @else if hidden.is_some() { "No " (plural) " are visible with this token." }
                @else { "There are no " (plural) "." }
            }
            @if let Some(hidden) = hidden { p { (hidden) } }
        } } @else if let Some(hidden) = hidden { p.muted { (hidden) } }
    }
}

/// The error that the API would give for the lack of `permission`.
pub(super) fn denial(visit: &Visit<'_>, permission: Permission, name: &[u8]) -> Option<ApiError> {
    visit
        .rights()
        .filter(|_| visit.is_local())?
        .require(permission, name)
        .err()
        .map(ApiError::from)
}

/// The page of an object that a read did not return.
pub(super) fn not_found(
    visit: &Visit<'_>,
    noun: &str,
    name: &str,
    resources: &[Resource],
    more: Markup,
) -> Diversion {
    if visit.is_stale() {
        return Diversion::Failed(ApiError::new(
            503,
            format!(
                "Only a leader can tell whether the {noun} {} exists.",
                quote(name)
            ),
        ));
    }
    let body = html! {
        .empty { @match hidden_by_acls(visit, resources) {
            Some(hidden) => { p { "No such " (noun) " is visible with this token." } p #hidden { (hidden) } }
            None => p { "There is no such " (noun) " in " (visit.dc) "." }
        } }
        (more)
        (super::forms::unsent(visit))
    };
    Screen::new(name, body).missing()
}

/// Offers the object of `section` with a similar name.
pub(super) fn suggestion(visit: &Visit<'_>, section: &str, like: BrowseSubject) -> Markup {
    let name = visit
        .browse(Browse::first(0, like))
        .ok()
        .and_then(|page| page.nearest.as_deref());
    html! { @if let Some(name) = name { p { "Did you mean " (link(&visit.href(section, &[name]), name)) "?" } } }
}
