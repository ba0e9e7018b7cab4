//! D3: with `max_stale`, a server that is cut off names no instance that has been critical for longer than that.

use super::{draws, wait};
use crate::harness::cluster::Cluster;
use crate::harness::dns::{self, DNS, Over};
use crate::harness::findings::Findings;
use crate::harness::real_agent::WholeAgent;
use crate::harness::script::{configure, cut, insist, plan, tell};
use crate::record::Who;
use hyper::Method;
use serde_json::json;
use std::time::Duration;

const SERVERS: [Who; 3] = [Who(1), Who(2), Who(3)];

/// Cuts a server off, lets an instance fail, and asks that server.
pub async fn stale_dns() -> Findings {
    Findings::of_script("D3-max-stale", play().await)
}

async fn play() -> Result<u64, String> {
    let mut draws = draws();
    let (max_stale, lost) = (draws.within(1..4), *draws.pick(&SERVERS));
    configure(lost, "dns_config", json!({"max_stale": format!("{max_stale}s")}));
    let _cluster = Cluster::<WholeAgent>::start(&plan(&SERVERS, &[], &[]));
    let register = async |status: &str| {
        let check = json!({"CheckID": "up", "Name": "up", "ServiceID": "web", "Status": status});
        let node = json!({"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": 80}, "Check": check});
        insist(Who(lost.0 % 3 + 1), Method::PUT, "/v1/catalog/register", &node).await
    };
    let mut is_named = async || {
        let answer = dns::ask(lost.addr(DNS), "web.service.consul", Over::Udp, &mut draws, Duration::from_secs(5)).await;
        answer.map(|named| named.is_some_and(|named| !named.targets.is_empty()))
    };
    register("passing").await?;
    wait(2).await;
    if !is_named().await? {
        return Err(format!("{lost} does not name a passing instance"));
    }
    cut(lost, &SERVERS);
    register("critical").await?;
    tell("the only instance of web turns critical".to_owned());
    wait(max_stale + 1).await;
    if is_named().await? { Err(format!("{lost} still names the instance, with a max_stale of {max_stale} s")) } else { Ok(1) }
}
