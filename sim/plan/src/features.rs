//! The features of a run. A seed draws them like its faults, so that each meets the others.

use super::outsiders::{ABANDONED_SERVER, is_remote};
use super::{FaultKind, Job, Op, Plan, ScenarioOverrides, ScheduledFault, Workload};
use serde_json::json;
use sim_record::fault::RottingFile;
use sim_record::syntax::words;
use sim_record::{Fault, FaultTarget, HostId, Prng, Runbook};
use sim_world::HostResources;
use std::time::Duration;

/// The `backup.dir` of generated plans, as a path on a simulated disk.
pub const BACKUP_DIRECTORY: &str = "backups";

/// When a plan with [`Feature::PatientClients`] cuts off its leader.
pub const LONG_OUTAGE_AT: Duration = Duration::from_secs(10);
/// For how long.
const LONG_OUTAGE: Duration = Duration::from_secs(25);

/// Certificates are backdated by an hour, and join tokens last as long. Clocks must stay within that.
const MAX_CLOCK_SKEW_MILLIS: i64 = 50 * 60 * 1_000;

/// A feature that a run enables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// Agents have a gossip key.
    GossipKey,
    /// Agents use mTLS for RPC.
    Tls,
    /// ACLs deny by default; agents and users have a token.
    Acls,
    /// The cluster starts with `-secure`, and each agent gets a join token.
    Secure,
    /// Client agents get their certificates by `auto_encrypt`.
    AutoEncrypt,
    /// Client agents get their certificates and secrets by `auto_config`.
    AutoConfig,
    /// Each client agent has a token for its own node, in place of the management token.
    NodeTokens,
    /// Those tokens come from logins.
    Logins,
    /// Hosts have IPv6 addresses.
    Ipv6,
    /// The cluster starts in a live migration from another.
    Migration,
    /// The servers of a `-secure` cluster form it by a bootstrap secret.
    BootstrapSecret,
    /// Further clients wait for each response until its deadline has passed.
    PatientClients,
    /// A further client fills the state up to `limits.state_max_bytes`, again and again.
    FullState,
    /// The servers of the core tier write seldom, so that their logs are mostly equal.
    IdleLog,
    /// Further clients read at a leader when its lease ends.
    LeaseReads,
    /// Some wake-ups of the agents' tasks are late, as when threads wait for a core.
    Preemption,
    /// A dial across a partition fails at once, as when a router rejects it.
    Icmp,
    /// Damage to a file is not withheld from the last good copy of an entry.
    LastCopies,
    /// Agents publish a second address, of the other family.
    DualStack,
    /// Servers have `performance.read_lease`.
    ReadLease,
    /// The boot clock of a suspended host stops too, as in a virtual machine that is paused.
    HiddenPauses,
}

words!(Feature, "a feature";
    "gossip-key" => GossipKey, "tls" => Tls, "acls" => Acls, "secure" => Secure, "auto-encrypt" => AutoEncrypt,
    "auto-config" => AutoConfig, "node-tokens" => NodeTokens, "logins" => Logins, "ipv6" => Ipv6, "migration" => Migration,
    "bootstrap-secret" => BootstrapSecret, "patient-clients" => PatientClients,
    "full-state" => FullState, "idle-log" => IdleLog, "lease-reads" => LeaseReads,
    "preemption" => Preemption, "icmp" => Icmp, "last-copies" => LastCopies, "dual-stack" => DualStack,
    "read-lease" => ReadLease, "hidden-pauses" => HiddenPauses,
);

impl Feature {
    /// Those that every scenario supports, also one with a script.
    pub const BASIC: [Feature; 3] = [Feature::GossipKey, Feature::Tls, Feature::Acls];
    /// The ways to use the built-in CA. They exclude each other.
    pub(crate) const OF_BUILT_IN_CA: [Feature; 3] =
        [Feature::Secure, Feature::AutoEncrypt, Feature::AutoConfig];
    /// Those that any generated workload supports.
    pub const OF_AGENTS: &[Feature] = &[
        Feature::Secure,
        Feature::AutoEncrypt,
        Feature::AutoConfig,
        Feature::NodeTokens,
        Feature::Logins,
        Feature::Ipv6,
        Feature::BootstrapSecret,
    ];

    fn implies(self, other: Feature) -> bool {
        let implied: &[Feature] = match self {
            Feature::Secure => &Feature::BASIC,
            Feature::BootstrapSecret => &[
                Feature::Secure,
                Feature::GossipKey,
                Feature::Tls,
                Feature::Acls,
            ],
            Feature::AutoEncrypt | Feature::AutoConfig => &[Feature::Tls],
            Feature::NodeTokens => &[Feature::Acls],
            Feature::Logins => &[Feature::NodeTokens, Feature::Acls],
            _ => &[],
        };
        self == other || implied.contains(&other)
    }
}

