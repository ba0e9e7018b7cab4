//! Fills in what a plan cannot know: the IDs that servers generate, and current indexes.
//!
//! The values come from a state of the servers, which saves a read before each write. They only choose the request. The
//! model decides what its response must be.

use crate::harness::run::current_plan;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::{Key, LockToken, SessionId};
use muster_state::State;
use muster_state::acl::AclLink;
use sim_invariants::api::datacenter_of;
use sim_plan::Feature;
use sim_record::Prng;
use sim_world as world;

/// The ID of no row.
const UNKNOWN: u128 = 0xdead << 112;

/// The newest state of a datacenter, or now and then an older one, so that requests also name what is gone.
pub(super) fn recent_state(datacenter: &str, rng: &mut Prng) -> State {
    let back = if rng.chance(200_000) {
        rng.below(150) as usize
    } else {
        0
    };
    let records = world::with(|w| {
        w.seen_elsewhere
            .iter()
            .find(|(host, _)| datacenter_of(**host) == datacenter)
            .map_or(&w.seen, |it| it.1)
            .clone()
    });
    records
        .with(|record| {
            record
                .states
                .iter()
                .flatten()
                .rev()
                .nth(back)
                .map(|(.., state)| state.clone())
        })
        .unwrap_or_default()
}

/// Replaces each `$name(argument)`. An index loses the quotes around it.
pub(super) fn fill(text: &str, state: &State) -> String {
    let mut parts = text.split('$');
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let placeholder = part
            .split_once(')')
            .and_then(|(call, rest)| Some((call.split_once('(')?, rest)));
        match placeholder
            .and_then(|((name, argument), rest)| Some((name, value(name, argument, state)?, rest)))
        {
            Some((name, value, rest)) if name.ends_with("index") && filled.ends_with('"') => {
                filled.pop();
                filled.extend([&value, rest.strip_prefix('"').unwrap_or(rest)]);
            }
            Some((_, value, rest)) => filled.extend([&value, rest]),
            None => filled.extend(["$", part]),
        }
    }
    filled
}

fn value(name: &str, argument: &str, state: &State) -> Option<String> {
    let (number, unknown) = (argument.parse().unwrap_or(0), SessionId::from_u128(UNKNOWN));
    let (node, id) = argument
        .split_once('/')
        .map_or((String::new(), ""), |(node, id)| (node.to_lowercase(), id));
    let (everything, link) = (
        Key::default(),
        AclLink {
            id: None,
            name: argument.to_owned(),
        },
    );
    let index = |index: Option<u64>| index.unwrap_or(0).to_string();
    let or_unknown = |id: Option<String>| id.unwrap_or_else(|| unknown.to_string());
    Some(match name {
        "index" => index(
            state
                .kv()
                .get(argument.as_bytes())
                .map(|entry| entry.modify_index),
        ),
        "node-index" => index(state.nodes().get(argument).map(|node| node.modify_index)),
        "service-index" => index(
            state
                .services()
                .at(&node, id)
                .map(|service| service.modify_index()),
        ),
        "check-index" => index(
            state
                .checks()
                .get(&node, id)
                .map(|check| check.modify_index()),
        ),
        "large" => large_value(argument),
        "large64" => STANDARD.encode(large_value(argument)),
        "autopilot-index" => state.autopilot().index().to_string(),
        "past" => state
            .last_change()
            .saturating_sub(number as u64)
            .max(1)
            .to_string(),
        "session" => {
            or_unknown(nth(state.sessions().iter(), number).map(|session| session.id.to_string()))
        }
        "session-on" => {
            let mut sessions = state.sessions().iter();
            let own = sessions.find(|session| session.spec.node.as_str() == argument);
            or_unknown(own.map(|session| session.id.to_string()))
        }
        "holder" => or_unknown(
            state
                .kv()
                .get(argument.as_bytes())
                .and_then(|entry| entry.session())
                .map(|id| id.to_string()),
        ),
        "fence" => {
            let locks = state.kv().below(&everything).filter_map(|entry| {
                Some(LockToken {
                    session: entry.session()?,
                    key: entry.key.clone(),
                    create_index: entry.create_index,
                    lock_index: entry.lock_index(),
                })
            });
            nth(locks, number)
                .unwrap_or(LockToken {
                    session: unknown,
                    key: "ab".into(),
                    create_index: 1,
                    lock_index: 1,
                })
                .to_string()
        }
        "checked" => nth(state.checks().iter(), number)
            .map_or("x1", |check| check.node().as_str())
            .to_owned(),
        "check" => nth(state.checks().iter(), number)
            .map_or("c0", |check| check.id())
            .to_owned(),
        "query" => or_unknown(nth(state.queries().iter(), number).map(|query| query.id.clone())),
        "policy" => or_unknown(
            state
                .acl()
                .policies()
                .find(&link)
                .map(|policy| policy.id.to_string()),
        ),
        "rule" => or_unknown(nth(state.acl().auth().rules(), number).map(|(id, _)| id.to_string())),
        "login" => {
            let logins = state
                .acl()
                .tokens()
                .filter(|token| state.acl().auth().method_of(token.accessor).is_some());
            or_unknown(nth(logins, number).map(|token| token.secret.reveal().to_owned()))
        }
        "role" => or_unknown(
            state
                .acl()
                .roles()
                .find(&link)
                .map(|role| role.id.to_string()),
        ),
        _ => return None,
    })
}

/// `text`, with a third of the state's budget as padding while the plan lets the state be full.
fn large_value(text: &str) -> String {
    const LARGE_BYTES: usize = 48_000;

    let plan = current_plan();
    if plan.has(Feature::FullState) && world::now() < plan.storm.as_nanos() as u64 {
        format!("{text:.<LARGE_BYTES$}")
    } else {
        text.to_owned()
    }
}

/// Counts round, so that any number names a row.
fn nth<T>(rows: impl Iterator<Item = T>, number: usize) -> Option<T> {
    let rows: Vec<T> = rows.collect();
    let place = number.checked_rem(rows.len())?;
    rows.into_iter().nth(place)
}
