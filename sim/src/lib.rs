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
//! on the host of the calling task, and panic outside a simulation. `docs/test/simulation-library.md` in the repository
//! has the setup, the faults, the environment variables and the rules of determinism.

// The crate's private tools are in use only where its commands are.
#![cfg_attr(not(feature = "commands"), allow(dead_code, unused_imports))]

// The hidden modules serve the simulator's own commands, and may change in any release.
#[cfg(feature = "commands")]
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod harness;
mod library;
#[doc(hidden)]
pub mod live;
#[doc(hidden)]
pub mod scenarios;
#[doc(hidden)]
pub mod tools;

#[doc(inline)]
pub use {
    library::program::{
        Result, Task, address, agent, agents, faults_are_over, log, name, random, spawn, state,
        use_agent,
    },
    library::{FailedRun, Simulation, dns, fs, http, net, time},
    sim_plan::FaultKind,
};

#[doc(no_inline)]
pub use serde_json::{Value, json};
#[doc(hidden)]
pub use {
    muster_checker as checker, sim_invariants as invariants, sim_plan as plan,
    sim_record as record, sim_world as world,
};

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../docs/test/simulation-library.md")]
struct LibraryManual;

/// Uses the other items that the manual names.
#[cfg(doctest)]
#[doc = include_str!("library/manual_items.md")]
struct ManualItems;
