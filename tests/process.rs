//! End-to-end tests of real agent processes on loopback addresses with the default ports. They are few and shallow: the
//! simulator covers the rest.
#![allow(
    clippy::disallowed_methods,
    reason = "a test of real sockets and processes lives on the real clock and on threads"
)]

#[path = "conformance/http.rs"]
mod http;

#[path = "process/mod.rs"]
mod process;
