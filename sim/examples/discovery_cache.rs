//! A client that caches discovery results. It is wrong if it keeps them forever, and right if it honours their TTL.
//!
//! `cargo run -p sim --example discovery_cache` prints the report of the wrong one.

use sim::http::{self, Response};
use sim::{FaultKind, Simulation, dns, json, time};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// When the client was last served.
#[derive(Default)]
struct LastServed(Duration);

/// Gets a new port at each start, as under a scheduler, and registers it.
async fn backend() -> sim::Result {
    let port = sim::random(20_000..30_000) as u16;
    let server = sim::spawn(http::serve(port, |_| async {
        Ok(Response::new(200, "hello"))
    }));
    let service = json!({"Name": "web", "Address": sim::address(), "Port": port});
    while http::put("/v1/agent/service/register")
        .json(&service)
        .await
        .and_then(Response::error_for_status)
        .is_err()
    {
        time::sleep(SECOND).await;
    }
    sim::log(format!("serves port {port}"));
    server.await
}

/// The URL of an instance, and how long it may be cached.
async fn discover() -> Option<(String, Duration)> {
    let record = dns::srv("web.service.consul").await.ok()?.pop()?;
    Some((
        format!("http://{}:{}/", record.ip?, record.port),
        record.ttl,
    ))
}

async fn client(honours_ttl: bool) -> sim::Result {
    let (mut cached, mut expiry) = (None, Duration::ZERO);
    loop {
        // While discovery is down, an expired entry is better than none.
        if time::now() >= expiry
            && let Some((url, ttl)) = discover().await
        {
            (cached, expiry) = (
                Some(url),
                if honours_ttl {
                    time::now() + ttl
                } else {
                    Duration::MAX
                },
            );
        }
        if let Some(url) = &cached
            && http::get(url).timeout(SECOND).await.is_ok()
        {
            sim::state(|last: &mut LastServed| last.0 = time::true_time());
        }
        time::sleep(SECOND / 2).await;
    }
}

fn discovery(honours_ttl: bool) -> Simulation {
    Simulation::new()
        .servers(1)
        .config("dns_config", json!({"service_ttl": {"*": "2s"}}))
        .host("backend", backend)
        .reliable_host("client", move || client(honours_ttl))
        .finally(|| async {
            let unserved = time::true_time() - sim::state(|last: &mut LastServed| last.0);
            assert!(
                unserved < SECOND,
                "the client has not been served for {unserved:.1?}"
            );
            Ok(())
        })
        .faults([FaultKind::ProcessCrash, FaultKind::Partition])
        .duration(10 * SECOND)
        .seeds(0..4)
}

fn main() {
    if let Err(failed) = discovery(false).try_run() {
        println!("{failed}");
    }
}

#[test]
fn a_client_that_honours_the_ttl_finds_the_backend_again() {
    discovery(true).run();
}

#[test]
fn a_client_that_caches_forever_loses_the_backend_at_its_first_crash() {
    let failed = discovery(false)
        .shrink_timeout(600 * SECOND)
        .try_run()
        .unwrap_err();
    assert!(failed.message.contains("has not been served"), "{failed}");
    let plan = std::fs::read_to_string(failed.plan.unwrap()).unwrap();
    let faults: Vec<&str> = plan
        .lines()
        .filter(|line| line.starts_with("fault "))
        .collect();
    assert!(
        matches!(faults[..], [only] if only.ends_with("crash n101 process")),
        "{plan}"
    );
}
