//! `docker`: the image's entrypoint, and commands that set up an agent's container and DNS for other containers.

mod account;
mod bitnami;
mod bridge;
pub(super) mod dns_setup;
pub(super) mod entrypoint;
pub(super) mod health;
mod image_defaults;
mod init;
mod launch;
mod placement;
mod quote;
mod resolvers;
pub(super) mod run_line;
mod variables;
mod volumes;

pub(super) use image_defaults::with_second_dns_port;
pub(super) use quote::for_eval;
pub(super) use resolvers::of_host;
