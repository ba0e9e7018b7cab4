//! Drives the container registrar: feeds it Docker's events, and executes its decisions.

mod link;
mod local;
pub mod rules;
#[cfg(test)]
mod tests;

use crate::rules::{
    ListedContainer, PROBLEM_KEY, RegisteredServices, Registrar, RegistrarInput, RegistrarOptions,
    RegistrarOutput, RegistrationChange,
};
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use link::DockerLink;
use muster_checks::docker::DockerClient;
use muster_model::simulation::audit;
use muster_model::{Instant, Machine};
use muster_runtime::Runtime;
use std::collections::VecDeque;
use std::future::Future;
use std::path::PathBuf;

pub use local::LocalRegistry;

/// Containers inspected concurrently.
const MAX_INSPECTIONS: usize = 16;

/// An agent with which the services of containers are registered. Clones refer to the same agent.
pub trait ServiceRegistry: Clone + Send + Sync + 'static {
    /// The agent's current services.
    fn registered(&self) -> impl Future<Output = Result<RegisteredServices, String>> + Send;

    /// Applies the changes. Returns the rejected services with the reasons, or an error if the agent is unreachable.
    fn apply(
        &self,
        changes: Vec<RegistrationChange>,
    ) -> impl Future<Output = Result<Vec<(String, String)>, String>> + Send;
}

/// Registers the services of the containers that run on this host.
pub struct ContainerRegistrar<S> {
    /// The Docker socket.
    pub socket: PathBuf,
    /// How containers become services.
    pub options: RegistrarOptions,
    /// The agent that receives the registrations.
    pub registry: S,
}

/// The result of a finished task, and what to log about it.
struct WorkOutcome {
    input: RegistrarInput,
    trouble: Option<String>,
}

impl From<RegistrarInput> for WorkOutcome {
    fn from(input: RegistrarInput) -> WorkOutcome {
        WorkOutcome {
            input,
            trouble: None,
        }
    }
}

/// The tasks in progress.
struct UnderWay<'a, R: Runtime, S> {
    registry: &'a S,
    work: FuturesUnordered<BoxFuture<'static, WorkOutcome>>,
    /// Containers that wait to be inspected.
    waiting: VecDeque<(DockerClient<R>, String, u64)>,
    /// Inspections in progress.
    looks: usize,
}

impl<S: ServiceRegistry> ContainerRegistrar<S> {
    /// Runs until it is dropped, and survives restarts of the engine.
    pub async fn run<R: Runtime>(self) {
        let mut registrar = Registrar::new(self.options);
        let mut link = DockerLink::<R>::new(self.socket);
        let mut under_way = UnderWay {
            registry: &self.registry,
            work: FuturesUnordered::new(),
            waiting: VecDeque::new(),
            looks: 0,
        };
        let mut trouble = None;
        loop {
            audit("registrar", || registrar.check_invariants());
            let input = tokio::select! {
                biased;
                // Results first, so that the registrar decides on all of them together.
                Some(found) = under_way.work.next(), if !under_way.work.is_empty() => {
                    if found.trouble.is_some() && found.trouble != trouble {
                        tracing::warn!(trouble = found.trouble, "cannot reconcile containers with registrations; retrying");
                    }
                    if found.trouble.is_some() || matches!(found.input, RegistrarInput::Compared { .. }) {
                        trouble = found.trouble;
                    }
                    Some(found.input)
                }
                update = link.next() => Some(update),
                () = until::<R>(registrar.poll_timeout().map(|deadline| deadline.at)) => None,
            };
            under_way.looks -= usize::from(matches!(input, Some(RegistrarInput::Inspected { .. })));
            match input {
                Some(input) => registrar.handle(R::now(), input),
                None => registrar.handle_timeout(R::now()),
            }
            while let Some(output) = registrar.poll_output() {
                under_way.carry_out(output, link.client());
            }
            under_way.look_on();
        }
    }
}

impl<R: Runtime, S: ServiceRegistry> UnderWay<'_, R, S> {
    fn carry_out(&mut self, output: RegistrarOutput, docker: Option<&DockerClient<R>>) {
        let registry = self.registry.clone();
        match output {
            RegistrarOutput::Compare { round } => {
                let docker = docker.cloned();
                self.work
                    .push(async move { compare(docker, registry, round).await }.boxed());
            }
            RegistrarOutput::Inspect { container, look } => match docker {
                Some(docker) => self.waiting.push_back((docker.clone(), container, look)),
                // The connection ended before the inspection started.
                None => tracing::debug!(
                    container,
                    "container not inspected: Docker is not connected"
                ),
            },
            RegistrarOutput::Apply(changes) => {
                changes.iter().for_each(log_changes);
                self.work.push(
                    async move { RegistrarInput::Applied(registry.apply(changes).await).into() }
                        .boxed(),
                );
            }
            RegistrarOutput::Warn(text) => tracing::warn!("{text}"),
        }
    }

    fn look_on(&mut self) {
        while self.looks < MAX_INSPECTIONS
            && let Some((docker, container, look)) = self.waiting.pop_front()
        {
            self.looks += 1;
            self.work
                .push(async move { inspect(docker, container, look).await.into() }.boxed());
        }
    }
}

async fn compare<R: Runtime, S: ServiceRegistry>(
    docker: Option<DockerClient<R>>,
    registry: S,
    round: u64,
) -> WorkOutcome {
    let found: Result<(Vec<ListedContainer>, RegisteredServices), String> = async {
        let docker = docker.ok_or("there is no engine")?;
        let running = docker
            .containers()
            .await
            .map_err(|error| error.to_string())?;
        Ok((running, registry.registered().await?))
    }
    .await;
    let (found, trouble) =
        found.map_or_else(|trouble| (None, Some(trouble)), |found| (Some(found), None));
    WorkOutcome {
        input: RegistrarInput::Compared { round, found },
        trouble,
    }
}

async fn inspect<R: Runtime>(
    docker: DockerClient<R>,
    container: String,
    look: u64,
) -> RegistrarInput {
    let found = docker.container(&container).await;
    let found = found
        .map(|found| found.map(Box::new))
        .map_err(|error| tracing::debug!(container, %error, "cannot inspect container"));
    RegistrarInput::Inspected {
        container,
        look,
        found,
    }
}

fn log_changes(change: &RegistrationChange) {
    match change {
        RegistrationChange::Register(definition) => {
            let spec = &definition.spec;
            tracing::info!(
                service = spec.name,
                id = spec.id,
                address = spec.address,
                port = spec.port,
                "a container's service is registered"
            );
            if let Some(problem) = spec.meta.get(PROBLEM_KEY) {
                tracing::warn!(
                    id = spec.id,
                    problem,
                    "ignoring an invalid SERVICE_* setting of a container"
                );
            }
        }
        RegistrationChange::Deregister(id) => {
            tracing::info!(id, "a container's service is deregistered")
        }
        RegistrationChange::Report { service, says } => {
            tracing::debug!(
                id = service,
                status = says.status.as_str(),
                "container health changed"
            );
        }
    }
}

async fn until<R: Runtime>(wake_at: Option<Instant>) {
    match wake_at {
        Some(wake_at) => R::sleep_until(wake_at).await,
        None => std::future::pending().await,
    }
}
