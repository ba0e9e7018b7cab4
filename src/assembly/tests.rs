//! A future is allocated per connection or blocking query, so its size limits how many an agent can hold.

use super::handle::Agent;
use muster_agent::cluster::requests::CallOrigin;
use muster_agent::cluster::requests::Router;
use muster_agent::http::request::answer;
use muster_agent::http::{Backend, SharedHttp};
use muster_agent::node::subscriptions::Subscriptions;
use muster_runtime::tokio::Tokio;
use std::net::Ipv4Addr;

/// The size of the future that `make` returns. It is never called.
fn size<P: 'static, A: 'static, B, F: Future>(
    _make: impl FnOnce(&'static P, &'static A, B) -> F,
) -> usize {
    size_of::<F>()
}

#[test]
fn a_connection_holds_little_for_the_request_it_answers() {
    let client = Ipv4Addr::LOCALHOST.into();
    let answering = size(
        |shared: &'static std::sync::Arc<SharedHttp<Agent<Tokio>>>, activity, request| {
            answer::<Tokio, _>(shared, activity, client, request)
        },
    );
    assert!(answering < 6_144, "{answering} bytes for each connection");
}

#[test]
fn a_read_that_waits_takes_little_memory() {
    let read = size(|router: &'static Router<Tokio>, query, options| {
        router.read(query, options, CallOrigin::Agent)
    });
    let for_client = size(
        |subscriptions: &'static Subscriptions<Tokio>, query, options| {
            subscriptions.read_for_client(query, options)
        },
    );
    let whole = size(
        |agent: &'static Agent<Tokio>, _: &'static (), (query, options)| agent.read(query, options),
    );

    // The allocator's next size is 2,560 bytes.
    assert!(
        whole <= 2_048,
        "{whole} bytes, with {for_client} for read_for_client and {read} for the router's read"
    );
}
