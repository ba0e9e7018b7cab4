//! Every command and file that the docs name exists.
#![allow(clippy::disallowed_methods, reason = "a test of a real process")]

use std::path::{Path, PathBuf};
use std::process::Command;

/// Documents at the root, in addition to those in `docs/`.
const AT_ROOT: [&str; 5] = [
    "README.md",
    "SECURITY.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
];

/// Prefixes of paths in this repository.
const FOLDERS: [&str; 9] = [
    "scripts/", "src/", "sim/", "tests/", "docs/", "fuzz/", "benches/", ".ci/", ".cargo/",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn text(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The paths of all files below `folder` that end with `extension`.
fn files_below(folder: &str, extension: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(folder)).expect("the folder is there") {
        let entry = entry.expect("readable");
        let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            found.extend(files_below(&path, extension));
        } else if path.ends_with(extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Every document with its path.
fn documents() -> Vec<(String, String)> {
    let at_root = AT_ROOT.into_iter().map(str::to_owned);
    at_root
        .chain(files_below("docs", ".md"))
        .map(|path| (path.clone(), text(&path)))
        .collect()
}

/// The blocks of this language, also indented ones.
fn blocks<'a>(document: &'a str, language: &str) -> Vec<&'a str> {
    let opening = format!("```{language}\n");
    document
        .split(&opening)
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap_or_default())
        .collect()
}

/// The lines after `$ ` in the console blocks.
fn commands(document: &str) -> Vec<String> {
    let lines = blocks(document, "console").into_iter().flat_map(str::lines);
    lines
        .filter_map(|line| line.trim_start().strip_prefix("$ "))
        .map(str::to_owned)
        .collect()
}

fn all_commands() -> Vec<String> {
    documents()
        .iter()
        .flat_map(|(_, document)| commands(document))
        .collect()
}

/// The words that name a command, and the names of the flags after them. What follows `--` or `|` is another
/// program's.
fn parts(line: &str) -> (Vec<&str>, Vec<&str>) {
    let words: Vec<&str> = line
        .split_whitespace()
        .take_while(|word| !["--", "|"].contains(word))
        .collect();
    let named = words
        .iter()
        .take_while(|word| !word.starts_with('-'))
        .copied()
        .collect();
    let flags = words
        .iter()
        .filter_map(|word| word.strip_prefix('-'))
        .map(|flag| flag.trim_start_matches('-'));
    (
        named,
        flags
            .map(|flag| flag.split('=').next().unwrap_or_default())
            .collect(),
    )
}

