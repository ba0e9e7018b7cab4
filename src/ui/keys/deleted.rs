//! The deletions below a folder that the history still has, and undoing one of them.

use super::{attributes, lossy, put};
use crate::forms::{self, FormBuilder, FormFault};
use crate::visit::{UiSource, Visit, settled, string, unexpected};
use crate::widgets::{self, PAGE_ROWS, button, counted, size, table, text, time};
use crate::{Diversion, Screen, Shown, redirect};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_api::ApiError;
use muster_model::{Index, Key, quote};
use muster_query::browse::{BrowseSubject, BrowsedPage};
use muster_query::{Query, Rows};
use muster_state::kv::Entry;

/// The keys that one form restores.
const MAX_RESTORED: usize = 5_000;

pub(super) fn list<'a>(visit: &Visit<'a>, prefix: &Key) -> Shown<&'a BrowsedPage> {
    let subject = BrowseSubject::Deletions(prefix.clone());
    visit.browse(widgets::selected(visit, subject)?)
}

pub(super) fn deletions(visit: &Visit<'_>, page: &BrowsedPage) -> Markup {
    let mut rows = page.keys.iter().map(|row| {
        vec![
            html! { span id={ "deletion-" (row.index) } { @if row.key.is_empty() { "Several folders" } @else { (text(&lossy(&row.key))) } } },
            html! { (counted(row.keys, "key")) },
            html! { (size(row.bytes.unwrap_or(0))) },
            row.at.map(time).unwrap_or_default(),
            button("", &format!("?do=restore&at={}", row.index), "Restore"),
        ]
    });
    let head = ["Name", "Missing", "Size", "Deleted", "Actions"];
    table(visit, &head, page.total, &mut rows)
}

pub(super) fn page(visit: &Visit<'_>, prefix: &Key) -> Shown {
    let page = list(visit, prefix)?;
    let body = html! {
        p.muted { "Servers keep the changes of about the last ten minutes in memory. Each entry is one deletion." }
        (deletions(visit, page))
        (widgets::list_end(visit, page.total, "remembered deletions", &[Resource::Key]))
    };
    Ok(Screen::new("Deleted keys", body))
}

/// The last entries of the keys below `prefix` that were deleted at `index`, and do not exist now.
fn missing<'a>(visit: &Visit<'a>, prefix: &Key, index: Index) -> Shown<Vec<&'a Entry>> {
    let changes = Query::KvChanges {
        prefix: prefix.clone(),
        after: index.saturating_sub(1),
    };
    let names = Query::KvKeys {
        prefix: prefix.clone(),
        separator: Key::default(),
    };

    match (visit.rows(changes, 0), visit.rows(names, 0)) {
        (Ok(Rows::Changes { changes, .. }), Ok(Rows::Keys(existing))) => Ok(changes
            .iter()
            .filter(|change| change.index == index && change.after.is_none())
            .filter(|change| existing.binary_search(&change.key).is_err())
            .filter_map(|change| change.before.as_deref())
            .collect()),
        (Ok(Rows::OutsideWindow(window)), _) => {
            Err(Diversion::Failed(ApiError::bad_request(format!(
                "The deletion at index {index} is older than the history, which begins at {}. Restore the keys from a snapshot.",
                window.oldest
            ))))
        }
        (Err(diversion), _) | (_, Err(diversion)) => Err(diversion),
        _ => unexpected(),
    }
}

/// Each key is written only if it does not exist, so this can be repeated until all are back.
pub(super) fn restore(visit: &Visit<'_>, prefix: &Key) -> Shown {
    let index = visit.param("at").parse().map_err(|_| {
        Diversion::Failed(ApiError::bad_request(format!(
            "The parameter at={} must be the index of a deletion.",
            quote(visit.param("at"))
        )))
    })?;
    let entries = missing(visit, prefix, index)?;

    let mut fault = None;
    if visit.form.is_some() {
        let write = |entry: &&Entry| put(&entry.key, &entry.value, "0", &attributes(Some(entry)));
        let calls = entries.iter().take(MAX_RESTORED).map(write).collect();
        let (done, reason) = match settled(visit.json(UiSource::Writes(calls), 0, true))? {
            Ok(result) => (result["Done"].as_u64(), string(&result["Error"]).to_owned()),
            Err(error) => (None, error.text.to_string()),
        };
        if done == Some(entries.len() as u64) {
            return redirect(visit.here() + "?done=restored");
        }
        let progress = match done {
            Some(done) => format!("{done} of {} keys are back.", entries.len()),
            None => "Not all keys are back.".to_owned(),
        };
        let text = format!("{progress} Restore again to continue. {reason}");
        fault = Some(FormFault::new("", &text));
    }

    let mut form = FormBuilder::new(visit, fault);
    if let Some(first) = entries.first() {
        form.needs(Resource::Key.write(), &first.key);
    }
    let names = Vec::from_iter(entries.iter().map(|entry| lossy(&entry.key)));
    let consequences = html! {
        p {
            "This brings back " b { (counted(entries.len() as u32, "key")) } " with their values, flags and TTLs, but not their locks. "
            "A key that exists again stays as it is."
        }
        p { (widgets::tags(&mut names.iter().map(String::as_str), PAGE_ROWS as usize)) }
    };
    Ok(forms::confirmation(
        "Restore the deleted keys?".to_owned(),
        consequences,
        form,
        "primary",
        "Restore",
    ))
}
