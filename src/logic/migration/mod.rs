//! The decisions of a live migration from Consul: what is forwarded, mirrored and fenced.

pub(crate) mod bridge;
pub(crate) mod copies;
pub(crate) mod exchange;
pub(crate) mod fence;
pub(crate) mod limits;
pub(crate) mod mirror;
pub(crate) mod reads;
#[cfg(test)]
mod tests;
pub(crate) mod writes;
