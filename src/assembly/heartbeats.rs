//! Keeps an agent in the cluster while RPC works and gossip does not, as behind a firewall that blocks one port.
//!
//! An agent that sees trouble in gossip sends heartbeats to a server. They tell the leader not to believe a failure of
//! this node, and their replies tell the agent not to believe one of that server. While gossip works there are none.
//!
//! An agent whose host has lost the advertised address may still be able to send. It then sends no heartbeats and
//! refutes no failure, so that its instances are delisted.

use super::handle::Agent;
use bytes::Bytes;
use muster_agent::wire::liveness::{self, AgentHeartbeat};
use muster_gossip::{Doubt, MemberStatus};
use muster_model::simulation::if_planted;
use muster_model::{IncidentKind, Instant, NodeId};
use muster_route::WayToLeader;
use muster_rpc::{CallError, CallTimeout};
use muster_runtime::Runtime;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(750);
/// Two supported round trips, to a server and on to the leader, and a margin.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long heartbeats go on after a sign of trouble. An agent that reaches nobody probes only every 9 s.
const AFTERMATH: Duration = Duration::from_secs(15);

/// Warns of probes that only TCP answers. A single one is a lost datagram.
#[derive(Default)]
struct UdpWatch {
    /// The start of the current period, and the count of such probes then.
    since: Instant,
    count_then: u64,
    has_warned: bool,
}

impl UdpWatch {
    const PERIOD: Duration = Duration::from_secs(60);
    const MIN_PROBES: u64 = 3;

    fn look(&mut self, now: Instant, count: u64) {
        let probes = count - self.count_then;
        if probes >= UdpWatch::MIN_PROBES && !self.has_warned {
            self.has_warned = true;
            tracing::warn!(
                probes,
                "gossip probes are answered only over TCP: UDP is blocked to or from a gossip port; 'muster doctor' names it"
            );
        }

        if now.since(self.since) >= UdpWatch::PERIOD {
            (self.since, self.count_then, self.has_warned) = (now, count, false);
        }
    }
}

/// Whether the advertised address is on an interface of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnAddress {
    /// It has never been, as behind NAT.
    Foreign,
    Present,
    Lost,
}

impl OwnAddress {
    fn after(self, is_local: Option<bool>) -> OwnAddress {
        match (self, is_local) {
            (_, Some(true)) => OwnAddress::Present,
            (OwnAddress::Present, Some(false)) => OwnAddress::Lost,
            _ => self,
        }
    }
}

impl<R: Runtime> Agent<R> {
    /// Runs until the agent stops.
    pub(super) async fn send_heartbeats(&self) {
        let mut unanswered_probes = 0;
        let mut needed_until = Instant::ZERO;
        let mut server = None;
        let mut udp = UdpWatch::default();
        let mut address = OwnAddress::Foreign;

        loop {
            let began = R::now();
            address = self.check_address(address).await;

            let stats = self.lan().stats();
            let unanswered = stats.probes_failed + stats.probes_only_tcp;
            if unanswered > unanswered_probes || self.doubts_servers() {
                needed_until = began + AFTERMATH;
            }
            unanswered_probes = unanswered;
            udp.look(began, stats.probes_only_tcp);

            let is_alive = self.lan().local().status == MemberStatus::Alive;
            if began < needed_until && is_alive && address != OwnAddress::Lost {
                server = self.send_heartbeat(server).await;
            } else if server.take().is_some() {
                self.router().directory().forget_answer();
            }
            R::sleep_until(began + INTERVAL).await;
        }
    }

    async fn check_address(&self, before: OwnAddress) -> OwnAddress {
        let ip = self.config().advertise_addr;
        let address = before.after(R::has_address(ip));
        if_planted!("ignored-address" => return OwnAddress::Present);

        let is_lost = address == OwnAddress::Lost;
        if is_lost != (before == OwnAddress::Lost) {
            let leader = self.router().leader();
            leader.is_address_lost.store(is_lost, Ordering::Relaxed);
            self.lan().set_has_address(!is_lost).await;

            if is_lost {
                self.0.incidents.open(IncidentKind::AddressLost, ip);
            } else {
                self.0.incidents.close(IncidentKind::AddressLost);
                tracing::info!(%ip, "the advertised address is back");
            }
        }
        address
    }

