//! The side effects of a registration change, for the driver to carry out.

use super::record::StoredRecord;
use muster_health as health;
use muster_model::CheckDefinition;
use std::sync::Arc;

/// Side effects, to be applied in field order: persist, update the check runner, then sync the catalog.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Effects {
    /// Files to write or remove.
    pub files: Vec<FileChange>,
    /// Inputs for the health check state machine.
    pub health: Vec<health::HealthInput>,
    /// Registrations that may now differ from the catalog.
    pub touched: Vec<TouchedRegistration>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.health.is_empty() && self.touched.is_empty()
    }

    pub(super) fn write(&mut self, record: &StoredRecord) {
        self.files.push(record.write());
    }

    pub(super) fn remove(&mut self, folder: RecordFolder, id: &str) {
        self.files
            .push(FileChange::Remove(RecordFile::of(folder, id)));
    }

    pub(super) fn touch(&mut self, touched: TouchedRegistration) {
        if !self.touched.contains(&touched) {
            self.touched.push(touched);
        }
    }
}

/// A change to the records on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileChange {
    /// Replace the file's content atomically.
    Write {
        /// The file to write.
        file: RecordFile,
        /// The complete content.
        bytes: Vec<u8>,
    },
    /// Remove the file, if it exists.
    Remove(RecordFile),
}

/// A record's file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordFile {
    /// The directory for this kind of record.
    pub folder: RecordFolder,
    /// 32 hexadecimal digits, or a fixed word for a singleton record.
    pub name: String,
}

impl RecordFile {
    /// The file of the record of this id.
    pub fn of(folder: RecordFolder, id: &str) -> RecordFile {
        RecordFile {
            folder,
            name: super::fingerprint::file_name(id),
        }
    }
}

/// The subdirectories of the data directory that hold records, one per file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordFolder {
    /// Services registered over HTTP.
    Services,
    /// Checks registered over HTTP, and maintenance.
    Checks,
    /// Check states and their timestamps. Losing the latest breaks no guarantee, so they need not be durable before a
    /// response is sent.
    States,
    /// Tag checks registered over HTTP. Releases up to 0.5.0 do not look here, and would take them for health checks.
    /// It is created with the first.
    TagChecks,
}

impl RecordFolder {
    /// The directories that every release and Consul have, in load order.
    pub const ALL: [RecordFolder; 3] = [
        RecordFolder::States,
        RecordFolder::Services,
        RecordFolder::Checks,
    ];

    /// The directory of a check's record.
    pub(super) fn of_check(definition: &CheckDefinition) -> RecordFolder {
        match definition.grants_tag {
            Some(_) => RecordFolder::TagChecks,
            None => RecordFolder::Checks,
        }
    }

    /// The path relative to the data directory.
    pub const fn path(self) -> &'static str {
        match self {
            RecordFolder::Services => "services",
            RecordFolder::Checks => "checks",
            RecordFolder::States => "checks/state",
            RecordFolder::TagChecks => "tag-checks",
        }
    }
}

/// A registration that may now differ from the catalog.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TouchedRegistration {
    /// A service was registered, changed or removed.
    Service(Arc<str>),
    /// A check was registered, changed its status, or was removed.
    Check(Arc<str>),
    /// Only a check's output changed.
    Output(Arc<str>),
    /// A service was edited. Unlike a registration, that says nothing about tags which it leaves as they are.
    Edit(Arc<str>),
}
