//! X6: no request waits for an unreachable datacenter, or long for one frozen server; and a healed link is used again.

use super::{Breach, MILLISECOND, WanCall, WanHistory, WanOp, WanTrouble};
use sim_record::judgements::judged;
use std::collections::BTreeMap;

/// Limit for the first request that finds a datacenter unreachable. It cannot be much lower, since a delay of 2 s must
/// not fail a write.
const FIRST_MILLIS: u64 = 3_000;
/// Limit for later requests: a local round trip.
const LATER_MILLIS: u64 = 25;
/// The longest round trip, and what one frozen server may add.
const HEDGED_MILLIS: u64 = 200 + 250 + LATER_MILLIS;
/// Covers a dial that began before the heal, the next ping, and a lost segment.
const BACK_WITHIN: u64 = 5_000 * MILLISECOND;
/// After a longer partition gossip may have reaped the other side, which is then redialled once a minute.
const SHORT_CUT: u64 = 50_000 * MILLISECOND;

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    let calls: Vec<&WanCall> = history
        .calls
        .iter()
        .filter(|call| call.from != call.to && !matches!(call.op, WanOp::Execute | WanOp::Acl))
        .collect();
    let mut known_away = BTreeMap::new();
    for call in calls
        .iter()
        .filter(|call| !history.had_fault(call.from, &call.time))
    {
        for (trouble, time) in history
            .troubles
            .iter()
            .filter(|(_, time)| time.start < call.time.start && call.time.end < time.end)
        {
            let longest = match *trouble {
                WanTrouble::OneFrozen(it) if it == call.to && call.op == WanOp::StaleRead => {
                    HEDGED_MILLIS
                }
                _ if !parts(*trouble, call) => continue,
                _ if known_away
                    .get(&(call.from, call.to, time.start))
                    .is_some_and(|since| *since < call.time.start) =>
                {
                    LATER_MILLIS
                }
                _ => FIRST_MILLIS,
            };

            judged("X6-quick-answers", 1);
            if call.millis() > longest {
                return Some((
                    "X6-quick-answers",
                    format!("more than {longest} ms during {trouble:?}: {call:?}"),
                ));
            }
            // Packets in flight when the fault began may still arrive, and count as contact.
            if call.body.contains("has not answered since")
                && call.time.start > time.start + 1_000 * MILLISECOND
            {
                known_away
                    .entry((call.from, call.to, time.start))
                    .or_insert(call.time.end);
            }
        }
    }
    let healed = history
        .troubles
        .last()
        .filter(|(_, time)| time.end - time.start < SHORT_CUT)?
        .1
        .end
        + BACK_WITHIN;
    let late = calls
        .iter()
        .find(|call| call.time.start > healed && call.body.contains("has not answered since"))?;
    Some((
        "X6-quick-answers",
        format!("a datacenter is still away after the heal: {late:?}"),
    ))
}

fn parts(trouble: WanTrouble, call: &WanCall) -> bool {
    [
        WanTrouble::Cut(call.from, call.to),
        WanTrouble::Cut(call.to, call.from),
        WanTrouble::Away(call.to),
    ]
    .contains(&trouble)
}
