//! What faults have done to files and to replicated states. Later faults consult it to know the last good copy, and
//! invariants to know what must be repaired.

use super::World;
use super::runtime::disk::DiskState;
use muster_checker::Nanos;
use muster_model::{IncidentKind, Index};
use sim_record::HostId;
use sim_record::fault::RottingFile;
use sim_record::observation::{DiskEvent, OnDisk};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A defect that a fault has put into a file.
#[derive(Debug, Clone)]
pub struct SpoiledFile {
    /// The host of the file.
    pub host: HostId,
    /// The class of the file.
    pub kind: RottingFile,
    /// Its path on the disk.
    pub path: String,
    /// Where the defect lies.
    pub offset: u64,
    /// The entries that it spoils, if any.
    pub entries: Option<RangeInclusive<Index>>,
    /// When it was put there.
    pub at: Nanos,
}

impl SpoiledFile {
    /// The last entry that it spoils.
    pub fn last_entry(&self) -> Option<Index> {
        self.entries.as_ref().map(|entries| *entries.end())
    }

    /// Whether the file still has this defect, under its name.
    pub fn is_in(&self, disk: &DiskState) -> bool {
        disk.flaws(&self.path).contains(&self.offset)
    }
}

/// The damage of a run.
#[derive(Default)]
pub struct DamageLedger {
    /// The last copy of each host's disk.
    pub images: BTreeMap<HostId, DiskState>,
    /// The defects so far, repaired or not.
    pub files: Vec<SpoiledFile>,
    /// The entries of which a server has lost its copy, repaired or not.
    pub lost: Vec<(HostId, RangeInclusive<Index>)>,
    /// The server whose state is about to be altered.
    pub to_alter: Option<HostId>,
    /// The servers that were last seen with an altered state. A snapshot passes it on.
    pub altered: BTreeSet<HostId>,
    /// The servers that ever had one.
    pub ever_altered: BTreeSet<HostId>,
    /// The hosts that have a reason to log errors.
    pub troubled: BTreeSet<HostId>,
    /// When each server last reported each kind of damage.
    pub reported: BTreeMap<(HostId, IncidentKind), Nanos>,
    /// Whether a defect may have hit the last good copy of an entry.
    pub has_hit_last_copy: bool,
}

impl World {
    /// Puts a copy of a host's disk aside.
    pub fn copy_disk(&mut self, host: HostId) {
        let image = self.host(host).disk_state.image();
        self.damage.images.insert(host, image);
    }

    /// Gives a host whose process is dead the last copy of its disk.
    ///
    /// # Panics
    /// Without a copy.
    pub fn revert_disk(&mut self, host: HostId) {
        let mut image = self.damage.images[&host].clone();
        image.hardware = self.host(host).disk_state.hardware.clone();
        self.host(host).disk_state = image;

        self.damage.troubled.insert(host);
        self.note_loss(host, OnDisk::Reverted);
    }

    /// Tells Raft's invariants that a fault has taken durable data from a server.
    pub fn note_loss(&mut self, server: HostId, what: OnDisk) {
        let event = DiskEvent {
            at: self.now(),
            server,
            disk: self.hosts[&server].disk,
            process: self.hosts[&server].process,
            file: 0,
            what,
        };
        self.raft_audit.disks.push(event);
    }
}
