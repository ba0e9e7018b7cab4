//! Which module of a large crate may import which. Between crates, cargo enforces that.

use super::Breach;
use super::paths::mentions;
use super::source::Source;

/// The modules of one crate, lowest layer first. A module imports only from earlier layers; modules that share a
/// layer do not import each other.
struct Layering {
    /// The directory of the crate's sources.
    directory: &'static str,
    /// One string per layer, with its modules separated by spaces.
    layers: &'static [&'static str],
}

const LAYERINGS: [Layering; 2] = [
    Layering {
        directory: "src/agent/",
        layers: &[
            "wire",
            "support",
            "reads",
            "gossip",
            "cluster",
            "node discover",
            "identity",
            "http dns",
        ],
    },
    Layering {
        directory: "sim/src/",
        layers: &[
            "harness",
            "scenarios",
            "tools",
            "library live",
            "cli",
            "bin dev main",
            "lib",
        ],
    },
];

impl Layering {
    fn layer_of(&self, module: &str) -> Option<usize> {
        self.layers
            .iter()
            .position(|layer| layer.split(' ').any(|name| name == module))
    }

    /// Why `from` must not import `path`, which is relative to the root.
    fn objection(&self, from: &str, path: &[String], is_glob: bool) -> Option<String> {
        let Some(to) = path.first() else {
            return is_glob
                .then(|| "a glob import of the root hides which modules are used".to_owned());
        };
        let is_allowed = match self.layer_of(to) {
            Some(layer) => from == to || self.layer_of(from).is_some_and(|own| layer < own),
            // A re-export of the root, which would hide its layer.
            None => false,
        };
        (!is_allowed).then(|| format!("`{from}` must not import `{to}`: {}", path.join("::")))
    }
}

/// Imports that go up or sideways.
pub fn breaches(source: &Source) -> Vec<Breach> {
    let mut found = Vec::new();
    for layering in LAYERINGS
        .iter()
        .filter(|layering| source.path.starts_with(layering.directory))
    {
        let Some(from) = source.module.first() else {
            continue;
        };
        for mention in mentions(source) {
            let Some((start, path)) = mention.path.split_first() else {
                continue;
            };
            let objection = layering
                .objection(from, path, mention.glob)
                .filter(|_| start == "crate");
            found.extend(objection.map(|what| Breach::at(source, mention.line, what)));
        }
    }
    found
}

/// Modules that a root declares and that belong to no layer.
pub fn unknown_modules(source: &Source) -> Vec<Breach> {
    let is_root = |layering: &&Layering| {
        source.path.starts_with(layering.directory) && source.module.is_empty()
    };
    let Some(layering) = LAYERINGS.iter().find(is_root) else {
        return Vec::new();
    };
    let modules = source.tree().items.iter().filter_map(|item| {
        if let syn::Item::Mod(m) = item {
            Some(m)
        } else {
            None
        }
    });
    let is_for_tests = |m: &syn::ItemMod| m.attrs.contains(&syn::parse_quote!(#[cfg(test)]));
    let unknown =
        modules.filter(|m| !is_for_tests(m) && layering.layer_of(&m.ident.to_string()).is_none());
    unknown
        .map(|m| {
            Breach::at(
                source,
                m.ident.span().start().line,
                format!("`{}` belongs to no layer: add it to one", m.ident),
            )
        })
        .collect()
}
