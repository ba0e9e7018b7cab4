//! Plain values that all layers share: host IDs, faults, observations, violations, the trace and the random streams.

pub mod fault;
mod host_id;
pub mod impairment;
pub mod judgements;
pub mod observation;
mod outcome;
pub mod prng;
mod raft_audit;
mod runbook;
pub mod syntax;
pub mod trace;
mod violation;

pub use fault::{Crash, Fault, FaultTarget, InjectedFault};
pub use host_id::{HostId, SUPERVISOR};
pub(crate) use host_id::{use_ipv6, use_loopback};
pub use impairment::{ImpairedSpan, Impairment};
pub use observation::{Record, Records};
pub use outcome::Outcome;
pub use prng::Prng;
pub use raft_audit::{RaftAssumption, RaftAudit};
pub use runbook::Runbook;
pub use syntax::PlanSyntax;
pub use trace::Entry;
pub use violation::Violation;
