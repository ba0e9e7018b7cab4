//! Decides which responses are lost, and which get another index. It does no I/O: the taps ask it.

use super::framing::{MAX_HEAD_BYTES, MAX_HEADERS, number};
use super::requests::KvEffect;
use super::tap::HttpExchange;
use sim_record::HostId;
use std::collections::BTreeSet;

/// Far above any real index, and within a signed 32-bit integer.
const RAISE: u64 = 1_000_000_000;
/// The most kinds of writes, and the most queries, that one fault strikes.
const MAX_TRACKED: usize = 1_024;
const MAX_REFUSAL_BYTES: u64 = 16;
const INDEX_HEADER: &str = "x-consul-index";

/// The writes whose responses are lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LostWrites {
    /// The first of each kind by each client, so that a retry gets through.
    OneOfEachKind,
    /// The next acquire that is granted to another session than this.
    NextAcquire(String),
}

/// What happens to the index of a query's response.
///
/// A real cluster's index goes backwards when it is rebuilt, which would also take the program's keys and sessions. So
/// a client is instead led ahead by one response, and the next has the true index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexShift {
    Raise,
    Restore,
}

impl IndexShift {
    /// Shifts the index in a response's head.
    pub fn apply(self, head: &str) -> String {
        let shifted = |line: &str| {
            let (name, value) = line.split_once(':')?;
            let index = value.trim().parse::<u64>().ok()?;
            let is_shifted = self == IndexShift::Raise && name.eq_ignore_ascii_case(INDEX_HEADER);
            is_shifted.then(|| format!("{name}: {}", index + RAISE))
        };

        let lines = head
            .split("\r\n")
            .map(|line| shifted(line).unwrap_or_else(|| line.to_owned()));
        Vec::from_iter(lines).join("\r\n")
    }
}

#[derive(Debug, Default)]
pub(super) struct Tampering {
    /// Whether the run has such a fault. Only then do waiting queries look for it.
    pub may_reset_indexes: bool,
    pub lost_responses: u64,
    /// The responses whose index was below the one that their query waited for.
    pub lowered_indexes: u64,
    losing: Option<LostWrites>,
    /// By client.
    lost_kinds: BTreeSet<(HostId, String)>,
    is_raising: bool,
    /// The queries of each client that have been led ahead, and those that have been told the true index.
    raised: BTreeSet<(HostId, String)>,
    restored: BTreeSet<(HostId, String)>,
}

impl Tampering {
    pub fn new(may_reset_indexes: bool) -> Tampering {
        Tampering {
            may_reset_indexes,
            ..Tampering::default()
        }
    }

    /// Begins or ends the loss of responses.
    pub fn set_losing(&mut self, writes: Option<LostWrites>) {
        self.losing = writes;
        self.lost_kinds.clear();
    }

    /// Begins or ends the raising of indexes. A client that has been led ahead is told the truth whenever it asks.
    pub fn set_raising(&mut self, is_raising: bool) {
        self.is_raising = is_raising;
        if is_raising {
            self.raised.clear();
            self.restored.clear();
        }
    }

    /// Whether the response to `request` may be lost, so that no part of it must be sent before all is known.
    pub fn may_lose(&self, request: &HttpExchange) -> bool {
        self.losing.is_some() && request.is_write()
    }

    /// Whether the client must not get `response`.
    pub fn loses(&mut self, write: &HttpExchange, response: &[u8]) -> bool {
        let Some(writes) = &self.losing else {
            return false;
        };
        if !write.is_write() || is_success(response) != Some(true) {
            return false;
        }

        let is_lost = match writes {
            LostWrites::OneOfEachKind => {
                self.lost_kinds.len() < MAX_TRACKED
                    && self.lost_kinds.insert((write.agent, write.kind()))
            }
            LostWrites::NextAcquire(holder) => {
                let operations = write.kv_operations();
                operations
                    .iter()
                    .any(|it| it.effect == KvEffect::Acquire && it.session.as_ref() != Some(holder))
            }
        };
        if is_lost && *writes != LostWrites::OneOfEachKind {
            self.losing = None;
        }

        self.lost_responses += u64::from(is_lost);
        is_lost
    }

    /// `None` if `query` is to wait as usual.
    pub fn shift_for(&mut self, query: &HttpExchange) -> Option<IndexShift> {
        let awaited = query.awaited_index().filter(|_| self.may_reset_indexes)?;
        let place = (query.agent, query.result_name());

        // The index of events is a hash, which has no order.
        if query.route().starts_with("event/") {
            return None;
        }
        if awaited > RAISE {
            let is_due = self.restored.len() < MAX_TRACKED && !self.restored.contains(&place);
            return is_due.then_some(IndexShift::Restore);
        }

        let is_due =
            self.is_raising && self.raised.len() < MAX_TRACKED && self.raised.insert(place);
        is_due.then_some(IndexShift::Raise)
    }

