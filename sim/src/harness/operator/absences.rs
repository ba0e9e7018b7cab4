//! Replacing the secrets of a `-secure` cluster while one agent is down: because it is absent, or because it is stolen.
//!
//! Once the agent is down, neither runbook is abandoned. Its return would meet half of a rotation, and no law could say
//! what it may have learnt.

use super::secrets::ALIVE;
use super::{
    Abandoned, FINISHES, LOGBOOK, Operator, RETRY_DELAY, fail, items, node_name, provisioning,
};
use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::fault::ActiveFault;
use crate::harness::script::note;
use serde_json::Value;
use sim_record::judgements::judged;
use sim_record::{Crash, Fault, FaultTarget, HostId};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const RETURNS_UNAIDED: &str = "I6-returns-unaided";
const LEARNS_NOTHING: &str = "I7-revoked-learns-nothing";

const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stolen disk runs at most. The agent usually exits sooner.
const TRIAL: Duration = Duration::from_secs(30);

impl Operator {
    pub(super) async fn rotate_during_absence(&mut self, host: HostId) -> Result<(), Abandoned> {
        let outage = self.take_down(host).await?;
        provisioning::set_revoked(host, true);

        let replaced = self.replace_secrets_without(host).await;
        self.faults.heal(outage);
        require_finished(&replaced);

        self.commit_to_finish();
        let returned = self.await_service(host).await;
        judged(RETURNS_UNAIDED, 1);
        if let Err(step) = &returned {
            fail(
                RETURNS_UNAIDED,
                format!("{host} was only down, and is not served again: {step}"),
            );
        }

        provisioning::set_revoked(host, false);
        release();
        returned
    }

    pub(super) async fn recover_from_theft(&mut self, host: HostId) -> Result<(), Abandoned> {
        let outage = self.take_down(host).await?;
        provisioning::begin_revocation(host);

        let secrets = self.revoke_stolen(host).await;
        require_finished(&secrets);
        let mut secrets = secrets.unwrap_or_default();
        secrets.retain(|secret| file_with(host, secret).is_none());

        // The new gossip key has travelled under the old one, so the host stays cut off while an echo may arrive.
        if self.plan.has_fault(|it| matches!(it, Fault::Echo(_))) {
            KernelWait::after(world::ECHO.end).await;
        }
        self.faults.heal(outage);

        let observer = Operator::new(&self.faults, TRIAL);
        let _ = observer
            .wait_for("its exit", || provisioning::is_turned_away(host))
            .await;
        judged(LEARNS_NOTHING, secrets.len());
        for secret in &secrets {
            if let Some(path) = file_with(host, secret) {
                fail(
                    LEARNS_NOTHING,
                    format!("{path} of the revoked {host} has {secret}"),
                );
            }
        }

        provisioning::end_revocation(host);
        self.commit_to_finish();
        let readmitted = self.readmit(host).await;
        require_finished(&readmitted);
        release();
        readmitted
    }

    /// Powers the agent off, at a moment when the cluster is whole and nobody rotates the gossip key.
    async fn take_down(&mut self, host: HostId) -> Result<ActiveFault, Abandoned> {
        let is_possible = || {
            let is_free = LOGBOOK.with_borrow(|log| !log.is_rotating_key);
            is_free
                && self.may_destroy_disks()
                && self
                    .plan
                    .agents()
                    .into_iter()
                    .all(provisioning::is_admitted)
        };
        self.wait_for("a whole cluster", is_possible).await?;

        self.commit_to_finish();
        LOGBOOK.with_borrow_mut(|log| {
            log.is_rotating_key = true;
            log.absent = Some(host);
        });
        Ok(self
            .faults
            .inject(&Fault::Crash(FaultTarget::At(host), Crash::Power), None))
    }

