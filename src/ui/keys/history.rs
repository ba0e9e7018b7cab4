//! The versions of a key, their differences, and rollback.

use super::{attributes, cas_of, entry, lossy, put};
use crate::visit::{Visit, unexpected};
use crate::widgets::{self, PAGE_ROWS, button, readable, section, size, table, time};
use crate::{Diversion, Screen, Shown, forms};
use imara_diff::{Algorithm, Diff, InternedInput};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_api::ApiError;
use muster_model::{AclId, Index, Key, Timestamp};
use muster_query::{Query, Rows};
use muster_state::kv::Entry;

/// Myers' algorithm is quadratic at worst, so only this many lines from the first difference on are compared.
const MAX_COMPARED_LINES: usize = 2_000;
const MAX_PIECE_BYTES: usize = 1_000;
/// Unchanged lines around a change.
const CONTEXT: usize = 3;

pub(super) struct KeyVersion<'a> {
    pub index: Index,
    /// `None` if it was written before the history begins.
    pub at: Option<Timestamp>,
    /// `None` for a deletion.
    pub entry: Option<&'a Entry>,
    /// The accessor of its author's token, if this one may read ACLs.
    pub author: Option<AclId>,
}

/// Newest first. A query for history cannot block, so it is repeated whenever the `current` entry changes.
pub(super) fn versions<'a>(
    visit: &Visit<'a>,
    key: &Key,
    current: Option<&'a Entry>,
) -> Shown<Vec<KeyVersion<'a>>> {
    let round = current.map_or(0, |entry| entry.modify_index);
    let Rows::Changes { changes, .. } = visit.rows(Query::KvHistory { key: key.clone() }, round)?
    else {
        return unexpected();
    };
    let oldest = changes
        .first()
        .map_or(current, |change| change.before.as_deref());
    let written = changes.iter().rev().map(|change| KeyVersion {
        index: change.index,
        at: Some(change.at),
        entry: change.after.as_deref(),
        author: change.optional.author,
    });
    Ok(written
        .chain(oldest.map(|entry| KeyVersion {
            index: entry.modify_index,
            at: None,
            entry: Some(entry),
            author: None,
        }))
        .collect())
}

pub(super) fn bytes(entry: Option<&Entry>) -> &[u8] {
    entry.map_or(&[], |entry| &entry.value)
}

/// The version that the parameter `name` asks for.
fn chosen<'a>(
    visit: &Visit<'_>,
    versions: &'a [KeyVersion<'a>],
    name: &str,
) -> Shown<Option<&'a KeyVersion<'a>>> {
    let find = |index: &str| {
        let gone = || {
            Diversion::Failed(ApiError::bad_request(format!(
                "The servers remember no version {index} of this key."
            )))
        };
        versions
            .iter()
            .find(|version| Ok(version.index) == index.parse())
            .ok_or_else(gone)
    };
    visit.params.value(name).map(find).transpose()
}

