//! Requests to change the agent's local registrations.

use super::LocalView;
use muster_config::definition::ServiceEdit;
use muster_health::TreeFault;
use muster_model::{CheckDefinition, CheckStatus, Secret, ServiceDefinition};

/// One change to the agent's registrations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalChange {
    /// Registers a service with its checks, or replaces the one of the same id.
    RegisterService {
        /// The service and its checks.
        definition: Box<ServiceDefinition>,
        /// What to do with existing checks that the definition omits.
        others: OtherChecks,
    },
    /// Removes a service and its checks.
    DeregisterService {
        /// The service's id.
        id: String,
    },
    /// Registers a check, or replaces the one of the same id; its status stays.
    RegisterCheck {
        /// The check to register.
        definition: Box<CheckDefinition>,
    },
    /// Removes a check.
    DeregisterCheck {
        /// The check's id.
        id: String,
    },
    /// Updates a TTL check.
    Heartbeat {
        /// The TTL check's ID.
        id: String,
        /// The new status.
        status: CheckStatus,
        /// The new output.
        output: String,
    },
    /// Enables or disables maintenance mode for a service.
    ServiceMaintenance {
        /// The service's id.
        id: String,
        /// The new mode.
        maintenance: Maintenance,
    },
    /// Enables or disables maintenance mode for the node.
    NodeMaintenance(Maintenance),
    /// Changes the tags, metadata or weights of a service.
    EditService {
        /// The service's id.
        id: String,
        /// What changes.
        edit: Box<ServiceEdit>,
    },
}

impl LocalChange {
    /// Whether it only takes something out of service. Such a change does not wait for the disk.
    pub fn is_withdrawal(&self) -> bool {
        match self {
            LocalChange::DeregisterService { .. } | LocalChange::DeregisterCheck { .. } => true,
            LocalChange::ServiceMaintenance { maintenance, .. }
            | LocalChange::NodeMaintenance(maintenance) => *maintenance != Maintenance::Off,
            LocalChange::RegisterService { .. }
            | LocalChange::RegisterCheck { .. }
            | LocalChange::EditService { .. }
            | LocalChange::Heartbeat { .. } => false,
        }
    }

    /// Whether it deregisters a service or a check.
    pub fn is_removal(&self) -> bool {
        matches!(
            self,
            LocalChange::DeregisterService { .. } | LocalChange::DeregisterCheck { .. }
        )
    }

    /// The check of the `earlier` registration of a service that this change removes. In `view` another owner may have
    /// the ID, whose check is then meant.
    pub fn removed_check_of(&self, earlier: &LocalChange, view: &LocalView) -> Option<&str> {
        let LocalChange::DeregisterCheck { id } = self else {
            return None;
        };
        let LocalChange::RegisterService { definition, .. } = earlier else {
            return None;
        };

        let is_defined = definition.checks.iter().any(|check| check.id == *id);
        let is_of_other = view
            .any_check(id)
            .is_some_and(|check| check.definition.service_id != definition.spec.id);
        (is_defined && !is_of_other).then_some(id)
    }

    /// Whether this withdrawal leaves nothing of the `earlier` change.
    pub fn undoes(&self, earlier: &LocalChange) -> bool {
        use LocalChange::{
            DeregisterCheck, DeregisterService, EditService, NodeMaintenance, RegisterCheck,
            RegisterService, ServiceMaintenance,
        };

        match (self, earlier) {
            (DeregisterService { id }, RegisterService { definition, .. }) => {
                definition.spec.id == *id
            }
            (DeregisterService { id }, RegisterCheck { definition }) => {
                definition.service_id == *id
            }
            (DeregisterService { id }, EditService { id: other, .. }) => id == other,
            (DeregisterCheck { id }, RegisterCheck { definition }) => definition.id == *id,
            (
                DeregisterService { id } | ServiceMaintenance { id, .. },
                ServiceMaintenance { id: other, .. },
            ) => id == other,
            (NodeMaintenance(_), NodeMaintenance(_)) => true,
            _ => false,
        }
    }
}