fn muster(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_muster"))
        .args(args)
        .output()
        .expect("the binary runs");
    assert!(
        output.status.success(),
        "muster {args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The `-help` output of the command that these words begin with, which `muster help -all` must list. The remaining
/// words are its arguments, and are not passed.
fn help(words: &[&str]) -> String {
    let listed = muster(&["help", "-all"]);
    let names: Vec<&str> = listed
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split("  ").next())
        .collect();
    let named = (1..=words.len())
        .rev()
        .find(|taken| names.contains(&words[..*taken].join(" ").as_str()));
    let named = named.unwrap_or_else(|| panic!("`muster {}` is no command", words.join(" ")));
    muster(&[&words[..named], &["-help"]].concat())
}

fn assert_known(line: &str) {
    let (words, flags) = parts(line);
    let help = help(&words);
    for flag in flags {
        let known = help.lines().any(|line| {
            line.strip_prefix("  -")
                .and_then(|rest| rest.split(['=', '[']).next())
                == Some(flag)
        });
        assert!(known, "`muster {line}`: no flag -{flag} in\n{help}");
    }
}

#[test]
fn every_muster_command_and_flag_is_known() {
    let lines = all_commands();
    let ours = lines.iter().filter_map(|line| {
        let programs = ["muster ", "cargo dev ", "cargo run --release -- "];
        programs.iter().find_map(|it| line.strip_prefix(it))
    });
    let tried = ours.map(assert_known).count();
    assert!(tried >= 45, "only {tried} commands were tried");
}

/// `.ci/smoke` runs README's first commands word for word.
#[test]
fn the_first_commands_are_smoked() {
    let script = text(".ci/smoke");
    let lines = commands(&text("README.md"));
    let first: Vec<&String> = lines
        .iter()
        .filter(|line| line.starts_with("curl ") || line.starts_with("dig "))
        .collect();
    assert!(first.len() >= 5, "{first:?}");
    for line in first {
        let quoted = format!(" '{}'\n", line.replace('\'', r"'\''"));
        assert!(script.contains(&quoted), ".ci/smoke does not run{quoted}");
    }
    assert!(
        lines.contains(&"cargo dev agent -dev".to_owned()) && script.contains(r#""$@" agent -dev"#)
    );
}

/// Each HCL block is a valid configuration, given the two settings that every agent needs.
#[test]
fn every_configuration_shown_is_valid() {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("readme-configurations");
    std::fs::create_dir_all(&dir).expect("a folder for the test");
    let needed = "data_dir = \"/var/lib/muster\"\nbind_addr = \"127.0.0.1\"\n";
    std::fs::write(dir.join("needed.hcl"), needed).expect("written");
    let mut tried = 0;
    for (path, document) in documents() {
        for block in blocks(&document, "hcl") {
            std::fs::write(dir.join("shown.hcl"), block).expect("written");
            let output = Command::new(env!("CARGO_BIN_EXE_muster"))
                .arg("validate")
                .arg(&dir)
                .output()
                .expect("the binary runs");
            assert!(
                output.status.success(),
                "{path}: {}\n{block}",
                String::from_utf8_lossy(&output.stderr)
            );
            tried += 1;
        }
    }
    assert!(tried >= 5, "only {tried} configurations were tried");
}

/// A heading's anchor: lower case, spaces as dashes, no other punctuation.
fn anchor(heading: &str) -> String {
    let kept = heading
        .trim()
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| {
        if c == ' ' {
            '-'
        } else {
            c.to_ascii_lowercase()
        }
    })
    .collect()
}

#[test]
fn every_link_leads_somewhere() {
    let mut followed = 0;
    for (path, document) in documents() {
        let dir = Path::new(&path)
            .parent()
            .expect("a document lies in a folder")
            .to_owned();
        let links = document
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, place) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                root().join(&path)
            } else {
                root().join(&dir).join(file)
            };
            let there =
                std::fs::read(&target).unwrap_or_else(|e| panic!("{path} links to {link}: {e}"));
            let there = String::from_utf8_lossy(&there);
            let found = place.is_empty()
                || there.lines().any(|line| {
                    line.starts_with('#') && anchor(line.trim_start_matches('#')) == place
                });
            assert!(found, "{path} links to {link}, which has no such heading");
            followed += 1;
        }
    }
    assert!(followed >= 30, "only {followed} links were followed");
}

/// `NAME` stands for a file that the reader is to write.
#[test]
fn every_file_named_is_there() {
    let mut named = 0;
    for (path, document) in documents() {
        let quoted = document
            .lines()
            .flat_map(|line| line.split('`').skip(1).step_by(2));
        for file in quoted.filter(|word| {
            FOLDERS.iter().any(|dir| word.starts_with(dir)) && !word.contains("NAME")
        }) {
            // A script may be named with its arguments.
            let file = file.split(' ').next().unwrap_or_default();
            assert!(
                root().join(file).exists(),
                "{path} names {file}, which is not there"
            );
            named += 1;
        }
    }
    assert!(named >= 50, "only {named} files are named");
}

/// The site takes its table of contents from the index.
#[test]
fn the_index_lists_every_page() {
    let index = text("docs/README.md");
    for path in files_below("docs", ".md") {
        let page = path.trim_start_matches("docs/");
        assert!(
            page == "README.md" || index.contains(&format!("]({page})")),
            "docs/README.md does not list {page}"
        );
    }
}

#[test]
fn every_page_that_a_message_or_a_comment_names_is_there() {
    let mut named = 0;
    for path in [files_below("src", ".rs"), files_below("sim", ".rs")].concat() {
        let source = text(&path);
        let words = source.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-".contains(c));
        let pages = words
            .map(|word| word.trim_end_matches('.'))
            .filter(|word| word.starts_with("docs/") && word.ends_with(".md"));

        for page in pages {
            assert!(root().join(page).exists(), "{path} names {page}");
            named += 1;
        }
    }
    assert!(named >= 30, "only {named} pages are named");
}
