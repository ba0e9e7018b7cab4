//! What the manifests must not allow. Cargo enforces what they say.

use super::source;
use std::collections::BTreeSet;
use std::process::Command;

/// The folders of `src/` whose crates may wait. All others are sans-IO.
pub const ASYNC_LAYERS: [&str; 6] = ["runtime", "tls", "rpc", "raft", "agent", "cli"];

/// The packages of the workspace that depend on `package`, directly or not, along these kinds of edges.
fn dependents(package: &str, edges: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--workspace", "--prefix=none"])
        .args(["--invert", package, "--edges", edges]);
    let output = tree.output().expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()))
        .collect()
}

#[test]
fn only_the_async_layers_depend_on_tokio() {
    let dependents = dependents("tokio", "normal,dev");
    let layers: BTreeSet<&str> = dependents
        .iter()
        .filter_map(|name| name.strip_prefix("muster-"))
        .collect();

    assert_eq!(layers, ASYNC_LAYERS.into());
}

#[test]
fn the_product_does_not_depend_on_the_simulator() {
    for package in ["madsim", "sim-record"] {
        let dependents = dependents(package, "normal");

        assert!(dependents.contains("sim"), "{dependents:?}");
        assert!(!dependents.contains("muster"), "{dependents:?}");
    }
}

/// A crate without examples sets `doctest = false`, so that testing it compiles it only once.
#[test]
fn no_example_is_left_untested() {
    for file in source::below("src") {
        let Some(layer) = file.layer() else { continue };

        let has_example = file
            .text
            .lines()
            .filter(|line| line.trim_start().starts_with("//"))
            .filter_map(|line| line.split_once("```"))
            .step_by(2)
            .any(|(_, language)| language != "text");

        if has_example {
            let manifest = source::text(&format!("src/{layer}/Cargo.toml"));
            assert!(
                !manifest.contains("doctest = false"),
                "{} has an example: remove `doctest = false` from its manifest",
                file.path
            );
        }
    }
}
