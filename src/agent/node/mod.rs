//! State that belongs to this node: registrations and checks, the cache, user events and watches.

pub mod events;
pub mod keyring;
pub mod local;
pub mod subscriptions;
pub mod watches;
