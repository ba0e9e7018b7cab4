//! Sources: text, syntax tree, place in the tree of modules.

use std::cell::OnceCell;
use std::fs;
use std::path::{Path, PathBuf};

/// One Rust file.
pub struct Source {
    /// Relative to the repository, with `/`.
    pub path: String,
    /// The module it is, as a path below the crate's root.
    pub module: Vec<String>,
    /// How many lines it has.
    pub lines: usize,
    /// The file as it is written, with its comments.
    pub text: String,
    tree: OnceCell<syn::File>,
}

impl Source {
    /// The file at `path` with this `text`.
    pub fn new(path: &str, text: &str) -> Source {
        Source {
            path: path.to_owned(),
            module: module_of(path),
            lines: text.lines().count(),
            text: text.to_owned(),
            tree: OnceCell::new(),
        }
    }

    /// Its syntax tree. Parsing takes most of these tests' time, and some rules need only the text.
    pub fn tree(&self) -> &syn::File {
        self.tree.get_or_init(|| {
            syn::parse_file(&self.text)
                .unwrap_or_else(|e| panic!("{}:{}: {e}", self.path, e.span().start().line))
        })
    }

    /// The folder of its crate below `src/`, if it has one.
    pub fn layer(&self) -> Option<&str> {
        Some(in_layer(&self.path)?.0)
    }
}

/// Splits `src/agent/http/mod.rs` into `agent` and `http/mod.rs`, and `src/features/proxy/lib.rs` likewise.
fn in_layer(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix("src/")?;
    let path = path.strip_prefix("features/").unwrap_or(path);
    path.split_once('/')
}

/// The module a file is, below the root of its crate: `src/agent/http/mod.rs` is `http`.
fn module_of(path: &str) -> Vec<String> {
    let inner = in_layer(path)
        .or(path.split_once("src/"))
        .map_or(path, |(_, inner)| inner);
    let mut parts: Vec<String> = inner
        .trim_end_matches(".rs")
        .split('/')
        .map(str::to_owned)
        .collect();
    if parts
        .last()
        .is_some_and(|last| last == "mod" || last == "lib")
    {
        parts.pop();
    }
    parts
}

/// Every Rust source under a directory of the repository; none if it does not exist.
pub fn below(dir: &str) -> Vec<Source> {
    let root = root();
    let mut files = Vec::new();
    collect(&root.join(dir), &mut files);
    files.sort();
    let relative = |file: &PathBuf| {
        file.strip_prefix(&root)
            .expect("below the root")
            .to_string_lossy()
            .replace('\\', "/")
    };
    files
        .iter()
        .map(|file| {
            Source::new(
                &relative(file),
                &fs::read_to_string(file).expect("a readable source"),
            )
        })
        .collect()
}

/// The text of a file of the repository.
pub fn text(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The repository's root.
pub fn root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from)
        .join("../..")
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    for path in entries.map(|e| e.expect("a readable folder").path()) {
        if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
            collect(&path, files);
        } else if path.extension().is_some_and(|x| x == "rs") {
            files.push(path);
        }
    }
}
