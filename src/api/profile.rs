//! `/debug/pprof/`: profiles in the format of `pprof` (profile.proto), and Go's format of execution traces.

use super::ApiError;
use super::params::Params;
use muster_model::{Timestamp, quote};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum duration of a CPU profile, in seconds.
const MAX_PROFILE_DURATION: u64 = 3_600;

/// Parses the duration of a CPU profile.
///
/// # Errors
/// 400 if `seconds` is invalid or too large.
pub fn profile_length(params: &Params<'_>) -> Result<Duration, ApiError> {
    let text = params.value("seconds").unwrap_or("0");
    match text.parse() {
        // As in Go.
        Ok(0) => Ok(Duration::from_secs(30)),
        Ok(seconds @ 1..=MAX_PROFILE_DURATION) => Ok(Duration::from_secs(seconds)),
        Ok(_) | Err(_) => Err(ApiError::bad_request(format!(
            "seconds {} must be a whole number from 1 to {MAX_PROFILE_DURATION}",
            quote(text)
        ))),
    }
}

/// The encoded fields of one protobuf message.
#[derive(Default)]
struct ProtoMessage(Vec<u8>);

impl ProtoMessage {
    fn number(mut self, field: u64, value: u64) -> ProtoMessage {
        varint(&mut self.0, field << 3);
        varint(&mut self.0, value);
        self
    }

    fn bytes(mut self, field: u64, bytes: &[u8]) -> ProtoMessage {
        varint(&mut self.0, field << 3 | 2);
        varint(&mut self.0, bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn packed(self, field: u64, values: impl IntoIterator<Item = u64>) -> ProtoMessage {
        let mut bytes = Vec::new();
        values
            .into_iter()
            .for_each(|value| varint(&mut bytes, value));
        self.bytes(field, &bytes)
    }
}

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The fields of the message `Profile`.
mod field {
    pub const SAMPLE_TYPE: u64 = 1;
    pub const SAMPLE: u64 = 2;
    pub const MAPPING: u64 = 3;
    pub const LOCATION: u64 = 4;
    pub const FUNCTION: u64 = 5;
    pub const STRING: u64 = 6;
    pub const TIME: u64 = 9;
    pub const DURATION: u64 = 10;
    pub const PERIOD_TYPE: u64 = 11;
    pub const PERIOD: u64 = 12;
    pub const COMMENT: u64 = 13;
}

/// Builds a profile. Strings are interned in a table and referenced by index.
struct ProfileWriter {
    message: ProtoMessage,
    texts: BTreeMap<String, u64>,
    /// Maps the string index of a function's name to the ID shared by the function and its single location.
    functions: BTreeMap<u64, u64>,
}

impl ProfileWriter {
    /// `types` lists the name and unit of each value in a sample. The last is the period type.
    fn new(types: &[[&str; 2]], now: Timestamp) -> ProfileWriter {
        let mut writer = ProfileWriter {
            message: ProtoMessage::default(),
            texts: BTreeMap::new(),
            functions: BTreeMap::new(),
        };
        writer.text("");
        let fields = types
            .iter()
            .map(|names| (field::SAMPLE_TYPE, names))
            .chain(types.last().map(|names| (field::PERIOD_TYPE, names)));
        for (field, [name, unit]) in fields {
            let value_type = ProtoMessage::default()
                .number(1, writer.text(name))
                .number(2, writer.text(unit));
            writer.bytes(field, &value_type.0);
        }
        // ID, file and `has_functions`, so that pprof does not try to symbolize.
        let mapping = ProtoMessage::default()
            .number(1, 1)
            .number(5, writer.text("muster"))
            .number(7, 1);
        writer.bytes(field::MAPPING, &mapping.0);
        writer.number(field::TIME, now.as_unix_nanos());
        writer
    }

    fn number(&mut self, field: u64, value: u64) {
        self.message = std::mem::take(&mut self.message).number(field, value);
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.message = std::mem::take(&mut self.message).bytes(field, bytes);
    }

    fn text(&mut self, text: &str) -> u64 {
        if let Some(place) = self.texts.get(text) {
            return *place;
        }
        let place = self.texts.len() as u64;
        self.texts.insert(text.to_owned(), place);
        self.bytes(field::STRING, text.as_bytes());
        place
    }

    fn location(&mut self, function: &str) -> u64 {
        let (name, next) = (self.text(function), self.functions.len() as u64 + 1);
        let id = *self.functions.entry(name).or_insert(next);
        if id == next {
            self.bytes(
                field::FUNCTION,
                &ProtoMessage::default().number(1, id).number(2, name).0,
            );
            let line = ProtoMessage::default().number(1, id);
            self.bytes(
                field::LOCATION,
                &ProtoMessage::default()
                    .number(1, id)
                    .number(2, 1)
                    .bytes(4, &line.0)
                    .0,
            );
        }
        id
    }
}

/// An uncompressed CPU profile. `stacks` maps call stacks (innermost function first) to sample counts; one sample was
/// taken per `period` of CPU time.
pub fn cpu_profile(
    stacks: &BTreeMap<Vec<String>, u64>,
    period: Duration,
    began: Timestamp,
    length: Duration,
) -> Vec<u8> {
    let mut writer = ProfileWriter::new(&[["samples", "count"], ["cpu", "nanoseconds"]], began);
    let period = period.as_nanos() as u64;
    writer.number(field::PERIOD, period);
    writer.number(field::DURATION, length.as_nanos() as u64);
    for (stack, count) in stacks {
        let locations: Vec<u64> = stack
            .iter()
            .map(|function| writer.location(function))
            .collect();
        writer.bytes(
            field::SAMPLE,
            &ProtoMessage::default()
                .packed(1, locations)
                .packed(2, [*count, count * period])
                .0,
        );
    }
    writer.message.0
}

/// A profile without samples, not yet compressed, with a comment that says why.
pub fn empty_profile(types: &[[&str; 2]], why: &str, now: Timestamp) -> Vec<u8> {
    let mut writer = ProfileWriter::new(types, now);
    let comment = writer.text(why);
    writer.number(field::COMMENT, comment);
    writer.message.0
}

/// The smallest trace that `go tool trace` accepts: one processor starts and stops. `why` is its only string.
pub fn empty_trace(why: &str) -> Vec<u8> {
    const BATCH: u8 = 1;
    const FREQUENCY: u8 = 2;
    const PROCESSOR_START: u8 = 5;
    const PROCESSOR_STOP: u8 = 6;
    const STRING: u8 = 37;
    let mut trace = b"go 1.11 trace\0\0\0".to_vec();
    // An event's first byte also says how many numbers follow its first.
    let events: [(u8, &[u64]); 4] = [
        (BATCH, &[0, 1]),
        (PROCESSOR_START, &[1, 0]),
        (PROCESSOR_STOP, &[1]),
        (FREQUENCY, &[1_000_000_000]),
    ];
    for (kind, numbers) in events {
        trace.push(kind | (numbers.len() as u8 - 1) << 6);
        numbers
            .iter()
            .for_each(|number| varint(&mut trace, *number));
    }
    trace.extend([STRING, 1]);
    varint(&mut trace, why.len() as u64);
    trace.extend_from_slice(why.as_bytes());
    trace
}

#[cfg(test)]
mod tests {
    use super::{cpu_profile, field, profile_length};
    use crate::params::Params;
    use muster_model::Timestamp;
    use std::time::Duration;

    fn number(bytes: &mut &[u8]) -> u64 {
        let length = bytes.iter().position(|byte| byte & 0x80 == 0).unwrap() + 1;
        bytes
            .split_off(..length)
            .unwrap()
            .iter()
            .rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f))
    }

