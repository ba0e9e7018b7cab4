//! The `peers.json` that an operator puts on a server's disk.

use crate::harness::script::{note, put_file};
use muster_model::NodeId;
use serde_json::{Value, json};
use sim_record::HostId;
use sim_world as world;

pub(crate) const RPC_PORT: u16 = 8300;
pub(crate) const RAFT_DIRECTORY: &str = "data/raft";
const FILE: &str = "peers.json";

/// Gives the stopped server on `host` a file that lists these servers.
pub(crate) fn put(host: HostId, listed: impl IntoIterator<Item = (NodeId, HostId)>) {
    let peer =
        |(id, at): (NodeId, HostId)| json!({"id": id.to_string(), "address": at.addr(RPC_PORT)});
    let text = Value::from_iter(listed.into_iter().map(peer)).to_string();
    note(format!("{FILE} of {host} is {text}"));

    put_file(host, RAFT_DIRECTORY, FILE, text.as_bytes());
}

/// Whether the server on `host` has neither applied its file nor set it aside.
pub(crate) fn is_at(host: HostId) -> bool {
    let files = world::with(|w| w.host(host).disk_state.files_in(RAFT_DIRECTORY));
    files.iter().any(|file| file == FILE)
}
