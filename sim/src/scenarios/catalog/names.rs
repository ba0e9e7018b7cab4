//! Clients that find instances by DNS.

use super::plan::{CatalogPlan, SERVICES};
use super::recorder::{CatalogRecorder, now};
use crate::harness::dns::{DNS, DnsTransport, SrvResponse, ask};
use muster_runtime::sleep;
use sim_invariants::catalog::observed::ObservedLookup;
use sim_record::{HostId, Prng};
use sim_world::runtime::Sim;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The usual timeout of resolvers.
const TIMEOUT: Duration = Duration::from_secs(5);
const NOERROR: u8 = 0;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

/// Runs resolver `number`, which always queries the agent `asked`.
pub async fn resolve(
    number: u32,
    asked: HostId,
    plan: Arc<CatalogPlan>,
    recorder: CatalogRecorder,
) {
    let mut rng = Prng::new(plan.base.seed, "resolver", u64::from(number));
    sleep::<Sim>(Duration::from_millis(rng.within(100..4_000))).await;
    while recorder.passed() < plan.until {
        let service = *rng.pick(&SERVICES);
        let over = if rng.chance(300_000) {
            DnsTransport::Tcp
        } else {
            DnsTransport::Udp
        };
        observed_read(asked, service, over, &mut rng, &recorder).await;
        sleep::<Sim>(Duration::from_millis(rng.within(300..1_500))).await;
    }
}

async fn observed_read(
    asked: HostId,
    service: &str,
    over: DnsTransport,
    rng: &mut Prng,
    recorder: &CatalogRecorder,
) {
    let name = format!("{service}.service.consul");
    let invoked = now();
    let found = match ask(SocketAddr::new(asked.ip(), DNS), &name, over, rng, TIMEOUT).await {
        Ok(Some(named)) => targets(&named),
        Ok(None) => return,
        Err(message) => Err(message),
    };
    match found {
        Ok(Some(lines)) => recorder.lookup(ObservedLookup {
            asked,
            service: service.into(),
            invoked,
            returned: now(),
            lines,
        }),
        Ok(None) => {}
        Err(message) => recorder.malformed(format!("{asked} {name} {over:?}: {message}")),
    }
}

/// `node:port` of each record; `None` if the agent could not resolve the name.
fn targets(named: &SrvResponse) -> Result<Option<Vec<String>>, String> {
    match (named.rcode, named.truncated, named.targets.is_empty()) {
        (SERVFAIL, false, true) => Ok(None),
        (NXDOMAIN, false, true) => Ok(Some(Vec::new())),
        (NOERROR, false, false) => {
            let line =
                |(target, port): &(String, u16)| match target.strip_suffix(".node.dc1.consul") {
                    Some(node) => Ok(format!("{node}:{port}")),
                    None => Err(format!("target {target} is no node")),
                };
            let mut lines = named
                .targets
                .iter()
                .map(line)
                .collect::<Result<Vec<_>, _>>()?;
            // `n1:` sorts after `n11:`, but `n1.` before `n11.`.
            lines.sort();
            Ok(Some(lines))
        }
        _ => Err(format!("{named:?}")),
    }
}
