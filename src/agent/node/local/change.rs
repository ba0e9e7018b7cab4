//! Applies changes of registrations from the HTTP API and from definition files.

use super::core::StatusTurn;
use super::group_commit::CommitOutcome;
use super::withdrawals::{DISK_TIMEOUT, PendingChange};
use super::{LocalAgent, NotStored, records};
use muster_config::{CheckTuning, ScriptChecks, runs_programs};
use muster_model::simulation::refusal_of_probe;
use muster_model::{CheckDefinition, ServiceAddress, ServiceDefinition, ServiceSpec};
use muster_node::local::{FileChange, LocalChange, LocalError, RecordFolder, lint};
use muster_runtime::progress::unless_stalled;
use muster_runtime::{Runtime, timeout};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a TTL update that changes a status waits for the catalog, so that a read after it sees the status, as in
/// Consul. It is short, because in an outage the client's next update must not be late.
const HEARTBEAT_SYNC_TIMEOUT: Duration = Duration::from_millis(250);

impl<R: Runtime> LocalAgent<R> {
    /// Applies a change. When this returns it is durable, and one sync to the catalog was attempted; a failed sync is
    /// retried later. A TTL update is persisted at once only if it changes the check's status. For the others, the time
    /// of the last one is written periodically.
    ///
    /// A withdrawal or a TTL update takes effect even if the disk fails. The result then says so. Any other change
    /// fails with [`LocalError::DiskTimeout`] if the disk stands still, and goes on waiting for it.
    pub async fn change(&self, change: LocalChange) -> Result<Option<NotStored>, LocalError> {
        if let LocalChange::Heartbeat { .. } = change {
            return self.heartbeat(change).await;
        }
        if change.is_withdrawal() {
            return self.withdraw(change).await;
        }

        self.refuse_checks(&change)?;
        let pending = self.unstored().begin(completed(change), &R::ledger())?;
        let watched = Arc::downgrade(&pending);
        let agent = self.clone();
        // Spawned, so that files and registrations stay consistent even if the client disconnects.
        let mut making = R::spawn(async move { agent.register(&pending).await });

        let awaits_disk = || watched.upgrade().is_some_and(|it| it.awaits_disk());
        let made =
            match unless_stalled::<R, _>(DISK_TIMEOUT, &self.0.disk_progress, &mut making).await {
                Ok(made) => made,
                Err(_) if awaits_disk() => return Err(LocalError::DiskTimeout),
                // What follows the commit has timeouts of its own.
                Err(_) => making.await,
            };
        made.unwrap_or_else(|error| {
            Err(LocalError::Disk(format!("the agent is stopping: {error}")))
        })
    }

    async fn heartbeat(&self, change: LocalChange) -> Result<Option<NotStored>, LocalError> {
        let turn = self.step(|core, now| core.heartbeat(now, change, self))?;
        let Some(StatusTurn { kept, attempted }) = turn else {
            return Ok(None);
        };

        self.0.urgent.notify_one();
        let stored = async {
            // The state writer logs its errors, and replies only with one.
            match timeout::<R, _>(DISK_TIMEOUT, kept?).await {
                Ok(warning) => warning.ok(),
                Err(_) => Some(NotStored::timed_out()),
            }
        };
        let synced = timeout::<R, _>(HEARTBEAT_SYNC_TIMEOUT, attempted);

        let (warning, _) = tokio::join!(biased; stored, synced);
        Ok(warning)
    }

    async fn register(
        &self,
        pending: &Arc<PendingChange>,
    ) -> Result<Option<NotStored>, LocalError> {
        let change = &pending.change;
        let outcome = self.commit(pending.clone()).await;
        pending.end_disk_wait();

        let (attempted, is_stored) = match outcome {
            CommitOutcome::Applied {
                attempted,
                is_stored,
            } => (attempted, is_stored),
            CommitOutcome::Withdrawn => return Ok(None),
            CommitOutcome::Failed(error) => return Err(error),
            CommitOutcome::Undone(result) => {
                let warning = self.store_files().await;
                return result.map(|()| warning);
            }
        };

        let weakly_checked = match change {
            LocalChange::RegisterService { definition, .. } => lint(&definition.checks)
                .map(|_| (definition.spec.id.clone(), definition.spec.name.clone())),
            _ => None,
        };
        if let Some((id, name)) = weakly_checked {
            self.0
                .lint_log
                .lock()
                .expect("no panic while held")
                .warn(&id, name, &self.view());
        }
        self.0.aliases.notify_one();
        self.0.alias_tokens.notify_one();
        // Wait for one attempt only. Anti-entropy retries a failed one.
        let _ = timeout::<R, _>(self.0.attempt, attempted).await;
        Ok(if is_stored {
            None
        } else {
            self.store_files().await
        })
    }

