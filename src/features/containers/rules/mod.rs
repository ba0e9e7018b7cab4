//! Automatic registration of Docker containers, following registrator's rules.
//!
//! [`services_of`] alone derives a container's services. [`Registrar`] keeps an agent's registrations in sync with
//! that, across failures of containers, Docker and the agent.

mod checks;
mod credentials;
mod machine;
mod options;
mod plan;
mod reach;
mod services;
mod tags;
mod variables;

#[cfg(test)]
mod tests;

pub use checks::docker_check_id;
pub use machine::{Registrar, RegistrarInput, RegistrarOutput};
pub use muster_checks::docker::container::{
    Container, HealthProbe, HealthState, ListedContainer, PublishedAddress,
};
pub use muster_node::local::REGISTRATION_KEY;
pub use options::{HostScripts, RegistrarOptions};
pub use plan::{ContainerRegistration, RegisteredServices, RegistrationChange};
pub use services::{CONTAINER_KEY, ContainerService, PROBLEM_KEY, services_of};
