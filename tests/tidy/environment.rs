//! The reference lists exactly the environment variables that the product reads or sets.

use crate::Breach;
use crate::source::Source;
use std::collections::BTreeSet;

/// `docs/reference/environment.md` is generated from it.
pub const TABLE: &str = "tests/process/observe/templates/environment.txt";

/// The beginnings of literals that look like a variable, and are none of a released binary.
const OTHER_WORDS: [&str; 4] = ["CARGO_", "IFF_", "MUSTER_TEST_", "TLS_"];

/// The calls that take a variable. Only they tell a name of one word from a word such as `GET`.
const CALLS: [&str; 5] = ["var(", "var_os(", "variable(", "env(", "env_remove("];

/// Variables without a literal of their own: the product composes the name, or a library reads it.
const WITHOUT_LITERAL: [&str; 14] = [
    "AWS_ENDPOINT_URL_EC2",
    "AWS_ENDPOINT_URL_ECS",
    "AWS_ENDPOINT_URL_STS",
    "CONSUL_BIND_ADDRESS",
    "CONSUL_BIND_INTERFACE",
    "CONSUL_CLIENT_ADDRESS",
    "CONSUL_CLIENT_INTERFACE",
    "SERF_TAG_NAME",
    "ARM_",
    "AZURE_",
    "RUST_BACKTRACE",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "TMPDIR",
];

/// The variables in `product` that `table` lacks, and those in `table` that `product` lacks.
pub fn breaches(product: &[Source], table: &str) -> Vec<Breach> {
    let first_cells = table
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    let listed: BTreeSet<&str> = first_cells
        .flat_map(|cell| cell.split('`'))
        .filter(|it| is_name(it))
        .collect();
    let mut literals = BTreeSet::from(WITHOUT_LITERAL);
    let mut found = Vec::new();

    for source in product.iter().filter(|it| !it.path.contains("tests")) {
        let lines = source
            .text
            .lines()
            .take_while(|it| !it.ends_with("mod tests {"));
        for (number, line) in (1..).zip(lines) {
            let parts = Vec::from_iter(line.split('"'));
            for around in parts.windows(3).filter(|it| is_name(it[1])) {
                let name = around[1];
                literals.insert(name);
                if is_variable(around[0], name) && !listed.contains(name) {
                    found.push(Breach::at(
                        source,
                        number,
                        format!("`{name}` is not in {TABLE}"),
                    ));
                }
            }
        }
    }

    found.extend(listed.difference(&literals).map(|name| Breach {
        place: TABLE.to_owned(),
        what: format!("nothing reads or sets `{name}`"),
    }));
    found
}

fn is_name(text: &str) -> bool {
    text.starts_with(|it: char| it.is_ascii_uppercase())
        && text
            .chars()
            .all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == '_')
}

/// Whether the literal `name`, which follows the code `before`, is a variable.
fn is_variable(before: &str, name: &str) -> bool {
    let has_words = name.trim_end_matches('_').contains('_');
    let is_argument = CALLS.iter().any(|call| before.ends_with(call));
    (has_words || is_argument) && !OTHER_WORDS.iter().any(|it| name.starts_with(it))
}

#[test]
fn a_variable_that_one_side_lacks_is_a_breach() {
    let product = [Source::new(
        "src/cli/a.rs",
        "call(\"GET\", \"OLD_NAME\", \"NEW_NAME\", env.var(\"EDITOR\"));",
    )];
    let found = breaches(&product, "| `OLD_NAME`, `GONE_NAME` | text |");

    let [new, word, gone] = &found[..] else {
        panic!("{found:?}");
    };
    assert!(new.what.contains("NEW_NAME") && word.what.contains("EDITOR"));
    assert!(gone.what.contains("GONE_NAME"));
}
