//! Shows and finalizes an upgrade. The leader's loop raises the level (`leader/formats.rs`).

use super::operations::Operations;
use crate::cluster::requests::{AttemptEnd, CallContext};
use crate::wire::{AgentResponse, Operation, Refusal};
use muster_api::upgrade::{UpgradeOperation, UpgradeStatus};
use muster_gossip::MemberStatus;
use muster_model::FormatLevel;
use muster_model::simulation::announced_format;
use muster_raft::{Consistency, Raft};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long `finalize` waits for the leader's loop and for the commit.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl<R: Runtime> Operations<'_, R> {
    /// Executes `operation` on the leader.
    pub async fn manage_upgrade(
        self,
        context: CallContext<'_>,
        operation: UpgradeOperation,
    ) -> Result<UpgradeStatus, Refusal> {
        let status: UpgradeStatus = self.operate(context, Operation::Upgrade(operation)).await?;

        // An outdated leader answers for the last upgrade, because it knows no later level than its own.
        let outdated = self.outdated_servers(context);
        let servers = self.router.directory().all();
        let has_begun = servers.iter().any(|it| it.format > status.newest_level);
        if !has_begun || outdated.is_empty() {
            return Ok(status);
        }

        match operation {
            UpgradeOperation::Finalize => Err(upgrade_first(&outdated)),
            _ => Ok(UpgradeStatus {
                finalized: false,
                newest_level: announced_format(),
                outdated_servers: outdated,
                finalizes_in_seconds: None,
                ..status
            }),
        }
    }

    /// The leader's side of [`Operations::manage_upgrade`].
    pub(super) async fn manage_upgrade_here(
        self,
        raft: &Raft<R>,
        operation: UpgradeOperation,
    ) -> AttemptEnd<AgentResponse> {
        // An earlier leader may have raised the level, or a later one.
        let confirmed = raft
            .read_view_within(self.router.config().rpc_hold_timeout, Consistency::Default)
            .await;
        let Ok(Ok(active)) = confirmed.map(|view| view.map(|view| view.state.format())) else {
            return AttemptEnd::NotTaken;
        };

        match operation {
            UpgradeOperation::Finalize if active < announced_format() => self.finalize(raft).await,
            // The first leader is about to raise it.
            UpgradeOperation::Require(_) if active == FormatLevel::FIRST => AttemptEnd::NotTaken,
            UpgradeOperation::Require(needed) if active < needed => {
                let message = format!(
                    "the snapshot needs format level {needed}, and level {active} is in force: run 'muster operator upgrade finalize' first"
                );
                AttemptEnd::refused(Refusal::Refused(message))
            }
            _ => AttemptEnd::Done(Ok(AgentResponse::Upgrade(self.upgrade_status(raft)))),
        }
    }

    async fn finalize(self, raft: &Raft<R>) -> AttemptEnd<AgentResponse> {
        let term = raft.leadership().term;
        let deadline = R::now() + FINALIZE_TIMEOUT;

        loop {
            let status = self.upgrade_status(raft);
            if status.finalized {
                return AttemptEnd::Done(Ok(AgentResponse::Upgrade(status)));
            }
            if !status.outdated_servers.is_empty() {
                return AttemptEnd::refused(upgrade_first(&status.outdated_servers));
            }

            let leadership = raft.leadership();
            if !leadership.is_us() || leadership.term != term || R::now() >= deadline {
                let message = "the upgrade was not finalized in time, and may still be: see 'muster operator upgrade status'";
                return AttemptEnd::refused(Refusal::Unknown(message.to_owned()));
            }

            // Renewed at every poll, so that it lapses when the caller gives up.
            self.router
                .leader()
                .request_finalize(R::now() + POLL_INTERVAL * 10);
            sleep::<R>(POLL_INTERVAL).await;
        }
    }

    /// The status as this server knows it.
    pub fn upgrade_status(self, raft: &Raft<R>) -> UpgradeStatus {
        let active_level = raft.view().state.format();
        let finalized = active_level >= announced_format();

        let known = self.router.directory().all();
        let mut outdated: BTreeSet<String> = self.servers_announcing_less().into_iter().collect();
        let mut failed_servers = Vec::new();

        for (id, configured) in &raft.configuration().servers {
            let name = configured.server.name.to_string();
            match known.iter().find(|server| server.id == *id) {
                Some(server) if server.format < announced_format() => _ = outdated.insert(name),
                Some(server) if !server.is_alive() => failed_servers.push(name),
                Some(_) => {}
                None => _ = outdated.insert(name),
            }
        }
        failed_servers.sort();

        let is_counting = !finalized && outdated.is_empty();
        let left = if is_counting {
            self.router.leader().finalize_delay_left()
        } else {
            None
        };

        UpgradeStatus {
            finalized,
            active_level,
            newest_level: announced_format(),
            oldest_release: active_level.oldest_release().to_owned(),
            outdated_servers: outdated.into_iter().collect(),
            failed_servers,
            finalizes_in_seconds: left.map(|left| left.as_secs()),
        }
    }

    /// The outdated servers that would get a request. Those of another datacenter are unknown here.
    fn outdated_servers(self, context: CallContext<'_>) -> Vec<String> {
        match self.router.other_datacenter(context.datacenter) {
            Some(_) => Vec::new(),
            None => self.servers_announcing_less(),
        }
    }

    /// The servers in the pool that announce an older level than the newest.
    pub fn servers_announcing_less(self) -> Vec<String> {
        let servers = self.router.directory().all();

        servers
            .iter()
            .filter(|server| {
                server.status != MemberStatus::Left && server.format < announced_format()
            })
            .map(|server| server.name.to_string())
            .collect()
    }
}

fn upgrade_first(outdated: &[String]) -> Refusal {
    Refusal::Refused(format!(
        "not every server reads format level {}: upgrade {} first. Remove a server that is gone for good with 'muster force-leave'",
        announced_format(),
        outdated.join(", ")
    ))
}
