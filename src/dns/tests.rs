//! Tests of responses, decoded by an independent parser.

mod addresses;
mod between;
mod beyond;
mod names;
mod nodes;
mod preferences;
mod services;
mod sizes;
mod upstream;
mod world;
mod zones;

/// The default SOA record.
const SOA: &str = "consul. 0 IN SOA ns.consul. hostmaster.consul. 1700000000 3600 600 86400 0";
