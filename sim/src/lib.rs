//! The simulator: whole agents under a seed, judged by invariants and a linearizability checker.
//!
//! A run is a function of its seed. [`world`] is what the nodes share, [`runtime`] the door they see it through.

#[cfg(not(madsim))]
compile_error!(
    r#"--cfg madsim is missing. To install, add to `cargo install`: --config 'build.rustflags=["--cfg","madsim"]'
In a checkout .cargo/config.toml gives it. RUSTFLAGS, or a [target.*] rustflags line, replaces both: unset it, or add --cfg madsim there."#
);

pub mod book;
pub mod catalog;
mod certificates;
pub mod changes;
pub mod chaos;
pub mod cli;
pub mod cluster;
pub mod containers;
pub mod disks;
pub mod dns;
pub mod drawing;
pub mod draws;
pub mod etcd;
pub mod explain;
pub mod fault;
pub mod federation;
pub mod findings;
pub mod gossip_heap;
pub mod hello;
pub mod http;
pub mod invariants;
pub mod joining;
pub mod live;
pub mod locks;
pub mod log;
pub mod networks;
pub mod nodes;
pub mod outage;
pub mod overrides;
pub mod parallel;
pub mod plan;
pub mod planted;
pub mod play;
pub mod proxy;
pub mod rare;
pub mod recovery;
pub mod regressions;
pub mod report;
mod rotation;
pub mod runtime;
pub mod scenario;
pub mod script;
pub mod services;
pub mod shrink;
pub mod storm;
pub mod tokens;
pub mod trace;
pub mod voters;
pub mod what_if;
pub mod whole_agent;
pub mod words;
pub mod workload;
pub mod world;

pub use muster_checker as checker;

#[cfg(test)]
mod runtime_tests;
