//! Paths that are banned, and where: clocks, randomness, sockets, locks and unordered maps.

use super::Breach;
use super::crates::{ASYNC_LAYERS, FEATURES};
use super::paths::mentions;
use super::source::Source;
use proc_macro2::TokenTree;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// The production `Runtime`: the only module that does real I/O.
const DOOR: &str = "src/runtime/tokio";

/// Where the production agent is started.
const START: &str = "src/assembly/production";

/// What the layers above the runtime may use from tokio besides its I/O traits. These behave the same in the simulator.
const SHARED_WITH_TOKIO: [&str; 7] = [
    "mpsc",
    "oneshot",
    "Mutex",
    "OwnedMutexGuard",
    "Notify",
    "Semaphore",
    "OwnedSemaphorePermit",
];

/// Paths banned outside the production runtime, with the reason.
const AMBIENT: [(&str, &str); 23] = [
    ("std::time::Instant", "ask Runtime::now"),
    ("std::time::SystemTime", "ask Runtime::wall"),
    ("std::thread", "spawn through the Runtime"),
    (
        "std::collections::HashMap",
        "iterates in random order: use BTreeMap",
    ),
    (
        "std::collections::HashSet",
        "iterates in random order: use BTreeSet",
    ),
    (
        "std::collections::hash_map",
        "iterates in random order: use BTreeMap",
    ),
    (
        "std::collections::hash_set",
        "iterates in random order: use BTreeSet",
    ),
    ("hashbrown", "its default hasher is seeded with an address"),
    ("std::net::TcpStream", "connect through the Runtime"),
    ("std::net::TcpListener", "listen through the Runtime"),
    ("std::net::UdpSocket", "bind through the Runtime"),
    ("tokio::spawn", "spawn through the Runtime"),
    ("tokio::task", "spawn through the Runtime"),
    ("tokio::time", "sleep through the Runtime"),
    ("tokio::net", "the network is the Runtime's"),
    ("tokio::fs", "the disk is the Runtime's"),
    ("tokio::runtime", "only the Runtime starts one"),
    ("tokio::signal", "signals are the Runtime's"),
    ("tokio::process", "child processes are the Runtime's"),
    ("rand::rng", "draw through the Runtime"),
    ("rand::random", "draw through the Runtime"),
    ("rand::thread_rng", "draw through the Runtime"),
    (
        "futures_util::select",
        "polls in random order: use tokio::select! { biased; .. }",
    ),
];

/// Paths banned in the sans-IO layers. A manifest cannot withhold the standard library.
const WORLDLY: [(&str, &str); 7] = [
    ("std::fs", "nothing below the runtime touches the disk"),
    ("std::process", "nothing below the runtime starts processes"),
    (
        "std::env",
        "nothing below the runtime reads the environment",
    ),
    ("std::sync::Mutex", "nothing below the runtime locks"),
    ("std::sync::RwLock", "nothing below the runtime locks"),
    ("std::sync::Condvar", "nothing below the runtime locks"),
    ("std::sync::mpsc", "nothing below the runtime waits"),
];

/// All uses of banned paths. Tests above the runtime may use tokio and real sockets, because that is what they test.
pub fn breaches(source: &Source) -> Vec<Breach> {
    if source.path.starts_with(DOOR) {
        return Vec::new();
    }
    let is_feature = source.layer().is_some_and(|it| FEATURES.contains(&it));
    let is_rules = is_feature && source.module.first().is_some_and(|it| it == "rules");
    let is_async_layer = source.layer().is_none_or(|it| ASYNC_LAYERS.contains(&it));
    let waits = is_async_layer || (is_feature && !is_rules);

    let mut found = Vec::new();
    for mention in mentions(source) {
        let on_tokio = waits && mention.in_tests;
        let ambient = AMBIENT.iter().filter(|(path, _)| {
            !is_exempt(source, path)
                && !(on_tokio && (path.starts_with("tokio::") || path.starts_with("std::net::")))
        });
        let worldly = WORLDLY.iter().filter(|_| !waits);
        for (path, reason) in ambient
            .chain(worldly)
            .filter(|(path, _)| lies_below(&mention.path, mention.glob, path))
        {
            found.push(Breach::at(
                source,
                mention.line,
                format!("`{path}` is not used here: {reason}"),
            ));
        }
        if is_rules && is_of_a_driver(&mention.path) {
            let path = mention.path.join("::");
            let what = format!("`{path}` is not used here: a feature's rules are sans-IO");
            found.push(Breach::at(source, mention.line, what));
        }
        if let ["tokio", "sync", what, ..] =
            mention.path.iter().map(String::as_str).collect::<Vec<_>>()[..]
            && !SHARED_WITH_TOKIO.contains(&what)
        {
            found.push(Breach::at(
                source,
                mention.line,
                format!("`tokio::sync::{what}` does not behave the same in the simulator"),
            ));
        }
    }
    let mut syntax = Syntax {
        source,
        waits,
        found,
    };
    syntax.visit_file(source.tree());
    syntax.found
}

