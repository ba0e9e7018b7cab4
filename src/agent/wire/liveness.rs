//! The RPCs by which direct evidence corrects gossip.

use bytes::Bytes;
use muster_model::codec::{self, CodecError};
use muster_model::{NodeId, NodeName};
use muster_rpc::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Takes an [`AgentHeartbeat`]. The reply says whether the server has a leader.
pub const HEARTBEAT: Method = Method(104);
/// Takes a set of node IDs. The reply has those that have failed in the server's own pool.
pub const FAILED_MEMBERS: Method = Method(105);

const VERSION: u8 = 1;

/// Says that an agent is alive, while its gossip does not work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentHeartbeat {
    /// The agent's node ID.
    pub id: NodeId,
    /// The agent's node name.
    pub name: NodeName,
    /// Whether a server has sent it to the leader already.
    pub is_forwarded: bool,
}

/// Encodes a liveness request or response.
pub fn encode(message: &impl Serialize) -> Bytes {
    codec::encode(VERSION, message).into()
}

/// Decodes a body made by [`encode`].
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    codec::decode("liveness message", VERSION, body)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::AgentHeartbeat>(
            "liveness message",
        );
    }
}
