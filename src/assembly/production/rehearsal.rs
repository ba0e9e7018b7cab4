//! The parts of a client agent's start that depend on its directory and its cluster, tried while another agent runs.

use crate::certificates::call_any;
use futures_util::future::join_all;
use muster_agent::discover::addresses_of;
use muster_agent::identity::rehearse_identity;
use muster_agent::support::certificates::read_certificates;
use muster_config::{Config, IdentityMode, JoinEntry};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use muster_tls::{AgentTls, TlsSetup};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an agent with `config` would refuse its directory, join none of the `members`, or reach the RPC port of none of
/// the `servers`.
pub fn rehearse_start(
    config: &Config,
    servers: &[SocketAddr],
    members: &[SocketAddr],
) -> Vec<String> {
    Tokio::block_on(async {
        let outcomes = [
            try_directory(config).await,
            try_join_addresses(config, servers, members).await,
            try_servers(config, servers).await,
        ];
        outcomes.into_iter().filter_map(Result::err).collect()
    })
}

/// An entry that runs a program or queries a service is not tried.
async fn try_join_addresses(
    config: &Config,
    servers: &[SocketAddr],
    members: &[SocketAddr],
) -> Result<(), String> {
    let entries = [&config.retry_join[..], &config.start_join].concat();
    // An agent that enrolls learns the gossip port from a server.
    let enrolls = matches!(
        config.identity.mode,
        IdentityMode::Secure | IdentityMode::AutoConfig
    );

    for entry in &entries {
        let Ok(JoinEntry::Host(host)) = JoinEntry::parse(entry) else {
            return Ok(());
        };
        let found = addresses_of::<Tokio>(&host, config.listen.serf_lan.port()).await;
        let is_member = |addr: SocketAddr| {
            let has_ip = |all: &[SocketAddr]| all.iter().any(|it| it.ip() == addr.ip());
            // ACLs may hide members, but not the servers' addresses.
            let is_hidden_server = has_ip(servers) && !has_ip(members);
            members.contains(&addr) || is_hidden_server || enrolls && has_ip(members)
        };
        if found.unwrap_or_default().into_iter().any(is_member) {
            return Ok(());
        }
    }

    if entries.is_empty() {
        return Ok(());
    }
    Err(format!(
        "retry_join names none of Muster's agents ({}): give it Muster's servers",
        entries.join(", ")
    ))
}

async fn try_directory(config: &Config) -> Result<(), String> {
    let Some(path) = &config.data_dir else {
        return Ok(());
    };
    let disk = Tokio::disk(path).map_err(|error| format!("data_dir: {error}"))?;
    rehearse_identity(config, &disk).await
}

async fn try_servers(config: &Config, servers: &[SocketAddr]) -> Result<(), String> {
    // The preflight reports files that cannot be loaded.
    let Ok(setup) = TlsSetup::load::<Tokio>(&config.tls, false, &read_certificates) else {
        return Ok(());
    };
    let tls = Arc::new(AgentTls::new(setup));

    let outcome = if config.identity.mode == IdentityMode::Files {
        let named = Vec::from_iter(servers.iter().map(|addr| (addr.to_string(), *addr)));
        call_any::<Tokio>(config, tls, &named).await
    } else {
        handshake_with_any(config, &tls, servers).await
    };

    outcome.map_err(|refusal| match refusal {
        Some(why) => format!("its RPC connections would fail, so check its TLS settings: {why}"),
        None => {
            "it reaches the RPC port of none of Muster's servers: check the firewall".to_owned()
        }
    })
}

/// An agent that enrolls has no certificate yet. It can only verify the servers', and that only with a `ca_file`.
async fn handshake_with_any(
    config: &Config,
    tls: &AgentTls,
    servers: &[SocketAddr],
) -> Result<(), Option<String>> {
    let attempt = |addr: SocketAddr| async move {
        let stream = Tokio::tcp_connect(addr).await.map_err(|_| None)?;
        let secured = tls
            .call(stream, addr.ip(), config.datacenter.as_str())
            .await;
        secured
            .map(drop)
            .map_err(|why| Some(format!("server {addr}: {why}")))
    };
    let attempts = servers
        .iter()
        .map(|addr| timeout::<Tokio, _>(HANDSHAKE_TIMEOUT, attempt(*addr)));

    let mut refusal = None;
    for outcome in join_all(attempts).await.into_iter().flatten() {
        match outcome {
            Ok(()) => return Ok(()),
            Err(why) => refusal = refusal.or(why),
        }
    }
    Err(refusal)
}
