//! The instances of the service: their registration, their heartbeats and failures, and their removal.
//!
//! They have TTL checks, so no agent needs to reach this host.

use super::evidence::{SightedRow, TtlUpdate, WatchedResult};
use super::{DiscoveryRun, DiscoverySetupError};
use crate::live::{FORMS_WITHIN, RequestError, StatusLine, TICK};
use futures_util::future::join_all;
use sim_record::Prng;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The TTL of the instances that fall silent, and that of the others.
const SHORT_TTL: Duration = Duration::from_secs(2);
const LONG_TTL: Duration = Duration::from_secs(60);
/// How long a status lasts beyond its bound, so that responses can be judged.
const JUDGED_MS: Range<u64> = 1_000..2_500;
/// How long the removal of the instances is tried.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

/// How an instance behaves. Each agent has one of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InstanceConduct {
    /// It never fails.
    Steady,
    /// It reports its failures.
    Failing,
    /// It stops its heartbeats, as a process that has crashed.
    Crashing,
}

impl InstanceConduct {
    pub(super) const ALL: [InstanceConduct; 3] = [
        InstanceConduct::Steady,
        InstanceConduct::Failing,
        InstanceConduct::Crashing,
    ];

    fn of(instance: usize) -> InstanceConduct {
        InstanceConduct::ALL[instance % InstanceConduct::ALL.len()]
    }

    pub(super) fn ttl(self) -> Duration {
        match self {
            InstanceConduct::Steady | InstanceConduct::Failing => LONG_TTL,
            InstanceConduct::Crashing => SHORT_TTL,
        }
    }
}

