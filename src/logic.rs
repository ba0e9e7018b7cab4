//! The paths under which the sans-IO crates of layer 3, and the rules of the features, were released.

pub use muster_containers::{rules as containers, rules as registrar};
pub use muster_join::{cluster_choice, discover, server_tags};
pub use muster_leader::{autopilot, expiry, reconcile};
pub use muster_node::{antientropy, events, local, watches};
pub use muster_proxy::rules as proxy;
pub use muster_query::subscriptions;
pub use muster_route::{budget, rate_limit};
pub use {muster_consul as consul, muster_login as login, muster_query as query};

/// What a token may read and write.
pub mod access {
    pub use muster_node::access::{
        authorize_local, authorize_scope, local_service, sees_local_check, unknown_target,
    };
    pub use muster_query::access::*;
}

/// The servers of other datacenters, and their addresses.
pub mod federation {
    pub use muster_query::translate::{translate, translate_for_dns, translate_instances};
    pub use muster_route::federation::*;
}
