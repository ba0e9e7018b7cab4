//! Metrics of all parts of the agent except the HTTP server.

use crate::handle::Agent;
use muster_api::metrics::{Metric, Reading};
use muster_gossip::MemberStatus;
use muster_model::IncidentKind;
use muster_model::Timestamp;
use muster_runtime::Runtime;
use muster_state::State;

impl<R: Runtime> Agent<R> {
    pub(super) fn metrics_of_parts(&self) -> Vec<Metric> {
        let now = R::now();
        let mut metrics = self.router().meters().metrics(now);
        metrics.extend(self.own_metrics());
        metrics.extend(self.call_metrics());
        metrics.extend(self.gossip_metrics());
        metrics.extend(self.incident_metrics());
        metrics.extend(self.limit_metrics());
        metrics.extend(self.memory_metrics());
        metrics.extend(self.registration_metrics());
        metrics.extend(self.0.dns.metrics());
        metrics.extend(self.0.hooks.log.metrics());
        if let Some(raft) = self.raft() {
            metrics.extend(raft.metrics());
            metrics.extend(self.0.backup.iter().flat_map(|backup| backup.metrics()));
            metrics.extend(self.router().request_limiter().metrics());
            metrics.extend(self.router().leader().metrics(now));
            if let Some(budget) = self.router().budget().budget_status() {
                metrics.extend([
                    Metric::gauge("state.bytes", budget.used_bytes as f64),
                    Metric::gauge("state.max_bytes", budget.max_bytes.unwrap_or(0) as f64),
                    Metric::gauge("state.near_limit", f64::from(budget.is_tight())),
                ]);
            }
            metrics.extend(self.datacenter_metrics(&raft.view().state));
        }
        metrics
    }

    /// Process metrics, under the names that Consul uses for the Go runtime.
    fn own_metrics(&self) -> Vec<Metric> {
        let process = (self.0.hooks.process)();
        let version = Metric::gauge("version", 1.0)
            .labelled("version", muster_model::CONSUL_VERSION)
            .labelled("pre_release", "");
        let mut metrics = vec![
            version.labelled("muster", muster_model::VERSION),
            Metric::total("agent.request_panics", self.0.supervisor.contained()),
            Metric::gauge("runtime.alloc_bytes", process.resident as f64),
            Metric::gauge("runtime.sys_bytes", process.mapped as f64),
            Metric::gauge("runtime.num_threads", process.threads as f64),
            Metric {
                reading: Reading::Total(process.cpu.as_secs_f64()),
                ..Metric::total("runtime.cpu_seconds", 0)
            },
        ];
        let expires = self
            .0
            .tls
            .expires()
            .into_iter()
            .chain(self.0.tls.issued_expires())
            .min();
        let seconds_until = |time: Timestamp| time.since(R::wall()).as_secs() as f64;
        let left = expires.map(seconds_until);
        metrics.extend(left.map(|left| Metric::gauge("agent.tls.cert.expiry", left)));

        let left_of_files = self.0.tls.expires().map(seconds_until);
        metrics.extend(left_of_files.map(|left| Metric::gauge("agent.tls.cert.file_expiry", left)));
        if let Some(identity) = self
            .0
            .identity
            .as_ref()
            .filter(|_| self.0.tls.issued_expires().is_some())
        {
            let is_overdue = identity.overdue_expiry().is_some();
            metrics.push(Metric::gauge(
                "agent.tls.cert.renewal_overdue",
                f64::from(is_overdue),
            ));
        }

        let invalid = self.0.tls.outside_dates::<R>().len();
        metrics.extend(
            (left.is_some() || invalid > 0)
                .then(|| Metric::gauge("agent.tls.cert.invalid", invalid as f64)),
        );
        metrics
    }

    fn call_metrics(&self) -> Vec<Metric> {
        let (made, served) = (self.router().rpc_pool().tally(), self.0.rpc_served.tally());
        let mut metrics = vec![
            Metric::total("rpc.client.abandoned", made.abandoned),
            Metric::total("rpc.accept_conn", served.connected),
            Metric::total("rpc.server.malformed", served.malformed),
            Metric::total("rpc.server.refused", served.refused),
            Metric::gauge("cache.entries_count", self.subscriptions().held() as f64),
            Metric::gauge(
                "views.subscriptions",
                self.subscriptions().subscribers() as f64,
            ),
            Metric::total("work.rows_visited", self.subscriptions().rows_visited()),
        ];
        let others = self
            .router()
            .federation()
            .links()
            .routes()
            .nearest_first()
            .into_iter();
        metrics.extend(others.map(|other| {
            Metric::gauge("federation.reachable", f64::from(other.is_reachable))
                .labelled("datacenter", other.name)
        }));
        metrics
    }

