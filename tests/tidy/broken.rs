//! Tests of the checks themselves: small bad sources, each with its expected message.

use super::source::Source;
use super::{Breach, bans, comments, layers, names, sizes, skips, unique};

type Rule = fn(&Source) -> Vec<Breach>;

fn said(rule: Rule, path: &str, text: &str) -> String {
    let breaches = rule(&Source::new(path, text));
    breaches
        .iter()
        .map(Breach::to_string)
        .collect::<Vec<_>>()
        .join("\n")
}

fn assert_caught(rule: Rule, path: &str, text: &str, expected: &str) {
    let said = said(rule, path, text);
    assert!(
        said.contains(expected),
        "{text}\nexpected {expected:?}, said {said:?}"
    );
}

fn assert_clean(rule: Rule, path: &str, text: &str) {
    assert_eq!(said(rule, path, text), "", "{text}");
}

#[test]
fn an_import_of_a_higher_layer_is_caught_however_it_is_written() {
    for text in [
        "use crate::cluster::Router;",
        "use crate::{wire::Refusal, cluster::{self, http}};",
        "use crate as house; use house::cluster::Router;",
        "use crate::{self as house}; fn f() { house::cluster::run() }",
        "extern crate self as house; fn f() { house::cluster::run() }",
        "use super::super::cluster::Router;",
        "mod inner { use super::super::super::cluster::Router; }",
        "use super::super as up; fn f(a: up::cluster::Router) {}",
        "fn f() { crate::cluster::run() }",
        "fn f() { use crate::cluster::run; run() }",
        "fn f() -> Vec<crate::cluster::Router> { vec![] }",
        "fn f() { assert!(crate::cluster::is_up()); }",
        "macro_rules! up { () => { $crate::cluster::run() } }",
        "#[derive(Serialize)] struct A { #[serde(with = \"crate::cluster::shape\")] a: u8 }",
        "pub use crate::r#cluster::Router;",
    ] {
        assert_caught(
            layers::breaches,
            "src/agent/gossip/probe.rs",
            text,
            "`gossip` must not import `cluster`",
        );
    }
}

#[test]
fn modules_of_one_layer_do_not_import_each_other() {
    assert_caught(
        layers::breaches,
        "src/agent/dns/mod.rs",
        "use super::http::Backend;",
        "`dns` must not import `http`",
    );
}

#[test]
fn a_submodule_may_have_the_name_of_a_top_module() {
    assert_clean(
        layers::breaches,
        "src/agent/gossip/mod.rs",
        "mod http; use http::Table; use self::http::Row; fn f() { http::x() }",
    );
    assert_clean(
        layers::breaches,
        "src/agent/gossip/probe.rs",
        "use super::http::Table;",
    );
}

#[test]
fn the_layers_inside_the_agent_and_the_simulator_are_enforced() {
    let (low, high) = (
        "src/agent/cluster/requests/mod.rs",
        "src/agent/http/request.rs",
    );
    assert_caught(
        layers::breaches,
        low,
        "use crate::http::Backend;",
        "`cluster` must not import `http`",
    );
    assert_caught(
        layers::breaches,
        low,
        "use crate::Agent;",
        "`cluster` must not import `Agent`",
    );
    assert_clean(
        layers::breaches,
        high,
        "use crate::{cluster::requests::Router, node::local::LocalAgent}; use super::Backend;",
    );
    assert_caught(
        layers::breaches,
        "sim/src/harness/mod.rs",
        "use crate::tools::search;",
        "`harness` must not import `tools`",
    );
    assert_clean(
        layers::breaches,
        "sim/src/tools/mod.rs",
        "use crate::harness::Cluster; use muster::cli::run;",
    );
    assert_eq!(
        layers::unknown_modules(&Source::new("src/agent/lib.rs", "mod wire; mod attic;")).len(),
        1
    );
}

#[test]
fn a_glob_of_the_root_is_caught() {
    assert_caught(
        layers::breaches,
        "src/agent/gossip/mod.rs",
        "use crate::*;",
        "hides which modules",
    );
    assert_caught(
        layers::breaches,
        "src/agent/gossip/mod.rs",
        "use super::*;",
        "hides which modules",
    );
    assert_clean(
        layers::breaches,
        "src/agent/gossip/mod.rs",
        "mod tests { use super::*; }",
    );
}

#[test]
fn a_module_without_a_layer_is_caught() {
    let root = Source::new("sim/src/lib.rs", "pub mod harness; pub mod attic;");
    assert_eq!(layers::unknown_modules(&root).len(), 1);
}

