//! Building blocks of scenarios: hosts and agents, clients, fault injection, the recovery phase, and a single run.

pub(crate) mod audit_log;
pub(crate) mod backups;
mod certificates;
pub mod cluster;
#[cfg(test)]
mod contract_tests;
pub mod dns;
pub mod fault;
pub mod findings;
pub(crate) mod identities;
pub mod nodes;
pub(crate) mod operator;
pub(crate) mod peers_file;
pub mod real_agent;
pub mod recorder;
pub mod recovery;
pub mod report;
pub mod run;
#[cfg(test)]
mod runtime_tests;
pub mod script;
mod secure_start;
pub mod workload;

pub use cluster::{Agent, Cluster};
pub use findings::Findings;
pub use nodes::Nodes;
pub use real_agent::RealAgent;
pub use recovery::Inspected;
pub use report::Report;
