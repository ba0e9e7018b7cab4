//! G10: no datagram of gossip needs fragments on a usual network.

/// The name of the promise.
pub const ID: &str = "G10-packets-fit";
/// Ethernet's 1,500 bytes, less the headers of IP and UDP and room for a tunnel.
const MAX_BYTES: usize = 1_400;

/// What is wrong with a datagram of so many bytes.
pub fn violation(bytes: usize) -> Option<String> {
    (bytes > MAX_BYTES).then(|| format!("sent a datagram of {bytes} bytes, and {MAX_BYTES} fit"))
}
