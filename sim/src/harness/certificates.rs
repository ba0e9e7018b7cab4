//! Fixed certificates of simulated agents: a CA and two leaves with Ed25519 keys, whose signatures are deterministic. A
//! reload switches to a second set; agents trust both. A third CA has signed those of the other datacenters.

use sim_invariants::api::datacenter_of;
use sim_record::HostId;
use sim_world as world;
use std::io;
use std::path::{Path, PathBuf};

/// The CA bundle that all agents trust.
pub const CA: &str = "/certificates/authority.pem";
/// The certificate of servers, and its key.
pub const SERVER: &str = "/certificates/server.pem";
/// The certificate of client agents, and its key.
pub const CLIENT: &str = "/certificates/client.pem";

const DC2_SERVER: &str = "/certificates/server_dc2.pem";
const DC3_SERVER: &str = "/certificates/server_dc3.pem";

/// The certificate of a server of another datacenter, and its key.
pub fn of_remote_server(host: HostId) -> &'static str {
    if datacenter_of(host) == "dc2" {
        DC2_SERVER
    } else {
        DC3_SERVER
    }
}

/// The file at `path` of any simulated host.
pub fn read(path: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let host = world::me();
    let is_next = world::with(|w| w.host(host).has_next_certificate);
    let text = match path.to_str() {
        Some(CA) => {
            concat!(
                include_str!("../../../tests/tls/agents/authority.pem"),
                include_str!("../../../tests/tls/agents/next_authority.pem"),
                include_str!("../../../tests/tls/agents/remote_authority.pem")
            )
        }
        Some(SERVER) if is_next => include_str!("../../../tests/tls/agents/next_server.pem"),
        Some(CLIENT) if is_next => include_str!("../../../tests/tls/agents/next_client.pem"),
        Some(SERVER) => include_str!("../../../tests/tls/agents/server.pem"),
        Some(CLIENT) => include_str!("../../../tests/tls/agents/client.pem"),
        Some(DC2_SERVER) => include_str!("../../../tests/tls/agents/server_dc2.pem"),
        Some(DC3_SERVER) => include_str!("../../../tests/tls/agents/server_dc3.pem"),
        Some(_) | None => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(vec![(path.to_owned(), text.as_bytes().to_vec())])
}
