//! Whole servers in one process: real openraft, snapshot files and time, with an in-memory log and a network that tests
//! can partition.

mod cluster;
mod consistency;
mod elections;
pub(crate) mod folder;
mod histories;
mod inbound;
mod integrity;
mod membership;
pub(crate) mod memory_log;
mod over_rpc;
mod recovery;
mod restart;
mod servers;
mod snapshots;
mod storage;
pub(crate) mod suite;
mod transfer;
