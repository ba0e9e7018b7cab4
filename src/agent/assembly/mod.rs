//! [`Agent`](handle::Agent), which starts the parts, dispatches requests to them and shuts them down.

pub(crate) mod access_control;
pub(crate) mod backend;
pub(crate) mod certificates;
pub(crate) mod check_start;
mod cluster_choice;
mod cluster_mark;
mod explain;
pub(crate) mod handle;
mod heartbeats;
mod identity;
mod leader_probe;
mod limits;
mod listeners;
mod maintenance;
pub(crate) mod member_tags;
pub(crate) mod membership;
pub(crate) mod peer_requests;
mod raft_start;
pub(crate) mod reload;
mod restore_notice;
pub(crate) mod start;
pub(crate) mod upgrade;
pub(crate) mod wan_coordinates;
mod wan_pool;
pub(crate) mod wan_requests;

#[cfg(test)]
mod tests;
