//! `public-api-listing OUT FILE...` lists the public items in rustdoc's JSON files, for `.ci/api` to compare.
//!
//! `OUT/all.api` gets a line for each item, and `OUT/visible.api` for each that is not `#[doc(hidden)]`.

mod merge;

use merge::MergedCrates;
use public_api::PublicApi;
use regex::Regex;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

/// The crates that users depend on. An item of another crate counts under the paths by which these export it.
const PUBLIC_CRATES: [&str; 3] = ["muster", "muster_checker", "sim"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let out = arguments.next().ok_or("no output directory")?;

    let mut documents = Vec::new();
    for path in arguments {
        documents.push(serde_json::from_slice::<Value>(&fs::read(path)?)?);
    }

    let first = documents.first().ok_or("no JSON file")?;
    let mut document = json!({
        "format_version": first["format_version"],
        "target": first["target"],
        "includes_private": false,
        "external_crates": {},
    });
    let merged = MergedCrates::of(documents);
    document["index"] = merged.index.into();
    document["paths"] = merged.paths.into();

    let roots = PUBLIC_CRATES.map(|name| merged.roots[name]);
    fs::write(out.join("all.api"), listing(&mut document, &roots, &out)?)?;

    let index = document["index"].as_object_mut().ok_or("no index")?;
    remove_hidden(index);
    fs::write(
        out.join("visible.api"),
        listing(&mut document, &roots, &out)?,
    )?;

    Ok(())
}

/// The sorted lines of all items below `roots`. `public_api` reads only files, so this writes one to `scratch`.
fn listing(document: &mut Value, roots: &[u64], scratch: &Path) -> Result<String, Box<dyn Error>> {
    let normalizer = Normalizer::new()?;
    let index = document["index"].as_object().ok_or("no index")?;
    let required = required_methods(index);
    let implemented = implemented_methods(index);
    let types = type_ids(index);

    let mut lines = BTreeSet::new();
    for &root in roots {
        let path = scratch.join("merged.json");
        document["root"] = root.into();
        fs::write(&path, serde_json::to_vec(document)?)?;

        let api = public_api::Builder::from_rustdoc_json(&path)
            .omit_blanket_impls(true)
            .build()?;

        let aliases = aliases_of(&api, &types, &normalizer);

        for item in api.items() {
            let id = u64::from(item.id().0);
            if implemented.contains(&id) {
                continue;
            }

            let line = item.to_string();
            let Some(normalized) = normalizer.apply(&line) else {
                continue;
            };
            lines.extend(under_each_alias(&normalized, &aliases, &normalizer));

            if required.contains(&id)
                && let Some(own_path) = normalizer.path.find(&line)
            {
                lines.insert(format!("required {}", own_path.as_str()));
            }
        }
    }

    Ok(lines.into_iter().map(|line| line + "\n").collect())
}

/// For each public path of a type, all its public paths.
type Aliases = BTreeMap<String, BTreeSet<String>>;

fn aliases_of(api: &PublicApi, types: &BTreeSet<u64>, normalizer: &Normalizer) -> Aliases {
    let mut paths: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    for item in api.items() {
        let id = u64::from(item.id().0);
        if types.contains(&id)
            && let Some(path) = normalizer.path.find(&item.to_string())
        {
            let known = paths.entry(id).or_default();
            known.insert(path.as_str().to_owned());
        }
    }

    let mut aliases = Aliases::new();
    for all in paths.values() {
        aliases.extend(all.iter().map(|path| (path.clone(), all.clone())));
    }
    aliases
}

/// `public_api` lists a type's methods and impls under only one of its paths, and may choose another after a move.
fn under_each_alias(line: &str, aliases: &Aliases, normalizer: &Normalizer) -> Vec<String> {
    let own_path = normalizer.path.find(line).map_or("", |path| path.as_str());
    let parent = own_path.rsplit_once("::").map_or("", |(parent, _)| parent);

    let owner = aliases.get_key_value(own_path);
    let Some((path, all)) = owner.or_else(|| aliases.get_key_value(parent)) else {
        return vec![line.to_owned()];
    };
    all.iter()
        .map(|alias| line.replacen(path, alias, 1))
        .collect()
}

/// The IDs of the structs and enums.
fn type_ids(index: &Map<String, Value>) -> BTreeSet<u64> {
    index
        .values()
        .filter(|item| item["inner"]["struct"].is_object() || item["inner"]["enum"].is_object())
        .filter_map(|item| item["id"].as_u64())
        .collect()
}

/// Removes the hidden items, and the re-exports of them.
fn remove_hidden(index: &mut Map<String, Value>) {
    let hidden_attribute = json!({ "other": "#[doc(hidden)]" });
    let is_hidden = |item: &Value| {
        let attributes = item["attrs"].as_array();
        attributes.is_some_and(|attributes| attributes.contains(&hidden_attribute))
    };

    let hidden: BTreeSet<u64> = index
        .values()
        .filter(|item| is_hidden(item))
        .filter_map(|item| item["id"].as_u64())
        .collect();
    let names_hidden = |id: &Value| id.as_u64().is_some_and(|id| hidden.contains(&id));

    index
        .retain(|_, item| !names_hidden(&item["id"]) && !names_hidden(&item["inner"]["use"]["id"]));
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
            path: Regex::new(r"\b(?:muster|sim)(?:_\w+)?(?:::(\w+))+")?,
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