pub(super) fn page(visit: &Visit<'_>, key: &Key) -> Shown {
    let versions = versions(visit, key, entry(visit, key, 0)?)?;
    let (old, new) = (
        chosen(visit, &versions, "old")?.or(versions.get(1)),
        chosen(visit, &versions, "new")?.or(versions.first()),
    );
    let shown = versions
        .iter()
        .enumerate()
        .skip(widgets::offset(visit, "from")? as usize)
        .take(PAGE_ROWS as usize);
    let mut rows = shown.clone().map(|(at, version)| {
        let before = versions.get(at + 1);
        let change = match (before.and_then(|before| before.entry), version.entry) {
            (_, None) => "deleted",
            (None, Some(entry)) if entry.create_index == version.index => "created",
            (Some(before), Some(entry)) if before.session() != entry.session() => entry.session().map_or("unlocked", |_| "locked"),
            _ => "changed",
        };
        let actions = html! {
            @if let Some(before) = before {
                (button("", &format!("?do=history&old={}&new={}#difference", before.index, version.index), "Show change"))
            }
            @if at > 0 && version.entry.is_some() { " " (button("", &format!("?do=rollback&to={}", version.index), "Roll back")) }
        };
        let index = html! { b id={ "version-" (version.index) } { (version.index) } @if at == 0 { " " span.tag { "current" } } };
        let size = html! { @if let Some(entry) = version.entry { (size(entry.value.len() as u64)) } };
        let author = version.author.map(|accessor| accessor.to_string());
        let change = html! {
            (change)
            @if let Some(author) = author { " by " (widgets::link(&visit.href("acls/tokens", &[&author]), &author[..8])) }
        };
        vec![index, version.at.map_or_else(|| html! { "earlier" }, time), change, size, actions]
    });
    let comparison = html! { @if let (Some(old), Some(new)) = (old, new) {
        form.actions action="#difference" {
            input type="hidden" name="do" value="history";
            @for (name, label, selected) in [("old", "From version", old.index), ("new", "to version", new.index)] {
                label for=(name) { (label) }
                select id=(name) name=(name) {
                    @if shown.clone().all(|(_, version)| version.index != selected) { option selected { (selected) } }
                    @for (_, version) in shown.clone() { option selected[version.index == selected] { (version.index) } }
                }
            }
            button { "Compare" }
        }
        (difference(bytes(old.entry), bytes(new.entry)))
    } };
    let body = html! {
        p.muted { "Servers keep the changes of about the last ten minutes in memory. A version is the index of its write." }
        (table(visit, &["Version", "Time", "Change", "Size", "Actions"], versions.len() as u32, &mut rows))
        (widgets::list_end(visit, versions.len() as u32, "remembered versions", &[]))
        (section("Difference", comparison))
    };
    Ok(Screen::new(format!("History of {}", lossy(key)), body))
}

pub(super) fn rollback(visit: &Visit<'_>, key: &Key) -> Shown {
    let current = entry(visit, key, 0)?;
    let versions = versions(visit, key, current)?;
    let Some(wanted) = chosen(visit, &versions, "to")?.and_then(|version| version.entry) else {
        return Err(Diversion::Failed(ApiError::bad_request(
            "The parameter to= must name a version that has a value.",
        )));
    };
    let (is_locked, mut restored) = (
        current.and_then(Entry::session).is_some(),
        attributes(Some(wanted)),
    );
    // When the key expired, its holder would lose the lock.
    if is_locked {
        restored[1].clear();
    }
    let call = put(
        key,
        &wanted.value,
        visit.posted("cas").unwrap_or_default(),
        &restored,
    );
    let mut form = forms::submit(visit, call, &visit.here(), "saved")?;
    form.needs(Resource::Key.write(), key);
    form.hidden("cas", &cas_of(current));
    let consequences = html! {
        p { "The value and flags of version " (wanted.modify_index) " are written as a new version." }
        @if is_locked { p { "The key is locked. Its holder keeps the lock, and the key gets no TTL." } }
        @if !restored[1].is_empty() { p { b { "It will expire after " (restored[1]) "." } } }
        (difference(bytes(current), &wanted.value))
    };
    Ok(forms::confirmation(
        format!("Roll back {}?", lossy(key)),
        consequences,
        form,
        "primary",
        "Roll back",
    ))
}

/// The lines with their numbers. A long one, such as minified JSON, comes in several pieces.
fn pieces(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.split('\n').filter(|_| !text.is_empty()))
        .flat_map(|(number, line)| {
            let end = |rest: &str| rest.floor_char_boundary(MAX_PIECE_BYTES);
            let rests = std::iter::successors(Some(line), move |rest| {
                Some(&rest[end(rest)..]).filter(|rest| !rest.is_empty())
            });
            rests.map(move |rest| (number, &rest[..end(rest)]))
        })
}

