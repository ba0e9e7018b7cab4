//! Observes a simulated server from inside, and records what it does.

use super::altered_state::{self, Alteration};
use super::identity::IdentityAudit;
use super::rows::Rows;
use super::snapshot_equality::acl_rows;
use super::state_model::has_unknown_tokens;
use super::{claims, false_alarm};
use muster_checker::Nanos;
use muster_model::simulation::switches;
use muster_model::{IncidentKind, Index, NodeId, codec};
use muster_raft::{AppliedEntry, Observer, Raft, RaftRole};
use muster_runtime::timeout;
use muster_state::timers::Timer;
use muster_state::{CatalogCommand, Command, KvCommand, Stamped, State};
use sim_record::judgements::{judged, judges};
use sim_record::observation::{
    Applied, Boot, Gauge, Granted, Installed, RoleChange, Tables, VoterChange,
};
use sim_record::trace::digest;
use sim_record::{HostId, Record, Records};
use sim_world::runtime::Sim;
use sim_world::{self as world, Archives, Topic};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The observer of one server process.
#[derive(Debug, Clone)]
pub struct ServerObserver {
    host: HostId,
    process: u64,
    disk: u32,
    /// The scenario's record.
    records: Records,
    /// This process's part of the [audit](sim_record::RaftAudit).
    audited: Records,
    /// As of the last entry.
    rows: Arc<Mutex<Rows>>,
    identities: Arc<Mutex<IdentityAudit>>,
    alteration: Arc<Mutex<Alteration>>,
}

/// Larger catalogs are benchmarks, in which checking the rows after each entry would dominate the time.
pub(super) const MAX_INSTANCES: usize = 500;

/// The state is digested at multiples of this index, so that all servers' digests are comparable.
const DIGEST_EVERY: Index = 8;
/// The same for a state with more than [`HUGE_CATALOG`] instances, whose digest takes up to a second.
const DIGEST_HUGE_EVERY: Index = 1_024;
const HUGE_CATALOG: usize = 10_000;
/// The state is kept at multiples of this index, to be compared with the model and with its own snapshot.
const KEEP_EVERY: Index = 16;
/// How often an idle server's progress is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

impl ServerObserver {
    /// Creates the observer of the host's current process, and records the start. Call it at every start of an agent.
    pub fn take(host: HostId, records: &Records) -> ServerObserver {
        let (process, at) = world::with(|w| (w.host(host).process, w.now()));
        records.with(|r| r.boots.push(Boot { at, agent: host }));

        let audited = Records::default();
        world::with(|w| w.raft_audit.processes.push(audited.clone()));

        ServerObserver {
            host,
            process,
            audited,
            disk: world::with(|w| w.host(host).disk),
            records: records.clone(),
            rows: Arc::default(),
            identities: Arc::default(),
            alteration: Arc::default(),
        }
    }

    /// Records the server's node ID and release.
    pub fn of_server(self, id: NodeId) -> ServerObserver {
        let known = self
            .records
            .with(|r| r.identities.get(&(self.host, self.disk)).copied());
        world::with(|w| {
            let is_damaged = w.damage.files.iter().any(|file| file.host == self.host);
            if is_damaged && let Some(known) = known.filter(|known| *known != id) {
                w.fail(
                    "F13-starts-after-damage",
                    format!("{} was server {known}, and starts as {id}", self.host),
                );
            }
        });

        self.record(|r| _ = r.identities.insert((self.host, self.disk), id));

        let is_older = switches(|run| run.is_older_release).is_some_and(|is_older| is_older());
        if !is_older {
            self.audited.with(|r| _ = r.upgraded.insert(id, now()));
        }
        self
    }

    /// Makes an observation in both records.
    fn record(&self, observe: impl Fn(&mut Record)) {
        self.records.with(&observe);
        self.audited.with(&observe);
    }

