//! The agent's own node: persists its registrations, runs their checks and syncs them to the catalog.
//!
//! `core` joins three state machines: the registry, the check scheduler and anti-entropy. A request, a finished run
//! or the driver takes their lock for one step, so a TTL update that changes nothing wakes no task. Disk and network
//! I/O happen outside the lock: in `change` and `withdrawals` for client requests, in `driver` for the rest. A
//! check has a task only while it runs.

mod aliases;
mod change;
mod consul_files;
mod containers;
mod core;
mod driver;
mod group_commit;
mod hand_back;
mod life;
mod lint_log;
mod maintenance_requests;
mod records;
mod removals;
mod runs;
mod spare_files;
mod tokens;
mod withdrawals;
mod write_failures;

pub use driver::RegistrationDriver;
pub use withdrawals::NotStored;

use self::core::{LocalCore, RunExecutor, StepTime};
use crate::support::start_error::{DefinitionRefused, StartError};
use arc_swap::ArcSwap;
use muster_checks::ProbeSetting;
use muster_config::{Config, ScriptChecks};
use muster_health::{self as health, CheckId, CheckResult, RunNumber};
use muster_model::{NodeId, Probe};
use muster_node::antientropy::{self, node_spec};
use muster_node::local::{Local, LocalSettings, LocalView, RecordFolder};
use muster_runtime::progress::ProgressMark;
use muster_runtime::{Runtime, watch};
use muster_state::nodes::NodeSpec;
use runs::RunStart;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use write_failures::WriteFailures;

/// A handle to the agent's registrations and checks, cheap to clone.
pub struct LocalAgent<R: Runtime>(Arc<SharedLocal<R>>);

struct SharedLocal<R: Runtime> {
    core: Mutex<LocalCore<R::JoinHandle<()>>>,
    /// A snapshot of the registry, for lock-free reads.
    view: ArcSwap<LocalView>,
    /// The snapshot at the last change of a service. Checks change too often to wake the watchers of services.
    services: watch::Sender<Arc<LocalView>>,
    /// Held while a change is validated, written and applied, so that the files are in the order of the changes.
    changing: tokio::sync::Mutex<()>,
    commits: group_commit::CommitQueue,
    /// When the holder of `changing` last completed a sync.
    disk_progress: ProgressMark,
    /// Locked inside a step, or alone.
    unstored: Mutex<withdrawals::UnstoredFiles>,
    /// Wakes the driver.
    driver: Notify,
    /// Signals check states to persist.
    states: Notify,
    /// Signals that a request waits for them.
    urgent: Notify,
    /// Signals that the targets of alias checks may have changed.
    aliases: Notify,
    /// The same, for the task that resolves the tokens of alias checks of this agent's own services.
    alias_tokens: Notify,
    /// Signals that the catalog may have requests for maintenance.
    maintenance_requests: Notify,
    disk: R::Disk,
    /// Whether a Consul agent has run in the data directory.
    is_shared_with_consul: bool,
    /// Signals that Consul's files are outdated.
    records_written: Notify,
    /// The last persisted restart counter. Held during a write.
    life: tokio::sync::Mutex<u64>,
    /// Held while check states are written, because a round may outlive the task that started it.
    writing: Arc<Mutex<()>>,
    write_failures: Mutex<WriteFailures>,
    removals: removals::RemovalCauses,
    lint_log: Mutex<lint_log::LintLog>,
    setting: ProbeSetting,
    scripts: ScriptChecks,
    /// The timeout of one sync attempt.
    attempt: Duration,
}

