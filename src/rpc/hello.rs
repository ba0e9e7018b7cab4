//! The hello: the first frame from each side of a connection.

use super::frame::{NEWEST_PROTOCOL, PROTOCOL, REQUIRED_PROTOCOL};
use bytes::Bytes;
use muster_model::{Datacenter, NodeName, PREVIOUS_RELEASE, codec};
use serde::{Deserialize, Serialize};

/// The version of the hello's own encoding. It outlives protocol versions, so that incompatible releases can still
/// report that.
const HELLO_VERSION: u8 = 1;

/// Limits the memory that an unidentified peer can use.
pub(super) const MAX_HELLO_BYTES: usize = 1 << 10;

/// The kind of agent at one end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRole {
    /// Takes part in Raft.
    Server,
    /// A client agent, which accepts no RPCs.
    Client,
}

/// The identity that an agent claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// Server or client.
    pub role: PeerRole,
    /// The datacenter that the connection is for. A server calls another datacenter in the role of a client agent.
    pub datacenter: Datacenter,
    /// The agent's node name.
    pub node: NodeName,
}

#[derive(Serialize, Deserialize)]
struct HelloBody {
    oldest: u8,
    newest: u8,
    role: PeerRole,
    datacenter: Datacenter,
    node: NodeName,
}

impl Hello {
    /// The hello as a frame's body.
    pub(super) fn encode(&self) -> Bytes {
        let Hello {
            role,
            datacenter,
            node,
        } = self.clone();
        codec::encode(
            HELLO_VERSION,
            &HelloBody {
                oldest: PROTOCOL,
                newest: NEWEST_PROTOCOL,
                role,
                datacenter,
                node,
            },
        )
        .into()
    }

    /// Decodes the peer's hello and checks that it is acceptable. The error is the message to reject it with.
    pub(super) fn meet(&self, body: &[u8]) -> Result<Hello, String> {
        let HelloBody {
            oldest,
            newest,
            role,
            datacenter,
            node,
        } = codec::decode("rpc hello", HELLO_VERSION, body)
            .map_err(|e| format!("node {}: {e}", self.node))?;
        if newest < REQUIRED_PROTOCOL {
            return Err(format!(
                "node {node} runs a release that is too old for node {}: upgrade it to {PREVIOUS_RELEASE} or later",
                self.node
            ));
        }
        if oldest > PROTOCOL {
            return Err(format!(
                "node {} speaks rpc protocol {PROTOCOL}, not {oldest} to {newest} as {node} does",
                self.node
            ));
        }
        if datacenter != self.datacenter {
            return Err(format!(
                "node {} is in datacenter {:?}, not {:?}",
                self.node,
                self.datacenter.as_str(),
                datacenter.as_str()
            ));
        }
        Ok(Hello {
            role,
            datacenter,
            node,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Hello, HelloBody, PeerRole};
    use muster_model::{Datacenter, NodeName, codec};

    fn hello(datacenter: &str, node: &str) -> Hello {
        Hello {
            role: PeerRole::Server,
            datacenter: Datacenter::parse(datacenter).unwrap(),
            node: NodeName::parse(node).unwrap(),
        }
    }

    #[test]
    fn agents_of_one_datacenter_meet() {
        assert_eq!(
            hello("dc1", "a").meet(&hello("dc1", "b").encode()),
            Ok(hello("dc1", "b"))
        );
    }

    #[test]
    fn another_datacenter_is_refused_by_name() {
        let text = hello("dc1", "a")
            .meet(&hello("dc2", "b").encode())
            .unwrap_err();
        assert_eq!(text, "node a is in datacenter \"dc1\", not \"dc2\"");
    }

    #[test]
    fn a_protocol_we_do_not_speak_is_refused_by_number() {
        let Hello {
            role,
            datacenter,
            node,
        } = hello("dc1", "b");
        let body = codec::encode(
            1,
            &HelloBody {
                oldest: 9,
                newest: 12,
                role,
                datacenter,
                node,
            },
        );
        let text = hello("dc1", "a").meet(&body).unwrap_err();
        assert_eq!(text, "node a speaks rpc protocol 1, not 9 to 12 as b does");
    }

    #[test]
    fn the_hello_of_release_0_3_is_refused_with_the_upgrade_step() {
        let body = codec::encode(1, &(1u8, 2u8, 0u32, "dc1", "b"));
        assert_eq!(
            hello("dc1", "a").meet(&body).unwrap_err(),
            "node b runs a release that is too old for node a: upgrade it to 0.6.0 or later"
        );
    }

    #[test]
    fn a_newer_hello_and_an_invalid_name_are_refused() {
        assert!(
            hello("dc1", "a")
                .meet(&codec::encode(2, &7u8))
                .unwrap_err()
                .contains("version 2 is newer than 1")
        );
        assert!(
            hello("dc1", "a")
                .meet(&codec::encode(1, &(1u8, 1u8, 0u32, "DC 1", "b")))
                .is_err()
        );
        assert!(hello("dc1", "a").meet(b"").is_err());
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<HelloBody>("rpc hello");
    }
}
