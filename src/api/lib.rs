//! Layer 2: Consul's HTTP API as pure functions: JSON shapes, query parameters, status codes and error messages.
//!
//! This crate is sans-IO, and may use layers 0 and 1.

pub mod acl;
pub mod agent;
mod base64;
pub mod catalog;
pub mod check_history;
pub mod coordinate;
pub mod date;
pub mod definition;
pub mod document;
mod error;
pub mod event;
pub mod explain;
pub mod health;
pub mod history;
pub mod identity;
pub mod json;
pub mod keyring;
pub mod kv;
pub mod limit;
pub mod local;
pub mod lock;
pub mod metrics;
pub mod migration;
pub mod monitor;
pub mod number;
pub mod operator;
pub mod params;
pub mod path;
pub mod profile;
pub mod proxy;
pub mod query;
pub mod read;
pub mod registration;
pub mod reload;
pub mod remote_exec;
pub mod request_target;
pub mod session;
pub mod txn;
pub mod ui;
pub mod upgrade;
pub mod usage;
pub mod verification;
pub mod vitals;
pub mod watch;

pub use base64::from_base64;
pub use error::{ApiError, RPC_RATE_EXCEEDED};
