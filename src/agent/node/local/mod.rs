//! What an agent does for its own node: it keeps the registrations on disk, runs their checks and has the catalog
//! follow.
//!
//! [`core`] joins three machines: the registry, the checks, and anti-entropy. Whoever has news for them (a request, a
//! run that is over, the driver when something falls due) takes their lock, takes one step and is done, so a heartbeat
//! that changes nothing wakes nobody. What has to wait for a disk or the network is outside: [`change`] for what
//! clients ask, [`driver`] for the rest. A run has a task for as long as it takes; a check that is not being run has
//! none.

mod aliases;
mod change;
mod containers;
mod core;
mod driver;
mod life;
mod lint_log;
mod records;
mod runs;
mod tokens;
mod write_failures;

pub(crate) use driver::RegistrationDriver;

use self::core::{LocalCore, RunExecutor, StepTime};
use crate::agent::checks::{self, ProbeSetting};
use crate::agent::support::start_error::{DefinitionRefused, StartError};
use crate::config::{Config, ScriptChecks};
use crate::health::{self, CheckId, CheckResult, RunNumber};
use crate::logic::antientropy::{self, node_spec};
use crate::logic::local::{Local, LocalSettings, LocalView, RecordFolder};
use crate::model::{NodeId, Probe};
use crate::runtime::{Runtime, watch};
use crate::state::nodes::NodeSpec;
use arc_swap::ArcSwap;
use runs::RunStart;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use write_failures::WriteFailures;

/// The agent's registrations, at work. Clones are the same.
pub(crate) struct LocalAgent<R: Runtime>(Arc<SharedLocal<R>>);

struct SharedLocal<R: Runtime> {
    core: Mutex<LocalCore<R::JoinHandle<()>>>,
    /// What the core's registry shows, for readers without its lock.
    view: ArcSwap<LocalView>,
    /// The view as of the last change of a service: checks change too often to wake those who wait for a service.
    services: watch::Sender<Arc<LocalView>>,
    /// Held while a registration is judged, written and made: the files are in the order of the changes.
    changing: tokio::sync::Mutex<()>,
    /// There is something for the driver to do.
    driver: Notify,
    /// There are check states to be written.
    states: Notify,
    /// Somebody waits until they are.
    urgent: Notify,
    /// Alias checks may follow other nodes than before.
    aliases: Notify,
    /// The same, for the task that resolves the tokens of alias checks of this agent's own services.
    alias_tokens: Notify,
    disk: R::Disk,
    /// The last life that was written down. Held while another is.
    life: tokio::sync::Mutex<u64>,
    /// Held while check states are written: one round may outlast whoever began it.
    writing: Arc<Mutex<()>>,
    /// What the catalog could not be told.
    write_failures: Mutex<WriteFailures>,
    lint_log: Mutex<lint_log::LintLog>,
    setting: ProbeSetting,
    scripts: ScriptChecks,
    /// How long one attempt to tell the catalog may take.
    attempt: Duration,
}

/// Whoever speaks for a TTL check of a file has to know that it is listed under another ID.
fn warn_of_other_ids(config: &Config, view: &LocalView) {
    for service in &config.services {
        for check in service.checks.iter().filter(|check| matches!(check.probe, Probe::Ttl { .. })) {
            let holder = view.checks.get(check.id.as_str()).map(|known| known.definition.service_id.as_str());
            if let Some(holder) = holder.filter(|holder| *holder != service.spec.id) {
                let (service, check) = (&service.spec.id, &check.id);
                tracing::warn!(
                    service,
                    check,
                    holder,
                    "a TTL check is listed as {check}:{service}, for another service reports to {check}"
                );
            }
        }
    }
}

fn own_node(config: &Config, node_id: NodeId, meta: &BTreeMap<String, String>) -> NodeSpec {
    node_spec(node_id, config.node_name.clone(), config.advertise_addr, config.advertise_addr_wan, meta.clone())
}

impl<R: Runtime> Clone for LocalAgent<R> {
    fn clone(&self) -> LocalAgent<R> {
        LocalAgent(self.0.clone())
    }
}

