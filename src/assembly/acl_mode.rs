//! Feeds [`ClusterAclMode`] from gossip and Raft, and enforces, announces and stores what it decides.

use crate::handle::Agent;
use futures_util::future::OptionFuture;
use muster_agent::cluster::access::KnownAclMode;
use muster_config::{AclMode, AclSettings, AclStance, AclSwitch};
use muster_gossip::Member;
use muster_join::acl_mode::{ACL_MODE_TAG, AclAnnouncement, ClusterAclMode, RaftSeat, ServerAcl};
use muster_join::server_tags::history_of;
use muster_model::Kinship;
use muster_model::simulation::if_planted;
use muster_runtime::{Disk, Runtime, checked_file, sleep};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// The agent's [`ClusterAclMode`]. It exists only once a server's configuration has mentioned ACLs.
const FILE: &str = "serf/acl-mode";

/// How often a server looks at the voters while the servers' files dispute the mode.
const DISPUTE_POLL: Duration = Duration::from_secs(1);
const WRITE_AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct AclModeDriver {
    known: Mutex<ClusterAclMode>,
    is_disputed: AtomicBool,
    /// Signals that `known` or `is_disputed` has changed.
    changed: Notify,
    /// Signals that `known` must be written.
    unsaved: Notify,
}

impl AclModeDriver {
    pub(super) fn open(disk: &impl Disk) -> AclModeDriver {
        AclModeDriver {
            known: Mutex::new(checked_file::read_or_default(disk, FILE)),
            is_disputed: AtomicBool::new(false),
            changed: Notify::new(),
            unsaved: Notify::new(),
        }
    }

    /// What a server with the settings `own` and the log of `cluster` gossips.
    pub(super) fn announcement(&self, own: &AclSettings, cluster: Option<u64>) -> AclAnnouncement {
        AclAnnouncement::new(own, self.known().epochs_of(cluster))
    }

    /// Advice for each switch that stays strict although a reload has removed its key.
    pub(super) fn dropped_keys(&self, old: &AclSettings, new: &AclSettings) -> Vec<String> {
        let mode = self.known().mode();
        let is_dropped = |switch: &AclSwitch| {
            mode.is_strict(*switch)
                && old.stance(*switch) == AclStance::Strict
                && new.stance(*switch) == AclStance::Missing
        };
        let advice = |switch: AclSwitch| {
            format!(
                "a missing key does not loosen the cluster's ACL mode: to do that, set {} on every server",
                switch.loose_setting()
            )
        };
        Vec::from_iter(AclSwitch::ALL.into_iter().find(is_dropped).map(advice))
    }

    fn known(&self) -> MutexGuard<'_, ClusterAclMode> {
        self.known.lock().expect("no panic while held")
    }

    /// Writes the mode whenever it changes.
    async fn persist<R: Runtime>(&self, disk: &R::Disk) {
        if_planted!("acl-mode-forgotten" => return);
        let mut stored: ClusterAclMode = checked_file::read_or_default(disk, FILE);

        loop {
            let current = *self.known();
            if current == stored {
                self.unsaved.notified().await;
                continue;
            }

            match checked_file::write(disk, FILE, &current).await {
                Ok(()) => stored = current,
                Err(error) => {
                    tracing::debug!(%error, "cannot write {FILE}; retrying later");
                    sleep::<R>(WRITE_AGAIN).await;
                }
            }
        }
    }
}

impl<R: Runtime> Agent<R> {
    /// Updates the mode from the servers' present tags, and enforces it before returning.
    pub(super) fn learn_acl_mode(&self) {
        let driver = &self.0.acl_mode;
        // Held throughout, so that two tasks do not apply their results in the opposite order.
        let mut known = driver.known();
        let before = *known;

        let cluster = self.guard().cluster().id.or(self.lan().cluster());
        let servers = self.acl_servers(cluster);
        known.learn(cluster, &servers, self.raft_seat().as_ref());

        self.router().access().set_cluster_mode(KnownAclMode {
            mode: known.mode(),
            is_learned: known.is_learned(),
            servers: servers.iter().map(|server| server.id).collect(),
        });

        let is_disputed = self.config().server && known.is_disputed(&servers);
        let was_disputed = driver.is_disputed.swap(is_disputed, Ordering::Relaxed);
        if *known != before {
            driver.unsaved.notify_one();
        }
        if *known != before || is_disputed != was_disputed {
            driver.changed.notify_one();
        }
    }

    /// Runs until the agent stops.
    pub(super) async fn keep_acl_mode(&self, disk: &R::Disk) {
        tokio::join!(biased; self.follow_acl_mode(), self.0.acl_mode.persist::<R>(disk));
    }

    /// This server's present announcement.
    pub(super) fn acl_announcement(&self) -> AclAnnouncement {
        let own = self.router().access().own_settings();
        self.0
            .acl_mode
            .announcement(&own, self.guard().cluster().id)
    }

    async fn follow_acl_mode(&self) {
        let driver = &self.0.acl_mode;
        let mut leadership = self.raft().map(|raft| raft.watch_leadership());
        let mut followed = AclMode::default();

        loop {
            self.learn_acl_mode();

            let mode = driver.known().mode();
            let is_switched = std::mem::replace(&mut followed, mode) != mode;
            if is_switched {
                self.note_acl_mode();
            }
            if is_switched || self.has_outdated_acl_tag() {
                self.announce_cluster().await;
            }

            let elected = OptionFuture::from(leadership.as_mut().map(|it| it.changed()));
            tokio::select! {
                biased;
                () = driver.changed.notified() => {}
                Some(Ok(())) = elected => {}
                () = sleep::<R>(DISPUTE_POLL), if driver.is_disputed.load(Ordering::Relaxed) => {}
            }
        }
    }

    fn note_acl_mode(&self) {
        let access = self.router().access();
        let settings = AclSettings::clone(&access.settings());
        self.start_access_control();
        self.local().sync_soon();

        tracing::info!(
            enabled = settings.enabled,
            default_policy = settings.default_policy.as_str(),
            key_list_policy = settings.key_list_policy,
            stricter_than_own_settings = settings.mode() != access.own_settings().mode(),
            "following the cluster's ACL mode"
        );
    }

    fn has_outdated_acl_tag(&self) -> bool {
        let current = self.acl_announcement().tag();
        self.config().server && self.lan().local().tag(ACL_MODE_TAG) != current.as_deref()
    }

    fn acl_servers(&self, cluster: Option<u64>) -> Vec<ServerAcl> {
        let (members, history) = (self.lan().member_list(), self.history());
        let is_kin = |server: &&Member| history_of(server).kinship_to(&history) != Kinship::Rival;

        let kin = members.servers().iter().filter(is_kin);
        kin.filter_map(|server| ServerAcl::of(server, &self.config().datacenter, cluster))
            .collect()
    }

    fn raft_seat(&self) -> Option<RaftSeat> {
        self.raft().map(|raft| RaftSeat {
            id: self.node_id(),
            voters: raft.configuration().voter_sets.everyone(),
            leader: raft.leadership().leader.map(|leader| leader.id),
            has_tokens: raft.view().state.acl().is_bootstrapped(),
        })
    }
}