    fn check_rows(&self, index: Index, command: &Command, state: &State) {
        let agent = match command {
            _ if state.services().len() > MAX_INSTANCES => return,
            Command::Kv(KvCommand::Put { .. } | KvCommand::Delete { .. }) => return,
            Command::Ordered {
                order,
                command: CatalogCommand::Register { node, .. },
            } => Some((order.node, node.name.as_str())),
            Command::Ordered {
                order,
                command:
                    CatalogCommand::DeregisterService { node, .. }
                    | CatalogCommand::DeregisterCheck { node, .. },
            } => Some((order.node, node.as_str())),
            _ => None,
        };
        let (rows, mut before) = (
            Rows::of(state),
            self.rows.lock().expect("no panic while held"),
        );
        for (id, message) in rows.violations(&before, agent) {
            world::try_with(|w| w.fail(id, format!("at index {index} {message}")));
        }
        if world::try_with(|w| w.journals_requests) == Some(true) {
            for session in before
                .sessions
                .keys()
                .filter(|session| !rows.sessions.contains_key(session))
            {
                let text = format!("session {session} ends at index {index}");
                // Every server applies it, so journal it once.
                world::with(|w| {
                    w.journal
                        .iter()
                        .all(|reported| reported.text != text)
                        .then(|| w.note(Topic::Cluster, text))
                });
            }
        }
        *before = rows;
    }

    fn check_identities(&self, entry: &AppliedEntry<'_>, stamped: &Stamped) {
        let mut audit = self.identities.lock().expect("no panic while held");
        if let Some((id, message)) = audit.step(stamped, entry.reply, entry.state) {
            world::try_with(|w| w.fail(id, format!("at index {} {message}", entry.index)));
        }
    }

    fn note_change(&self, index: Index, voters: &[BTreeSet<NodeId>]) {
        if let [before, after] = voters {
            let change = VoterChange {
                at: now(),
                before: before.clone(),
                after: after.clone(),
            };
            self.records
                .with(|r| _ = r.voter_changes.entry(index).or_insert(change));
        }
    }

    /// R16: a snapshot carries the last configuration that it covers.
    fn check_configuration(&self, known: Index, snapshot: Index) {
        // A recovery uses indexes again, for other configurations.
        if world::with(|w| w.raft_audit.is_forced) {
            return;
        }

        let last = |r: &mut Record| {
            // The servers of several datacenters may share one record.
            let id = r.identities.get(&(self.host, self.disk))?;
            r.voters
                .range(..=snapshot)
                .rfind(|(_, sets)| sets.iter().any(|set| set.contains(id)))
                .map(|(index, _)| *index)
        };

        judged("R16-configuration-kept", usize::from(snapshot > 0));
        if let Some(covered) = self.records.with(last).filter(|it| *it > known) {
            let message = format!(
                "{} has a snapshot of index {snapshot}, but the configuration of {known} and not of {covered}",
                self.host
            );
            world::with(|w| w.fail("R16-configuration-kept", message));
        }
    }

    /// Samples a server's role and progress until it stops. Spawn it on the server's host.
    pub async fn follow(self, raft: Raft<Sim>) {
        let mut leadership = raft.watch_leadership();
        let mut led = 0;
        loop {
            let now = *leadership.borrow_and_update();
            if now.role == RaftRole::Stopped {
                return;
            }
            self.sample(&raft, &mut led);
            if let Ok(Err(_)) = timeout::<Sim, _>(SAMPLE_INTERVAL, leadership.changed()).await {
                return;
            }
        }
    }

