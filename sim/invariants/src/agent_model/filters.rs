//! Q12: `filter=` selects exactly the rows whose JSON meets its condition.
//!
//! Conditions are drawn from the fields of the rows, so a new field is covered without a change here.

use serde_json::Value;
use sim_record::Prng;

/// Fields that Consul's filters lack, or that change by themselves.
const SKIPPED: &[&str] = &[
    "CreateIndex",
    "ModifyIndex",
    "Definition",
    "Datacenter",
    "Output",
    "GrantsTag",
];

/// A random expression, and whether each row meets it. `None` if it finds no field to test.
pub fn expression(rows: &[&Value], rng: &mut Prng) -> Option<(String, Vec<bool>)> {
    let ((one, first), (other, second)) = (condition(rows, rng)?, condition(rows, rng)?);
    let both = |combine: fn(bool, bool) -> bool| {
        first
            .iter()
            .zip(&second)
            .map(|(a, b)| combine(*a, *b))
            .collect()
    };
    Some(match rng.below(4) {
        0 => (format!("{one} and not {other}"), both(|a, b| a && !b)),
        1 => (format!("not ({one} or {other})"), both(|a, b| !(a || b))),
        _ => (one, first),
    })
}

fn condition(rows: &[&Value], rng: &mut Prng) -> Option<(String, Vec<bool>)> {
    let fields: Vec<_> = rows.iter().map(|row| leaves("", row, false)).collect();
    let all = Some(fields.concat()).filter(|all| !all.is_empty())?;
    let leaf @ (selector, value, is_item) = rng.pick(&all);
    let is_word = value
        .as_str()
        .filter(|text| text.chars().all(char::is_alphanumeric));
    let pattern = is_word.filter(|_| !*is_item && rng.chance(300_000));
    let text = match pattern {
        _ if *is_item => format!("{value} in {selector}"),
        Some(word) => format!("{selector} matches \"^{word}$\""),
        None => format!("{selector} == {value}"),
    };

    // As in Consul, a key that a map lacks matches every regular expression.
    let is_of_map = selector.contains("Meta.") || selector.contains("TaggedAddresses.");
    let holds = |of_row: &Vec<(String, &Value, bool)>| {
        let is_absent = of_row.iter().all(|(other, ..)| other != selector);
        of_row.contains(leaf) || pattern.is_some() && is_of_map && is_absent
    };
    Some((text, fields.iter().map(holds).collect()))
}

/// Each scalar with its selector, and whether it is an item of a list. Empty ones may be omitted from JSON.
fn leaves<'a>(selector: &str, value: &'a Value, is_item: bool) -> Vec<(String, &'a Value, bool)> {
    match value {
        Value::Object(fields) => {
            let known = fields
                .iter()
                .filter(|(name, _)| !SKIPPED.contains(&name.as_str()) && !name.contains('-'));
            known
                .flat_map(|(name, field)| {
                    leaves(
                        format!("{selector}.{name}").trim_start_matches('.'),
                        field,
                        false,
                    )
                })
                .collect()
        }
        Value::Array(items) => items
            .iter()
            .flat_map(|item| leaves(selector, item, true))
            .collect(),
        _ if value.is_null() || value == "" || value == 0 => Vec::new(),
        _ => vec![(selector.to_owned(), value, is_item)],
    }
}
