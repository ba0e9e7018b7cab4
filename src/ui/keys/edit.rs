//! The editor of a key. Every save is a compare-and-set, so repeating one is safe.

use super::history::{bytes, difference, versions};
use super::{attributes, cas_of, entry, lossy, put, value};
use crate::forms::{self, FormBuilder, FormControl, FormFault};
use crate::visit::{Visit, settled};
use crate::widgets::{link, notice};
use crate::{Screen, Shown, redirect};
use base64::prelude::{BASE64_STANDARD, Engine};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_api::path::is_printable;
use muster_model::{Key, json_fault, sha256};
use muster_state::kv::Entry;
use serde::de::IgnoredAny;
use serde_json::Value;
use yaml_rust2::parser::{Event, Parser};

const FORMATS: [&str; 7] = [
    "Automatic",
    "JSON",
    "YAML",
    "Text",
    "Text with CRLF",
    MIXED,
    "Base64",
];
/// The format for mixed line ends, in which [`VISIBLE_CR`] stands for a carriage return.
const MIXED: &str = "Text with ␍ for CR";
const VISIBLE_CR: &str = "␍";

/// How a save ended, unless it succeeded.
enum FailedSave {
    Rejected(FormFault),
    /// The key has changed. This is the value that was not saved.
    Conflict(Vec<u8>),
    /// The digest of the value that may have been saved.
    Unknown(String),
}

/// A format and a text from which [`decoded`] gets `value` back. Browsers change line ends and NUL in a text area.
pub(crate) fn encoded(value: &[u8]) -> (&'static str, String) {
    match str::from_utf8(value)
        .ok()
        .filter(|text| !text.contains('\0'))
    {
        Some("") => ("Automatic", String::new()),
        Some(text) if !text.contains('\r') => {
            let is_json = text.trim_start().starts_with(['{', '['])
                && serde_json::from_str::<IgnoredAny>(text).is_ok();
            (if is_json { "JSON" } else { "Text" }, text.to_owned())
        }
        Some(text) if !text.split("\r\n").any(|line| line.contains(['\r', '\n'])) => {
            ("Text with CRLF", text.to_owned())
        }
        Some(text) if !text.contains(VISIBLE_CR) => (MIXED, text.replace('\r', VISIBLE_CR)),
        _ => ("Base64", BASE64_STANDARD.encode(value)),
    }
}

pub(crate) fn decoded(format: &str, posted: &str) -> Result<Vec<u8>, String> {
    let text = posted.replace("\r\n", "\n");
    if format == "JSON" || format == "Automatic" && text.trim_start().starts_with(['{', '[']) {
        let fault = |error| {
            format!(
                "This is not JSON: {}. To save it as it is, choose the format Text.",
                json_fault(&text, &error)
            )
        };
        serde_json::from_str::<IgnoredAny>(&text).map_err(fault)?;
    }
    match format {
        "Base64" => BASE64_STANDARD
            .decode(text.replace(char::is_whitespace, ""))
            .map_err(|error| format!("This is not Base64: {error}")),
        "Text with CRLF" => Ok(text.replace('\n', "\r\n").into()),
        MIXED => Ok(text.replace(VISIBLE_CR, "\r").into()),
        "YAML" => check_yaml(&text).map(|()| text.into()),
        _ => Ok(text.into()),
    }
}

/// Reads only the events, so that aliases are not expanded and nesting takes no stack.
fn check_yaml(text: &str) -> Result<(), String> {
    let mut parser = Parser::new_from_str(text);
    loop {
        match parser.next_token() {
            Ok((Event::StreamEnd, _)) => return Ok(()),
            Ok(_) => {}
            Err(error) => {
                return Err(format!(
                    "This is not YAML: {error}. To save it as it is, choose the format Text."
                ));
            }
        }
    }
}

fn digest(value: &[u8]) -> String {
    BASE64_STANDARD.encode(&sha256(value)[..12])
}

/// The form carries them, because the key may be deleted or expire while it is edited.
fn kept_attributes(visit: &Visit<'_>, current: Option<&Entry>) -> [String; 2] {
    match (
        current,
        visit.posted("flags").filter(|flags| !flags.is_empty()),
    ) {
        (None, Some(flags)) => [flags, visit.posted("ttl").unwrap_or_default()].map(str::to_owned),
        _ => attributes(current),
    }
}

fn save(
    visit: &Visit<'_>,
    key: &Key,
    cas: &str,
    current: Option<&Entry>,
) -> Shown<Option<FailedSave>> {
    let (Some(format), Some(text)) = (visit.posted("format"), visit.posted("value")) else {
        return Ok(None);
    };
    let rejected = |field, text: &str| Ok(Some(FailedSave::Rejected(FormFault::new(field, text))));
    if current.is_none() && !visit.site.allow_unprintable && !is_printable(key) {
        return rejected(
            "name",
            "The name has an invisible character, so the HTTP API could not read this key.",
        );
    }
    let value = match decoded(format, text) {
        Ok(value) => value,
        Err(fault) => return rejected("value", &fault),
    };
    match settled(visit.api(put(key, &value, cas, &kept_attributes(visit, current))))? {
        Ok(Value::Bool(true)) => redirect(visit.key_href(key) + "?done=saved"),
        Ok(_) => Ok(Some(FailedSave::Conflict(value))),
        Err(error) if forms::is_unknown(&error) => Ok(Some(FailedSave::Unknown(digest(&value)))),
        Err(error) => rejected(if error.status == 413 { "value" } else { "" }, &error.text),
    }
}

