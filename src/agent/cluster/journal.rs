//! Writes the journal's entries that follow from no command: elections, changes of the servers and of the keyring,
//! and incidents.

use crate::cluster::leader::LeaderTerms;
use crate::cluster::requests::Router;
use muster_gossip::KeyringChange;
use muster_model::{FormatLevel, NodeId, NodeName, Requester};
use muster_raft::{ProposeError, Raft};
use muster_runtime::{Incidents, Runtime, sleep, timeout};
use muster_state::Command;
use muster_state::journal::{AccessChange, AccessObject, JournalEvent};
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// A new leader accepts writes once a quorum has answered its heartbeats.
const UNSETTLED_DELAY: Duration = Duration::from_millis(100);
/// An incident that keeps happening is written at most this often.
const INCIDENT_INTERVAL: Duration = Duration::from_secs(600);

/// A server's task that writes these entries.
pub struct JournalWriter<'a, R: Runtime> {
    /// This server's name.
    pub node: &'a NodeName,
    /// This server's request path.
    pub router: &'a Router<R>,
    /// The incidents that this server has recorded.
    pub incidents: &'a Incidents,
}

impl<R: Runtime> JournalWriter<'_, R> {
    /// Runs as long as the server.
    pub async fn run(&self, raft: &Raft<R>) {
        tokio::join!(biased; self.journal_terms(raft), self.journal_incidents(raft));
    }

    async fn journal_terms(&self, raft: &Raft<R>) {
        let mut terms = LeaderTerms::of(raft);

        while let Some(mut term) = terms.next().await {
            if !term.is_proven().await {
                continue;
            }
            let mut known = servers_of(raft);
            let mut events = vec![JournalEvent::Elected {
                leader: self.node.clone(),
                term: term.number,
            }];

            while !term.is_over() {
                // An entry that is written later has the wrong time. A new cluster has its level within a moment.
                let is_kept = raft.view_when(|view| view.state.format() >= FormatLevel::JOURNAL);
                if !events.is_empty() && timeout::<R, _>(INTERVAL, is_kept).await.is_err() {
                    events.clear();
                }
                for event in events.drain(..) {
                    let command = Command::Journal(Box::new(event));
                    // Only this error is retried: after an unknown outcome a second attempt could write it twice.
                    while raft.propose(command.clone()).await == Err(ProposeError::Unsettled)
                        && !term.is_over()
                    {
                        sleep::<R>(UNSETTLED_DELAY).await;
                    }
                }
                let _ = timeout::<R, _>(INTERVAL, term.news()).await;

                let servers = servers_of(raft);
                let only_in = |one: &BTreeMap<NodeId, NodeName>,
                               other: &BTreeMap<NodeId, NodeName>| {
                    Vec::from_iter(
                        one.iter()
                            .filter(|(id, _)| !other.contains_key(id))
                            .map(|(_, name)| name.clone()),
                    )
                };
                events.extend(
                    only_in(&known, &servers)
                        .into_iter()
                        .map(JournalEvent::ServerRemoved),
                );
                events.extend(
                    only_in(&servers, &known)
                        .into_iter()
                        .map(JournalEvent::ServerAdded),
                );
                known = servers;
            }
        }
    }

    async fn journal_incidents(&self, raft: &Raft<R>) {
        // By code: the count that was written, and when.
        let mut written = BTreeMap::new();

        loop {
            sleep::<R>(INTERVAL).await;
            if raft.view().state.format() < FormatLevel::JOURNAL {
                continue;
            }

            for report in self.incidents.reports().into_iter().rev() {
                let is_due = |(count, at): &(u64, _)| {
                    report.count > *count && R::now().since(*at) >= INCIDENT_INTERVAL
                };
                if !written.get(&report.code).is_none_or(is_due) {
                    continue;
                }

                let event = JournalEvent::Incident {
                    node: self.node.clone(),
                    code: report.code.as_str().into(),
                };
                let itself = self.router.access().itself();
                let write = self
                    .router
                    .write(&itself, Command::Journal(Box::new(event)));
                if Box::pin(write).await.is_ok() {
                    written.insert(report.code, (report.count, R::now()));
                }
            }
        }
    }
}

/// The keyring must be changeable without a leader, so the entry is best effort.
pub async fn journal_key_change<R: Runtime>(
    router: &Router<R>,
    requester: &Requester,
    change: &KeyringChange,
) {
    let is_kept = |raft: &Raft<R>| {
        raft.leadership().leader.is_some()
            && raft.view().state.format() >= FormatLevel::AUTHORED_JOURNAL
    };
    if !router.raft().is_some_and(is_kept) {
        return;
    }

    let event = JournalEvent::Access {
        object: AccessObject::GossipKey,
        name: "".into(),
        change: match change {
            KeyringChange::Install(_) => AccessChange::Created,
            KeyringChange::Use(_) => AccessChange::Rotated,
            KeyringChange::Remove(_) => AccessChange::Deleted,
        },
    };
    let write = router.write(requester, Command::Journal(Box::new(event)));
    let _ = timeout::<R, _>(INTERVAL, write).await;
}

fn servers_of<R: Runtime>(raft: &Raft<R>) -> BTreeMap<NodeId, NodeName> {
    let servers = raft.configuration().servers.into_iter();
    servers.map(|(id, it)| (id, it.server.name)).collect()
}
