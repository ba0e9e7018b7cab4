//! C12: a check changes its status after exactly as many equal results as its thresholds say. C13: an instance that
//! stays critical is deregistered when its time is over, and at most 30 s later.

use super::{rng, wait};
use crate::harness::script::{insist, plan, until};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_agent::http::Backend;
use muster_runtime::{Runtime, TcpListener, timeout};
use serde_json::json;
use sim_record::judgements::judged;
use sim_record::{HostId, SUPERVISOR};
use sim_world::now;
use sim_world::runtime::{KernelWait, Sim};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const AGENT: HostId = HostId(1);
const DEREGISTER_AFTER: Duration = Duration::from_secs(60);
const RUNS: u64 = 20;

/// Makes a check pass and fail at random, and finally fail for good.
pub async fn thresholds() -> Findings {
    let cluster = Cluster::<RealAgent>::start(&plan(&[AGENT], &[], &[]));
    let passes = || {
        Some(
            cluster
                .agent(AGENT)?
                .0
                .local()
                .checks
                .get("service:web")?
                .status
                .as_str()
                == "passing",
        )
    };
    let critical_since = match answer_runs(passes).await {
        Ok(since) => since,
        wrong => return Findings::of_script("C12-thresholds", wrong),
    };
    judged("C12-thresholds", 1);

    until(DEREGISTER_AFTER * 2, || passes().is_none()).await;
    Findings::of_script(
        "C13-deregistered-in-time",
        check_removal(Duration::from_nanos(now() - critical_since)),
    )
}

/// Returns when the check turned critical for good.
async fn answer_runs(passes: impl Fn() -> Option<bool>) -> Result<u64, String> {
    let (mut rng, addr) = (rng(), SUPERVISOR.addr(80));
    let listener = Sim::tcp_listen(addr).await.map_err(|e| e.to_string())?;
    let (up, down) = (rng.within(1..4) as usize, rng.within(1..4) as usize);
    let mut check = json!({"HTTP": format!("http://{addr}/"), "Interval": "1s", "DeregisterCriticalServiceAfter": "1m"});
    (
        check["SuccessBeforePassing"],
        check["FailuresBeforeCritical"],
    ) = (up.into(), down.into());
    wait(2).await;
    insist(
        AGENT,
        Method::PUT,
        "/v1/agent/service/register",
        &json!({"Name": "web", "Check": check}),
    )
    .await?;
    let results = [
        (0..RUNS).map(|_| rng.chance(500_000)).collect(),
        vec![true; up],
        vec![false; down],
    ]
    .concat();
    let (mut shown, mut answered) = (Vec::new(), 0);
    for is_well in &results {
        let run = async {
            let (mut stream, mut request) = (listener.accept().await?.0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await? > 0 {}
            let status = if *is_well { "200 OK" } else { "500 Broken" };
            stream
                .write_all(
                    format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                        .as_bytes(),
                )
                .await
        };
        timeout::<Sim, _>(Duration::from_secs(5), run)
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or("the check is not run")?;
        answered = now();
        KernelWait::after(Duration::from_millis(50)).await;
        shown.push(passes() == Some(true));
    }
    // Deployment tools register a service again and again, which must not restart its timer.
    wait(40).await;
    check["Notes"] = "again".into();
    insist(
        AGENT,
        Method::PUT,
        "/v1/agent/service/register",
        &json!({"Name": "web", "Check": check}),
    )
    .await?;
    check_counts(&results, &shown, (up, down)).map(|()| answered)
}

fn check_counts(
    results: &[bool],
    shown: &[bool],
    (up, down): (usize, usize),
) -> Result<(), String> {
    let mut passes = false;
    for (run, is_well) in results.iter().enumerate() {
        let in_a_row = results[..=run]
            .iter()
            .rev()
            .take_while(|result| *result == is_well)
            .count();
        passes = if in_a_row >= if *is_well { up } else { down } {
            *is_well
        } else {
            passes
        };
        if shown[run] != passes {
            return Err(format!(
                "after the results {:?} with thresholds of {up} and {down}, passing is {}",
                &results[..=run],
                !passes
            ));
        }
    }
    Ok(())
}

fn check_removal(after: Duration) -> Result<u64, String> {
    let is_in_time =
        (DEREGISTER_AFTER..DEREGISTER_AFTER + Duration::from_millis(30_100)).contains(&after);
    if is_in_time {
        Ok(RUNS)
    } else {
        Err(format!(
            "an instance that may be critical for {DEREGISTER_AFTER:?} was so for {after:?}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::{check_counts, check_removal};
    use std::time::Duration;

    #[test]
    fn one_run_too_early_or_too_late_is_wrong() {
        let check = |shown: [u8; 4]| {
            check_counts(&[true, true, false, false], &shown.map(|n| n == 1), (2, 2)).is_ok()
        };
        assert_eq!(
            [[0, 1, 1, 0], [1, 1, 1, 0], [0, 1, 0, 0], [0, 1, 1, 1]].map(check),
            [true, false, false, false]
        );
        assert_eq!(
            [59, 60, 90, 91].map(|seconds| check_removal(Duration::from_secs(seconds)).is_ok()),
            [false, true, true, false]
        );
    }
}
