//! The few names that requests use, and the random choices from them.

use sim_record::Prng;

/// Some are prefixes of others.
const KEYS: &[&str] = &["a/x", "a/y", "a/b/z", "ab", "b/x", "b/y"];
/// Some are keys.
const PREFIXES: &[&str] = &["a", "a/", "a/b/", "a/x", "ab", "b/", "q/", ""];
/// Nodes without an agent. Two differ in case only. None is hexadecimal, or it could match the start of an ID.
const NODES: &[&str] = &["x1", "x1", "X1", "x2", "x2", "x3.zone"];
const NODE_IDS: &[&str] = &[
    "cccccccc-0000-0000-0000-000000000001",
    "cccccccc-0000-0000-0000-000000000002",
];
const SERVICES: &[&str] = &["web", "web", "web", "db", "db", "WEB"];

/// The number of tokens that clients use.
pub(super) const TOKENS: u64 = 3;

/// The secret of a limited token.
pub(super) fn secret(number: u64) -> String {
    format!("bbbbbbbb-0000-0000-0000-{number:012}")
}

pub(super) fn accessor(number: u64) -> String {
    format!("aaaaaaaa-0000-0000-0000-{number:012}")
}

/// The random stream of one request.
pub(super) struct RandomRequest<'a>(pub &'a mut Prng);

impl RandomRequest<'_> {
    pub fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.0.pick(choices)
    }

    /// True in one case out of `n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.0.below(n) == 0
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// Each of the choices in one case out of `n`.
    pub fn some<T: Copy>(&mut self, choices: &[T], n: u64) -> Vec<T> {
        choices.iter().copied().filter(|_| self.one_in(n)).collect()
    }

    /// Nearly unique, but sometimes the same as in other writes, which must then change nothing.
    pub fn value(&mut self) -> u64 {
        if self.one_in(4) {
            1
        } else {
            self.0.within(2..60_000)
        }
    }

    pub fn key(&mut self) -> &'static str {
        self.of(KEYS)
    }

    pub fn prefix(&mut self) -> &'static str {
        self.of(PREFIXES)
    }

    pub fn node(&mut self) -> &'static str {
        self.of(NODES)
    }

    /// A node with or without an agent.
    pub fn any_node(&mut self) -> &'static str {
        if self.one_in(4) {
            self.of(&["n1", "n2", "n11"])
        } else {
            self.node()
        }
    }

    pub fn node_id(&mut self) -> &'static str {
        self.of(NODE_IDS)
    }

    pub fn address(&mut self) -> &'static str {
        self.of(&["192.0.2.1", "192.0.2.1", "192.0.2.2", "192.0.2.3"])
    }

    pub fn service(&mut self) -> &'static str {
        self.of(SERVICES)
    }

    pub fn instance(&mut self) -> &'static str {
        self.of(&["s0", "s1"])
    }

    pub fn check(&mut self) -> &'static str {
        self.of(&["c0", "c1", "c2"])
    }

    pub fn status(&mut self) -> &'static str {
        self.of(&["passing", "passing", "passing", "warning", "critical"])
    }

    /// A tag, or a value of metadata.
    pub fn letter(&mut self) -> &'static str {
        self.of(&["a", "b"])
    }

    /// The placeholder for any row of a kind.
    pub fn any(&mut self, kind: &str) -> String {
        format!("${kind}({})", self.below(12))
    }

    /// A name that a prepared query or a template may match.
    pub fn query(&mut self) -> &'static str {
        self.of(&["q0", "q1", "Q0", "geo-web", "geo-db", "db"])
    }
}