    /// Whether gossip suspects a server, or has declared all others dead.
    fn doubts_servers(&self) -> bool {
        let servers = self.router().directory().all();
        let others = || servers.iter().filter(|server| server.id != self.node_id());
        if others().next().is_some() && !others().any(|server| server.is_alive()) {
            return true;
        }

        let members = self.lan().member_list();
        members
            .servers()
            .iter()
            .any(|it| it.doubt == Doubt::Suspected)
    }

    /// Sends one heartbeat. A client agent sends it to `server` if there is one, and returns the server for the next.
    async fn send_heartbeat(&self, server: Option<SocketAddr>) -> Option<SocketAddr> {
        let heartbeat = AgentHeartbeat {
            id: self.node_id(),
            name: self.config().node_name.clone(),
            is_forwarded: false,
        };
        if self.raft().is_some() {
            self.pass_to_leader(heartbeat).await;
            return None;
        }

        let directory = self.router().directory();
        let server = server.or_else(|| Some(directory.preferred()?.addr))?;
        let reply = self.call_with_heartbeat(server, &heartbeat).await;

        directory.note_answer(server, reply.is_ok());
        if reply.is_ok_and(|body| liveness::decode(&body).unwrap_or(false)) {
            Some(server)
        } else {
            directory.server_after(server)
        }
    }

    async fn call_with_heartbeat(
        &self,
        server: SocketAddr,
        heartbeat: &AgentHeartbeat,
    ) -> Result<Bytes, CallError> {
        let body = liveness::encode(heartbeat);
        let pool = self.router().rpc_pool();
        pool.call_with(
            server,
            liveness::HEARTBEAT,
            body,
            CallTimeout::Fixed(TIMEOUT),
        )
        .await
    }

    /// Returns whether the leader has got it.
    async fn pass_to_leader(&self, heartbeat: AgentHeartbeat) -> bool {
        let known = self.router().way_to_leader();
        if known == WayToLeader::Leader {
            self.router().leader().heard().note(heartbeat.id, R::now());
            return true;
        }

        let Some(hop) = known.hop_to_leader().filter(|_| !heartbeat.is_forwarded) else {
            return false;
        };
        let forwarded = AgentHeartbeat {
            is_forwarded: true,
            ..heartbeat
        };
        let reply = self.call_with_heartbeat(hop.addr, &forwarded).await;
        reply.is_ok_and(|body| liveness::decode(&body).unwrap_or(false))
    }

    /// Handles [`liveness::HEARTBEAT`].
    pub(super) async fn answer_heartbeat(&self, body: &[u8]) -> Result<Bytes, String> {
        let heartbeat: AgentHeartbeat =
            liveness::decode(body).map_err(|error| error.to_string())?;
        let raft = self.raft().ok_or("not a server")?;

        // When a server fails, all agents send heartbeats. The leader needs only those of nodes that are in doubt.
        let is_trusted = self
            .lan()
            .member_list()
            .get(&heartbeat.name)
            .is_some_and(|it| it.status == MemberStatus::Alive && it.doubt == Doubt::Trusted);

        let has_leader = if is_trusted && !raft.leadership().is_us() {
            self.router().known_leader(raft).is_some()
        } else {
            self.pass_to_leader(heartbeat).await
        };
        Ok(liveness::encode(&has_leader))
    }

    /// Handles [`liveness::FAILED_MEMBERS`].
    pub(super) fn answer_failed_members(&self, body: &[u8]) -> Result<Bytes, String> {
        let mut asked: BTreeSet<NodeId> =
            liveness::decode(body).map_err(|error| error.to_string())?;

        let members = self.lan().member_list();
        asked.retain(|id| members.failed(*id).is_some());
        Ok(liveness::encode(&asked))
    }
}

#[cfg(test)]
mod tests {
    use super::OwnAddress::{Foreign, Lost, Present};

    #[test]
    fn only_an_address_that_was_local_can_be_lost() {
        let looks = [Some(false), Some(true), None, Some(false), None, Some(true)];
        let mut address = Foreign;
        let states = looks.map(|is_local| {
            address = address.after(is_local);
            address
        });
        assert_eq!(states, [Foreign, Present, Present, Lost, Lost, Present]);
    }
}