    /// Replaces the definitions from files. Nothing changes if one of them is invalid.
    pub async fn apply_definitions(
        &self,
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckDefinition>,
    ) -> Result<(), LocalError> {
        let services: Vec<ServiceDefinition> = services.into_iter().map(complete).collect();
        let _turn = self.0.changing.lock().await;
        let evaluate = self.step(|core, now| {
            core.local
                .clone()
                .replace_file_definitions(now.wall, services.clone(), checks.clone())
        })?;
        self.write(&evaluate.files).await?;
        self.step(|core, now| {
            let effects = core
                .local
                .replace_file_definitions(now.wall, services, checks)?;
            core.carry_out(now, effects, self);
            Ok(())
        })?;
        self.0.aliases.notify_one();
        self.0.alias_tokens.notify_one();
        Ok(())
    }

    /// Applies `check_output_max_size` and `discard_check_output`.
    pub fn keep_output(&self, tuning: &CheckTuning) {
        self.step(|core, now| core.keep_output(now, tuning, self));
    }

    async fn write(&self, files: &[FileChange]) -> Result<Vec<FileChange>, LocalError> {
        let mut files = files.to_vec();
        files.retain(|change| records::file_of(change).folder != RecordFolder::States);
        if !files.is_empty() {
            self.0.records_written.notify_one();
        }
        records::write_concurrently(&self.0.disk, &[&files], &|| self.note_sync())
            .await
            .map_err(|error| LocalError::Disk(error.to_string()))
    }

    /// Script checks over HTTP let any writer run commands, so they need `enable_script_checks`.
    fn refuse_checks(&self, change: &LocalChange) -> Result<(), LocalError> {
        let checks: &[CheckDefinition] = match change {
            LocalChange::RegisterService { definition, .. } => &definition.checks,
            LocalChange::RegisterCheck { definition } => std::slice::from_ref(definition),
            LocalChange::DeregisterService { .. }
            | LocalChange::DeregisterCheck { .. }
            | LocalChange::Heartbeat { .. }
            | LocalChange::ServiceMaintenance { .. }
            | LocalChange::EditService { .. }
            | LocalChange::NodeMaintenance(_) => &[],
        };
        if let Some(why) = checks.iter().find_map(|it| refusal_of_probe(&it.probe)) {
            return Err(LocalError::UnsupportedCheck(why));
        }

        match self.0.scripts {
            ScriptChecks::All => Ok(()),
            ScriptChecks::Off | ScriptChecks::Files
                if checks.iter().any(|check| runs_programs(&check.probe)) =>
            {
                Err(LocalError::ScriptsDisabled)
            }
            ScriptChecks::Off | ScriptChecks::Files => Ok(()),
        }
    }
}

pub(super) fn completed(change: LocalChange) -> LocalChange {
    match change {
        LocalChange::RegisterService { definition, others } => LocalChange::RegisterService {
            definition: Box::new(complete(*definition)),
            others,
        },
        change => change,
    }
}

/// Adds the tagged addresses that Consul derives from a service's address, by IP family.
pub(super) fn complete(definition: ServiceDefinition) -> ServiceDefinition {
    ServiceDefinition {
        spec: with_families(definition.spec),
        ..definition
    }
}

fn with_families(mut spec: ServiceSpec) -> ServiceSpec {
    if let Ok(ip) = spec.address.parse::<IpAddr>() {
        let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
        for way in ["lan", "wan"] {
            let own = || ServiceAddress {
                address: spec.address.clone(),
                port: spec.port,
            };
            spec.tagged_addresses
                .entry(format!("{way}_{family}"))
                .or_insert_with(own);
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::with_families;
    use muster_model::{ServiceAddress, ServiceSpec};

    #[test]
    fn a_service_with_an_address_has_it_by_family_unless_another_was_given() {
        let mut spec = ServiceSpec {
            address: "10.0.0.1".to_owned(),
            port: 80,
            ..ServiceSpec::new("web", "web")
        };
        let other = ServiceAddress {
            address: "198.51.100.1".to_owned(),
            port: 8,
        };
        spec.tagged_addresses
            .insert("wan_ipv4".to_owned(), other.clone());
        let spec = with_families(spec);
        let own = ServiceAddress {
            address: "10.0.0.1".to_owned(),
            port: 80,
        };
        assert_eq!(
            spec.tagged_addresses.into_iter().collect::<Vec<_>>(),
            [("lan_ipv4".to_owned(), own), ("wan_ipv4".to_owned(), other)]
        );
    }

    #[test]
    fn a_host_name_and_no_address_have_no_family() {
        for address in ["", "db.example"] {
            let spec = with_families(ServiceSpec {
                address: address.to_owned(),
                ..ServiceSpec::new("web", "web")
            });
            assert!(spec.tagged_addresses.is_empty(), "{address}");
        }
        let six = with_families(ServiceSpec {
            address: "::1".to_owned(),
            ..ServiceSpec::new("web", "web")
        });
        assert_eq!(
            six.tagged_addresses.keys().collect::<Vec<_>>(),
            ["lan_ipv6", "wan_ipv6"]
        );
    }
}
