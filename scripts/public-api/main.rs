//! Prints a line for each public item in rustdoc's JSON files, for `.ci/api` to compare.

use regex::Regex;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let normalizer = Normalizer::new()?;

    for path in std::env::args().skip(1) {
        let document: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
        let index = document["index"].as_object().ok_or("no index")?;
        let required = required_methods(index);
        let implemented = implemented_methods(index);

        let api = public_api::Builder::from_rustdoc_json(&path)
            .omit_blanket_impls(true)
            .build()?;

        for item in api.items() {
            let id = u64::from(item.id().0);
            if implemented.contains(&id) {
                continue;
            }

            let line = item.to_string();
            let Some(normalized) = normalizer.apply(&line) else {
                continue;
            };
            println!("{normalized}");

            if required.contains(&id)
                && let Some(own_path) = normalizer.path.find(&line)
            {
                println!("required {}", own_path.as_str());
            }
        }
    }

    Ok(())
}

/// The IDs of the trait methods that have no default.
fn required_methods(index: &Map<String, Value>) -> BTreeSet<u64> {
    index
        .values()
        .filter(|item| item["inner"]["function"]["has_body"] == false)
        .filter_map(|item| item["id"].as_u64())
        .collect()
}

/// The IDs of the methods in trait impls. The trait fixes their signatures, so the line of the impl
/// says all, whether it is derived or written by hand.
fn implemented_methods(index: &Map<String, Value>) -> BTreeSet<u64> {
    let is_function = |id: &u64| {
        let item = index.get(&id.to_string());
        item.is_some_and(|item| item["inner"]["function"].is_object())
    };

    index
        .values()
        .map(|item| &item["inner"]["impl"])
        .filter(|block| block["trait"].is_object())
        .filter_map(|block| block["items"].as_array())
        .flatten()
        .filter_map(Value::as_u64)
        .filter(is_function)
        .collect()
}

/// Removes from a line what a user of the item cannot notice.
struct Normalizer {
    /// A path in one of our crates, with its last segment as the group.
    path: Regex,
    parameter_name: Regex,
    /// Traits that only the compiler uses.
    unstable_trait: Regex,
}

impl Normalizer {
    fn new() -> Result<Normalizer, regex::Error> {
        Ok(Normalizer {
            path: Regex::new(r"\b(?:muster|muster_checker|sim)(?:::(\w+))+")?,
            parameter_name: Regex::new(r"(\(|, )\w+: ")?,
            unstable_trait: Regex::new(r"core::marker::(Freeze|UnsafeUnpin|StructuralPartialEq)")?,
        })
    }

    fn apply(&self, line: &str) -> Option<String> {
        if self.unstable_trait.is_match(line) {
            return None;
        }

        // An item is listed under its public path. The types that it mentions appear under the path
        // of their definition, which changes when they move.
        let is_impl = line.starts_with("impl");
        let own_path = if is_impl {
            line.rfind(" for ").map(|at| at + " for ".len())
        } else {
            self.path.find(line).map(|found| found.start())
        };
        let shortened = self.path.replace_all(line, |found: &regex::Captures<'_>| {
            let whole = found.get(0).expect("the match itself");
            if Some(whole.start()) == own_path {
                whole.as_str().to_owned()
            } else {
                found[1].to_owned()
            }
        });

        Some(
            self.parameter_name
                .replace_all(&shortened, "$1")
                .into_owned(),
        )
    }
}
