//! Fills the reference's `templates/` with the product's constants. It reads them from the sources, so that they can
//! stay private.
//!
//! `{{gossip/table.rs MAX_MEMBERS}}` is the constant of that name in that file below `src/`. For a field or a match
//! arm, give the text before its value, as in `{{rpc/limits.rs waiting:}}`. With ` as bytes` at the end it is a size.

use std::fs;

/// Constants that are defined as another one, with the place of that.
const ALIASES: [(&str, &str); 1] = [("muster_gossip::MAX_MEMBERS", "gossip/table.rs MAX_MEMBERS")];

/// The constructors of durations, with their units in milliseconds.
const DURATIONS: [(&str, u64); 4] = [
    ("Duration::from_millis", 1),
    ("Duration::from_secs", 1_000),
    ("Duration::from_mins", 60_000),
    ("Duration::from_hours", 3_600_000),
];

#[derive(Debug, PartialEq)]
enum ConstantValue {
    Number(u64),
    Millis(u64),
    Text(String),
}

/// The template `name`, with a value in place of each placeholder.
pub(super) fn filled(name: &str) -> String {
    let template = read(&format!("tests/process/observe/templates/{name}"));
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (placeholder, rest) = part.split_once("}}").expect("a closed placeholder");
        let size = placeholder.strip_suffix(" as bytes");
        text += &written(look_up(size.unwrap_or(placeholder)), size.is_some());
        text += rest;
    }
    text
}

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR")))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn look_up(place: &str) -> ConstantValue {
    let (file, name) = place.split_once(' ').expect("a file and a name");
    let mut values = values_of(name, &read(&format!("src/{file}")));
    assert!(
        values.len() == 1,
        "src/{place} must have one value, not {values:?}"
    );
    values.remove(0)
}

/// The values that follow `name` in `source`, outside its tests.
fn values_of(name: &str, source: &str) -> Vec<ConstantValue> {
    let code = source.split("\nmod tests {").next().unwrap_or_default();
    let is_constant = !name.contains(char::is_lowercase);
    let opening = if is_constant {
        format!("const {name}:")
    } else {
        name.to_owned()
    };

    let value = |after: &str| {
        let statement = after.split([';', ',']).next()?;
        // Skip a constant's type, or the other patterns of an arm.
        let expression = statement.split_once('=').map_or(statement, |(_, it)| it);
        evaluate(expression.trim_start_matches('>').trim())
    };
    code.split(&opening).skip(1).filter_map(value).collect()
}

fn evaluate(expression: &str) -> Option<ConstantValue> {
    if let Some((_, place)) = ALIASES.iter().find(|(alias, _)| *alias == expression) {
        return Some(look_up(place));
    }
    if let Some(text) = expression.strip_prefix('"') {
        return Some(ConstantValue::Text(text.strip_suffix('"')?.to_owned()));
    }
    if let Some(digits) = expression.strip_prefix("0o") {
        return Some(ConstantValue::Text(format!("0{digits}")));
    }
    match expression
        .strip_suffix(')')
        .and_then(|it| it.split_once('('))
    {
        None => number(expression).map(ConstantValue::Number),
        Some(("BodyLimit::fixed", argument)) => number(argument).map(ConstantValue::Number),
        Some((function, argument)) => {
            let (_, unit) = DURATIONS.iter().find(|(name, _)| *name == function)?;
            Some(ConstantValue::Millis(number(argument)? * unit))
        }
    }
}

/// A product of literals, which may be shifted.
fn number(expression: &str) -> Option<u64> {
    match expression.split_once("<<") {
        Some((base, shift)) => Some(number(base)? << number(shift)?),
        None => expression
            .split('*')
            .map(|factor| factor.trim().replace('_', "").parse::<u64>().ok())
            .product(),
    }
}

fn written(value: ConstantValue, is_size: bool) -> String {
    const SIZES: [(u64, &str); 5] = [
        (1 << 30, "GiB"),
        (1 << 20, "MiB"),
        (1 << 10, "KiB"),
        (1_000, "kB"),
        (1, "bytes"),
    ];
    const SPANS: [(u64, &str); 5] = [
        (86_400_000, "days"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1_000, "s"),
        (1, "ms"),
    ];

    let in_units = |amount: u64, units: &[(u64, &str)]| {
        let fits = |(size, unit): &&(u64, &str)| {
            amount.is_multiple_of(*size) && (amount / size, *unit) != (1, "days")
        };
        let (size, unit) = units.iter().find(fits).expect("the last unit fits");
        format!("{} {unit}", grouped(amount / size))
    };
    match value {
        ConstantValue::Number(bytes) if is_size => in_units(bytes, &SIZES),
        ConstantValue::Number(count) => grouped(count),
        ConstantValue::Millis(millis) => in_units(millis, &SPANS),
        ConstantValue::Text(text) => text,
    }
}

fn grouped(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

#[test]
fn constants_fields_and_arms_are_written_as_the_manual_does() {
    let source = "const A: usize = 32_768; const A_B: u32 = 7 << 20; const C: Duration = Duration::from_hours(7 * 24);
        const D: Duration = Duration::from_hours(24); const E: usize = A / 2;
        struct S { waiting: usize, } S { waiting: 24_000, } match k { Kind::One | Kind::Two => 256, }";
    let text = |name, is_size| {
        Vec::from_iter(
            values_of(name, source)
                .into_iter()
                .map(|it| written(it, is_size)),
        )
    };

    assert_eq!(text("A", false), ["32,768"]);
    assert_eq!(text("A_B", true), ["7 MiB"]);
    assert_eq!(text("C", false), ["7 days"]);
    assert_eq!(text("D", false), ["24 h"]);
    assert_eq!(text("waiting:", true), ["24 kB"]);
    assert_eq!(text("Kind::One", false), ["256"]);
    assert!(text("E", false).is_empty() && text("F", false).is_empty());
}
