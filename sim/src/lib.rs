//! Deterministic simulation testing of Muster: real agents on a simulated network, disk and clock, checked by
//! invariants and a linearizability checker. A run is a function of its seed.
//!
//! The layers, each of which imports only from those before it: [`record`], [`world`], [`plan`], [`invariants`],
//! [`harness`], [`scenarios`], [`tools`], [`live`], [`cli`].

#[cfg(not(madsim))]
compile_error!(
    r#"--cfg madsim is missing. To install, add to `cargo install`: --config 'build.rustflags=["--cfg","madsim"]'
In a checkout .cargo/config.toml gives it. RUSTFLAGS, or a [target.*] rustflags line, replaces both: unset it, or add --cfg madsim there."#
);

pub mod cli;
pub mod harness;
pub mod invariants;
pub mod live;
pub mod plan;
pub mod record;
pub mod scenarios;
pub mod tools;
pub mod world;

pub use muster_checker as checker;
