//! The decisions of a live migration from Consul: what is forwarded, mirrored and fenced.

#[doc(hidden)]
pub mod bridge;
#[doc(hidden)]
pub mod copies;
#[doc(hidden)]
pub mod exchange;
#[doc(hidden)]
pub mod fence;
#[doc(hidden)]
pub mod host_start;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod mirror;
#[doc(hidden)]
pub mod phases;
#[cfg(test)]
mod phases_tests;
#[doc(hidden)]
pub mod reads;
#[cfg(test)]
mod requests_tests;
#[doc(hidden)]
pub mod servers;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod steering;
#[doc(hidden)]
pub mod takeover;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod writes;
