//! A client that fills the state until a write is refused, and empties it again. The model checks the responses.

use super::connection::Connection;
use bytes::Bytes;
use hyper::Method;
use muster_runtime::sleep;
use sim_plan::Plan;
use sim_record::Prng;
use sim_world::now;
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// Above the number of any program.
pub(super) const CLIENT: u32 = 10_001;

const VALUE_BYTES: usize = 24_000;
/// Together they exceed the budget of generated plans.
const KEYS: u32 = 8;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The trials of the recovery phase report a cluster that still fails by then.
const MAX_DELETIONS: u32 = 100;

pub(super) async fn fill_state(plan: Arc<Plan>) {
    let mut rng = Prng::new(plan.seed, "filler", 0);
    loop {
        sleep::<Sim>(rng.millis(2_000..8_000)).await;
        if now() > plan.storm.as_nanos() as u64 {
            return;
        }

        let mut connection = Connection::new(*rng.pick(&plan.agents()));
        for key in 0..KEYS {
            let path = format!("/v1/kv/fill/{key}");
            let value = format!("{:.<VALUE_BYTES$}", now());
            let put = connection.ask(Method::PUT, &path, value.into(), TIMEOUT);
            if !put.await.is_ok_and(|reply| reply.status == 200) {
                break;
            }
        }

        for _ in 0..MAX_DELETIONS {
            let delete = connection.ask(
                Method::DELETE,
                "/v1/kv/fill/?recurse",
                Bytes::new(),
                TIMEOUT,
            );
            if delete.await.is_ok_and(|reply| reply.status == 200) {
                break;
            }
            sleep::<Sim>(rng.millis(200..1_000)).await;
            connection.turn_to(*rng.pick(&plan.agents()));
        }
    }
}
