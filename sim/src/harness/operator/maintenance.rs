//! Rolling upgrades as in `docs/operate/upgrading.md`, and days without power.

use super::{Abandoned, LOGBOOK, Operator, RETRY_DELAY, has_started, releases};
use crate::harness::script::note;
use serde_json::Value;
use sim_plan::outsiders::is_remote;
use sim_record::{Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use std::time::Duration;

const DAY_MILLIS: i64 = 86_400_000;
const FINALIZE: &str = "PUT operator/upgrade/finalize";

impl Operator {
    pub(super) async fn upgrade(&mut self) -> Result<(), Abandoned> {
        for host in self.in_any_order() {
            if releases::is_older(host) {
                self.await_health().await?;
                self.restart_as(host, false).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn roll_back(&mut self) -> Result<(), Abandoned> {
        for host in self.in_any_order() {
            if releases::is_older(host) {
                continue;
            }
            self.await_health().await?;

            let is_server = self.plan.servers.contains(&host) || is_remote(host);
            let may_be_finalized =
                self.plan.finalizes_by_itself() || LOGBOOK.with_borrow(|log| log.may_be_finalized);
            if !(is_server && may_be_finalized) {
                self.restart_as(host, true).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn finalize(&mut self) -> Result<(), Abandoned> {
        self.finalize_too_early().await;

        // Another operator may be rolling back.
        while self.plan.servers.iter().copied().any(releases::is_older) {
            self.upgrade().await?;
        }
        LOGBOOK.with_borrow_mut(|log| log.may_be_finalized = true);

        loop {
            let server = self.any_server();
            let step = match self.ask(server, FINALIZE, &Value::Null).await {
                Ok(status) if status["Finalized"] == true => return Ok(()),
                Ok(status) => status.to_string(),
                Err(failure) => failure,
            };
            self.pause(RETRY_DELAY, step).await?;
            self.prune_members().await?;
        }
    }

    /// The operator has overlooked an older server. E4 judges what the cluster makes of it.
    async fn finalize_too_early(&mut self) {
        let mut servers = self.plan.servers.iter().copied();
        // A server that was removed does not count, and would be locked out.
        if !servers.any(releases::was_never_upgraded) || self.plan.has_fault(Fault::removes_voter) {
            return;
        }

        // The request may arrive late, when another operator has upgraded that server.
        LOGBOOK.with_borrow_mut(|log| log.may_be_finalized = true);

        let server = self.any_server();
        if let Err(refusal) = self.ask(server, FINALIZE, &Value::Null).await {
            note(format!("finalizing too early: {refusal}"));
        }
    }

    /// The hosts that began with the older release.
    fn in_any_order(&mut self) -> Vec<HostId> {
        let mut hosts = self.plan.older.clone();
        hosts.sort_by_cached_key(|_| self.rng.bits());
        hosts
    }

    /// Waits until all servers are healthy, as the manual asks. Now and then the operator does not.
    async fn await_health(&mut self) -> Result<(), Abandoned> {
        if self.rng.chance(750_000) {
            self.insist("GET operator/autopilot/health", &Value::Null)
                .await?;
        }
        Ok(())
    }

    async fn restart_as(&self, host: HostId, is_older: bool) -> Result<(), Abandoned> {
        let release = if is_older { "previous" } else { "new" };
        note(format!("{host} gets the {release} release"));
        releases::install(host, is_older);

        // The fault lasts until the agent has restarted.
        let stop = self
            .faults
            .inject(&Fault::Stop(FaultTarget::At(host)), None);
        self.faults.heal(stop);

        let has_restarted = || has_started(host) && releases::runs_as_installed(host);
        self.wait_for("the restart", has_restarted).await
    }

    /// Nothing runs in those days, so only the wall clocks need to move.
    pub(super) async fn power_off(&self, days: u8) {
        let agents = self.plan.agents();
        let blackout = self.faults.inject(&Fault::Blackout(agents.clone()), None);

        for host in agents {
            let step = Fault::WallStep(FaultTarget::At(host), i64::from(days) * DAY_MILLIS);
            self.faults.heal(self.faults.inject(&step, None));
        }

        KernelWait::after(Duration::from_secs(1).min(self.time_left())).await;
        self.faults.heal(blackout);
    }
}
