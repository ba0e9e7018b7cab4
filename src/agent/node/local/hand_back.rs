//! Keeps Consul's files current in a data directory where it has run, so that it can start there again.
//!
//! They follow the registrations a moment after each change. That is never worth failing a registration or a shutdown.
//! A file stays as it is while it says the same as Muster's record, and so does one that Muster has skipped.

use super::consul_files::{
    TAKEN_FILE, TakenFiles, WRITTEN_AFTER, is_consuls, member_file, read_taken,
};
use super::{LocalAgent, records};
use muster_consul::{AgentFileWriter, read_agent_file};
use muster_model::CheckStatus;
use muster_node::local::{CheckState, RecordFile, RecordFolder, StoredRecord};
use muster_runtime::{Disk, Runtime, replace_file, sleep};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// Each round reads all registrations. It is followed by a pause of at least this, and this many times its duration.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_FACTOR: u32 = 20;

impl<R: Runtime> LocalAgent<R> {
    pub(super) async fn keep_consuls_files(&self) {
        if !self.0.is_shared_with_consul {
            return;
        }

        loop {
            let began = R::now();
            let agent = self.clone();
            // It fails only if the agent stops.
            let _ = R::run_to_end(async move { agent.update_consuls_files().await }).await;
            sleep::<R>(MIN_PAUSE.max(R::now().since(began) * PAUSE_FACTOR)).await;
            self.0.records_written.notified().await;
        }
    }

    pub(super) async fn update_consuls_files(&self) {
        if !self.0.is_shared_with_consul {
            return;
        }

        let _no_changes = self.0.changing.lock().await;
        let round = async { HandBack::<R>::read(&self.0.disk)?.run().await };
        if let Err(error) = round.await {
            tracing::warn!(%error, "cannot update Consul's files: Consul would start here with older registrations");
        }
    }
}

/// One round.
struct HandBack<'a, R: Runtime> {
    disk: &'a R::Disk,
    last_run: u32,
    taken: TakenFiles,
    /// Muster's records. `None` for one that is damaged.
    own: BTreeMap<RecordFile, Option<StoredRecord>>,
    /// Consul's files, by path.
    consuls: BTreeMap<String, Vec<u8>>,
    /// The path of Consul's file for each of Muster's that has one.
    originals: BTreeMap<RecordFile, String>,
}

