//! Gives Consul up, once none of its servers shows a sign of life.

use super::client::{ConsulClient, knock};
use super::commit_step;
use crate::rules::takeover::{ConsulPort, PortEvidence, check_silence, known_ports};
use futures_util::future::join_all;
use muster_raft::Raft;
use muster_runtime::Runtime;
use muster_state::migration::{Migration, MigrationSource, MigrationStep};
use muster_tls::ServerTrust;

pub(super) async fn give_consul_up<R: Runtime>(
    raft: &Raft<R>,
    migration: &Migration,
    declared_dead: &[String],
) -> Result<(), String> {
    let source = &migration.source;
    let ports = known_ports(source, &raft.view().state);

    let signs = join_all(ports.iter().map(|port| probe::<R>(source, port))).await;
    let signs = Result::<Vec<_>, _>::from_iter(signs)?;
    let probes = Vec::from_iter(ports.into_iter().zip(signs));

    let servers = raft.configuration().servers;
    let own = Vec::from_iter(servers.values().map(|it| it.server.addr));
    check_silence(&probes, &own, declared_dead).map_err(|it| it.to_string())?;

    commit_step(raft, migration.epoch, MigrationStep::AwaitBackup).await
}

async fn probe<R: Runtime>(
    source: &MigrationSource,
    port: &ConsulPort,
) -> Result<PortEvidence, String> {
    let authority = port.authority();

    let Some(scheme) = &port.scheme else {
        return Ok(knock::<R>(&authority)
            .await
            .err()
            .unwrap_or(PortEvidence::Connection));
    };

    // A Consul with a new certificate is alive too. The probe sends no secret.
    let address = format!("{scheme}://{authority}");
    let consul = ConsulClient::<R>::at(source, &address, ServerTrust::Anybody).await?;
    Ok(consul.sign_of_life().await)
}