/// What re-registration does with the service's checks that it omits (`replace-existing-checks`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherChecks {
    /// Keep them.
    Keep,
    /// Remove them.
    Drop,
}

/// Maintenance mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Maintenance {
    /// Enabled; the reason may be empty.
    On {
        /// The operator's reason, shown as the output of the check.
        reason: String,
        /// The caller's token, used to sync node maintenance to the catalog.
        token: Option<Secret>,
    },
    /// Disabled.
    Off,
}

/// Why a change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// No such service.
    #[error("unknown service ID: {0}")]
    UnknownService(String),
    /// No such check.
    #[error("unknown check ID: {0}")]
    UnknownCheck(String),
    /// The check is not a TTL check.
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NoTtl(String),
    /// The check's service does not exist.
    #[error("ServiceID \"{0}\" does not exist")]
    NoServiceForCheck(String),
    /// Script checks may not be registered over HTTP.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    )]
    ScriptsDisabled,
    /// The simulator cannot execute this kind of check.
    #[error("{0}")]
    UnsupportedCheck(String),
    /// The check cannot be run.
    #[error("Invalid check: {id:?}: {fault}")]
    InvalidCheck {
        /// The check's id.
        id: String,
        /// The rule that its probe tree violates.
        fault: TreeFault,
    },
    /// The check's ID is taken, and it cannot be given another.
    #[error(
        "CheckID {id:?} is taken by a check of {}: give this check an ID of its own",
        holder_text(holder)
    )]
    CheckIdTaken {
        /// The contested ID.
        id: String,
        /// The service that has it; empty for the node.
        holder: String,
    },
    /// A limit was reached.
    #[error("{0}")]
    Full(String),
    /// The service could never be synced to the catalog.
    #[error(
        "service {id:?} is too large: each of its {checks} checks repeats its ID, name and tags of {repeated} bytes, and \
         the limit for all is {max} bytes. Use fewer tags or checks"
    )]
    TooLarge {
        /// The service's ID.
        id: String,
        /// The number of its checks.
        checks: usize,
        /// The bytes that each repeats.
        repeated: usize,
        /// The limit of their product.
        max: usize,
    },
    /// The change could not be persisted.
    #[error("failed to persist: {0}")]
    Disk(String),
    /// The change still waits for the disk, and takes effect if that recovers.
    #[error(
        "the disk does not respond, and the change waits for it; it may still take effect. Check the volume with \
         data_dir. It is safe to repeat the request, and a deregistration cancels it"
    )]
    DiskTimeout,
    /// The check cannot grant its tag to its service.
    #[error("check {id:?} cannot grant the tag {tag:?}: {rule}")]
    InvalidTagCheck {
        /// The check's ID.
        id: Box<str>,
        /// Its tag.
        tag: Box<str>,
        /// What forbids it.
        rule: Box<str>,
    },
    /// The edited service would break a rule.
    #[error("{0}")]
    InvalidEdit(String),
    /// The edit's precondition does not hold.
    #[error(
        "service {id:?} has changed: its ContentHash is {actual:?}, not {expected:?}. Read it again, and retry"
    )]
    ContentChanged {
        /// The service's ID.
        id: Box<str>,
        /// The hash in the request.
        expected: Box<str>,
        /// The service's.
        actual: Box<str>,
    },
    /// The next reload or restart would revert the edit.
    #[error(
        "service {id:?} is defined in {}: change it there, and run 'muster reload'",
        file.as_deref().unwrap_or("the agent's configuration")
    )]
    OwnedByFile {
        /// The service's ID.
        id: String,
        /// The file, which only the holder of the configuration can fill in.
        file: Option<String>,
    },
    /// The container's registrar would revert the edit.
    #[error(
        "service {id:?} belongs to the container {container}: change its labels, and recreate it"
    )]
    OwnedByContainer {
        /// The service's ID.
        id: String,
        /// The container's short ID.
        container: String,
    },
}

fn holder_text(service: &str) -> String {
    if service.is_empty() {
        "the node".to_owned()
    } else {
        format!("service {service:?}")
    }
}
