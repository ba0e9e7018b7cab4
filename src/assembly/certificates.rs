//! Warns before the agent's TLS certificates expire, and tries new ones before a reload applies them.

use crate::handle::Agent;
use crate::start::{hello_of, rpc_limits};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_agent::wire::{self};
use muster_config::Config;
use muster_gossip::MemberStatus;
use muster_rpc::{CallError, Cause, RpcPool, SourceAddress};
use muster_runtime::{Runtime, sleep};
use muster_tls::{AgentTls, TlsSetup};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long before a certificate expires the daily warning begins.
const EXPIRY_NOTICE: Duration = Duration::from_secs(28 * 24 * 3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl<R: Runtime> Agent<R> {
    /// Warns that the certificates in use expire: now, once a day, and at expiry.
    pub(crate) fn watch_expiry(&self) {
        warn_of_expiry::<R>(&self.0.tls);
        if self.0.tls.expires().is_none() || self.0.watches_expiry.swap(true, Ordering::SeqCst) {
            return;
        }
        let tls = self.0.tls.clone();
        self.keep(async move {
            loop {
                let left = time_left::<R>(&tls).filter(|left| !left.is_zero());
                // A certificate is valid during its last second.
                sleep::<R>(left.map_or(DAY, |left| DAY.min(left + Duration::from_secs(2)))).await;
                warn_of_expiry::<R>(&tls);
            }
        });
    }

    /// Refuses `setup` if no other server accepts it while one accepts the current setup. Open connections would hide
    /// the problem until the next restart.
    pub(crate) async fn try_certificates(&self, setup: &TlsSetup) -> Result<(), String> {
        // A server cannot dial itself the way others do.
        self.0
            .tls
            .refusal_of::<R>(setup)
            .filter(|_| self.is_called_by_others())
            .map_or(Ok(()), Err)?;
        let Err(Some(refusal)) = self
            .call_servers(Arc::new(AgentTls::new(setup.clone())))
            .await
        else {
            return Ok(());
        };
        self.call_servers(self.0.tls.clone())
            .await
            .map_or(Ok(()), |()| Err(refusal))
    }

    pub(crate) fn is_called_by_others(&self) -> bool {
        self.config().server
            && self
                .lan()
                .members()
                .iter()
                .filter(|member| member.status == MemberStatus::Alive)
                .count()
                > 1
    }

    /// Dials the other live servers with `tls` until one answers. The error holds the reason for a rejection, if any.
    async fn call_servers(&self, tls: Arc<AgentTls>) -> Result<(), Option<String>> {
        let servers = self.router().directory().all();
        let others = servers
            .iter()
            .filter(|server| server.is_alive() && server.id != self.node_id());

        let others = Vec::from_iter(others.map(|server| (server.name.to_string(), server.addr)));
        call_any::<R>(self.config(), tls, &others).await
    }
}

/// Dials the named `servers` as an agent with `config` and `tls`, until one answers.
pub(crate) async fn call_any<R: Runtime>(
    config: &Config,
    tls: Arc<AgentTls>,
    servers: &[(String, SocketAddr)],
) -> Result<(), Option<String>> {
    let source = SourceAddress::of(&config.listen);
    let pool = RpcPool::<R>::anonymous(hello_of(config), rpc_limits::<R>(config), tls, source);

    let mut calls = FuturesUnordered::new();
    for (name, addr) in servers {
        let request = wire::encode_request(&wire::AgentRequest::Peers);
        let call = pool.call(*addr, wire::AGENT, request, pool.limits().dial * 2);
        calls.push(call.map(move |reply| (name, reply)));
    }

    let mut refusal = None;
    while let Some((name, reply)) = calls.next().await {
        match reply {
            Ok(_) => return Ok(()),
            Err(CallError::NotSent(Cause::Tls(why) | Cause::Hello(why))) => {
                refusal = Some(format!("server {name}: {why}"))
            }
            Err(_) => {}
        }
    }
    Err(refusal)
}

fn time_left<R: Runtime>(tls: &AgentTls) -> Option<Duration> {
    Some(Duration::from_nanos(
        tls.expires()?
            .as_unix_nanos()
            .saturating_sub(R::wall().as_unix_nanos()),
    ))
}

fn warn_of_expiry<R: Runtime>(tls: &AgentTls) {
    for fault in tls.outside_dates::<R>() {
        tracing::error!(
            "{fault}. TLS connections that need it fail: replace it, and run 'muster reload'"
        );
    }
    if let Some(left) = time_left::<R>(tls).filter(|left| !left.is_zero() && *left < EXPIRY_NOTICE)
    {
        let days = left.as_secs() / DAY.as_secs();
        tracing::warn!(
            "cert_file: the certificate of this agent expires in {days} days: replace it, and run 'muster reload'"
        );
    }
}
