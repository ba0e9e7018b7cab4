//! `docker`: the image's entrypoint, and commands that set up an agent's container and DNS for other containers.

mod account;
mod bridge;
pub(super) mod dns_setup;
pub(super) mod entrypoint;
mod image_defaults;
mod init;
mod placement;
mod quote;
mod resolvers;
pub(super) mod run_line;

pub(super) use resolvers::of_host;
