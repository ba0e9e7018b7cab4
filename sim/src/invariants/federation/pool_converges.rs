//! X5: after a heal every server has all nine alive in its WAN pool, at the addresses that they have now.

use super::BrokenPromise;
use crate::record::Who;
use muster::gossip::{Member, MemberStatus};

pub(super) fn breach(pools: &[(Who, Vec<Member>)]) -> Option<BrokenPromise> {
    let lacking = pools.iter().find_map(|(who, members)| {
        let has = |other: &Who| members.iter().any(|member| member.addr().ip() == other.ip() && member.status == MemberStatus::Alive);
        pools.iter().find(|(other, _)| !has(other)).map(|(other, _)| format!("{who} does not have {other} alive in its WAN pool"))
    });
    lacking.or_else(|| (pools.len() != 9).then(|| format!("{} of 9 servers run", pools.len()))).map(|says| ("X5-wan-converges", says))
}