    /// The length-delimited fields with this number.
    fn fields(mut message: &[u8], wanted: u64) -> Vec<&[u8]> {
        let mut found = Vec::new();
        while !message.is_empty() {
            let (key, value) = (number(&mut message), number(&mut message));
            if key & 7 == 2 {
                found.extend(
                    message
                        .split_off(..value as usize)
                        .filter(|_| key >> 3 == wanted),
                );
            }
        }
        found
    }

    #[test]
    fn stacks_share_their_functions_and_weigh_as_much_as_their_time() {
        let stack = |names: &str| names.split(' ').map(str::to_owned).collect();
        let stacks = [(stack("read main"), 3), (stack("write main"), 1)].into();
        let profile = cpu_profile(
            &stacks,
            Duration::from_nanos(100),
            Timestamp::default(),
            Duration::from_secs(1),
        );
        let texts: Vec<&str> = fields(&profile, field::STRING)
            .into_iter()
            .map(|text| str::from_utf8(text).unwrap())
            .collect();
        assert_eq!(
            texts,
            [
                "",
                "samples",
                "count",
                "cpu",
                "nanoseconds",
                "muster",
                "read",
                "main",
                "write"
            ]
        );
        assert_eq!(
            fields(&profile, field::FUNCTION),
            [[8, 1, 16, 6], [8, 2, 16, 7], [8, 3, 16, 8]]
        );
        let samples = fields(&profile, field::SAMPLE);
        assert_eq!(
            (fields(samples[0], 1), fields(samples[0], 2)),
            (vec![&[1, 2][..]], vec![&[3, 0xac, 0x02][..]])
        );
        assert_eq!(
            (fields(samples[1], 1), fields(samples[1], 2)),
            (vec![&[3, 2][..]], vec![&[1, 100][..]])
        );
    }

    #[test]
    fn a_profile_takes_half_a_minute_unless_it_is_told_and_an_hour_at_most() {
        let of = |query| {
            profile_length(&Params::parse(query))
                .map(|length| length.as_secs())
                .map_err(|error| error.status)
        };
        assert_eq!(
            [
                "",
                "seconds=3600",
                "seconds=3601",
                "seconds=-1",
                "seconds=1s"
            ]
            .map(of),
            [Ok(30), Ok(3_600), Err(400), Err(400), Err(400)]
        );
    }
}