#[test]
fn the_ambient_world_is_caught_in_every_layer() {
    for (text, expected) in [
        ("use std::time::Instant;", "std::time::Instant"),
        (
            "use std::time::{Duration, SystemTime as Clock};",
            "std::time::SystemTime",
        ),
        (
            "use std::time; fn f() { time::Instant::now(); }",
            "std::time::Instant",
        ),
        ("use std::collections::*;", "HashMap"),
        (
            "fn f() { let m = std::collections::HashMap::<u8, u8>::new(); }",
            "HashMap",
        ),
        (
            "fn f() { assert!(std::collections::HashSet::<u8>::new().is_empty()); }",
            "HashSet",
        ),
        ("use tokio::sync::{mpsc, watch};", "tokio::sync::watch"),
        (
            "use tokio::sync::broadcast::Sender;",
            "tokio::sync::broadcast",
        ),
        ("use tokio as t; fn f() { t::spawn(g()); }", "tokio::spawn"),
        ("fn f() { tokio::time::sleep(d); }", "tokio::time"),
        ("use std::net::{IpAddr, UdpSocket};", "std::net::UdpSocket"),
        ("use rand::rng;", "rand::rng"),
        (
            "async fn f() { tokio::select! { a = x => {} } }",
            "unbiased",
        ),
        (
            "use tokio::select; async fn f() { select! { a = x => {} } }",
            "unbiased",
        ),
    ] {
        assert_caught(bans::breaches, "src/agent/lib.rs", text, expected);
    }
    assert_clean(
        bans::breaches,
        "src/agent/lib.rs",
        "async fn f() { tokio::select! { biased; a = x => { a.await } } }",
    );
    assert_clean(
        bans::breaches,
        "src/agent/lib.rs",
        "use tokio::sync::{mpsc, oneshot, Mutex}; use std::sync::Mutex as M;",
    );
    assert_clean(
        bans::breaches,
        "src/rpc/lib.rs",
        "mod tests { fn f() { tokio::spawn(g()); } }",
    );
    assert_caught(
        bans::breaches,
        "src/state/lib.rs",
        "mod tests { fn f() { tokio::spawn(g()); } }",
        "tokio::spawn",
    );
    assert_caught(
        bans::breaches,
        "src/rpc/lib.rs",
        "mod tests { use std::time::Instant; }",
        "std::time::Instant",
    );
    assert_clean(
        bans::breaches,
        "src/runtime/tokio.rs",
        "use std::time::Instant; fn f() { tokio::spawn(g()); }",
    );
}

