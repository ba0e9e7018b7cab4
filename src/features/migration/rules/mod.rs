//! The decisions of a live migration from Consul: what is forwarded, mirrored and fenced.

pub mod bridge;
pub mod copies;
pub mod exchange;
pub mod fence;
pub mod host_start;
pub mod limits;
pub mod mirror;
pub mod phases;
#[cfg(test)]
mod phases_tests;
pub mod reads;
#[cfg(test)]
mod requests_tests;
pub mod servers;
pub mod settings;
pub mod steering;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod writes;
