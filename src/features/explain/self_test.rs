//! An agent's test of itself: its tokens, its DNS port and recursors, its disk, and its path to each server.
//! Only the agent knows these. It tests them on request, because periodic tests would cost every agent all the time.
//!
//! It may take seconds, and a gossip query must be answered at once. So the first query starts it, and later ones
//! collect the result.

use super::Explainer;
use super::disk_probe::DiskProbe;
use super::servers::ServerTopic;
use crate::rules::{DnsProbe, OwnFault};
use bytes::Bytes;
use futures_util::future::join_all;
use muster_agent::wire;
use muster_config::UNREAD_FILES;
use muster_dns::Transport;
use muster_leader::reconcile::SERVERS;
use muster_model::{Instant, Requester};
use muster_rpc::transfer_time;
use muster_runtime::{Executor, Runtime, timeout};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Any member can ask for a test, so one follows another only after this pause.
const PAUSE: Duration = Duration::from_millis(200);
const MAX_SERVERS: usize = 5;
/// More than a jumbo frame.
const LARGE_RPC_BYTES: usize = 10_000;
/// A small RPC is sent too if the large one takes longer than this.
const HEDGE: Duration = Duration::from_millis(300);
const TOKEN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long dropped audit lines are reported.
const AUDIT_DROP_WINDOW: Duration = Duration::from_mins(10);

/// What a query asks of the self-test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SelfTestStep {
    Start,
    Collect,
}

/// The state of the last test.
#[derive(Default)]
pub(super) struct SelfTests {
    last: Mutex<LastSelfTest>,
    started: Notify,
    disk: DiskProbe,
    /// The number of dropped audit lines, and when a test first saw it.
    audit_drops: Mutex<(u64, Instant)>,
}

#[derive(Default)]
enum LastSelfTest {
    #[default]
    None,
    Running,
    Done(Instant, SelfTestResult),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct SelfTestResult {
    pub faults: Vec<OwnFault>,
    pub is_disk_hung: bool,
    /// Whether the servers have not said in time whether they know its tokens.
    pub has_untested_token: bool,
}

impl SelfTests {
    /// The result, or `None` while the test runs.
    pub(super) fn step(&self, now: Instant, step: SelfTestStep) -> Option<SelfTestResult> {
        let mut last = self.last();
        match &*last {
            LastSelfTest::Running => None,
            LastSelfTest::Done(at, result)
                if step == SelfTestStep::Collect || now.since(*at) < PAUSE =>
            {
                Some(result.clone())
            }
            LastSelfTest::None | LastSelfTest::Done(..) => {
                *last = LastSelfTest::Running;
                self.started.notify_one();
                None
            }
        }
    }

    fn has_recent_audit_drops(&self, now: Instant, total: u64) -> bool {
        let mut seen = self.audit_drops.lock().expect("no panic while held");
        if total > seen.0 {
            *seen = (total, now);
        }
        total > 0 && now.since(seen.1) < AUDIT_DROP_WINDOW
    }

    fn last(&self) -> MutexGuard<'_, LastSelfTest> {
        self.last.lock().expect("no panic while held")
    }
}

fn found<const N: usize>(faults: [(OwnFault, bool); N]) -> impl Iterator<Item = OwnFault> {
    faults
        .into_iter()
        .filter_map(|(fault, is_found)| is_found.then_some(fault))
}

