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
pub mod limits;
#[doc(hidden)]
pub mod mirror;
#[doc(hidden)]
pub mod reads;
#[cfg(test)]
mod requests_tests;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod writes;
