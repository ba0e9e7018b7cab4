//! Joins the agent's own ACL settings with the cluster's mode, and keeps a server from serving before it knows that.

use super::{AccessControl, rights_cache};
use muster_config::{AclMode, AclSettings, AclSwitch};
use muster_model::simulation::is_planted;
use muster_model::{Index, NodeId};
use muster_raft::Raft;
use muster_runtime::Runtime;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};

/// What the settings in force are made from.
#[derive(Default)]
pub(super) struct ModeInputs {
    /// From the last reload, merged with the tokens set over HTTP.
    pub own: AclSettings,
    pub cluster: KnownAclMode,
}

/// The cluster's mode, and how this agent knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownAclMode {
    /// The mode to enforce.
    pub mode: AclMode,
    /// Whether a server has announced it, perhaps before this agent restarted.
    pub is_learned: bool,
    /// The servers whose tags it reflects.
    pub servers: BTreeSet<NodeId>,
}

/// Raft can bring a server data before gossip has brought it the mode.
pub(super) struct ModeGate<R: Runtime> {
    raft: Raft<R>,
    /// The end of the log at startup. A stored mode may be too old for later entries.
    stored_through: Index,
    /// Set once the tags of a majority of the voters have arrived.
    is_open: AtomicBool,
}

impl<R: Runtime> AccessControl<R> {
    /// Makes a server wait for the cluster's mode before it serves what `raft` holds.
    #[must_use]
    pub fn guarding(mut self, raft: Option<&Raft<R>>) -> AccessControl<R> {
        self.gate = raft.map(|raft| ModeGate {
            raft: raft.clone(),
            stored_through: raft.stats().last_log_index,
            is_open: AtomicBool::new(false),
        });
        self
    }

    /// The settings of this agent's own configuration.
    pub fn own_settings(&self) -> AclSettings {
        self.inputs().own.clone()
    }

    /// Enforces the stricter of `cluster` and the agent's own settings from now on.
    pub fn set_cluster_mode(&self, cluster: KnownAclMode) {
        self.change_inputs(|inputs| inputs.cluster = cluster);
    }

    pub(super) fn replace(&self, own: AclSettings) {
        self.change_inputs(|inputs| inputs.own = own);
    }

    /// Whether this server holds data that ACLs may protect, and cannot tell yet whether they do.
    pub(super) fn awaits_mode(&self) -> bool {
        let Some(gate) = &self.gate else {
            return false;
        };
        if gate.is_open.load(Ordering::Acquire) || self.settings().mode().is_strict(AclSwitch::Deny)
        {
            return false;
        }

        let voters = gate.raft.configuration().voter_sets.everyone();
        let view = gate.raft.view();
        let inputs = self.inputs();
        if inputs.cluster.servers.intersection(&voters).count() > voters.len() / 2 {
            gate.is_open.store(true, Ordering::Release);
            return false;
        }

        let is_covered = inputs.cluster.is_learned && view.index <= gate.stored_through;
        view.state.acl().is_initialized() && !is_covered
    }

    fn change_inputs(&self, change: impl FnOnce(&mut ModeInputs)) {
        let mut inputs = self.inputs();
        change(&mut inputs);

        let settings = if is_planted("own-acl-file-only") {
            inputs.own.clone()
        } else {
            inputs.own.at_least(inputs.cluster.mode)
        };
        if **self.settings() == settings {
            return;
        }

        *self.cache.lock().expect("no panic while held") =
            rights_cache::<R>(&self.config, &settings);
        self.settings.store(Arc::new(settings));
        drop(inputs);

        self.expire_remote();
        self.news.send(());
    }

    fn inputs(&self) -> MutexGuard<'_, ModeInputs> {
        self.inputs.lock().expect("no panic while held")
    }
}