impl DiscoveryRun<'_> {
    pub(super) fn instance_numbers(&self) -> Range<usize> {
        0..self.evidence.borrow().instances.len()
    }

    fn agent_of(&self, instance: usize) -> usize {
        self.evidence.borrow().instances[instance].agent
    }

    /// Call it before a registration is sent, which may take effect even if it fails.
    pub(super) fn note_attempt(&self, agent: usize, id: String) {
        self.attempted.borrow_mut().push((agent, id));
    }

    /// Registers the instances, and waits until each agent lists the steady ones. A missing permission would otherwise
    /// look like a hidden instance.
    pub(crate) async fn register(&self) -> Result<(), DiscoverySetupError> {
        let began = Instant::now();
        for number in self.instance_numbers() {
            self.register_instance(number, began + FORMS_WITHIN).await?;
        }

        loop {
            match self.check_listings().await {
                Err(_) if began.elapsed() < FORMS_WITHIN => {}
                result => return result,
            }
            (self.run.tell)(StatusLine::Progress(
                "waiting for the instances to be listed",
            ));
            sleep(4 * TICK).await;
        }
    }

    async fn register_instance(
        &self,
        number: usize,
        deadline: Instant,
    ) -> Result<(), DiscoverySetupError> {
        let agent = self.agent_of(number);
        let mut connection = self.run.connect(agent);
        let ttl = InstanceConduct::of(number).ttl();
        self.note_attempt(agent, self.names.instance(number));

        let mut may_exist = false;
        while let Err(error) = self.names.register(&mut connection, number, ttl).await {
            may_exist |= error.is_unknown;
            if !may_exist {
                self.attempted.borrow_mut().pop();
            }

            if !error.is_unknown || Instant::now() >= deadline {
                return Err(DiscoverySetupError::Registration {
                    agent: connection.name(),
                    service: self.names.service.clone(),
                    reason: error.reason,
                });
            }
            sleep(4 * TICK).await;
        }
        Ok(())
    }

    async fn check_listings(&self) -> Result<(), DiscoverySetupError> {
        let steady = self
            .instance_numbers()
            .filter(|number| InstanceConduct::of(*number) == InstanceConduct::Steady);
        let is_complete = |rows: Vec<SightedRow>| {
            let is_listed = |number| rows.contains(&SightedRow::instance(number as u32));
            match steady.clone().find(|number| !is_listed(*number)) {
                Some(number) => Err(RequestError::failed(format!(
                    "instance {number} is missing"
                ))),
                None => Ok(()),
            }
        };

        for number in steady.clone() {
            // If this fails, the instance is missing below.
            let mut connection = self.run.connect(self.agent_of(number));
            let _ = self.names.update_ttl(&mut connection, number, true).await;
        }

        for agent in self.agents.iter().copied() {
            let mut connection = self.run.connect(agent);
            let listed = self
                .names
                .query(&mut connection, WatchedResult::Service, "")
                .await;
            listed
                .and_then(|(_, rows)| is_complete(rows))
                .map_err(|error| DiscoverySetupError::NotListed {
                    agent: connection.name(),
                    service: self.names.service.clone(),
                    reason: error.reason,
                })?;

            if let Some(mut client) = self.srv_client(agent) {
                let listed = client.instances().await;
                listed
                    .and_then(is_complete)
                    .map_err(|error| DiscoverySetupError::NotInDns {
                        server: client.server.name.clone(),
                        name: client.name,
                        reason: error.reason,
                    })?;
            }
        }
        Ok(())
    }

    /// Lets an instance fail and recover until the run is over.
    pub(super) async fn run_instance(&self, number: usize) {
        let bounds = self.settings.bounds;
        let conduct = InstanceConduct::of(number);
        let mut rng = Prng::new(self.run.settings.seed, "instance", number as u64);
        let mut connection = self.run.connect(self.agent_of(number));

        let mut is_passing = true;
        let mut changes_at = Instant::now() + rng.millis(JUDGED_MS);
        loop {
            if conduct != InstanceConduct::Steady && Instant::now() >= changes_at {
                is_passing = !is_passing;
                let bound = match (is_passing, conduct) {
                    // Most recoveries are too short to be judged, which leaves time for more failures.
                    (true, _) if rng.chance(750_000) => Duration::ZERO,
                    (true, _) => bounds.show,
                    (false, InstanceConduct::Crashing) => bounds.hide + SHORT_TTL,
                    (false, _) => bounds.hide,
                };
                changes_at = Instant::now() + bound + rng.millis(JUDGED_MS);
            }

            if is_passing || conduct == InstanceConduct::Failing {
                let sent = self.run.now();
                let updated = self
                    .names
                    .update_ttl(&mut connection, number, is_passing)
                    .await;
                let update = TtlUpdate {
                    sent,
                    returned: self.run.now(),
                    is_passing,
                    is_acknowledged: updated.is_ok(),
                };
                self.evidence.borrow_mut().instances[number]
                    .updates
                    .push(update);
                self.run.count_evidence(1);
            }

            if !self.run.pause(HEARTBEAT_INTERVAL).await {
                return;
            }
        }
    }

    /// Deregisters the instances, and waits until the catalog has none. It says what is left.
    pub(crate) async fn deregister(&self) {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        let attempted = self.attempted.take();
        let removals = attempted
            .iter()
            .map(|(agent, id)| self.remove(*agent, id, deadline));
        if !join_all(removals).await.into_iter().all(|is_gone| is_gone) {
            return;
        }

        for agent in self.agents.iter().cycle() {
            let mut connection = self.run.connect(*agent);
            if let Ok(false) = self.names.is_in_catalog(&mut connection).await {
                return;
            }
            if Instant::now() >= deadline {
                break;
            }
            sleep(2 * TICK).await;
        }
        self.run.remark(&format!(
            "the service {} is deregistered, but stays in the catalog until its agents have synced",
            self.names.service
        ));
    }

    /// Returns whether the agent has confirmed that the instance is gone.
    async fn remove(&self, agent: usize, id: &str, deadline: Instant) -> bool {
        let mut connection = self.run.connect(agent);
        loop {
            let Err(error) = self.names.deregister(&mut connection, id).await else {
                return true;
            };
            if Instant::now() >= deadline {
                self.run.remark(&format!(
                    "an instance may be left at {} ({}); remove it there with 'muster services deregister -id={id}'",
                    connection.name(),
                    error.reason
                ));
                return false;
            }
            sleep(4 * TICK).await;
        }
    }
}
