//! Sans-IO logic for WAN federation: remote servers, routing and address translation.

mod known_servers;
mod routes;
#[cfg(test)]
mod tests;

pub use known_servers::{KnownServers, SECONDARY_TAG, WanServer};
pub use routes::{
    DatacenterRoutes, KnownDatacenter, NoRoute, RouteChoice, ServerStanding, failover_order,
};
