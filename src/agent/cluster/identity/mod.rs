//! The leader's part in the built-in CA.

mod admin;
mod duties;

pub(crate) use admin::{ROOT_TAG, generate_join_token};

pub(crate) use admin::CaAdmin;
