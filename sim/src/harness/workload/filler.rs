//! A client that fills the state until writes are refused, keeps it full for a while, and empties it again. The model
//! checks the responses.

use super::connection::Connection;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Method;
use muster_runtime::sleep;
use serde_json::json;
use sim_invariants::api::{PRIMARY, datacenter_of};
use sim_plan::{Plan, Workload};
use sim_record::{HostId, Prng};
use sim_world::now;
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// Above the number of any program.
pub(super) const CLIENT: u32 = 10_001;

/// Each size is written until it is refused, so that in the end not even a small write fits.
const VALUE_BYTES: [usize; 3] = [24_000, 2_000, 100];
/// So many values of one size exceed the room that the size before it leaves in generated plans.
const MAX_KEYS: u32 = 12;
const TIMEOUT: Duration = Duration::from_secs(10);
/// They outlast the wait for an operator who restores a last copy. The trials report a cluster that still fails then.
const MAX_DELETIONS: u32 = 300;

/// The ways to create a key, as a path and a body. The budget has a rule for each.
const WRITE_SPELLINGS: [fn(&str, String) -> (String, String); 3] = [
    |key, value| (format!("/v1/kv/{key}"), value),
    |key, value| (format!("/v1/kv/{key}?cas=0"), value),
    |key, value| {
        let set = json!([{"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(value)}}]);
        ("/v1/txn".to_owned(), set.to_string())
    },
];

struct Filler {
    agents: Vec<HostId>,
    connection: Connection,
    rng: Prng,
}

pub(super) async fn fill_state(plan: Arc<Plan>) {
    let mut agents = plan.agents();
    agents.retain(|host| datacenter_of(*host) == PRIMARY);
    let mut filler = Filler {
        connection: Connection::new(agents[0]),
        rng: Prng::new(plan.seed, "filler", 0),
        agents,
    };

    loop {
        sleep::<Sim>(filler.rng.millis(2_000..8_000)).await;
        if now() > plan.storm.as_nanos() as u64 {
            break;
        }

        filler.turn();
        filler.fill().await;
        sleep::<Sim>(filler.rng.millis(500..3_000)).await;
        filler.delete("fill/").await;
    }

    // The general workload writes large values too, and the trials need room.
    if plan.has_workload(Workload::Api) {
        filler.delete("").await;
    }
}

impl Filler {
    fn turn(&mut self) {
        self.connection.turn_to(*self.rng.pick(&self.agents));
    }

    async fn fill(&mut self) {
        for bytes in VALUE_BYTES {
            let spelling = *self.rng.pick(&WRITE_SPELLINGS);

            for key in 0..MAX_KEYS {
                let value = format!("{:.<bytes$}", now());
                let (path, body) = spelling(&format!("fill/{bytes}/{key}"), value);
                let put = self
                    .connection
                    .ask(Method::PUT, &path, body.into(), TIMEOUT);

                match put.await {
                    Ok(reply) if reply.status == 200 => {}
                    Ok(reply) if reply.denies_effect() => break,
                    Ok(_) | Err(_) => return,
                }
            }
        }
    }

    async fn delete(&mut self, prefix: &str) {
        let path = format!("/v1/kv/{prefix}?recurse");
        for _ in 0..MAX_DELETIONS {
            let delete = self
                .connection
                .ask(Method::DELETE, &path, Bytes::new(), TIMEOUT);
            if delete.await.is_ok_and(|reply| reply.status == 200) {
                return;
            }

            sleep::<Sim>(self.rng.millis(200..1_000)).await;
            self.turn();
        }
    }
}
