//! Everything that goes through the servers: request routing, ACLs, federation, leader duties and snapshots.

pub(crate) mod access;
pub(crate) mod archives;
pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod cloud_client;
pub(crate) mod coordinates;
pub(crate) mod federation;
pub(crate) mod formats;
pub(crate) mod identity;
pub(crate) mod journal;
pub(crate) mod leader;
pub(crate) mod migration;
pub(crate) mod operations;
pub(crate) mod requests;
mod upgrade;
