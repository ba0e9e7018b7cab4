//! The operator's procedures that a plan can name.

use crate::HostId;
use crate::syntax::words;

/// A procedure of the manual. It takes several steps, and faults strike between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runbook {
    /// The server loses its disk for good, and a new one takes its place.
    ReplaceServer(HostId),
    /// A majority of the servers lose their disks. The others recover by `peers.json`, and new servers join them.
    RecoverByPeers,
    /// Replaces the gossip key.
    RotateKey,
    /// Replaces the root of the built-in CA.
    RotateCa,
    /// Revokes the client agent, and admits it again with a new join token.
    Revoke(HostId),
    /// Restarts the agents of the older release with this one, one at a time.
    Upgrade,
    /// Takes them back to the older release, as far as that is still possible.
    Rollback,
    /// Upgrades the remaining agents, and finalizes the upgrade.
    Finalize,
    /// Switches from the old cluster of a migration.
    Migrate,
    /// Aborts that switch.
    AbortMigration,
    /// All agents are powered off for this many days.
    Downtime(u8),
    /// While the agent is down, it is forced to leave, its token is deleted, and the gossip key and the CA are rotated.
    Absence(HostId),
    /// The agent is stolen and revoked, and what it knew is replaced. Its disk is started again, and later readmitted.
    Compromise(HostId),
    /// The server restarts with a `peers.json`, although no server is lost. If it applies the file, it is replaced.
    NeedlessRecovery(HostId),
    /// Like `RecoverByPeers`, after one of the lost servers was recovered alone. That one boots again later.
    AbandonedRecovery,
}

words!(Runbook, "a runbook";
    "replace-server" => ReplaceServer(server), "recover-by-peers" => RecoverByPeers, "rotate-key" => RotateKey,
    "rotate-ca" => RotateCa, "revoke" => Revoke(client), "upgrade" => Upgrade, "rollback" => Rollback,
    "finalize" => Finalize, "migrate" => Migrate, "abort-migration" => AbortMigration, "downtime" => Downtime(days "days"),
    "absence" => Absence(node), "compromise" => Compromise(node), "needless-recovery" => NeedlessRecovery(server),
    "abandoned-recovery" => AbandonedRecovery,
);

impl Runbook {
    /// Whether a member leaves the cluster.
    pub fn changes_members(self) -> bool {
        matches!(
            self,
            Runbook::ReplaceServer(_)
                | Runbook::RecoverByPeers
                | Runbook::NeedlessRecovery(_)
                | Runbook::AbandonedRecovery
                | Runbook::Revoke(_)
                | Runbook::Absence(_)
                | Runbook::Compromise(_)
        )
    }
}