    /// A query that was replayed has ended. After an error its client has learnt nothing.
    pub fn note_replayed(&mut self, query: &HttpExchange) {
        let is_lowered = query.index.is_some() && query.index < query.awaited_index();
        if is_lowered && query.has_result() {
            self.restored.insert((query.agent, query.result_name()));
            self.lowered_indexes += 1;
        }
    }
}

/// Whether a response reports an applied write. `None` while more of it is to come.
pub(super) fn is_success(bytes: &[u8]) -> Option<bool> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    let body = match response.parse(bytes) {
        Ok(httparse::Status::Complete(head_length)) => &bytes[head_length..],
        Ok(httparse::Status::Partial) if bytes.len() < MAX_HEAD_BYTES => return None,
        Ok(httparse::Status::Partial) | Err(_) => return Some(false),
    };

    // A long body is no refusal, so its start is enough.
    let length = number(response.headers, "content-length").unwrap_or(0);
    if (body.len() as u64) < length.min(MAX_REFUSAL_BYTES) {
        return None;
    }
    Some(response.code == Some(200) && body.trim_ascii() != b"false")
}

#[cfg(test)]
mod tests {
    use super::{HttpExchange, IndexShift, LostWrites, RAISE, Tampering};
    use crate::tools::serve::judge_tests::exchange;

    const GRANTED: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue";
    const REFUSED: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nfalse";

    fn request(line: &str) -> HttpExchange {
        exchange(0, &format!("{line} - -")).unwrap()
    }

    #[test]
    fn only_the_first_applied_write_of_each_kind_and_client_loses_its_response() {
        let mut tampering = Tampering::default();
        assert!(!tampering.loses(&request("A PUT kv/job/1"), GRANTED));
        tampering.set_losing(Some(LostWrites::OneOfEachKind));

        for (line, response, is_lost) in [
            ("A GET kv/job/1", GRANTED, false),
            ("A PUT kv/job/1", REFUSED, false),
            ("A PUT kv/job/1", &GRANTED[..GRANTED.len() - 4], false),
            ("A PUT kv/job/1", GRANTED, true),
            ("A PUT kv/job/2", GRANTED, false),
            ("B PUT kv/job/2", GRANTED, true),
            ("A PUT kv/job/2?cas=4", GRANTED, true),
        ] {
            assert_eq!(tampering.loses(&request(line), response), is_lost, "{line}");
        }

        tampering.set_losing(Some(LostWrites::NextAcquire("OLD".to_owned())));
        let lost = [
            "A PUT kv/a?acquire=OLD",
            "A PUT kv/a?acquire=S",
            "B PUT kv/b?acquire=S",
        ];
        assert_eq!(
            lost.map(|line| tampering.loses(&request(line), GRANTED)),
            [false, true, false]
        );
        assert_eq!(tampering.lost_responses, 4);
    }

    #[test]
    fn a_client_that_was_led_ahead_is_told_the_true_index_until_it_has_got_it() {
        let mut tampering = Tampering::new(true);
        let usual = request("A GET kv/a?index=7");
        let ahead = format!("A GET kv/a?index={}", RAISE + 7);
        assert_eq!(tampering.shift_for(&usual), None);

        tampering.set_raising(true);
        assert_eq!(tampering.shift_for(&usual), Some(IndexShift::Raise));
        assert_eq!(tampering.shift_for(&usual), None);
        tampering.set_raising(false);

        for answer in ["500 -", "200 7"] {
            assert_eq!(
                tampering.shift_for(&request(&ahead)),
                Some(IndexShift::Restore)
            );
            tampering.note_replayed(&exchange(0, &format!("{ahead} {answer}")).unwrap());
        }
        assert_eq!(tampering.shift_for(&request(&ahead)), None);
        assert_eq!(tampering.lowered_indexes, 1);
    }

    #[test]
    fn only_the_index_of_a_head_is_raised() {
        let head = "HTTP/1.1 200 OK\r\nContent-Length: 7\r\nX-Consul-Index: 7\r\n\r\n";
        assert_eq!(IndexShift::Restore.apply(head), head);
        assert_eq!(
            IndexShift::Raise.apply(head),
            head.replace("Index: 7", "Index: 1000000007")
        );
    }
}
