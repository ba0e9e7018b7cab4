//! X5: after a heal every server has all nine alive in its WAN pool, at the addresses that they have now.

use super::BrokenPromise;
use crate::whole_agent::WholeAgent;
use crate::world::Who;
use muster::gossip::MemberStatus;
use std::collections::BTreeMap;

pub(super) fn breach(agents: &BTreeMap<Who, WholeAgent>) -> Option<BrokenPromise> {
    let pools: Vec<_> = agents.iter().filter_map(|(who, agent)| Some((who, agent.0.wan()?.members()))).collect();
    let lacking = pools.iter().find_map(|(who, members)| {
        let has = |other: &Who| members.iter().any(|member| member.addr().ip() == other.ip() && member.status == MemberStatus::Alive);
        pools.iter().find(|(other, _)| !has(other)).map(|(other, _)| format!("{who} does not have {other} alive in its WAN pool"))
    });
    lacking.or_else(|| (pools.len() != 9).then(|| format!("{} of 9 servers run", pools.len()))).map(|says| ("X5-wan-converges", says))
}