    fn sample(&self, raft: &Raft<Sim>, led: &mut u64) {
        let (stats, at) = (raft.stats(), now());
        if stats.term == 0 {
            return; // not read from the disk yet, or nothing there
        }
        world::with(|w| sim_world::timeline::role(w, self.host, stats.role, stats.term));
        let gauge = Gauge {
            at,
            server: self.host,
            process: self.process,
            term: stats.term,
            snapshot: stats.snapshot_index,
            applied: stats.applied_index,
            committed: stats.commit_index,
        };
        let leads = stats.role == RaftRole::Leader && *led != stats.term;
        if leads {
            world::with(|w| {
                w.note(
                    Topic::Cluster,
                    format!("{} leads term {}", self.host, stats.term),
                )
            });
        }
        let configuration = raft.configuration();
        if stats.role == RaftRole::Leader {
            // A change that costs the quorum is never applied, and shows only here.
            self.note_change(configuration.index, configuration.voter_sets.sets());
        }
        self.check_configuration(configuration.index, stats.snapshot_index);
        let last = (stats.last_log_term, stats.last_log_index);

        self.record(|r| r.gauges.push(gauge));
        if leads {
            *led = stats.term;
            let role = RoleChange {
                at,
                server: self.host,
                term: stats.term,
                last,
            };
            self.record(|r| r.roles.push(role));
        }
    }
}

impl Observer for ServerObserver {
    fn applied(&self, entry: AppliedEntry<'_>) {
        let at = world::try_with(|w| w.now()).unwrap_or_default();
        self.records.with(|r| {
            r.states
                .iter_mut()
                .for_each(|states| states.push((self.host, at, entry.index, entry.state.clone())))
        });
        let command = entry
            .command
            .map_or(0, |stamped| digest(&codec::encode(1, stamped)));
        let changes = entry
            .command
            .filter(|stamped| !matches!(stamped.command, Command::Nothing));

        if let Some(stamped) = changes {
            self.check_rows(entry.index, &stamped.command, entry.state);
        }
        if let Some(stamped) = changes.filter(|it| may_change_acls(&it.command)) {
            self.check_identities(&entry, stamped);

            let rows = acl_rows(entry.state);
            self.record(|r| _ = r.acls.entry(entry.index).or_insert_with(|| rows.clone()));
        }

        let whole = changes.map(|stamped| Arc::new(stamped.command.clone()));
        let is_genuine = altered_state::follow(self.host, entry.state);
        if let Some(stamped) = entry.command
            && world::try_with(|w| w.has_backups).unwrap_or(false)
        {
            super::backups::observe_command(
                self.host,
                entry.term,
                entry.index,
                entry.state,
                stamped,
            );
        }

        let is_huge = entry.state.services().len() > HUGE_CATALOG;
        let interval = if is_huge {
            DIGEST_HUGE_EVERY
        } else {
            DIGEST_EVERY
        };
        let state = (is_genuine && entry.index.is_multiple_of(interval)).then(|| {
            // Every state, entry and file could have raised an alarm.
            judged(false_alarm::ID, 1);
            entry.state.check_invariants();
            if world::try_with(|w| w.has_backups).unwrap_or(false) {
                super::backups::observe(entry.term, entry.index, entry.state);
            }
            digest(&entry.state.encode())
        });
        let is_sampled =
            entry.index.is_multiple_of(KEEP_EVERY) && entry.state.services().len() <= MAX_INSTANCES;
        let is_adopted = whole.as_deref().is_some_and(has_unknown_tokens);
        let after = (is_genuine && (is_sampled || is_adopted)).then(|| entry.state.clone());

        let (at, server, process) = (now(), self.host, self.process);
        let tables = world::try_with(|w| w.archives)
            .is_some_and(|archives| archives == Archives::Checked)
            .then(|| tables(entry.state));
        let (index, term, reply) = (entry.index, entry.term, entry.reply.clone());
        let stamp = entry.command.map(|stamped| stamped.at).unwrap_or_default();
        let applied = Applied {
            at,
            server,
            process,
            index,
            term,
            command,
            state,
            after,
            tables,
            whole,
            stamp,
            reply,
        };
        if let Some(catalog) = applied.catalog() {
            trace_line(server, format_args!("applied {index} {catalog:?}"));
        }
        self.record(|r| r.applied.push(applied.clone()));
    }