/// Looks up whether a save of the value with the digest `sent` has replaced the version `cas`.
fn look_up(visit: &Visit<'_>, key: &Key, cas: &str, sent: &str) -> Shown<Markup> {
    let unknown = |finding| {
        notice(
            "warning",
            html! { b { "The outcome of the save is unknown: no answer came in time. " } (finding) },
        )
    };
    let Some(current) = settled(entry(visit, key, 1))?
        .ok()
        .filter(|_| !visit.is_stale())
    else {
        return Ok(unknown("It will be looked up as soon as a leader answers."));
    };
    let versions = settled(versions(visit, key, current))?.unwrap_or_default();
    let next = versions
        .iter()
        .rfind(|version| cas != "0" && cas.parse().is_ok_and(|cas: u64| version.index > cas));
    Ok(
        if next
            .and_then(|version| version.entry)
            .into_iter()
            .chain(current)
            .any(|entry| digest(&entry.value) == sent)
        {
            notice(
                "passing",
                html! { b { "Looked up: your value was saved. " } (link(&visit.key_href(key), "Open the key")) },
            )
        } else if cas_of(current) == cas {
            unknown("Looked up: it has not taken effect so far. Saving again is safe.")
        } else {
            unknown("Looked up: the key now has another value. Save again to compare the two.")
        },
    )
}

fn value_fields(form: &mut FormBuilder<'_>, current: Option<&Entry>) {
    let (mut format, text) = encoded(bytes(current));
    let is_named_yaml =
        current.is_some_and(|entry| entry.key.ends_with(b".yaml") || entry.key.ends_with(b".yml"));
    if format == "Text" && is_named_yaml && check_yaml(&text).is_ok() {
        format = "YAML";
    }
    form.field(FormControl::Lines, "value", "Value", "", &text);
    let hint = "JSON and YAML are checked before they are saved. Automatic takes a value that begins with { or [ for JSON.";
    form.field(
        FormControl::Select(&FORMATS),
        "format",
        "Format",
        hint,
        format,
    );
}

pub(super) fn create(visit: &Visit<'_>, prefix: &Key) -> Shown {
    let name = visit.posted("name").unwrap_or(visit.param("name"));
    let key = Key::new(&[prefix, name.as_bytes()].concat());
    let (fault, sent) = match visit.posted("name") {
        Some("") => (Some(FormFault::new("name", "Enter a name.")), None),
        Some(_) if name.starts_with('/') => (
            Some(FormFault::new(
                "name",
                "The name must not begin with a slash.",
            )),
            None,
        ),
        _ => match save(visit, &key, "0", None)? {
            None => (None, visit.params.value("sent").map(str::to_owned)),
            Some(FailedSave::Rejected(fault)) => (Some(fault), None),
            Some(FailedSave::Conflict(_)) => (
                Some(FormFault::new("name", "This key exists already.")),
                None,
            ),
            Some(FailedSave::Unknown(sent)) => (None, Some(sent)),
        },
    };
    let mut form = FormBuilder::new(visit, fault);
    form.field(
        FormControl::Line,
        "name",
        "Name",
        "A slash makes a folder.",
        "",
    );
    value_fields(&mut form, None);
    let body = html! {
        @if let Some(sent) = &sent { (look_up(visit, &key, "0", sent)?) }
        #editor.card.dialog { (form.finish("primary", "Save", &visit.folder_href(prefix))) }
    };
    Ok(Screen {
        watch: sent.map_or_else(Vec::new, |sent| {
            vec![("sent", sent), ("name", name.to_owned())]
        }),
        ..Screen::new("New key", body)
    })
}

pub(super) fn edit(visit: &Visit<'_>, key: &Key) -> Shown {
    let mut current = entry(visit, key, 0)?;
    let mut cas = visit
        .posted("cas")
        .or(visit.params.value("cas"))
        .map_or_else(|| cas_of(current), str::to_owned);
    let (mut form, mut sent) = (
        FormBuilder::new(visit, None),
        visit.param("sent").to_owned(),
    );
    match save(visit, key, &cas, current)? {
        None => {}
        Some(FailedSave::Rejected(fault)) => form = FormBuilder::new(visit, Some(fault)),
        Some(FailedSave::Unknown(digest)) => sent = digest,
        Some(FailedSave::Conflict(own)) => {
            current = entry(visit, key, 1)?;
            if current.is_some_and(|entry| *entry.value == *own) {
                return redirect(visit.key_href(key) + "?done=saved");
            }
            cas = cas_of(current);
            let change = if current.is_some() {
                "changed"
            } else {
                "deleted"
            };
            let text = format!(
                "Not saved: the key was {change} while you edited it. If you save again, your version replaces theirs."
            );
            form = FormBuilder::new(visit, Some(FormFault::new("", &text)));
            form.add(html! { @if let Some(theirs) = current { #conflict {
                section { h2 { "Their version" } (value(&theirs.value)) }
                section { h2 { "What yours would change" } (difference(&theirs.value, &own)) }
            } } });
        }
    }
    form.needs(Resource::Key.write(), key);
    form.hidden("cas", &cas);
    ["flags", "ttl"]
        .into_iter()
        .zip(kept_attributes(visit, current))
        .for_each(|(name, value)| form.hidden(name, &value));
    value_fields(&mut form, current);
    let news = html! {
        @if !sent.is_empty() { (look_up(visit, key, &cas, &sent)?) }
        @else if cas != cas_of(current) {
            (notice("warning", html! { b { "The key has changed since you began." } " Saving will show both versions first." }))
        }
    };
    let body = html! { #news role="status" { (news) } #editor.card.dialog { (form.finish("primary", "Save", &visit.here())) } };
    Ok(Screen {
        watch: vec![("cas", cas), ("sent", sent)],
        ..Screen::new(format!("Edit {}", lossy(key)), body)
    })
}
