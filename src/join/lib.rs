//! Layer 3: which agents this one joins: auto-join, the choice between rival clusters, the tags of servers, and
//! the ACL mode that they gossip.
//!
//! This crate may use layers 0 to 2.

pub mod acl_mode;
pub mod cluster_choice;
pub mod discover;
pub mod founding;
pub mod server_tags;