/// The changed lines with their context. `numbers` are the line numbers of `new`.
fn hunks(old: &[&str], new: &[&str], numbers: &[usize]) -> Vec<Markup> {
    let mut input = InternedInput::default();
    input.update_before(old.iter().copied());
    input.update_after(new.iter().copied());
    let (diff, mut lines, mut shown) = (Diff::compute(Algorithm::Myers, &input), Vec::new(), 0);
    let mut hunks = diff
        .hunks()
        .map(|hunk| [hunk.before, hunk.after].map(|range| range.start as usize..range.end as usize))
        .peekable();
    while let Some([removed, added]) = hunks.next() {
        // Lines at the cut may have their match beyond it.
        if !lines.is_empty() && removed.end.max(added.end) == MAX_COMPARED_LINES {
            break;
        }
        let first = added.start.saturating_sub(CONTEXT).max(shown);
        if lines.is_empty() || first > shown {
            lines.push(html! { small { "Line " (numbers.get(first).unwrap_or(&1)) } });
        }
        shown = (added.end + CONTEXT).min(hunks.peek().map_or(new.len(), |[_, next]| next.start));
        let (before, after) = (&new[first..added.start], &new[added.end..shown]);
        for (tag, run) in [
            ("span", before),
            ("del", &old[removed]),
            ("ins", &new[added]),
            ("span", after),
        ] {
            for line in run {
                lines.push(maud::PreEscaped(format!(
                    "<{tag}>{}</{tag}>",
                    html! { (readable(line)) }.0
                )));
            }
        }
    }
    lines
}

/// A unified diff by lines.
pub(super) fn difference(old: &[u8], new: &[u8]) -> Markup {
    if old == new {
        return html! { p.muted { "The values are equal." } };
    }
    let (Ok(old), Ok(new)) = (str::from_utf8(old), str::from_utf8(new)) else {
        return html! { p.muted { "The binary values differ: " (size(old.len() as u64)) " and " (size(new.len() as u64)) "." } };
    };
    let start = pieces(old)
        .zip(pieces(new))
        .take_while(|(old, new)| old == new)
        .count()
        .saturating_sub(CONTEXT);
    let [(_, old), (numbers, new)]: [(Vec<_>, Vec<_>); 2] =
        [old, new].map(|text| pieces(text).skip(start).take(MAX_COMPARED_LINES).unzip());
    let lines = hunks(&old, &new, &numbers);
    let (count, (shown, fitting)) = (
        lines.len(),
        widgets::within(widgets::PAGE_BYTES, &mut lines.into_iter()),
    );
    html! {
        @if count > 0 { pre.diff { (shown) } } @else { p.muted { "The values differ only in a line break." } }
        @if (fitting as usize) < count || old.len().max(new.len()) == MAX_COMPARED_LINES { p.muted { "There may be further differences." } }
    }
}

#[cfg(test)]
mod tests {
    use super::difference;

    /// Each letter is a line.
    fn compared(old: &str, new: &str) -> String {
        let [old, new] = [old, new].map(|letters| {
            letters
                .bytes()
                .flat_map(|letter| [b'\n', letter])
                .skip(1)
                .collect::<Vec<_>>()
        });
        let html = difference(&old, &new)
            .0
            .replace("<del>", "-")
            .replace("<ins>", "+")
            .replace("Line ", "@");
        html.split(['<', '>']).step_by(2).collect()
    }

    #[test]
    fn changes_have_three_lines_of_context_and_near_ones_share_a_hunk() {
        assert_eq!(compared("abcdefghi", "abcd<fghi"), "@2bcd-e+&lt;fgh");
        assert_eq!(compared("abcd", "XabYd"), "@1+Xab-c+Yd");
        assert_eq!(compared("abcdefgh", "bcdefg"), "@1-abcdefg-h");
        assert_eq!(compared("abcdefghi", "bcdefgh"), "@1-abcd@5fgh-i");
        assert_eq!(compared("a", ""), "@1-a");
        let long = "abcdefg".repeat(400);
        assert_eq!(
            compared(&long, &format!("X{long}")),
            "@1+XabcThere may be further differences."
        );
    }
}