    /// Every kind is reported from the start, because an alert on a counter misses the first value of a new series.
    fn incident_metrics(&self) -> Vec<Metric> {
        let reports = self.0.incidents.reports();
        let open = reports.iter().filter(|report| report.is_open).count();

        let mut metrics = vec![Metric::gauge("integrity.unresolved", open as f64)];
        for kind in IncidentKind::ALL {
            let report = reports.iter().find(|report| report.code == kind.code());
            let count = report.map_or(0, |report| report.count);
            metrics.push(Metric::total("integrity.incidents", count).labelled("kind", kind.code()));
        }
        metrics
    }

    /// Metrics of the LAN pool.
    fn gossip_metrics(&self) -> Vec<Metric> {
        let pool = self.lan().stats();
        let mut metrics = vec![
            Metric::gauge("serf.lan.members", self.lan().member_list().count() as f64),
            Metric::gauge("serf.queue.Event", pool.shout_queue as f64),
            Metric::gauge("memberlist.queue.broadcasts", pool.broadcast_queue as f64),
            Metric::gauge("memberlist.health.score", f64::from(pool.health_score)),
            Metric::total("memberlist.msg.suspect", pool.suspicions),
            Metric::total("memberlist.msg.dead", pool.declared_failed),
            Metric::total("memberlist.udp.sent", pool.datagram_bytes_sent),
            Metric::total("memberlist.udp.received", pool.datagram_bytes_received),
            Metric::total("memberlist.tcp.sent", pool.frame_bytes_sent),
            Metric::total("serf.lan.probes", pool.probes),
            Metric::total("serf.lan.probes_failed", pool.probes_failed),
            Metric::total("serf.lan.evicted", pool.evicted),
            Metric::total("serf.lan.malformed", pool.malformed),
            Metric::total("serf.lan.refused", pool.refused),
            Metric::total("serf.lan.dropped", pool.datagrams_dropped),
            Metric::total("serf.lan.streams_overrun", pool.streams_overrun),
            Metric::total("serf.events", pool.events),
            Metric::total("serf.events.unheard", pool.unheard),
            Metric::total("serf.events.early", pool.events_early),
            Metric::total("serf.events.sought", pool.events_sought),
            Metric::total("serf.queries", pool.questions),
            Metric::total("serf.queries.words_lost", pool.words_lost),
            Metric::total("serf.queue.Event.dropped", pool.shouts_dropped),
        ];
        metrics.extend(self.lan().member_metrics());
        metrics
    }

    /// Metrics of local registrations, check scheduling and anti-entropy.
    fn registration_metrics(&self) -> [Metric; 9] {
        let view = self.local().view();
        let (running, waiting) = self.local().run_counts();
        let sync = self.local().sync_status();
        [
            Metric::gauge("agent.services", view.services.len() as f64),
            Metric::gauge("agent.checks", view.checks.len() as f64),
            Metric::gauge("agent.checks.running", running as f64),
            Metric::gauge("agent.checks.waiting", waiting as f64),
            Metric::total("agent.sync.full", sync.full),
            Metric::total("agent.sync.failed", sync.failed),
            Metric::total("agent.sync.writes", sync.writes),
            Metric::gauge("agent.sync.waiting", (sync.waiting + sync.under_way) as f64),
            Metric::gauge("agent.sync.refused", sync.refused as f64),
        ]
    }

    /// The size of the replicated state and the number of live agents, as this server sees them.
    fn datacenter_metrics(&self, state: &State) -> [Metric; 8] {
        let alive = self.lan().member_list().alive_count();
        let servers = self
            .router()
            .directory()
            .all()
            .iter()
            .filter(|server| server.status == MemberStatus::Alive)
            .count();
        let held = [
            ("members.servers", servers),
            ("members.clients", alive.saturating_sub(servers)),
            ("state.kv_entries", state.kv().len()),
            ("state.nodes", state.nodes().len()),
            ("state.services", state.services().names().count()),
            ("state.service_instances", state.services().len()),
            ("state.sessions", state.sessions().len()),
            (
                "session_ttl.active",
                state
                    .sessions()
                    .iter()
                    .filter(|session| session.spec.ttl.is_some())
                    .count(),
            ),
        ];
        held.map(|(name, value)| {
            Metric::gauge(name, value as f64)
                .labelled("datacenter", self.config().datacenter.as_str())
        })
    }
}