#[test]
fn a_switch_that_ignores_its_value_is_caught() {
    let rule = |source: &Source| super::switches::breaches(source, &["recurse"]);
    for (call, expected) in [
        (r#"params.has("recurse")"#, "call `switch`"),
        (r#"call.params.has("new")"#, "call `switch`"),
        (r#"params.given("recurse").is_some()"#, "is a switch"),
        (r#"params.switch("new")"#, "missing"),
    ] {
        assert_caught(
            rule,
            "src/api/kv.rs",
            &format!("fn f() {{ {call}; }}"),
            expected,
        );
    }
    let text = r#"fn f() { params.switch("recurse"); params.has("index"); row.has("word"); }"#;
    assert_clean(rule, "src/api/kv.rs", text);
}

#[test]
fn waiting_and_locking_below_the_runtime_is_caught() {
    for (text, expected) in [
        ("async fn f() {}", "async fn"),
        ("fn f() { let g = async { 1 }; }", "`async`"),
        ("fn f() { let g = async || 1; }", "`async`"),
        ("fn f() { run!(x.await); }", "`await`"),
        ("use std::sync::{Arc, Mutex};", "std::sync::Mutex"),
        ("use std::{fs, io};", "std::fs"),
    ] {
        assert_caught(bans::breaches, "src/query/lib.rs", text, expected);
    }
    assert_clean(
        bans::breaches,
        "src/query/lib.rs",
        "use std::sync::Arc; use std::net::SocketAddr; use std::time::Duration;",
    );
}

#[test]
fn rules_of_a_feature_that_reach_its_driver_are_caught() {
    let rules = "src/features/proxy/rules.rs";
    for (text, expected) in [
        ("async fn f() {}", "async fn"),
        ("use muster_runtime::Runtime;", "muster_runtime"),
        (
            "use crate::configured::ConfiguredProxies;",
            "crate::configured",
        ),
    ] {
        assert_caught(bans::breaches, rules, text, expected);
        assert_clean(bans::breaches, "src/features/proxy/lib.rs", text);
    }
    assert_clean(bans::breaches, rules, "use crate::rules::Upstream;");
}

#[test]
fn a_long_function_is_caught_and_only_its_code_counts() {
    // The signature and the closing brace are two of the lines.
    let function = |lines: usize| {
        format!(
            "fn long() {{\n{}}}\n",
            "    // Why.\n    f();\n\n".repeat(lines - 2)
        )
    };
    let long = function(sizes::MAX_FUNCTION_LINES + 1);
    let message = format!("`long` has {} lines", sizes::MAX_FUNCTION_LINES + 1);

    assert_caught(sizes::breaches, "src/model/a.rs", &long, &message);
    assert_caught(
        sizes::breaches,
        "src/model/a.rs",
        &format!("impl A {{ {long} }}"),
        &message,
    );
    assert_clean(
        sizes::breaches,
        "src/model/a.rs",
        &function(sizes::MAX_FUNCTION_LINES),
    );
}

#[test]
fn a_long_file_is_caught_and_only_its_code_counts() {
    let file = |lines: usize| "/// What.\nuse a;\n\n".repeat(lines);
    let message = format!("{} lines", sizes::MAX_FILE_LINES + 1);

    assert_caught(
        sizes::breaches,
        "src/model/a.rs",
        &file(sizes::MAX_FILE_LINES + 1),
        &message,
    );
    assert_clean(
        sizes::breaches,
        "src/model/a.rs",
        &file(sizes::MAX_FILE_LINES),
    );
}

#[test]
fn a_call_is_found_when_its_arguments_are_on_the_next_line() {
    let skip = "fn f() { eprintln!(\n    \"skipped\"\n); }";
    assert_caught(skips::breaches, "tests/a.rs", skip, "a printed skip");

    let decode = (
        "src/a.rs".to_owned(),
        "codec::decode(\n    \"vote\",".to_owned(),
    );
    assert_eq!(super::codecs::breaches(&[decode]).len(), 1);
}

#[test]
fn a_comment_beyond_its_last_column_is_caught() {
    for start in ["//! ", "/// ", "    // ", "// é"] {
        let comment = |width: usize| {
            format!(
                "{start}{}\nfn f() {{}}",
                "x".repeat(width - start.chars().count())
            )
        };
        let path = "src/model/a.rs";
        assert_caught(
            comments::breaches,
            path,
            &comment(comments::LAST_COLUMN + 1),
            "src/model/a.rs:1: a comment ends at column 121",
        );
        assert_clean(comments::breaches, path, &comment(comments::LAST_COLUMN));
    }
    let code = format!(
        "const A: &str = \"{}\"; // It is long.",
        "x".repeat(comments::LAST_COLUMN)
    );
    assert_clean(comments::breaches, "src/model/a.rs", &code);
}

#[test]
fn names_that_say_nothing_are_caught() {
    for text in [
        "mod util {}",
        "mod helpers;",
        "struct ConnectionManager;",
        "enum NodeInfo {}",
        "fn get_node() {}",
        "fn do_it() {}",
        "fn process_packet() {}",
        "trait CommonThings {}",
        "type MiscError = u8;",
        "impl A { fn get_x(&self) {} }",
        "trait T { fn helper(&self); }",
    ] {
        assert_caught(names::breaches, "src/model/a.rs", text, "name what it is");
    }
    assert_clean(
        names::breaches,
        "src/model/a.rs",
        "impl Map for A { fn get_x(&self) {} } fn get() {} fn database() {} struct Processor;",
    );
    assert_clean(
        names::breaches,
        "src/cli/lib.rs",
        "mod info; enum DataDirError {} fn lock_data_dir() {} #[test] fn info_is_shown() {}",
    );
    assert_caught(
        names::breaches,
        "src/cli/lib.rs",
        "fn data_of_dir() {}",
        "data",
    );
}

#[test]
fn a_read_without_a_test_of_all_values_is_caught() {
    let file = |text: &str| ("src/raft/a.rs".to_owned(), text.to_owned());
    let read = "let vote: Vote = codec::decode(\"vote\", 1, &bytes)?;";
    assert!(
        super::codecs::breaches(&[file(read)])[0]
            .what
            .contains("\"vote\" is read here")
    );
    assert_eq!(
        super::codecs::breaches(&[
            file(read),
            file("every_value_comes_back::<Vote>(\"vote\");")
        ]),
        []
    );
}

#[test]
fn a_type_name_in_two_files_is_caught_and_tests_are_free() {
    let files = |other: &str, text: &str| {
        [
            Source::new("src/gossip/lib.rs", "pub struct Row;"),
            Source::new(other, text),
        ]
    };
    let found = unique::breaches(&files("src/state/lib.rs", "mod inner { type Row = u8; }"));
    assert_eq!(found.len(), 2, "both places are told");
    for (other, text) in [
        ("src/state/lib.rs", "struct Rows; mod tests { struct Row; }"),
        ("src/state/tests.rs", "struct Row;"),
        ("src/gossip/lib.rs", "enum Row {}"),
    ] {
        assert!(
            unique::breaches(&files(other, text)).is_empty(),
            "{other}: {text}"
        );
    }
}

#[test]
fn a_skip_that_is_only_printed_is_caught() {
    for (print, word) in [("println!", "skipped"), ("eprintln!", "Skipping")] {
        assert_caught(
            skips::breaches,
            "tests/a.rs",
            &format!("fn f() {{ {print}(\"{word}: no dig\"); }}"),
            "a printed skip is hidden",
        );
    }
    assert_clean(
        skips::breaches,
        "tests/a.rs",
        "fn f() { skip(\"no dig\"); }",
    );
}