impl<R: Runtime> Explainer<'_, R> {
    /// Runs until the agent stops.
    pub async fn run_self_tests(&self) {
        loop {
            self.state.self_tests.started.notified().await;
            let result = Box::pin(self.test_itself()).await;
            *self.state.self_tests.last() = LastSelfTest::Done(R::now(), result);
        }
    }

    async fn test_itself(&self) -> SelfTestResult {
        let servers = self.router.directory().all();
        let others = servers
            .iter()
            .filter(|it| it.is_alive() && it.id != self.node_id);
        let paths = Vec::from_iter(others.take(MAX_SERVERS).map(|it| self.test_path(it.addr)));

        let itself = self.router.access().itself();
        let disk = self
            .state
            .self_tests
            .disk
            .is_writable::<R>(&self.crashes.disk);
        let (lacks_token, mut faults, paths, is_writable) =
            tokio::join!(biased; self.is_unknown(&itself), self.test_dns(), join_all(paths), disk);

        faults.extend((lacks_token == Some(true)).then_some(OwnFault::AgentToken));
        faults.extend(paths.into_iter().flatten());
        faults.extend((is_writable == Some(false)).then_some(OwnFault::ReadOnlyDisk));
        faults.extend(self.test_host());
        faults.extend(self.configuration_faults());
        SelfTestResult {
            faults,
            is_disk_hung: is_writable.is_none(),
            has_untested_token: lacks_token.is_none(),
        }
    }

    /// Why the configuration in effect may differ from the files.
    pub(super) fn configuration_faults(&self) -> Vec<OwnFault> {
        let reloaded = self.reloaded.load();
        let changes = self.config.given.changes(&reloaded.given);
        let has_unread_files = reloaded
            .warnings
            .iter()
            .any(|it| it.starts_with(UNREAD_FILES));

        Vec::from_iter(found([
            (
                OwnFault::Reload,
                self.has_reload_failed.load(Ordering::Relaxed),
            ),
            (OwnFault::UnreadFiles, has_unread_files),
            (OwnFault::RestartPending, !changes.at_restart.is_empty()),
        ]))
    }

    fn test_host(&self) -> impl Iterator<Item = OwnFault> {
        let leading = self.router.raft().filter(|raft| raft.leadership().is_us());
        let replication = leading.map(|raft| self.router.federation().replication_status(raft));
        let replication_error = replication.and_then(|it| it.last_error_message);

        let audit_drops = self.hooks.log.dropped_audit_lines();

        found([
            (
                OwnFault::AuditDrops,
                self.state
                    .self_tests
                    .has_recent_audit_drops(R::now(), audit_drops),
            ),
            (OwnFault::WanJoin, self.backend.is_wan_join_failing()),
            (
                OwnFault::AclReplication,
                replication_error.is_some_and(|message| !message.is_empty()),
            ),
        ])
    }

    /// `None` if no server responds in time.
    async fn is_unknown(&self, requester: &Requester) -> Option<bool> {
        let rights = Box::pin(self.subscriptions.rights(requester));
        let rights = timeout::<R, _>(TOKEN_TIMEOUT, rights).await.ok()?;
        Some(rights.is_err_and(|refusal| refusal.is_denial()))
    }

    async fn test_dns(&self) -> Vec<OwnFault> {
        if self.config.listen.dns.is_empty() {
            return Vec::new();
        }

        // The address in this name is its answer, so a missing leader cannot make the port look closed.
        let domain = &self.config.dns.domain;
        let static_name = format!("7f000001.addr.{domain}");
        let servers = format!("{SERVERS}.service.{domain}");
        let requester = self.router.dns_requester();
        let recursed = async {
            if !self.has_recursors() {
                return None;
            }
            self.probe_dns(".", &["NS"], Transport::Udp).await
        };
        let (lacks_token, udp, tcp, catalog, recursed) = tokio::join!(
            biased;
            self.is_unknown(&requester),
            self.probe_dns(&static_name, &["A"], Transport::Udp),
            self.probe_dns(&static_name, &["A"], Transport::Tcp),
            self.probe_dns(&servers, &["A"], Transport::Udp),
            recursed
        );

        // A timeout shows in the query for the catalog.
        let lacks_token = lacks_token == Some(true);
        let is_silent = |probe| matches!(probe, Some(DnsProbe::Silent(_)));
        let fails = |probe: Option<DnsProbe>| probe.is_some_and(|it| it.failure().is_some());
        let lacks_udp = is_silent(udp);
        let of_recursors = if self.recurses_to_member() {
            OwnFault::RecursorLoop
        } else {
            OwnFault::Recursors
        };
        let faults = [
            (OwnFault::DnsToken, lacks_token),
            (OwnFault::DnsUdp, lacks_udp),
            (OwnFault::DnsTcp, is_silent(tcp)),
            (
                OwnFault::DnsError,
                !lacks_udp && !lacks_token && fails(catalog),
            ),
            (of_recursors, !lacks_udp && fails(recursed)),
        ];
        found(faults).collect()
    }

    /// Members do not announce their DNS port, so this agent's stands in for it.
    fn recurses_to_member(&self) -> bool {
        let config = self.reloaded.load();
        let has_dns_port = |recursor: &&SocketAddr| {
            config
                .listen
                .dns
                .iter()
                .any(|own| own.port() == recursor.port())
        };

        config
            .dns
            .recursors
            .iter()
            .filter(has_dns_port)
            .any(|recursor| {
                let members = self.lan.members();
                members
                    .iter()
                    .any(|member| member.addr().ip() == recursor.ip())
            })
    }

    /// Only a client agent reports a server that it does not reach at all. Servers measure their links anyway.
    async fn test_path(&self, server: SocketAddr) -> Option<OwnFault> {
        let mut large = std::pin::pin!(self.echo(server, LARGE_RPC_BYTES));
        let (passes_large, passes_small) = match timeout::<R, _>(HEDGE, &mut large).await {
            Ok(true) => return None,
            Ok(false) => (false, self.echo(server, 0).await),
            Err(_) => tokio::join!(biased; large, self.echo(server, 0)),
        };
        if passes_large {
            return None;
        }
        if !passes_small {
            return self
                .router
                .raft()
                .is_none()
                .then_some(OwnFault::NoRpc(server));
        }

        // One failure may have been a lost packet or a restart.
        (!self.echo(server, LARGE_RPC_BYTES).await).then_some(OwnFault::NoLargeRpc(server))
    }

    /// Whether so many bytes get to `server` and back. It uses a connection of its own, which may get stuck.
    async fn echo(&self, server: SocketAddr, bytes: usize) -> bool {
        let request = ("", ServerTopic::Echo(" ".repeat(bytes)));
        let body = Bytes::from(serde_json::to_vec(&request).expect("texts are JSON"));

        let pool = self.router.rpc_pool().sibling(Executor::Main);
        let limit =
            pool.limits().dial + self.config.raft.max_round_trip() + transfer_time(2 * bytes);

        let reply = pool.call(server, wire::SERVER_VITALS, body, limit).await;
        reply.is_ok()
    }
}
