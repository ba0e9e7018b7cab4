//! Deterministic simulation tests of your own async programs, beside a cluster of real Muster agents.
//!
//! A [`Simulation`] runs in an ordinary `#[test]`. Its network, clocks and disks are simulated, and a seed draws the
//! faults that strike them. A failure names its seed, replays exactly, is shrunk, and is drawn as an HTML page.
//!
//! ```
//! use sim::{Simulation, http, time};
//! use std::time::Duration;
//!
//! /// The highest value that the cluster has acknowledged.
//! #[derive(Default)]
//! struct Acknowledged(u64);
//!
//! async fn increment() -> sim::Result {
//!     let read = http::get("/v1/kv/counter?raw").await?;
//!     let next = if read.status() == 404 { 1 } else { read.json::<u64>()? + 1 };
//!     http::put("/v1/kv/counter").json(&next).await?.error_for_status()?;
//!     sim::state(|acknowledged: &mut Acknowledged| acknowledged.0 = next);
//!     Ok(())
//! }
//!
//! Simulation::new()
//!     .host("writer", || async {
//!         while !sim::faults_are_over() {
//!             if let Err(error) = increment().await {
//!                 sim::log(error);
//!             }
//!             time::sleep(Duration::from_secs(1)).await;
//!         }
//!         Ok(())
//!     })
//!     .finally(|| async {
//!         let stored: u64 = http::get("/v1/kv/counter?raw").await?.json()?;
//!         assert!(stored >= sim::state(|acknowledged: &mut Acknowledged| acknowledged.0));
//!         Ok(())
//!     })
//!     .duration(Duration::from_secs(8))
//!     .seeds(0..1)
//!     .run();
//! ```
//!
//! A program reaches the world through [`http`], [`dns`], [`net`], [`fs`], [`time`] and the functions below. They act
//! on the host of the calling task, and panic outside a simulation. `docs/simulation-library.md` in the repository
//! has the setup, the faults, the environment variables and the rules of determinism.

#[cfg(not(any(madsim, doc)))]
compile_error!(
    r#"--cfg madsim is missing. In a crate that depends on this one, add these two lines to .cargo/config.toml:

    [build]
    rustflags = ["--cfg", "madsim"]

To install, add to `cargo install`: --config 'build.rustflags=["--cfg","madsim"]'
RUSTFLAGS, or a [target.*] rustflags line, replaces both: unset it, or add --cfg madsim there."#
);

// Without the flag, hundreds of unresolved imports would bury the message above. The hidden modules serve the
// simulator's own commands, and may change in any release.
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod cli;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod harness;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod invariants;
#[cfg(any(madsim, doc))]
mod library;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod live;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod plan;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod record;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod scenarios;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod tools;
#[cfg(any(madsim, doc))]
#[doc(hidden)]
pub mod world;

#[cfg(any(madsim, doc))]
#[doc(inline)]
pub use {
    library::program::{
        Result, Task, address, agent, agents, faults_are_over, log, name, random, spawn, state,
        use_agent,
    },
    library::{FailedRun, Simulation, dns, fs, http, net, time},
    plan::FaultKind,
};

#[doc(hidden)]
pub use muster_checker as checker;
#[doc(no_inline)]
pub use serde_json::{Value, json};

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../docs/simulation-library.md")]
struct LibraryManual;
