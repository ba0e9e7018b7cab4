//! Finds a write that was applied twice, because its client retried it after a lost response.
//!
//! Nothing marks a request as a retry. So the write after the loss is compared with the client's other writes.

use super::notes::{Misuse, MisuseFinding};
use super::requests::{KvEffect, KvOperation, shape_of};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};

/// The most keys and series that are tracked, and the most writes of a series.
const MAX_TRACKED: usize = 256;
/// So many other writes show what is usual.
const MIN_OTHERS: usize = 3;

/// What a write did, if doing it twice differs from doing it once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Addition {
    /// It created a key, whose value has this checksum.
    Key(u32),
    /// It inserted text with this checksum into a value.
    Text(u32),
    /// It added this to a number.
    Amount(i64),
}

impl Addition {
    fn of(old: Option<&[u8]>, new: &[u8]) -> Option<Addition> {
        let Some(old) = old else {
            return Some(Addition::Key(crc32fast::hash(new)));
        };

        let number = |bytes: &[u8]| {
            str::from_utf8(bytes)
                .ok()?
                .trim()
                .trim_matches('"')
                .parse::<i64>()
                .ok()
        };
        if let Some((old, new)) = number(old).zip(number(new)) {
            return new
                .checked_sub(old)
                .filter(|it| *it != 0)
                .map(Addition::Amount);
        }

        let kept = old
            .iter()
            .zip(new)
            .take_while(|(old, new)| old == new)
            .count();
        let inserted = new[kept..].strip_suffix(&old[kept..])?;
        let text = Vec::from_iter(inserted.iter().copied().filter(u8::is_ascii_alphanumeric));
        (!text.is_empty()).then(|| Addition::Text(crc32fast::hash(&text)))
    }
}

struct AppliedWrite {
    request: HttpExchange,
    key: String,
    addition: Option<Addition>,
}

/// One client's writes to keys of one shape, oldest first.
#[derive(Default)]
struct WriteSeries(Vec<AppliedWrite>);

impl WriteSeries {
    /// The first write whose response was lost, and the next, if that did the same.
    fn suspects(&self) -> Option<(usize, &AppliedWrite, &AppliedWrite)> {
        let place = self.0.iter().position(|it| it.request.is_lost())?;
        let (lost, next) = (&self.0[place], self.0.get(place + 1)?);
        (lost.addition.is_some() && lost.addition == next.addition).then_some((place, lost, next))
    }

    /// Whether the write after the lost one at `place` stands out from the others as a retry.
    fn is_retry(&self, place: usize) -> bool {
        let is_other = |at: &usize| *at != place && *at != place + 1;
        let others = Vec::from_iter(
            (0..self.0.len())
                .filter(is_other)
                .map(|at| self.0[at].addition),
        );
        if others.len() < MIN_OTHERS {
            return false;
        }

        // Each of the others adds something new.
        let distinct = BTreeSet::from_iter(others.iter().chain([&self.0[place].addition]));
        if distinct.len() == others.len() + 1 {
            return true;
        }

        // All add the same, at a steady pace.
        let pause_after = |at: usize| {
            self.0[at + 1]
                .request
                .from
                .saturating_sub(self.0[at].request.from)
        };
        let mut pauses: Vec<Nanos> = (0..self.0.len() - 1)
            .filter(is_other)
            .map(pause_after)
            .collect();
        pauses.sort_unstable();

        let is_counter = matches!(self.0[place].addition, Some(Addition::Amount(_)));
        let is_steady = pauses.len() >= MIN_OTHERS && pauses[pauses.len() / 2] <= pauses[0] * 3 / 2;
        is_counter && is_steady && pause_after(place) <= pauses[0] * 2 / 3
    }
}

#[derive(Default)]
pub(super) struct RetryWatch {
    /// By key.
    values: BTreeMap<String, Vec<u8>>,
    /// By client, and by the shape of the key.
    series: BTreeMap<(HostId, String), WriteSeries>,
}

impl RetryWatch {
    pub fn observe(&mut self, exchange: &HttpExchange) {
        if !exchange.is_applied() {
            return;
        }

        for operation in exchange.kv_operations() {
            self.values.retain(|key, _| !operation.deletes(key));
            if operation.effect == KvEffect::Write {
                self.add(exchange, operation);
            }
        }
    }

    /// The writes that were certainly applied twice.
    pub fn findings(&self) -> Vec<MisuseFinding> {
        let finding = |series: &WriteSeries| {
            let (place, lost, next) = series.suspects()?;
            series.is_retry(place).then(|| MisuseFinding {
                code: Misuse::RepeatedWrite,
                agent: lost.request.agent,
                summary: format!("It lost the response to a write of {:?}, and its retry made the same change again.", lost.key),
                evidence: vec![lost.request.clone(), next.request.clone()],
            })
        };
        self.series.values().filter_map(finding).collect()
    }

    /// The keys at which a retry cannot be told from the next write.
    pub fn doubtful_keys(&self) -> BTreeSet<&str> {
        let doubtful = self.series.values().filter_map(|series| {
            let (place, lost, _) = series.suspects()?;
            (!series.is_retry(place)).then_some(lost.key.as_str())
        });
        doubtful.collect()
    }

    fn add(&mut self, exchange: &HttpExchange, KvOperation { key, value, .. }: KvOperation) {
        let place = (exchange.agent, shape_of(&key));
        let old = self.values.remove(&key);
        let is_repeated = self
            .series
            .get(&place)
            .and_then(|it| it.0.last())
            .is_some_and(|last| last.key == key);

        // The same key again is no new one, even if its value has been forgotten or deleted.
        let addition =
            Addition::of(old.as_deref(), &value).filter(|_| old.is_some() || !is_repeated);
        if self.values.len() == MAX_TRACKED {
            self.values.pop_first();
        }
        self.values.insert(key.clone(), value);

        if self.series.len() == MAX_TRACKED && !self.series.contains_key(&place) {
            return;
        }
        let writes = &mut self.series.entry(place).or_default().0;
        if writes.len() == MAX_TRACKED {
            if writes[..MAX_TRACKED / 2]
                .iter()
                .any(|it| it.request.is_lost())
            {
                return;
            }
            writes.remove(0);
        }

        let request = exchange.as_evidence();
        writes.push(AppliedWrite {
            request,
            key,
            addition,
        });
    }
}