/// Whether `path` leads from a feature's rules to its driver, or into a crate that only the driver may use.
fn is_of_a_driver(path: &[String]) -> bool {
    match path {
        [first, module, ..] if first == "crate" => module != "rules",
        // The shapes of Docker's containers are plain data.
        [first, _, third, ..] if first == "muster_checks" && third == "container" => false,
        // So are the client's requests and responses.
        [first, module, ..] if first == "muster_client" => {
            !["message", "target"].contains(&&**module)
        }
        [first, ..] => {
            let layer = first.strip_prefix("muster_");
            first == "tokio" || layer.is_some_and(|it| ASYNC_LAYERS.contains(&it))
        }
        [] => false,
    }
}

/// The commands, and the function that starts the production agent, run in a process of their own, outside any
/// simulation.
fn is_exempt(source: &Source, path: &str) -> bool {
    let is_command = source.path.starts_with("src/cli/") || source.path == "src/main.rs";
    let is_start = source.path.starts_with(START);
    is_command
        && matches!(
            path,
            "tokio::runtime" | "tokio::signal" | "std::net::TcpStream" | "std::thread"
        )
        || is_start && matches!(path, "tokio::runtime" | "tokio::signal" | "std::thread")
}

/// Whether a path is, or lies below, a banned one. A glob import of its parent names it too.
fn lies_below(path: &[String], glob: bool, banned: &str) -> bool {
    let banned: Vec<&str> = banned.split("::").collect();
    let core = path
        .first()
        .is_some_and(|first| first == "core" || first == "alloc")
        && banned[0] == "std";
    let same = |(a, b): (&String, &&str)| a == b || (core && *b == "std");
    let covers = path.iter().zip(&banned).all(same);
    covers && (path.len() >= banned.len() || (glob && path.len() + 1 == banned.len()))
}

struct Syntax<'a> {
    source: &'a Source,
    waits: bool,
    found: Vec<Breach>,
}

impl Syntax<'_> {
    fn waiting(&mut self, line: usize, what: &str) {
        if !self.waits {
            self.found.push(Breach::at(
                self.source,
                line,
                format!("`{what}` below the runtime: nothing here waits"),
            ));
        }
    }

    fn tokens(&mut self, tokens: proc_macro2::TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Ident(ident) if ident == "async" || ident == "await" => {
                    self.waiting(ident.span().start().line, &ident.to_string());
                }
                TokenTree::Group(group) => self.tokens(group.stream()),
                TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Syntax<'_> {
    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        if signature.asyncness.is_some() {
            self.waiting(signature.span().start().line, "async fn");
        }
        visit::visit_signature(self, signature);
    }

    fn visit_expr_async(&mut self, block: &'ast syn::ExprAsync) {
        self.waiting(block.span().start().line, "async");
        visit::visit_expr_async(self, block);
    }

    fn visit_expr_closure(&mut self, closure: &'ast syn::ExprClosure) {
        if closure.asyncness.is_some() {
            self.waiting(closure.span().start().line, "async");
        }
        visit::visit_expr_closure(self, closure);
    }

    fn visit_expr_await(&mut self, wait: &'ast syn::ExprAwait) {
        self.waiting(wait.span().start().line, "await");
        visit::visit_expr_await(self, wait);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        let is_select = call
            .path
            .segments
            .last()
            .is_some_and(|s| s.ident == "select");
        let is_biased = matches!(call.tokens.clone().into_iter().next(), Some(TokenTree::Ident(first)) if first == "biased");
        if is_select && !is_biased {
            let what = "an unbiased `select!` polls in random order: begin it with `biased;`";
            self.found
                .push(Breach::at(self.source, call.span().start().line, what));
        }
        self.tokens(call.tokens.clone());
        visit::visit_macro(self, call);
    }
}
