//! Programs match on the codes of `doctor` and `explain`, so the reference lists exactly those that exist.

use crate::Breach;
use crate::source::Source;

/// Hyphenated words of the diagnostics that are no code of a finding.
const OTHER_WORDS: [&str; 3] = ["external-sync-lock", "kubernetes-readiness", "non-voter"];
/// Where findings get their codes.
const DIAGNOSTICS: [&str; 3] = [
    "src/features/explain/rules/",
    "src/features/explain/dns.rs",
    "src/dns/target.rs",
];
/// Its words name limits.
const LIMITS: &str = "src/features/explain/rules/limits.rs";
/// The table from which the page is generated. A code that stands only here belongs to no finding.
const TABLE: &str = "src/features/explain/rules/codes.rs";

/// The codes in `product` that `page` lacks, and those in its tables that `product` lacks.
pub fn breaches(product: &[Source], page: &str) -> Vec<Breach> {
    let is_diagnostic = |it: &&Source| {
        DIAGNOSTICS.iter().any(|start| it.path.starts_with(start))
            && it.path != LIMITS
            && !it.path.contains("tests")
    };
    let mut found = Vec::new();

    for source in product.iter().filter(is_diagnostic) {
        let lines = source.text.lines().take_while(|it| *it != "mod tests {");
        for (number, line) in (1..).zip(lines) {
            for code in line.split('"').filter(|it| is_code(it)) {
                if !page.contains(&format!("`{code}`")) && !OTHER_WORDS.contains(&code) {
                    let what =
                        format!("`{code}` is not in docs/reference/findings.md: add it to {TABLE}");
                    found.push(Breach::at(source, number, what));
                }
            }
        }
    }

    let first_cells = page
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    for code in first_cells
        .flat_map(|it| it.split('`'))
        .filter(|it| is_code(it))
    {
        let literal = format!("\"{code}\"");
        let mut users = product.iter().filter(|it| it.path != TABLE);
        if !users.any(|source| source.text.contains(&literal)) {
            found.push(Breach {
                place: "docs/reference/findings.md".to_owned(),
                what: format!("no finding has the code `{code}`"),
            });
        }
    }
    found
}

fn is_code(text: &str) -> bool {
    let is_word = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_lowercase());
    text.contains('-') && text.split('-').all(is_word)
}

#[test]
fn a_code_that_one_side_lacks_is_a_breach() {
    let product = [
        Source::new(
            "src/features/explain/rules/a.rs",
            "add(\"new-code\", \"old-code\");",
        ),
        Source::new(TABLE, "warning(\"gone-code\");"),
    ];
    let found = breaches(&product, "| `old-code`, `gone-code` | text |");

    let [missing, gone] = &found[..] else {
        panic!("{found:?}");
    };
    assert!(missing.what.contains("new-code") && gone.what.contains("gone-code"));
}
