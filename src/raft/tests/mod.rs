//! Whole servers in one process: real openraft, snapshot files and time, with an in-memory log and a network that tests
//! can partition.

mod cluster;
mod consistency;
mod elections;
pub(in crate::raft) mod folder;
mod inbound;
mod integrity;
mod membership;
pub(in crate::raft) mod memory_log;
mod over_rpc;
mod restart;
mod snapshots;
mod storage;
pub(in crate::raft) mod suite;
mod transfer;
