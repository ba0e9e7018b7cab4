//! D3: with `max_stale`, a partitioned server returns no instance that has been critical for longer than that.
//! A partitioned client agent reports the true age of its cache, and denies no name that it cannot know.

use super::{rng, wait};
use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::script::{configure, cut, insist, note, plan};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use serde_json::json;
use sim_record::HostId;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const CLIENT: HostId = HostId(11);
/// How many seconds a client agent may take a silent server for alive.
const UNNOTICED: u64 = 5;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Partitions a server, fails an instance, and queries that server.
pub async fn stale_dns() -> Findings {
    Findings::of_script("D3-max-stale", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let mut rng = rng();
    let (max_stale, lost) = (rng.within(1..4), *rng.pick(&SERVERS));
    configure(
        lost,
        "dns_config",
        json!({"max_stale": format!("{max_stale}s")}),
    );
    let _cluster = Cluster::<RealAgent>::start(&plan(&SERVERS, &[CLIENT], &[]));
    let register = async |status: &str| {
        let check = json!({"CheckID": "up", "Name": "up", "ServiceID": "web", "Status": status});
        let node = json!({"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": 80}, "Check": check});
        insist(
            HostId(lost.0 % 3 + 1),
            Method::PUT,
            "/v1/catalog/register",
            &node,
        )
        .await
    };
    let mut is_named = async || {
        let answer = dns::ask(
            lost.addr(DNS),
            "web.service.consul",
            DnsTransport::Udp,
            &mut rng,
            Duration::from_secs(5),
        )
        .await;
        answer.map(|named| named.is_some_and(|named| !named.targets.is_empty()))
    };
    register("passing").await?;
    wait(2).await;
    if !is_named().await? {
        return Err(format!("{lost} does not name a passing instance"));
    }
    cut_off_client().await?;
    cut(lost, &SERVERS);
    register("critical").await?;
    note("the only instance of web turns critical".to_owned());
    wait(max_stale + 1).await;
    if is_named().await? {
        Err(format!(
            "{lost} still names the instance, with a max_stale of {max_stale} s"
        ))
    } else {
        Ok(1)
    }
}

async fn cut_off_client() -> Result<(), String> {
    let path = "/v1/health/service/web?cached";
    insist(CLIENT, Method::GET, path, &json!(null)).await?;
    wait(2).await;
    cut(CLIENT, &SERVERS);
    for passed in 1..=15 {
        wait(1).await;
        let reply = Connection::new(CLIENT)
            .ask(Method::GET, path, Default::default(), TIMEOUT)
            .await
            .ok();
        let age =
            reply.and_then(|reply| reply.headers.get("age")?.to_str().ok()?.parse::<u64>().ok());
        if age.is_none_or(|age| age + UNNOTICED < passed) {
            return Err(format!(
                "{passed} s after it was cut off, the Age of {CLIENT}'s cached result is {age:?}"
            ));
        }
    }
    for rule in [
        "must-revalidate, stale-if-error=5",
        "max-age=1, stale-if-error=5",
    ] {
        let headers = [(CACHE_CONTROL, HeaderValue::from_static(rule))]
            .into_iter()
            .collect();
        if Connection::new(CLIENT)
            .ask_with(Method::GET, path, headers, Default::default(), TIMEOUT)
            .await
            .is_ok_and(|it| it.status == 200)
        {
            return Err(format!(
                "{CLIENT} serves an old cached result in spite of {rule}"
            ));
        }
    }
    for name in [
        "db.service.consul",
        "web.service.dc2.consul",
        "other.node.consul",
        "other.query.consul",
    ] {
        if dns::ask(
            CLIENT.addr(DNS),
            name,
            DnsTransport::Udp,
            &mut rng(),
            TIMEOUT,
        )
        .await?
        .is_some_and(|it| matches!(it.rcode, 0 | 3))
        {
            return Err(format!(
                "{CLIENT} says that {name} has no records, and no server has told it so"
            ));
        }
    }
    Ok(())
}