/// Warns about a TTL check from a file that is registered under another ID, which its updates must use.
fn warn_of_other_ids(config: &Config, view: &LocalView) {
    for service in &config.services {
        for check in service
            .checks
            .iter()
            .filter(|check| matches!(check.probe, Probe::Ttl { .. }))
        {
            let holder = view
                .checks
                .get(check.id.as_str())
                .map(|known| known.definition.service_id.as_str());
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
    let mut node = node_spec(
        node_id,
        config.node_name.clone(),
        config.advertise_addr,
        config.advertise_addr_wan,
        meta.clone(),
    );
    node.optional
        .take_reserved_keys(&mut config.locality.clone());
    node.tagged_addresses
        .extend(config.tagged_addresses.clone());
    node
}

impl<R: Runtime> Clone for LocalAgent<R> {
    fn clone(&self) -> LocalAgent<R> {
        LocalAgent(self.0.clone())
    }
}

impl<R: Runtime> LocalAgent<R> {
    /// Loads the persisted registrations and the configured definitions. Nothing runs until the driver starts.
    pub async fn open(
        config: &Config,
        node_id: NodeId,
        disk: R::Disk,
        setting: ProbeSetting,
    ) -> Result<LocalAgent<R>, StartError> {
        records::create_directories(&disk).map_err(StartError::Registrations)?;
        let known = records::read_all::<R>(&disk, config.check_tuning.scripts)
            .await
            .map_err(StartError::Registrations)?;
        let now = now::<R>();
        let settings = LocalSettings {
            has_acls: config.acl.enabled,
            ..LocalSettings::of(config.node_name.clone())
        };
        let services = config
            .services
            .iter()
            .cloned()
            .map(change::complete)
            .collect();
        let checks = config.checks.clone();
        let resumed = Local::resume(settings, now.wall, known, services, checks);
        let (local, effects) = resumed.map_err(|why| DefinitionRefused::of(config, why))?;
        warn_of_other_ids(config, local.view());
        let durable: Vec<_> = effects
            .files
            .iter()
            .filter(|change| records::file_of(change).folder != RecordFolder::States)
            .cloned()
            .collect();
        records::write(&disk, &durable)
            .await
            .map_err(StartError::Registrations)?;
        _ = spare_files::replenish(&disk);

        let tuning = &config.check_tuning;
        let health = health::HealthSetup {
            output_limit: tuning.output_max_size,
            ..health::HealthSetup::consul(R::random())
        };
        let node = own_node(config, node_id, &config.node_meta);
        let life = life::begin(&disk).await;
        let sync = antientropy::SyncSetup {
            id: node_id,
            life,
            node,
            check_update_interval: tuning.update_interval,
            seed: R::random(),
        };
        let view = Arc::new(local.view().clone());
        let agent = LocalAgent(Arc::new(SharedLocal {
            core: Mutex::new(LocalCore::new(
                local,
                health,
                sync,
                now,
                tuning.discard_output,
                R::open_files(),
            )),
            view: ArcSwap::new(view.clone()),
            services: watch::channel(view).0,
            changing: tokio::sync::Mutex::default(),
            commits: Default::default(),
            disk_progress: ProgressMark::default(),
            unstored: Mutex::default(),
            driver: Notify::new(),
            states: Notify::new(),
            urgent: Notify::new(),
            aliases: Notify::new(),
            alias_tokens: Notify::new(),
            maintenance_requests: Notify::new(),
            is_shared_with_consul: consul_files::is_shared(&disk),
            records_written: Notify::new(),
            disk,
            life: tokio::sync::Mutex::new(life),
            writing: Arc::default(),
            write_failures: Mutex::default(),
            removals: Default::default(),
            lint_log: Mutex::default(),
            setting,
            scripts: tuning.scripts,
            attempt: config.rpc_hold_timeout,
        }));
        agent.step(|core, now| core.carry_out(now, effects, &agent));
        Ok(agent)
    }

    /// A snapshot of the registrations.
    pub fn view(&self) -> Arc<LocalView> {
        self.0.view.load_full()
    }

    /// Watches the registrations for changes of services.
    pub fn watch(&self) -> watch::Receiver<Arc<LocalView>> {
        self.0.services.subscribe()
    }

    /// Whether something is still to be written to the catalog.
    pub fn has_unwritten_changes(&self) -> bool {
        let status = self
            .0
            .core
            .lock()
            .expect("no panic while held")
            .sync_status();
        status.waiting + status.under_way > 0
    }

    /// Schedules a full sync, because a new token may have permissions that the old one lacked.
    pub fn sync_soon(&self) {
        self.tell(muster_node::antientropy::SyncInput::ServerFound);
    }

    /// Sets the node's metadata in the catalog. The rest of the node comes from `started`.
    pub fn set_node_meta(
        &self,
        started: &Config,
        node_id: NodeId,
        meta: &BTreeMap<String, String>,
    ) {
        self.tell(antientropy::SyncInput::Node(own_node(
            started, node_id, meta,
        )));
    }

    /// The numbers of running and queued check runs.
    pub fn run_counts(&self) -> (usize, usize) {
        self.0
            .core
            .lock()
            .expect("no panic while held")
            .runs
            .counts()
    }

    fn write_failures(&self) -> MutexGuard<'_, WriteFailures> {
        self.0.write_failures.lock().expect("no panic while held")
    }

    /// How far the catalog is in sync with the registrations.
    pub fn sync_status(&self) -> antientropy::SyncStatus {
        self.0
            .core
            .lock()
            .expect("no panic while held")
            .sync_status()
    }

    /// Why registrations have not reached the catalog, by the instance's ID.
    pub fn sync_obstacles(&self) -> BTreeMap<Arc<str>, antientropy::SyncObstacle> {
        self.0
            .core
            .lock()
            .expect("no panic while held")
            .sync_obstacles()
    }

    /// Cancels all runs and persists the check states.
    pub async fn rest(&self) {
        let (runs, states) = self.step(|core, now| (core.runs.take_all(), core.rest(now)));
        runs.iter().for_each(R::abort);
        self.write_last_states(states).await;
        Box::pin(self.update_consuls_files()).await;
    }

    /// Runs one step under the lock, publishes the changes and wakes the affected tasks.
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
        let same_checks =
            shown.checks.ptr_eq(&view.checks) && shown.tag_checks.ptr_eq(&view.tag_checks);
        if same_services && same_checks {
            return;
        }
        let view = Arc::new(view.clone());
        self.0.view.store(view.clone());
        if !same_services {
            self.0.services.send(view);
        }
    }

    fn note_sync(&self) {
        self.0.disk_progress.note(R::now());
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
            let found = muster_checks::run::<R>(
                &start.probe,
                start.timeout,
                start.output_limit,
                &agent.0.setting,
            )
            .await;
            agent.done(start.check, start.run, found);
        })
    }

    fn cancel(&self, held: R::JoinHandle<()>) {
        R::abort(&held);
    }
}

fn now<R: Runtime>() -> StepTime {
    StepTime {
        at: R::now(),
        wall: R::wall(),
    }
}

#[cfg(test)]
mod tests;
