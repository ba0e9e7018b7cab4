//! The leader's part in the built-in CA.

mod admin;
mod duties;

pub use admin::ROOT_TAG;
pub(crate) use admin::generate_join_token;

pub(crate) use admin::CaAdmin;
