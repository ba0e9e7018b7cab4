//! Every response header and every statement of *Guarantees* names its invariant, or says why a simulation cannot see
//! it. Every error that the product tells apart is one that the world produces.

use super::settings_tests::assert_listed;
use sim_invariants::table::INVARIANTS;
use std::collections::BTreeSet;
use std::path::Path;

/// Each list is led by the numbers of its invariants, or by `none: ` and a reason.
type Oracles = &'static [(&'static str, &'static [&'static str])];

#[rustfmt::skip]
const HEADERS: Oracles = &[
    ("Q2 Q3", &["x-consul-index"]),
    ("Q1 K3", &["x-consul-lastcontact", "x-cache"]),
    ("Q1 O1", &["x-muster-own-checks"]),
    ("Q14 Q15", &["x-muster-outcome"]),
    ("Q15", &[
        "x-muster-error", "x-muster-consistency", "x-consul-effective-consistency", "x-consul-knownleader",
        "x-consul-results-filtered-by-acls", "x-muster-lock-token", "x-muster-warning",
    ]),
    ("none: only requests have it", &["x-consul-token", "x-consul-namespace", "x-consul-partition"]),
    ("none: it repeats the agent's configuration", &[
        "x-consul-default-acl-policy", "x-consul-query-backend", "x-consul-translate-addresses",
    ]),
    ("none: it is a function of the body or of the request, which no fault affects", &[
        "x-consul-contenthash", "x-consul-reason", "x-muster-note",
    ]),
    ("none: it compares two sets of configuration files in one process", &["x-muster-reload-*"]),
];

/// The statements, by their first words.
#[rustfmt::skip]
const STATEMENTS: Oracles = &[
    ("R6 R9 F4", &["An acknowledged write is durable*"]),
    ("Q14 K6", &["A write without a response*"]),
    ("K1 Q1", &["default |*", "A prepared query that [follows a lock]*"]),
    ("K1 K8", &["`?consistent` |*", "A default read and a renewal*"]),
    ("Q1 K3", &["`?stale` |*", "`?cached` |*"]),
    ("Q4 N1", &["A [blocking query]*"]),
    ("C1 C12 D2", &["A failed instance is hidden*"]),
    ("C2", &["Muster's own failures*"]),
    ("U1", &["A node that still reaches*"]),
    ("U3", &["A node that died while*"]),
    ("U11 Q7", &["An instance that is known to be dead*"]),
    ("Q9 C4", &["An acknowledged maintenance*"]),
    ("C5", &["A TTL check turns critical*"]),
    ("C3", &["The catalog follows*"]),
    ("Q11", &["A session never expires early*"]),
    ("Q5 L2", &["A write with the [fencing token]*"]),
    ("N1 R19", &["While a quorum of servers*"]),
    ("K1 O1 D3", &["Without a quorum*"]),
    ("U8", &["Whichever of the servers' disks hang*"]),
    ("N4 Q14", &["By default, a server responds*", "Each of the two agents*", "The times hold for every request*"]),
    ("F1 F17", &["The write that fills*"]),
    ("none: it promises nothing", &["What Muster promises*", "request |*", "Protection by default*", "Byzantine faults*"]),
];

/// The kinds of I/O errors that the product names, and the world does not.
#[rustfmt::skip]
const UNPRODUCED_ERRORS: &[(&str, &[&str])] = &[
    ("the world produces it by its number", &["ReadOnlyFilesystem"]),
    ("the product itself returns it, and no call of `Runtime` does", &[
        "Deadlock", "InvalidData", "Other", "ResourceBusy", "WriteZero",
    ]),
    ("only the production `Runtime` or the command line meets it", &[
        "AlreadyExists", "FileTooLarge", "WouldBlock",
    ]),
];

/// The text of the Rust files below `directory`, each up to its tests.
fn sources(directory: &Path) -> Vec<String> {
    let mut texts = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();

        if name.contains("tests") {
            continue;
        } else if path.is_dir() {
            texts.extend(sources(&path));
        } else if name.ends_with(".rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            texts.extend(
                text.split("#[cfg(test)]\nmod tests {")
                    .next()
                    .map(str::to_owned),
            );
        }
    }
    texts
}

/// The words that follow `prefix` in the sources of a directory of the repository.
fn words_after(prefix: &str, directory: &str) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let is_in_word = |it: &char| it.is_ascii_alphabetic() || *it == '-';

    let texts = sources(&root.join(directory));
    let rests = texts.iter().flat_map(|text| text.split(prefix).skip(1));
    let words = rests.map(|rest| rest.chars().take_while(is_in_word).collect());
    words.filter(|word: &String| !word.is_empty()).collect()
}

fn assert_have_oracles(promises: &BTreeSet<String>, oracles: Oracles) {
    assert_listed(
        promises,
        oracles,
        "check them by an invariant, and name it here",
    );

    let checked = oracles.iter().filter(|(it, _)| !it.starts_with("none: "));
    for number in checked.flat_map(|(numbers, _)| numbers.split(' ')) {
        let prefix = format!("{number}-");
        let exists = INVARIANTS.iter().any(|it| it.id.starts_with(&prefix));
        assert!(exists, "there is no invariant {number}");
    }
}

#[test]
fn every_header_names_its_invariant() {
    let is_ours = |rest: &String| {
        ["consul-", "muster-", "cache"]
            .iter()
            .any(|it| rest.starts_with(it))
    };
    let rests = words_after("\"x-", "src").into_iter().filter(is_ours);

    assert_have_oracles(&rests.map(|rest| format!("x-{rest}")).collect(), HEADERS);
}

#[test]
fn every_guarantee_names_its_invariant() {
    let page = include_str!("../../../docs/concepts/guarantees.md");
    let page = page
        .replace("\n- ", "\n\n")
        .replace("\n| ", "\n\n")
        .replace("**", "");

    let blocks = page.split("\n\n").map(str::trim);
    let statements = blocks.filter(|it| !it.is_empty() && !it.starts_with('#'));
    assert_have_oracles(&statements.map(str::to_owned).collect(), STATEMENTS);
}

#[test]
fn the_world_produces_every_error_that_the_product_names() {
    let unproduced =
        &words_after("io::ErrorKind::", "src") - &words_after("ErrorKind::", "sim/world");
    assert_listed(
        &unproduced,
        UNPRODUCED_ERRORS,
        "let a fault of sim/world produce them",
    );
}
