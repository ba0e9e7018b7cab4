//! D3: with `max_stale`, a partitioned server returns no instance that has been critical for longer than that.

use super::{rng, wait};
use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::script::{configure, cut, insist, note, plan};
use crate::harness::{Cluster, Findings, RealAgent};
use crate::record::HostId;
use hyper::Method;
use serde_json::json;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];

/// Partitions a server, fails an instance, and queries that server.
pub async fn stale_dns() -> Findings {
    Findings::of_script("D3-max-stale", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let mut rng = rng();
    let (max_stale, lost) = (rng.within(1..4), *rng.pick(&SERVERS));
    configure(lost, "dns_config", json!({"max_stale": format!("{max_stale}s")}));
    let _cluster = Cluster::<RealAgent>::start(&plan(&SERVERS, &[], &[]));
    let register = async |status: &str| {
        let check = json!({"CheckID": "up", "Name": "up", "ServiceID": "web", "Status": status});
        let node = json!({"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": 80}, "Check": check});
        insist(HostId(lost.0 % 3 + 1), Method::PUT, "/v1/catalog/register", &node).await
    };
    let mut is_named = async || {
        let answer = dns::ask(lost.addr(DNS), "web.service.consul", DnsTransport::Udp, &mut rng, Duration::from_secs(5)).await;
        answer.map(|named| named.is_some_and(|named| !named.targets.is_empty()))
    };
    register("passing").await?;
    wait(2).await;
    if !is_named().await? {
        return Err(format!("{lost} does not name a passing instance"));
    }
    cut(lost, &SERVERS);
    register("critical").await?;
    note("the only instance of web turns critical".to_owned());
    wait(max_stale + 1).await;
    if is_named().await? { Err(format!("{lost} still names the instance, with a max_stale of {max_stale} s")) } else { Ok(1) }
}
