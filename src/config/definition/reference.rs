//! The tables of fields in `docs/reference/definitions.md`.

use super::field_names::{CHECK, CHECK_OF_SERVICE, PROBE_FIELDS, SERVICE};
use super::fields::{Dialect, FieldSpec, ObjectShape};
use crate::watch::WATCH;

/// Markdown tables of the fields of services, of all checks, of the kinds of checks, and of watches.
///
/// # Panics
/// If a field has no description.
pub fn field_reference() -> [String; 4] {
    let is_among =
        |field: &FieldSpec, group: &[FieldSpec]| group.iter().any(|it| it.name == field.name);
    let only_in_services = fields_of(&CHECK_OF_SERVICE)
        .filter(|field| !CHECK.fields.iter().any(|group| is_among(field, group)));
    let of_all_checks = fields_of(&CHECK)
        .filter(|field| !is_among(field, PROBE_FIELDS))
        .chain(only_in_services);

    [
        table(fields_of(&SERVICE), Dialect::Http),
        table(of_all_checks, Dialect::Http),
        table(PROBE_FIELDS.iter(), Dialect::Http),
        table(fields_of(&WATCH), Dialect::File),
    ]
}

fn fields_of(shape: &'static ObjectShape) -> impl Iterator<Item = &'static FieldSpec> {
    shape.fields.iter().copied().flatten()
}

/// With [`Dialect::Http`], it also has a column for the names in requests.
fn table(fields: impl Iterator<Item = &'static FieldSpec>, dialect: Dialect) -> String {
    let row = |prefix: &str, field: &FieldSpec| {
        let FieldSpec {
            name, file, about, ..
        } = field;
        assert!(!about.is_empty(), "{prefix}{file} needs a description");
        match dialect {
            Dialect::Http => format!("| `{prefix}{file}` | `{name}` | {about} |\n"),
            Dialect::File => format!("| `{prefix}{file}` | {about} |\n"),
        }
    };

    let mut text = String::from(match dialect {
        Dialect::Http => "| field | over HTTP | meaning |\n|---|---|---|\n",
        Dialect::File => "| field | meaning |\n|---|---|\n",
    });
    for field in fields {
        text += &row("", field);
        for inner in field.inner.into_iter().flat_map(fields_of) {
            text += &row(&format!("{}.", field.file), inner);
        }
    }
    text
}
