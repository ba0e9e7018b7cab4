//! One name means one thing: no two files of the product, or of the simulator, declare a type of the same name.

use super::Breach;
use super::source::Source;
use std::collections::BTreeMap;

/// Types of the same name in different files. Test code is exempt.
pub fn breaches(sources: &[Source]) -> Vec<Breach> {
    let mut places: BTreeMap<String, BTreeMap<&str, Breach>> = BTreeMap::new();
    for source in sources.iter().filter(|source| !is_of_tests(source)) {
        for (name, line) in declared(&source.tree().items) {
            let breach = Breach::at(
                source,
                line,
                format!("`{name}` is declared in another file, too: one name means one thing"),
            );
            places
                .entry(name)
                .or_default()
                .entry(&source.path)
                .or_insert(breach);
        }
    }
    places
        .into_values()
        .filter(|files| files.len() > 1)
        .flat_map(BTreeMap::into_values)
        .collect()
}

fn is_of_tests(source: &Source) -> bool {
    const OF_TESTS: [&str; 5] = ["tests", "suite", "naive", "samples", "arbitrary"];
    source
        .module
        .iter()
        .any(|module| OF_TESTS.contains(&module.as_str()) || module.ends_with("_tests"))
}

/// The types of a module and of those inside it, except its tests.
fn declared(items: &[syn::Item]) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    for item in items {
        let ident = match item {
            syn::Item::Struct(item) => &item.ident,
            syn::Item::Enum(item) => &item.ident,
            syn::Item::Trait(item) => &item.ident,
            syn::Item::Type(item) => &item.ident,
            syn::Item::Mod(item) if item.ident != "tests" => {
                found.extend(item.content.iter().flat_map(|(_, items)| declared(items)));
                continue;
            }
            _ => continue,
        };
        found.push((ident.to_string(), ident.span().start().line));
    }
    found
}