    fn alter(&self, index: Index, command: &Stamped, state: &mut State) {
        let mut alteration = self.alteration.lock().expect("no panic while held");
        alteration.offer(self.host, index, command, state);
    }

    fn configured(&self, index: Index, voters: &[BTreeSet<NodeId>]) {
        self.record(|r| _ = r.voters.insert(index, voters.to_vec()));
        self.note_change(index, voters);
    }

    fn installed(&self, term: u64, index: Index, state: &State) {
        *self.rows.lock().expect("no panic while held") = Rows::of(state);
        *self.identities.lock().expect("no panic while held") = IdentityAudit::of(state);
        world::try_with(|w| {
            w.note(
                Topic::Cluster,
                format!("{} loads a snapshot of index {index}", self.host),
            )
        });

        // The audit tells a server's cluster by its voters, of which a snapshot shows a read replica none.
        let voters_of_replica = |r: &mut Record| {
            r.read_replicas
                .contains(&self.host)
                .then(|| r.voters.clone())
        };
        if let Some(voters) = self.records.with(voters_of_replica) {
            self.audited.with(|r| r.voters.extend(voters));
        }

        super::backups::observe_snapshot(self.host, state.index_of(index));

        let is_genuine = altered_state::follow(self.host, state);
        if is_genuine {
            self.record(|r| r.loaded.push((now(), self.host, index, state.clone())));
        }
        let installed = Installed {
            at: now(),
            server: self.host,
            process: self.process,
            index,
            term,
            state: is_genuine.then(|| digest(&state.encode())),
        };
        self.record(|r| r.installed.push(installed));
    }

    fn incident(&self, kind: IncidentKind) {
        let text = format!("{} reports {}", self.host, kind.code());

        world::try_with(|w| {
            // Disks that go back together can give a term two leaders, and so the servers two states. Their pre-votes
            // can also make a server that only lags believe that it has lost the entries.
            let may_follow_revert = matches!(
                kind,
                IncidentKind::StateMismatch
                    | IncidentKind::StateDiverged
                    | IncidentKind::LogReverted
            );
            let is_explained = false_alarm::is_explained(&w.damage, self.host, kind)
                || may_follow_revert && !w.raft_audit.reverts.is_empty();
            if judges(false_alarm::ID, !is_explained) {
                w.fail(false_alarm::ID, format!("{text}, which no fault explains"));
            }
            w.note(Topic::Cluster, text);
            claims::check(w, self.host, kind);
        });
    }

    fn renewed(&self, timer: &Timer) {
        self.records
            .with(|r| r.renewals.push((now(), timer.clone())));
    }

    fn snapshotting(&self, index: Index, configuration: Index) {
        self.check_configuration(configuration, index);
    }

    fn voted(&self, term: u64, candidate: NodeId) {
        world::try_with(|w| {
            w.note(
                Topic::Vote,
                format!("{} grants its vote in term {term}", self.host),
            )
        });
        self.record(|r| {
            r.votes.push(Granted {
                at: now(),
                voter: self.host,
                disk: self.disk,
                term,
                candidate,
            })
        });
    }
}

fn may_change_acls(command: &Command) -> bool {
    matches!(
        command,
        Command::Acl(_) | Command::Restore(_) | Command::Identity(_) | Command::Migration(_)
    )
}

fn tables(state: &State) -> Tables {
    Tables {
        last_change: state.last_change(),
        digest: digest(&state.archived().collect::<Vec<_>>().concat()),
    }
}

/// Adds a line to a full trace.
fn trace_line(host: HostId, line: std::fmt::Arguments<'_>) {
    world::try_with(|w| {
        let now = w.now();
        w.trace.line(now, host.0, line);
    });
}

/// Virtual time; 0 in destructors that run after the world has ended.
fn now() -> Nanos {
    world::try_with(|w| w.now()).unwrap_or(0)
}