impl<'a, R: Runtime> HandBack<'a, R> {
    fn read(disk: &'a R::Disk) -> io::Result<HandBack<'a, R>> {
        let mut round = HandBack {
            disk,
            last_run: crc32fast::hash(&member_file(disk)?),
            taken: read_taken(disk)?.unwrap_or_default(),
            own: BTreeMap::new(),
            consuls: BTreeMap::new(),
            originals: BTreeMap::new(),
        };

        for folder in RecordFolder::ALL {
            for name in disk.list(folder.path())? {
                let path = format!("{}/{name}", folder.path());
                let Some(bytes) = records::existing(disk, &path)? else {
                    continue;
                };

                if !is_consuls(&name, &bytes) {
                    let file = RecordFile { folder, name };
                    round
                        .own
                        .insert(file.clone(), StoredRecord::decode(&file, &bytes).ok());
                    continue;
                }
                if let Some((_, name)) = round.taken.get(&path).cloned() {
                    round
                        .originals
                        .insert(RecordFile { folder, name }, path.clone());
                }
                round.consuls.insert(path, bytes);
            }
        }
        Ok(round)
    }

    async fn run(mut self) -> io::Result<()> {
        let before = self.taken.clone();
        let records = Vec::from_iter(self.own.values().flatten().cloned());
        let writer = AgentFileWriter::new(
            self.consuls.values().filter_map(|bytes| json_of(bytes)),
            &records,
        );

        for record in &records {
            self.update_registration(&writer, record).await?;
        }
        for record in &records {
            if let StoredRecord::State(state) = record {
                self.update_state(state).await?;
            }
        }
        self.remove_deregistered().await?;

        if self.taken != before {
            replace_file(self.disk, TAKEN_FILE, &serde_json::to_vec(&self.taken)?).await?;
        }
        Ok(())
    }

    async fn update_registration(
        &mut self,
        writer: &AgentFileWriter,
        record: &StoredRecord,
    ) -> io::Result<()> {
        let Some((name, json)) = writer.write(record) else {
            return Ok(());
        };
        let file = record.file();
        let path = self
            .originals
            .get(&file)
            .cloned()
            .unwrap_or_else(|| format!("{}/{name}", file.folder.path()));

        let present = self
            .consuls
            .get(&path)
            .and_then(|bytes| read_agent_file(file.folder, bytes, R::wall()).ok()?);
        if present.is_some_and(|it| it.record == *record) {
            self.originals.insert(file, path);
            return Ok(());
        }
        self.write(file, path, json).await
    }

    /// Consul believes the saved status of a TTL check until it expires.
    async fn update_state(&mut self, state: &CheckState) -> io::Result<()> {
        let file = RecordFile::of(RecordFolder::States, &state.check);
        let check = RecordFile::of(RecordFolder::Checks, &state.check);

        let present = self
            .originals
            .get(&file)
            .and_then(|path| json_of(self.consuls.get(path)?));
        let is_same = present
            .as_ref()
            .is_some_and(|it| it["Status"] == state.status.as_str());
        let ttl = match self.own.get(&check) {
            Some(Some(StoredRecord::Check { definition, .. })) => definition.probe.ttl(),
            _ => None,
        };

        // Without a file, the check starts critical.
        let Some(ttl) = ttl.filter(|_| state.status != CheckStatus::Critical) else {
            return if is_same {
                Ok(())
            } else {
                self.remove(&file).await
            };
        };

        let seconds = |ttl| state.at.after(ttl).as_unix_nanos() / 1_000_000_000;
        if is_same && present.is_some_and(|it| it["Expires"].as_u64() >= Some(seconds(ttl / 2))) {
            return Ok(());
        }

        // It is named as its check's file is.
        let of_check = self
            .originals
            .get(&check)
            .map(|path| path.replacen(check.folder.path(), file.folder.path(), 1));
        let Some(path) = self.originals.get(&file).cloned().or(of_check) else {
            return Ok(());
        };
        let json = json!({"CheckID": state.check, "Output": state.output, "Status": state.status.as_str(), "Expires": seconds(ttl)});
        self.write(file, path, json).await
    }

    async fn remove_deregistered(&mut self) -> io::Result<()> {
        let text_at =
            |bytes: &[u8], pointer| Some(json_of(bytes)?.pointer(pointer)?.as_str()?.to_owned());
        let skipped = self
            .consuls
            .iter()
            .filter(|(path, _)| !self.taken.contains_key(*path));
        let skipped_services =
            BTreeSet::from_iter(skipped.filter_map(|(_, bytes)| text_at(bytes, "/Service/ID")));

        for (file, path) in self.originals.clone() {
            let service = self
                .consuls
                .get(&path)
                .and_then(|bytes| text_at(bytes, "/Check/ServiceID"));
            let is_skipped = service.is_some_and(|id| skipped_services.contains(&id));

            // Consul ignores the state of a check that it does not have.
            if !self.own.contains_key(&file) && !is_skipped && file.folder != RecordFolder::States {
                self.remove(&file).await?;
            }
        }
        Ok(())
    }

    async fn write(&mut self, file: RecordFile, path: String, mut json: Value) -> io::Result<()> {
        json[WRITTEN_AFTER] = self.last_run.into();
        let bytes = json.to_string().into_bytes();

        if self.consuls.get(&path) != Some(&bytes) {
            replace_file(self.disk, &path, &bytes).await?;
        }
        self.taken.insert(
            path.clone(),
            (crc32fast::hash(&bytes) ^ self.last_run, file.name.clone()),
        );
        self.originals.insert(file, path);
        Ok(())
    }

    /// Removes Consul's counterpart of `file`, if there is one.
    async fn remove(&mut self, file: &RecordFile) -> io::Result<()> {
        let Some(path) = self.originals.remove(file) else {
            return Ok(());
        };

        records::remove(self.disk, &path)?;
        self.taken.remove(&path);
        self.disk.sync_dir(file.folder.path()).await
    }
}

fn json_of(bytes: &[u8]) -> Option<Value> {
    serde_json::from_slice(bytes).ok()
}
