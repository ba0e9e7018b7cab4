//! G10: no gossip datagram needs IP fragmentation on a usual network.

/// The ID of this invariant.
pub const ID: &str = "G10-packets-fit";
/// Ethernet's 1,500 bytes, less the headers of IP and UDP and room for a tunnel.
const MAX_BYTES: usize = 1_400;

/// The violation message, if the datagram is too large.
pub fn violation(bytes: usize) -> Option<String> {
    (bytes > MAX_BYTES).then(|| format!("sent a datagram of {bytes} bytes, and {MAX_BYTES} fit"))
}
