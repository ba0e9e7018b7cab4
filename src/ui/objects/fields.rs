//! Converts between a member of an object's JSON and the text of its form field.

use crate::forms::FormControl;
use crate::visit::{Visit, items, string};
use crate::widgets::{all_tags, block, link, prose, tags, text, time, whole};
use maud::{Markup, html};
use muster_model::{Timestamp, duration, json_fault};
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum MemberType {
    Line,
    /// A string of several lines.
    Code,
    Json,
    Flag,
    Number,
    /// Read in nanoseconds, and written with a unit.
    Span,
    /// Set by the servers.
    Time,
    /// Read in Base64, and written as text.
    Payload,
    /// A secret, which is never shown.
    Hidden,
    Choice(&'static [&'static str]),
    /// A list of strings.
    List,
    /// A list of objects, of which this member is shown.
    Named(&'static str),
    /// Names of the objects that the API lists at this path.
    Links(&'static str),
    NodeIdentities,
    ServiceIdentities,
}

#[derive(Clone, Copy)]
pub(super) struct ObjectField {
    /// The member's path, with dots.
    pub path: &'static str,
    pub label: &'static str,
    pub kind: MemberType,
    pub hint: &'static str,
    /// What the API's errors call it: phrases in lower case, separated by `|`.
    pub blame: &'static str,
    /// Whether the list has a column for it.
    pub is_listed: bool,
    /// Whether it cannot change after the object is created.
    pub is_fixed: bool,
    /// Whether the form folds it away while it is empty.
    pub is_rare: bool,
}

pub(super) const fn field(
    path: &'static str,
    label: &'static str,
    kind: MemberType,
    hint: &'static str,
) -> ObjectField {
    ObjectField {
        path,
        label,
        kind,
        hint,
        blame: "",
        is_listed: false,
        is_fixed: false,
        is_rare: false,
    }
}

/// Whether an item survives being split at commas and trimmed.
fn is_plain_item(item: &str) -> bool {
    !item.is_empty() && item.trim() == item && !item.contains([',', '[', '\r', '\n'])
}

impl ObjectField {
    pub const fn blamed_for(self, blame: &'static str) -> ObjectField {
        ObjectField { blame, ..self }
    }

    pub const fn listed(self) -> ObjectField {
        ObjectField {
            is_listed: true,
            ..self
        }
    }

    pub const fn fixed(self) -> ObjectField {
        ObjectField {
            is_fixed: true,
            ..self
        }
    }

    pub const fn rare(self) -> ObjectField {
        ObjectField {
            is_rare: true,
            ..self
        }
    }

    pub fn control(&self) -> FormControl {
        match self.kind {
            MemberType::Code | MemberType::Json => FormControl::Lines,
            MemberType::Flag => FormControl::Checkbox,
            MemberType::Hidden => FormControl::Password,
            MemberType::Choice(options) => FormControl::Select(options),
            _ => FormControl::Line,
        }
    }

    fn member<'a>(&self, object: &'a Value) -> &'a Value {
        self.path
            .split('.')
            .fold(object, |value, name| &value[name])
    }

    fn item_text(&self, item: &Value) -> String {
        match self.kind {
            MemberType::Named(name) => string(&item[name]).to_owned(),
            MemberType::Links(_) => string(&item["Name"]).to_owned(),
            MemberType::ServiceIdentities => {
                let parts = [&item["ServiceName"]]
                    .into_iter()
                    .chain(items(&item["Datacenters"]));
                Vec::from_iter(parts.map(string)).join(":")
            }
            MemberType::NodeIdentities => format!(
                "{}:{}",
                string(&item["NodeName"]),
                string(&item["Datacenter"])
            ),
            _ => string(item).to_owned(),
        }
    }

    /// The text of the form field.
    pub fn text(&self, object: &Value) -> String {
        match (self.kind, self.member(object)) {
            (MemberType::Hidden, _) | (_, Value::Null | Value::Bool(false)) => String::new(),
            (MemberType::Json, value) => format!("{value:#}"),
            (MemberType::Flag, _) => "yes".to_owned(),
            (MemberType::Span, value) => {
                duration::format(Duration::from_nanos(value.as_u64().unwrap_or(0)))
            }
            (MemberType::Number, value) if *value != 0 => value.to_string(),
            (MemberType::Payload, value) => {
                use base64::prelude::{BASE64_STANDARD, Engine};
                String::from_utf8_lossy(&BASE64_STANDARD.decode(string(value)).unwrap_or_default())
                    .into_owned()
            }
            (MemberType::List, value) if !items(value).iter().map(string).all(is_plain_item) => {
                value.to_string()
            }
            (_, Value::Array(list)) => list
                .iter()
                .map(|item| self.item_text(item))
                .collect::<Vec<_>>()
                .join(", "),
            (_, value) => string(value).to_owned(),
        }
    }

    /// Stores what was typed. An unchanged item keeps what its text does not express, such as the ID of a link.
    pub fn store(&self, object: &mut Value, typed: &str) -> Result<(), String> {
        let typed = typed.replace("\r\n", "\n");
        // A browser removes the line ends in an input, and normalises those in a text area.
        let line_end = if self.control() == FormControl::Lines {
            "\n"
        } else {
            ""
        };
        if typed
            == self
                .text(object)
                .replace("\r\n", "\n")
                .replace(['\r', '\n'], line_end)
        {
            return Ok(());
        }
        let item = |name: &str| {
            let kept = items(self.member(object))
                .iter()
                .find(|item| self.item_text(item) == name)
                .cloned();
            kept.unwrap_or_else(
                || match (self.kind, name.rsplit_once(':').unwrap_or((name, ""))) {
                    (MemberType::Named(member), _) => json!({member: name}),
                    (MemberType::Links(_), _) => json!({"Name": name}),
                    (MemberType::ServiceIdentities, _) => {
                        let parts = Vec::from_iter(name.split(':').map(str::trim));
                        json!({"ServiceName": parts[0], "Datacenters": parts[1..]})
                    }
                    (MemberType::NodeIdentities, (node, dc)) => {
                        json!({"NodeName": node, "Datacenter": dc})
                    }
                    _ => name.into(),
                },
            )
        };
        let value = match self.kind {
            _ if typed.is_empty() => Value::Null,
            MemberType::Json => serde_json::from_str(&typed)
                .map_err(|error| format!("This is not JSON: {}.", json_fault(&typed, &error)))?,
            MemberType::Hidden if typed == "-" => Value::Null,
            MemberType::List if typed.starts_with('[') => {
                serde_json::from_str::<Vec<String>>(&typed)
                    .map_err(|_| "A list that begins with [ must be a JSON array of strings.")?
                    .into()
            }
            MemberType::Flag => true.into(),
            MemberType::Number => typed
                .trim()
                .parse::<u32>()
                .map_err(|_| "This must be a whole number, 0 or more.")?
                .into(),
            MemberType::List
            | MemberType::Named(_)
            | MemberType::Links(_)
            | MemberType::NodeIdentities
            | MemberType::ServiceIdentities => typed
                .split(',')
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(item)
                .collect(),
            MemberType::Code | MemberType::Payload => typed.into(),
            _ => typed.trim().into(),
        };
        *self
            .path
            .split('.')
            .fold(object, |value, name| &mut value[name]) = value;
        Ok(())
    }

    /// The member in a list, where long ones are cut.
    pub fn brief(&self, visit: &Visit<'_>, object: &Value) -> Markup {
        match self.kind {
            MemberType::List => tags(&mut items(self.member(object)).iter().map(string), 50),
            MemberType::Payload => html! { samp { (prose(&self.text(object))) } },
            MemberType::Line if !matches!(self.label, "Node" | "Service") => {
                text(&self.text(object))
            }
            _ => self.shown(visit, object),
        }
    }

    /// The whole member for reading; nothing if it is not set.
    pub fn shown(&self, visit: &Visit<'_>, object: &Value) -> Markup {
        let (value, plain) = (self.member(object), self.text(object));
        match (self.kind, self.label) {
            (MemberType::Hidden, _) if !string(value).is_empty() => html! { "set, and hidden" },
            _ if plain.is_empty() => html! {},
            (_, "Node" | "Service" | "Session") => link(
                &visit.href(&(self.label.to_lowercase() + "s"), &[&plain]),
                &plain,
            ),
            (_, "Policies" | "Roles") => html! { @for item in items(value) {
                span.tag { (link(&visit.href("acls", &[&self.label.to_lowercase(), string(&item["ID"])]), string(&item["Name"]))) } " "
            } },
            (MemberType::Time, _) => Timestamp::parse_rfc3339(&plain)
                .map(time)
                .unwrap_or_default(),
            (MemberType::Code | MemberType::Json, _) => block(&plain, plain.len()),
            (MemberType::Payload, _) => html! { samp { (whole(&plain)) } },
            _ if value.is_array() => all_tags(items(value).iter().map(|item| self.item_text(item))),
            _ => whole(&plain),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_keeps_the_line_ends_and_commas_that_its_control_cannot_hold() {
        assert_eq!(
            field("A", "", MemberType::List, "").text(&json!({"A": ["a,b"]})),
            r#"["a,b"]"#
        );
        for (kind, stored, typed, expected) in [
            (MemberType::Line, json!("a\nb"), "ab", json!("a\nb")),
            (MemberType::Code, json!("a\r\nb"), "a\r\nb", json!("a\r\nb")),
            (
                MemberType::List,
                json!(["a,b"]),
                r#"["a,b", "c"]"#,
                json!(["a,b", "c"]),
            ),
            (
                MemberType::ServiceIdentities,
                json!([{"ServiceName": "wbe", "Datacenters": ["a", "b"]}]),
                "web:a:b, db",
                json!([{"ServiceName": "web", "Datacenters": ["a", "b"]}, {"ServiceName": "db", "Datacenters": []}]),
            ),
            (MemberType::Hidden, json!("secret"), "-", Value::Null),
        ] {
            let mut object = json!({"A": stored});
            field("A", "", kind, "")
                .store(&mut object, typed)
                .expect("valid");
            assert_eq!(object["A"], expected);
        }
    }
}
