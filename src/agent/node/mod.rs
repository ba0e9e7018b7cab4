//! State that belongs to this node: registrations and checks, the cache, user events and watches.

pub(crate) mod events;
pub(crate) mod keyring;
pub(crate) mod local;
pub(crate) mod subscriptions;
pub(crate) mod watches;