    async fn replace_secrets_without(&mut self, host: HostId) -> Result<(), Abandoned> {
        let name = node_name(host);
        let tokens = self.insist("GET acl/tokens", &Value::Null).await?;

        for token in items(&tokens).filter(|it| it["NodeIdentities"][0]["NodeName"] == name) {
            let line = format!(
                "DELETE acl/token/{}",
                token["AccessorID"].as_str().unwrap_or_default()
            );
            let server = self.any_server();
            // The other steps are worth taking also if this one fails.
            let _ = self.ask(server, &line, &Value::Null).await;
        }

        self.replace_keys().await?;
        self.rotate_ca().await
    }

    /// The steps of `node revoke -compromised`. Returns the secrets that are current afterwards.
    async fn revoke_stolen(&mut self, host: HostId) -> Result<Vec<String>, Abandoned> {
        let line = format!("PUT operator/node/compromised/{}", node_name(host));
        self.insist(&line, &Value::Null).await?;

        // A server gets a root's key wherever it gets the root.
        let root = self.finish_ca_rotation().await?;
        let mut secrets = vec![root, self.replace_keys().await?];

        let tokens = self.insist("GET acl/tokens", &Value::Null).await?;
        let of_agents = items(&tokens).filter(|it| it["NodeIdentities"][0].is_object());
        secrets.extend(of_agents.filter_map(|it| Some(it["SecretID"].as_str()?.to_owned())));
        Ok(secrets)
    }

    /// Waits until the provisioning operator has given the agent a new join token, and the agent is served.
    async fn readmit(&mut self, host: HostId) -> Result<(), Abandoned> {
        self.wait_for("its new enrollment", || provisioning::is_admitted(host))
            .await?;
        self.await_service(host).await
    }

    /// Forces the absent agent to leave, because a failed member holds up both rotations.
    pub(super) async fn keep_absent_out(&mut self) {
        let Some(host) = LOGBOOK.with_borrow(|log| log.absent) else {
            return;
        };
        if super::has_started(host) {
            return;
        }

        let server = self.any_server();
        let line = format!("PUT agent/force-leave/{}", node_name(host));
        // The caller tries again.
        let _ = self.ask(server, &line, &Value::Null).await;
    }

    /// Waits until the agent gossips with all servers, and answers DNS with its own token.
    async fn await_service(&mut self, host: HostId) -> Result<(), Abandoned> {
        loop {
            let Err(step) = self.check_service(host).await else {
                note(format!("{host} is served again"));
                return Ok(());
            };
            self.pause(RETRY_DELAY, step).await?;
        }
    }

    async fn check_service(&mut self, host: HostId) -> Result<(), String> {
        let members = self.ask(host, "GET agent/members", &Value::Null).await?;
        for server in &self.plan.servers {
            let name = node_name(*server);
            if !items(&members).any(|it| it["Name"] == name && it["Status"] == ALIVE) {
                return Err(format!("it does not see {name} alive"));
            }
        }

        let name = "consul.service.consul";
        match dns::ask(
            host.addr(DNS),
            name,
            DnsTransport::Udp,
            &mut self.rng,
            DNS_TIMEOUT,
        )
        .await?
        {
            Some(response) if !response.targets.is_empty() => Ok(()),
            response => Err(format!("it answers {name} with {response:?}")),
        }
    }
}

fn require_finished<T>(outcome: &Result<T, Abandoned>) {
    if let Err(step) = outcome {
        fail(
            FINISHES,
            format!("without faults, replacing the secrets does not finish: {step}"),
        );
    }
}

fn release() {
    LOGBOOK.with_borrow_mut(|log| {
        log.is_rotating_key = false;
        log.absent = None;
    });
}

/// A file on the host's disk that contains `text`.
fn file_with(host: HostId, text: &str) -> Option<String> {
    world::with(|w| {
        let disk = &w.host(host).disk_state;
        let has_text =
            |content: Vec<u8>| content.windows(text.len()).any(|it| it == text.as_bytes());
        disk.paths()
            .into_iter()
            .find(|path| disk.content(path).is_ok_and(has_text))
    })
}