impl<R: Runtime> LocalAgent<R> {
    /// Takes up what earlier lives registered and what the configuration defines. Nothing is run or told before the
    /// driver looks.
    pub async fn open(config: &Config, node_id: NodeId, disk: R::Disk, setting: ProbeSetting) -> Result<LocalAgent<R>, StartError> {
        records::create_directories(&disk).map_err(StartError::Registrations)?;
        let known = records::read_all(&disk).map_err(StartError::Registrations)?;
        let now = now::<R>();
        let settings = LocalSettings { has_acls: config.acl.enabled, ..LocalSettings::of(config.node_name.clone()) };
        let services = config.services.iter().cloned().map(change::complete).collect();
        let checks = config.checks.clone();
        let resumed = Local::resume(settings, now.wall, known, services, checks);
        let (local, effects) = resumed.map_err(|why| DefinitionRefused::of(config, why))?;
        warn_of_other_ids(config, local.view());
        let durable: Vec<_> =
            effects.files.iter().filter(|change| records::file_of(change).folder != RecordFolder::States).cloned().collect();
        records::write(&disk, &durable).await.map_err(StartError::Registrations)?;
        let tuning = &config.check_tuning;
        let health = health::HealthSetup { output_limit: tuning.output_max_size, ..health::HealthSetup::consul(R::random()) };
        let node = own_node(config, node_id, &config.node_meta);
        let life = life::begin(&disk).await;
        let sync = antientropy::SyncSetup { id: node_id, life, node, check_update_interval: tuning.update_interval, seed: R::random() };
        let view = Arc::new(local.view().clone());
        let agent = LocalAgent(Arc::new(SharedLocal {
            core: Mutex::new(LocalCore::new(local, health, sync, now, tuning.discard_output, R::open_files())),
            view: ArcSwap::new(view.clone()),
            services: watch::channel(view).0,
            changing: tokio::sync::Mutex::default(),
            driver: Notify::new(),
            states: Notify::new(),
            urgent: Notify::new(),
            aliases: Notify::new(),
            alias_tokens: Notify::new(),
            disk,
            life: tokio::sync::Mutex::new(life),
            writing: Arc::default(),
            write_failures: Mutex::default(),
            lint_log: Mutex::default(),
            setting,
            scripts: tuning.scripts,
            attempt: config.rpc_hold_timeout,
        }));
        agent.step(|core, now| core.carry_out(now, effects, &agent));
        Ok(agent)
    }

    /// The registrations as they stand.
    pub fn view(&self) -> Arc<LocalView> {
        self.0.view.load_full()
    }

    /// The registrations whenever a service of them changes.
    pub fn watch(&self) -> watch::Receiver<Arc<LocalView>> {
        self.0.services.subscribe()
    }

    /// Whether something is still to be written to the catalog.
    pub fn has_unwritten_changes(&self) -> bool {
        let status = self.0.core.lock().expect("no panic while held").sync_status();
        status.waiting + status.under_way > 0
    }

    /// Compares the catalog with the registrations soon: a new token may be allowed what the old one was not.
    pub fn sync_soon(&self) {
        self.tell(crate::logic::antientropy::SyncInput::ServerFound);
    }

    /// From now on the node that was `started` so has this metadata in the catalog.
    pub fn set_node_meta(&self, started: &Config, node_id: NodeId, meta: &BTreeMap<String, String>) {
        self.tell(antientropy::SyncInput::Node(own_node(started, node_id, meta)));
    }

    /// Runs of checks under way, and those that wait for room.
    pub fn run_counts(&self) -> (usize, usize) {
        self.0.core.lock().expect("no panic while held").runs.counts()
    }

    fn write_failures(&self) -> MutexGuard<'_, WriteFailures> {
        self.0.write_failures.lock().expect("no panic while held")
    }

    /// How far the catalog follows.
    pub fn sync_status(&self) -> antientropy::SyncStatus {
        self.0.core.lock().expect("no panic while held").sync_status()
    }

    /// Ends all runs, and writes down how the checks stand.
    pub async fn rest(&self) {
        let (runs, states) = self.step(|core, now| (core.runs.take_all(), core.rest(now)));
        runs.iter().for_each(R::abort);
        self.write_last_states(states).await;
    }

    /// Takes one step, then shows what changed and wakes whom it concerns.
    fn step<X>(&self, take: impl FnOnce(&mut LocalCore<R::JoinHandle<()>>, StepTime) -> X) -> X {
        let mut core = self.0.core.lock().expect("no panic while held");
        let had_states = core.has_states();
        let taken = take(&mut core, now::<R>());
        self.show(core.view());
        if core.needs_driver() {
            self.0.driver.notify_one();
        }
        if core.has_states() && !had_states {
            self.0.states.notify_one();
        }
        taken
    }

    fn show(&self, view: &LocalView) {
        let shown = self.0.view.load();
        let same_services = shown.services.ptr_eq(&view.services);
        if same_services && shown.checks.ptr_eq(&view.checks) {
            return;
        }
        let view = Arc::new(view.clone());
        self.0.view.store(view.clone());
        if !same_services {
            self.0.services.send(view);
        }
    }

    fn done(&self, check: CheckId, run: RunNumber, found: CheckResult) {
        self.step(|core, now| core.done(now, check, run, found, self));
    }
}

impl<R: Runtime> RunExecutor for LocalAgent<R> {
    type Held = R::JoinHandle<()>;

    fn begin(&self, start: RunStart) -> R::JoinHandle<()> {
        let agent = self.clone();
        R::spawn(async move {
            let found = checks::run::<R>(&start.probe, start.timeout, start.output_limit, &agent.0.setting).await;
            agent.done(start.check, start.run, found);
        })
    }

    fn cancel(&self, held: R::JoinHandle<()>) {
        R::abort(&held);
    }
}

fn now<R: Runtime>() -> StepTime {
    StepTime { at: R::now(), wall: R::wall() }
}

#[cfg(test)]
mod tests;
