//! Everything that goes through the servers: request routing, ACLs, federation, leader duties and snapshots.

pub mod access;
pub mod archives;
pub mod backup;
pub mod bootstrap;
pub mod cloud_client;
pub mod coordinates;
pub mod federation;
pub(crate) mod formats;
pub mod identity;
pub mod journal;
pub mod leader;
pub(crate) mod operations;
pub mod requests;
mod upgrade;
