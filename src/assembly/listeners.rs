//! Binds the ports and sockets that an agent serves.

use muster_agent::dns::DnsSockets;
use muster_agent::support::start_error::StartError;
use muster_config::{Config, ProxySettings};
use muster_proxy::{ConfiguredProxies, ProxyListener};
use muster_runtime::{Executor, Runtime, UnixConnections};
use std::net::SocketAddr;

pub(super) struct Listeners<R: Runtime> {
    /// Servers only.
    pub rpc: Option<R::TcpListener>,
    pub http: Vec<R::TcpListener>,
    pub http_sockets: Vec<UnixConnections<R::UnixStream>>,
    pub https: Vec<R::TcpListener>,
    pub dns: Vec<DnsSockets<R>>,
    pub proxies: Vec<(ProxySettings, ProxyListener)>,
}

impl<R: Runtime> Listeners<R> {
    /// Binds all configured ports, or none.
    pub async fn open(config: &Config) -> Result<Listeners<R>, StartError> {
        let rpc = listen_for_rpc::<R>(config).await?;
        let http = listen_for_clients::<R>(&config.listen.http, "HTTP", "-http-port or ports.http")
            .await?;
        let mut http_sockets = Vec::new();
        for path in &config.listen.http_sockets {
            let listening = R::unix_listen_with(path, &config.listen.socket_access).await;
            http_sockets.push(listening.map_err(|source| StartError::Socket {
                path: path.clone(),
                source,
            })?);
        }
        let https =
            listen_for_clients::<R>(&config.listen.https, "HTTPS", "-https-port or ports.https")
                .await?;
        let dns = listen_for_dns::<R>(config).await?;
        let proxies = ConfiguredProxies::default()
            .bind::<R>(&config.proxies)
            .await
            .map_err(StartError::Proxy)?;
        Ok(Listeners {
            rpc,
            http,
            http_sockets,
            https,
            dns,
            proxies,
        })
    }
}

pub(super) async fn listen_for_rpc<R: Runtime>(
    config: &Config,
) -> Result<Option<R::TcpListener>, StartError> {
    Ok(match config.listen.rpc {
        Some(addr) if config.server => {
            let binding = listen::<R>(addr, "RPC between servers", "-server-port or ports.server");
            Some(R::run_on(Executor::Control, binding).await?)
        }
        Some(_) | None => None,
    })
}

async fn listen_for_clients<R: Runtime>(
    addresses: &[SocketAddr],
    what: &'static str,
    setting: &'static str,
) -> Result<Vec<R::TcpListener>, StartError> {
    let mut listeners = Vec::new();
    for addr in addresses {
        listeners.push(listen::<R>(*addr, what, setting).await?);
    }
    Ok(listeners)
}

async fn listen<R: Runtime>(
    addr: SocketAddr,
    what: &'static str,
    setting: &'static str,
) -> Result<R::TcpListener, StartError> {
    R::tcp_listen(addr)
        .await
        .map_err(|source| StartError::Port {
            addr,
            what,
            setting,
            source,
        })
}

async fn listen_for_dns<R: Runtime>(config: &Config) -> Result<Vec<DnsSockets<R>>, StartError> {
    let mut sockets = Vec::new();
    for addr in &config.listen.dns {
        let refused = |source| StartError::Port {
            addr: *addr,
            what: "DNS",
            setting: "-dns-port or ports.dns",
            source,
        };
        sockets.push(DnsSockets::<R>::bind(*addr).await.map_err(refused)?);
    }
    Ok(sockets)
}