impl Plan {
    /// Whether the plan names this feature, or one that implies it.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.iter().any(|named| named.implies(feature))
    }

    /// Whether the agents get their certificates from the built-in CA.
    pub fn has_built_in_ca(&self) -> bool {
        Feature::OF_BUILT_IN_CA.iter().any(|it| self.has(*it))
    }

    /// Whether a server of this release, or of the older one, answers default reads under its lease.
    ///
    /// The older one always does, and so may serve a stale read after a hidden pause. Such plans leave its lease out.
    pub fn has_lease(&self, is_older: bool) -> bool {
        self.has(Feature::ReadLease) || is_older && !self.has(Feature::HiddenPauses)
    }

    /// Whether the leader finalizes an upgrade within the run, without an operator.
    pub fn finalizes_by_itself(&self) -> bool {
        self.settings.contains_key("upgrade") || self.rare.contains(&"pending-upgrade")
    }

    /// Draws among the `supported` features, and adds those that the `runbooks` need.
    pub(super) fn generate_features(&mut self, supported: &[Feature], runbooks: &[FaultKind]) {
        let mut rng = Prng::new(self.seed, "features", 0);
        let revokes = runbooks.contains(&FaultKind::Revocation);
        let needs_ca = revokes || runbooks.contains(&FaultKind::CaRotation);

        let mut identity = rng.weighted([
            (if needs_ca { 0 } else { 12 }, None),
            (3, Some(Feature::Secure)),
            (1, Some(Feature::AutoConfig)),
            // A revoked agent of this kind does not exit, and so would never get its new join token.
            (u64::from(!revokes), Some(Feature::AutoEncrypt)),
        ]);
        if runbooks.contains(&FaultKind::Absence) || runbooks.contains(&FaultKind::Compromise) {
            identity = Some(Feature::Secure);
        }
        let mut drawn = Vec::from_iter(identity);

        let gets_tokens = matches!(identity, Some(Feature::Secure | Feature::AutoConfig));
        if self.has(Feature::Acls) && !gets_tokens && rng.chance(600_000) {
            drawn.push(Feature::NodeTokens);
            drawn.extend(rng.chance(300_000).then_some(Feature::Logins));
        }
        drawn.extend(rng.chance(200_000).then_some(Feature::Ipv6));
        if identity == Some(Feature::Secure) && rng.chance(400_000) {
            drawn.push(Feature::BootstrapSecret);
        }
        let is_dual_stack = Prng::new(self.seed, "dual-stack", 0).chance(400_000);
        drawn.extend(is_dual_stack.then_some(Feature::DualStack));
        drawn.retain(|feature| supported.contains(feature));

        if runbooks.contains(&FaultKind::KeyRotation) {
            drawn.push(Feature::GossipKey);
        }
        if runbooks.contains(&FaultKind::Migration) {
            drawn.push(Feature::Migration);
        }

        // They are named too, so that they stay when what implies them is dropped.
        self.features.extend(drawn);
        let implied = Vec::from_iter(Feature::BASIC.into_iter().filter(|it| self.has(*it)));
        self.features.extend(implied);
        self.features.sort_unstable();
        self.features.dedup();
    }

    /// Pins some agents to the previous release, and shrinks periods so that they end within the run.
    pub(super) fn generate_releases_and_periods(&mut self, runbooks: &[FaultKind]) {
        let mut rng = Prng::new(self.seed, "releases", 0);
        let upgrades = runbooks.contains(&FaultKind::Upgrade);

        if upgrades || rng.chance(self.share_of_condition(100_000)) {
            let share = *rng.pick(&[300_000, 1_000_000]);
            let certain = *rng.pick(&self.servers);

            self.older = self.agents();
            self.older
                .retain(|host| rng.chance(share) || upgrades && *host == certain);
        }
        if upgrades && rng.chance(300_000) {
            let upgrade = json!({"finalize_delay": "5s"});
            self.settings.insert("upgrade".to_owned(), upgrade);
        }
        if self.has_built_in_ca() && rng.chance(600_000) {
            let ttl = json!(rng.pick(&["20s", "60s"]));
            self.settings.insert("certificate_ttl".to_owned(), ttl);
        }
    }

    /// Gives some plans patient clients, and a leader that is cut off for longer than their requests may take.
    pub fn generate_patient_clients(&mut self, overrides: &ScenarioOverrides) {
        let mut rng = Prng::new(self.seed, "patient-clients", 0);
        let is_free = !overrides.is_basic && overrides.are_faults_free();
        if is_free && self.storm >= LONG_OUTAGE_AT + LONG_OUTAGE && rng.chance(150_000) {
            self.add_patient_clients(&mut rng);
        }
    }

    /// Gives them to this plan, and prolongs its faults if they would end too early.
    pub fn add_patient_clients(&mut self, rng: &mut Prng) {
        self.storm = self.storm.max(LONG_OUTAGE_AT + LONG_OUTAGE);

        let leader = FaultTarget::AtLeaderOr(self.servers[0]);
        let fault = rng.pick(&[Fault::Isolate, Fault::Deafen, Fault::Mute])(leader);
        self.features.push(Feature::PatientClients);
        self.scheduled_faults.push(ScheduledFault {
            at: LONG_OUTAGE_AT,
            lasts: LONG_OUTAGE,
            fault,
        });
        self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
    }

    /// Gives half of the plans with users the clients that aim at the end of a lease.
    pub(super) fn generate_lease_reads(&mut self) {
        let is_drawn = Prng::new(self.seed, "lease-reads", 0).chance(500_000);
        if is_drawn && self.has_workload(Workload::Keys) {
            self.features.push(Feature::LeaseReads);
        }
    }

    /// Draws the features of the world, which no workload depends on. Call it when the faults are known.
    pub fn generate_world(&mut self) {
        self.resources = HostResources::generate(self.seed);

        // A lease assumes that clocks notice a pause.
        if Prng::new(self.seed, "read-lease", 0).chance(300_000) {
            self.features.push(Feature::ReadLease);
        } else if self.has_fault(|it| matches!(it, Fault::Suspend(_))) {
            self.features.push(Feature::HiddenPauses);
        }

        let spoils_files = self.has_fault(|it| matches!(it, Fault::Rot(..) | Fault::BadSector(..)));
        // The operator who restores a last copy must find all servers and their files in place.
        let moves_copies = self.has_fault(|it| {
            it.removes_voter()
                || it.brings_outsiders()
                || matches!(it, Fault::Runbook(_) | Fault::RevertDisk(_))
        });

        for (feature, ppm, is_possible) in [
            (Feature::Preemption, 250_000, true),
            (Feature::Icmp, 150_000, true),
            (Feature::LastCopies, 700_000, spoils_files && !moves_copies),
        ] {
            if is_possible && Prng::new(self.seed, feature.word(), 0).chance(ppm) {
                self.features.push(feature);
            }
        }
    }

    /// Gives the servers of some plans a continuous backup, with periods that end many times within the run.
    pub(super) fn generate_backups(&mut self) {
        let mut rng = Prng::new(self.seed, "backups", 0);

        if rng.chance(300_000) {
            let backup = json!({
                "dir": format!("/{BACKUP_DIRECTORY}"),
                "interval": rng.pick(&["5s", "20s", "1h"]),
                "log_interval": rng.pick(&["1s", "3s"]),
                "retain": rng.pick(&["10s", "168h"]),
                "retain_bytes": rng.pick(&[50_000, 1 << 30]),
            });
            self.settings.insert("backup".to_owned(), backup);
        }
    }

    /// Drops the features that the manual does not support under the plan's faults, and the runbooks that needed them.
    pub(crate) fn drop_conflicts(&mut self) {
        let has_outsiders = self.has_fault(Fault::brings_outsiders);
        let alters_state = self.has_fault(|it| matches!(it, Fault::AlterState(_)));
        let is_federated = self.clients.iter().copied().any(is_remote);
        // An archive may be older than the agents' tokens.
        let restores = self.steps().any(|step| match &step.op {
            Op::Request(_, _, body) => body.0.starts_with("$archive"),
            op => *op == Op::Restore,
        });

        self.features.retain(|feature| match feature {
            Feature::Secure | Feature::BootstrapSecret => !has_outsiders && !is_federated,
            Feature::AutoEncrypt | Feature::AutoConfig => !has_outsiders,
            Feature::NodeTokens | Feature::Logins => !has_outsiders && !restores,
            Feature::Migration => !has_outsiders && !alters_state,
            Feature::GossipKey
            | Feature::Tls
            | Feature::Acls
            | Feature::Ipv6
            | Feature::DualStack
            | Feature::PatientClients
            | Feature::FullState
            | Feature::LeaseReads
            | Feature::Preemption
            | Feature::Icmp
            | Feature::LastCopies
            | Feature::ReadLease
            | Feature::HiddenPauses
            | Feature::IdleLog => true,
        });

        // Its files would be among those that rot, and its archives could be of an altered state.
        let spoils_backups = |fault: &Fault| {
            matches!(
                fault,
                Fault::AlterState(_)
                    | Fault::Rot(_, RottingFile::Other, _)
                    | Fault::BadSector(_, RottingFile::Other, _)
            )
        };
        if has_outsiders || self.has_fault(spoils_backups) {
            self.settings.remove("backup");
        }
        // The cluster would finalize while its older server is away, and lock it out.
        if !self.older.is_empty() && self.has_fault(Fault::removes_voter) {
            self.settings.remove("upgrade");
            self.rare.retain(|name| *name != "pending-upgrade");
        }

        if self.has_built_in_ca() {
            self.limit_clock_skew();
        } else {
            self.settings.remove("certificate_ttl");
        }
        self.drop_impossible_runbooks();
    }

    /// TLS needs clocks that agree far better than certificates last.
    fn limit_clock_skew(&mut self) {
        if self.has_fault(|it| matches!(it, Fault::WallStep(..) | Fault::WallRate(..))) {
            self.settings.remove("certificate_ttl");
        }

        let mut steps: Vec<&mut i64> = Vec::new();
        for scheduled in &mut self.scheduled_faults {
            if let Fault::WallStep(_, millis) = &mut scheduled.fault {
                steps.push(millis);
            }
        }

        let total: i64 = steps.iter().map(|millis| millis.abs()).sum();
        if total > MAX_CLOCK_SKEW_MILLIS {
            for millis in steps {
                *millis = *millis * MAX_CLOCK_SKEW_MILLIS / total;
            }
        }
    }

    /// The catalog's invariants assume that the agent of an instance keeps its disk.
    fn has_instance_at(&self, hosts: &[HostId]) -> bool {
        let mut jobs = self.programs.iter().map(|program| &program.job);
        jobs.any(|job| matches!(job, Job::Instance(_, _, agent, _) if hosts.contains(agent)))
    }

    /// Checks that the plan has what `runbook` works on.
    pub(super) fn check_runbook(&self, runbook: Runbook) -> Result<(), String> {
        let has_spare_servers = self.servers.len() >= 3;
        let (is_possible, needs) = match runbook {
            Runbook::ReplaceServer(host) if self.has_instance_at(&[host]) => {
                (false, "a server without an instance")
            }
            Runbook::RecoverByPeers | Runbook::AbandonedRecovery
                if self.has_instance_at(&self.servers) =>
            {
                (false, "servers without instances")
            }
            Runbook::ReplaceServer(host) | Runbook::NeedlessRecovery(host) => (
                has_spare_servers && self.servers.contains(&host),
                "one of three or more servers",
            ),
            Runbook::RecoverByPeers => (has_spare_servers, "three or more servers"),
            Runbook::AbandonedRecovery => (
                has_spare_servers
                    && !self.agents().contains(&ABANDONED_SERVER)
                    && !self.users.contains(&ABANDONED_SERVER),
                "three or more servers, and no host n238",
            ),
            Runbook::RotateKey => (self.has(Feature::GossipKey), "the feature gossip-key"),
            Runbook::RotateCa => (
                self.has_built_in_ca(),
                "the feature secure, auto-encrypt or auto-config",
            ),
            Runbook::Revoke(host) => (
                self.clients.contains(&host)
                    && (self.has(Feature::Secure) || self.has(Feature::AutoConfig)),
                "a client agent, and the feature secure or auto-config",
            ),
            Runbook::Upgrade | Runbook::Rollback | Runbook::Finalize => {
                (!self.older.is_empty(), "an agent in `older`")
            }
            Runbook::Migrate | Runbook::AbortMigration => {
                (self.has(Feature::Migration), "the feature migration")
            }
            Runbook::Downtime(days) => (days > 0, "at least one day"),
            Runbook::Absence(host) | Runbook::Compromise(host) => (
                self.has(Feature::Secure)
                    && self.older.is_empty()
                    && !self.finalizes_by_itself()
                    && (self.clients.contains(&host)
                        || has_spare_servers && self.servers.contains(&host)),
                "a client agent or one of three or more servers, no upgrade, and the feature secure",
            ),
        };

        if is_possible {
            Ok(())
        } else {
            Err(format!("{:?} needs {needs} above", runbook.word()))
        }
    }
}
