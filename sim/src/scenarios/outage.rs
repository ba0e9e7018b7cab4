//! All servers, or a quorum, die for most of a minute. Meanwhile an instance on a surviving agent fails, recovers and
//! fails again: DNS, HTTP and a stream of that agent must follow. When the servers are back, the instance must not
//! reappear, and a watch must see a new value at once.

use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::script::{configure, plan};
use crate::harness::workload::{Connection, NextChunk, ResponseStream};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::json;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::now;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

const CLIENT: HostId = HostId(11);
const USER: HostId = HostId(101);
const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const PASSING: &str = "/v1/health/service/web?passing&cached";
/// How long a check result, or a watch's update, may take.
const SOON: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(90);

type OutageStep<T> = Result<T, (&'static str, String)>;

/// Runs the scenario.
pub async fn outage() -> Findings {
    let plan = plan(&SERVERS, &[CLIENT], &[USER]);
    let mut rng = Prng::new(plan.seed, "outage", 0);
    let (agent, dying) = *rng.pick(&[
        (CLIENT, &SERVERS[..]),
        (CLIENT, &SERVERS[1..]),
        (SERVERS[0], &SERVERS[1..]),
    ]);
    // The handler writes its input into another key.
    let token = crate::harness::real_agent::TOKEN;
    let handler = json!({"path": format!("http://{}/v1/kv/told?token={token}", agent.addr(8500)), "method": "PUT"});
    configure(
        agent,
        "watches",
        json!([{"type": "key", "key": "k", "token": token, "handler_type": "http", "http_handler_config": handler}]),
    );
    let cluster = Cluster::<RealAgent>::start(&plan);
    let user = OutageUser {
        agent,
        rng: Prng::new(plan.seed, "resolver", 0),
        feed: None,
        streamed: String::new(),
    };
    let simulated = async {
        let user = cluster
            .nodes
            .spawn(USER, user.before())
            .await
            .expect("users have no faults")?;
        let crash = *rng.pick(&[Crash::Process, Crash::Power]);
        dying
            .iter()
            .for_each(|host| cluster.nodes.crash(*host, crash));
        let user = cluster
            .nodes
            .spawn(USER, user.during(dying.len()))
            .await
            .expect("users have no faults")?;
        KernelWait::after(rng.duration(&(Duration::from_secs(10)..Duration::from_secs(40)))).await;
        dying.iter().for_each(|host| cluster.nodes.restart(*host));
        cluster
            .nodes
            .spawn(USER, user.after())
            .await
            .expect("users have no faults")
    };
    let violation = simulated.await.err().map(|(id, message)| Violation {
        id,
        message: format!("at {agent} with {} dead: {message}", dying.len()),
        at: now(),
    });
    Findings {
        violations: violation.into_iter().collect(),
        counts: BTreeMap::from([("dead-servers", dying.len() as u64)]),
    }
}

struct OutageUser {
    agent: HostId,
    rng: Prng,
    feed: Option<ResponseStream>,
    streamed: String,
}

impl OutageUser {
    async fn before(mut self) -> OutageStep<OutageUser> {
        let web = json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}})
            .to_string();
        self.until(Method::PUT, "/v1/kv/k", "true", TIMEOUT).await?;
        self.ask(Method::PUT, "/v1/agent/service/register", &web)
            .await;
        self.until(Method::GET, PASSING, "web", TIMEOUT).await?;
        self.feed = Connection::follow(self.agent, &format!("{PASSING}&stream"), &[], SOON)
            .await
            .ok();
        // Gossip settles, so that restarted servers remember their pool.
        KernelWait::after(Duration::from_secs(5)).await;
        self.expect_shown(true).await.map(|()| self)
    }

    async fn during(mut self, dead: usize) -> OutageStep<OutageUser> {
        let changes = [
            "check/fail/service:web",
            "check/pass/service:web",
            "maintenance?enable=true",
            "maintenance?enable=false",
            "check/fail/service:web",
        ];
        for (change, is_shown) in changes.into_iter().zip([false, true].into_iter().cycle()) {
            self.ask(Method::PUT, &format!("/v1/agent/{change}"), "")
                .await;
            KernelWait::after(SOON).await;
            self.expect_shown(is_shown).await?;
        }
        if dead < SERVERS.len() {
            let explained = "No cluster leader: 1 of 3 servers answers, 2 are needed";
            self.until(Method::GET, "/v1/kv/k", explained, Duration::from_secs(20))
                .await?;
        }
        Ok(self)
    }

    async fn after(mut self) -> OutageStep<()> {
        let shown_before = self.streamed.matches("\"Instances\":[{").count();
        self.until(Method::PUT, "/v1/kv/k?flags=77", "true", TIMEOUT)
            .await?;
        self.until(Method::GET, "/v1/kv/told?raw", "\"Flags\": 77", SOON)
            .await?;
        for _ in 0..100 {
            self.expect_shown(false).await?;
            KernelWait::after(Duration::from_millis(200)).await;
        }
        let reappeared = self.streamed.matches("\"Instances\":[{").count() > shown_before;
        if reappeared {
            Err((
                "O1-own-checks-count",
                "the failed instance reappeared in the stream".to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    async fn ask(&mut self, method: Method, path: &str, body: &str) -> String {
        let reply = Connection::new(self.agent)
            .ask(method, path, body.to_owned().into(), TIMEOUT)
            .await;
        reply
            .map(|reply| String::from_utf8_lossy(&reply.body).into_owned())
            .unwrap_or_default()
    }

    async fn until(
        &mut self,
        method: Method,
        path: &str,
        wanted: &str,
        timeout: Duration,
    ) -> OutageStep<()> {
        judged("O2-told-in-time", 1);

        let end = now() + timeout.as_nanos() as u64;
        loop {
            match self.ask(method.clone(), path, "").await {
                answer if answer.contains(wanted) => return Ok(()),
                answer if now() > end => {
                    return Err((
                        "O2-told-in-time",
                        format!("{path} lacks {wanted:?} after {timeout:?}: {answer}"),
                    ));
                }
                _ => KernelWait::after(Duration::from_millis(100)).await,
            }
        }
    }

    async fn expect_shown(&mut self, expected: bool) -> OutageStep<()> {
        let named = dns::ask(
            self.agent.addr(DNS),
            "web.service.consul",
            DnsTransport::Udp,
            &mut self.rng,
            SOON,
        )
        .await;
        let in_dns = named
            .ok()
            .flatten()
            .filter(|named| matches!(named.rcode, 0 | 3))
            .map(|named| !named.targets.is_empty());
        let in_http = self
            .ask(Method::GET, PASSING, "")
            .await
            .strip_prefix('[')
            .map(|list| list != "]");
        while let Some(feed) = &mut self.feed
            && let NextChunk::Bytes(bytes) = feed.more(Duration::from_millis(10)).await
        {
            self.streamed.push_str(&String::from_utf8_lossy(&bytes));
        }
        let in_stream = self
            .streamed
            .rsplit_once("\"Instances\":[")
            .map(|(_, list)| list.starts_with('{'));

        judged("O1-own-checks-count", 1);
        match [in_dns, in_http, in_stream] {
            shown if shown == [Some(expected); 3] => Ok(()),
            shown => Err((
                "O1-own-checks-count",
                format!(
                    "DNS, HTTP and the stream show the instance: {shown:?}, expected {expected}"
                ),
            )),
        }
    }
}
