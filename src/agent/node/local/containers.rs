//! Registers the services of containers in batches.

use super::change::completed;
use super::{LocalAgent, records};
use muster_node::local::{FileChange, LocalChange, LocalError, RecordFolder};
use muster_runtime::Runtime;

impl<R: Runtime> LocalAgent<R> {
    /// Applies all changes, each with the ID of its service, in one step. Returns each rejected one with its reason.
    ///
    /// After a power loss the files may be older. That also stops the containers, and those that come back are
    /// registered again. The catalog is synced in the background.
    pub async fn change_containers(
        &self,
        changes: Vec<(String, LocalChange)>,
    ) -> Result<Vec<(String, String)>, String> {
        let agent = self.clone();
        // Spawned, so that files and registrations stay consistent.
        let made = R::spawn(async move { agent.register_containers(changes).await });
        made.await
            .unwrap_or_else(|error| Err(format!("the agent is stopping: {error}")))
    }

    async fn register_containers(
        &self,
        changes: Vec<(String, LocalChange)>,
    ) -> Result<Vec<(String, String)>, String> {
        let mut changes: Vec<(String, LocalChange)> = changes
            .into_iter()
            .map(|(service, change)| (service, completed(change)))
            .collect();
        let _turn = self.0.changing.lock().await;
        let (mut files, mut refused) = (Vec::new(), Vec::new());
        // Validated on a copy first: nothing may take effect before it is in its file.
        self.step(|core, now| {
            let mut copy = core.local.clone();
            changes.retain(
                |(service, change)| match copy.apply(now.wall, change.clone()) {
                    Ok(effects) => {
                        files.extend(effects.files);
                        true
                    }
                    // A concurrent change came first. The next reconcile handles it.
                    Err(LocalError::UnknownService(_) | LocalError::UnknownCheck(_)) => false,
                    Err(why) => {
                        refused.push((service.clone(), why.to_string()));
                        false
                    }
                },
            );
        });
        self.write_containers(files).await?;
        self.step(|core, now| {
            for (service, change) in changes {
                self.0
                    .removals
                    .note(&change, muster_state::journal::RemovalCause::Container);
                if let Err(why) = core.change(now, change, self) {
                    refused.push((service, why.to_string()));
                }
            }
        });
        self.0.aliases.notify_one();
        self.0.alias_tokens.notify_one();
        Ok(refused)
    }

    async fn write_containers(&self, mut files: Vec<FileChange>) -> Result<(), String> {
        files.retain(|change| records::file_of(change).folder != RecordFolder::States);
        if !files.is_empty() {
            self.0.records_written.notify_one();
        }
        let written = records::write_together(&self.0.disk, files, &|| self.note_sync()).await;
        written.map_err(|error| LocalError::Disk(error.to_string()).to_string())
    }
}
