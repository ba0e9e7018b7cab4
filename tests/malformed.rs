//! No input makes the agent panic: every fuzz target is replayed over its committed corpus, its seeds, mutations of
//! both, and random bytes.

#[path = "../fuzz/src/lib.rs"]
mod targets;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

type Seeds = Vec<(&'static str, Vec<u8>)>;

/// A fuzz target: its name, function and seeds.
struct Target {
    name: &'static str,
    run: fn(&[u8]),
    seeds: fn() -> Seeds,
    /// Number of mutated and random inputs, chosen to take a second or two.
    rounds: usize,
}

const TARGETS: &[Target] = &[
    Target {
        name: "acl_rules",
        run: targets::acl_rules::run,
        seeds: targets::acl_rules::seeds,
        rounds: 4000,
    },
    Target {
        name: "auto_join",
        run: targets::auto_join::run,
        seeds: targets::auto_join::seeds,
        rounds: 2000,
    },
    Target {
        name: "catalog_body",
        run: targets::catalog_body::run,
        seeds: targets::catalog_body::seeds,
        rounds: 6000,
    },
    Target {
        name: "consul_files",
        run: targets::consul_files::run,
        seeds: targets::consul_files::seeds,
        rounds: 1000,
    },
    Target {
        name: "enrollment",
        run: targets::enrollment::run,
        seeds: targets::enrollment::seeds,
        rounds: 4000,
    },
    Target {
        name: "filter_expression",
        run: targets::filter_expression::run,
        seeds: targets::filter_expression::seeds,
        rounds: 3000,
    },
    Target {
        name: "definition",
        run: targets::definition::run,
        seeds: targets::definition::seeds,
        rounds: 6000,
    },
    Target {
        name: "dns_message",
        run: targets::dns_message::run,
        seeds: targets::dns_message::seeds,
        rounds: 3000,
    },
    Target {
        name: "dns_records",
        run: targets::dns_records::run,
        seeds: targets::dns_records::seeds,
        rounds: 3000,
    },
    Target {
        name: "gossip_packet",
        run: targets::gossip_packet::run,
        seeds: targets::gossip_packet::seeds,
        rounds: 3000,
    },
    Target {
        name: "http_answer",
        run: targets::http_answer::run,
        seeds: targets::http_answer::seeds,
        rounds: 4000,
    },
    Target {
        name: "keyring_file",
        run: targets::keyring_file::run,
        seeds: targets::keyring_file::seeds,
        rounds: 4000,
    },
    Target {
        name: "kv_request_line",
        run: targets::kv_request_line::run,
        seeds: targets::kv_request_line::seeds,
        rounds: 8000,
    },
    Target {
        name: "login",
        run: targets::login::run,
        seeds: targets::login::seeds,
        rounds: 2000,
    },
    Target {
        name: "query_template",
        run: targets::query_template::run,
        seeds: targets::query_template::seeds,
        rounds: 3000,
    },
    Target {
        name: "rpc_frame",
        run: targets::rpc_frame::run,
        seeds: targets::rpc_frame::seeds,
        rounds: 4000,
    },
    Target {
        name: "sealed_datagram",
        run: targets::sealed_datagram::run,
        seeds: targets::sealed_datagram::seeds,
        rounds: 3000,
    },
    Target {
        name: "snapshot_archive",
        run: targets::snapshot_archive::run,
        seeds: targets::snapshot_archive::seeds,
        rounds: 1500,
    },
    Target {
        name: "state_command",
        run: targets::state_command::run,
        seeds: targets::state_command::seeds,
        rounds: 3000,
    },
    Target {
        name: "state_snapshot",
        run: targets::state_snapshot::run,
        seeds: targets::state_snapshot::seeds,
        rounds: 3000,
    },
    Target {
        name: "wal_recovery",
        run: targets::wal_recovery::run,
        seeds: targets::wal_recovery::seeds,
        rounds: 600,
    },
];

/// Longest input generated.
const MAX_INPUT_BYTES: usize = 8192;

impl Target {
    /// The corpus has one input a line, in hexadecimal.
    fn corpus_path(&self) -> PathBuf {
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("fuzz/corpus/{}.hex", self.name))
    }

    /// The committed inputs, each with its file and line.
    fn corpus(&self) -> Vec<(String, Vec<u8>)> {
        let path = self.corpus_path();
        let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));

        let input = |(number, line): (usize, &str)| {
            let place = format!("{}:{number}", path.display());
            let bytes = from_hex(line).unwrap_or_else(|| panic!("{place} is not hexadecimal"));
            (place, bytes)
        };
        (1..).zip(text.lines()).map(input).collect()
    }

    /// Runs one input; the panic reports which it was, so that it can be put into the corpus.
    fn try_one(&self, what: &str, input: &[u8]) {
        if catch_unwind(AssertUnwindSafe(|| (self.run)(input))).is_err() {
            panic!(
                "{} panicked on {what}: {} bytes, hex {}",
                self.name,
                input.len(),
                hex(input)
            );
        }
    }

    fn replay(&self) {
        let corpus = self.corpus();
        assert!(!corpus.is_empty(), "{} has no corpus", self.name);
        let seeds = (self.seeds)()
            .into_iter()
            .map(|(name, input)| (name.to_owned(), input));
        let starts: Vec<(String, Vec<u8>)> = corpus.into_iter().chain(seeds).collect();
        starts
            .iter()
            .for_each(|(what, input)| self.try_one(what, input));
        let mut draws = ChaCha8Rng::seed_from_u64(self.name.bytes().map(u64::from).sum());
        for round in 0..self.rounds {
            let (what, start) = &starts[below(&mut draws, starts.len())];
            let (_, other) = &starts[below(&mut draws, starts.len())];
            let input = changed(&mut draws, start, other);
            self.try_one(&format!("change {round} of {what}"), &input);
            let mut noise = vec![0; below(&mut draws, 256)];
            draws.fill_bytes(&mut noise);
            self.try_one(&format!("noise {round}"), &noise);
        }
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

fn below(draws: &mut ChaCha8Rng, bound: usize) -> usize {
    (draws.next_u64() % bound.max(1) as u64) as usize
}

/// A copy with one to four mutations: replaced bytes, a bit flip, truncation, repetition, splicing with another input,
/// or an extreme length.
fn changed(draws: &mut ChaCha8Rng, start: &[u8], other: &[u8]) -> Vec<u8> {
    let mut input = start.to_vec();
    for _ in 0..=below(draws, 4) {
        let at = below(draws, input.len());
        match draws.next_u32() % 7 {
            0 if !input.is_empty() => input[at] = draws.next_u32() as u8,
            1 if !input.is_empty() => input[at] ^= 1 << (draws.next_u32() % 8),
            2 => input.truncate(at),
            3 => {
                let tail = input[at..].to_vec();
                input.extend(tail);
            }
            4 => {
                input.truncate(at);
                input.extend_from_slice(&other[below(draws, other.len()).min(other.len())..]);
            }
            5 => {
                let extremes = [0, 1, 0x7F, 0x80, 0xFF];
                let value = extremes[below(draws, extremes.len())];
                input
                    .iter_mut()
                    .skip(at)
                    .take(4)
                    .for_each(|byte| *byte = value);
            }
            _ => input.insert(at.min(input.len()), draws.next_u32() as u8),
        }
        input.truncate(MAX_INPUT_BYTES);
    }
    input
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn target(name: &str) -> &'static Target {
    TARGETS
        .iter()
        .find(|target| target.name == name)
        .expect("a target")
}

#[test]
fn registrations_of_any_bytes_are_taken_or_refused() {
    target("definition").replay();
}

#[test]
fn everything_that_a_login_parses_is_read_or_refused() {
    target("login").replay();
}

#[test]
fn responses_and_files_of_auto_join_are_read_or_refused() {
    target("auto_join").replay();
}

#[test]
fn dns_messages_of_any_bytes_are_answered_within_bounds() {
    target("dns_message").replay();
}

#[test]
fn dns_records_of_any_registration_say_what_was_registered() {
    target("dns_records").replay();
}

#[test]
fn gossip_of_any_bytes_is_heard_or_counted() {
    target("gossip_packet").replay();
}

#[test]
fn catalog_bodies_of_any_bytes_are_taken_or_refused() {
    target("catalog_body").replay();
}

#[test]
fn filter_expressions_of_any_bytes_are_applied_or_refused() {
    target("filter_expression").replay();
}

#[test]
fn http_answers_of_any_bytes_are_read_or_refused() {
    target("http_answer").replay();
}

#[test]
fn kv_request_lines_of_any_bytes_are_understood_or_refused() {
    target("kv_request_line").replay();
}

#[test]
fn consuls_files_of_any_bytes_are_read_or_refused() {
    target("consul_files").replay();
}

#[test]
fn enrollments_of_any_bytes_are_read_or_refused() {
    target("enrollment").replay();
}

#[test]
fn keyring_files_of_any_bytes_are_read_or_refused() {
    target("keyring_file").replay();
}

#[test]
fn rules_of_any_bytes_are_compiled_or_refused() {
    target("acl_rules").replay();
}

#[test]
fn datagrams_of_any_bytes_open_only_with_a_key() {
    target("sealed_datagram").replay();
}

#[test]
fn logs_of_any_bytes_are_recovered_or_refused() {
    target("wal_recovery").replay();
}

#[test]
fn commands_of_any_bytes_are_applied_or_refused() {
    target("state_command").replay();
}

#[test]
fn snapshots_of_any_bytes_are_read_or_refused() {
    target("state_snapshot").replay();
}

#[test]
fn rpc_frames_of_any_bytes_are_read_or_refused() {
    target("rpc_frame").replay();
}

#[test]
fn a_target_that_panics_is_reported_with_its_input() {
    let broken = Target {
        name: "rpc_frame",
        run: |input| assert!(input.len() < 17, "too long"),
        seeds: Vec::new,
        rounds: 1,
    };
    let panic = catch_unwind(|| broken.replay()).expect_err("the corpus holds longer inputs");
    assert!(
        panic
            .downcast_ref::<String>()
            .is_some_and(|text| text.contains("rpc_frame panicked on") && text.contains("hex "))
    );
}

#[test]
fn every_target_of_the_fuzzer_is_replayed() {
    let manifest = include_str!("../fuzz/Cargo.toml");
    let binaries: Vec<&str> = manifest
        .split("[[bin]]")
        .skip(1)
        .filter_map(|bin| bin.split('"').nth(1))
        .collect();
    let replayed: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
    assert_eq!(binaries, replayed);
}

/// Writes the seeds into the corpora: `cargo test --test malformed -- --ignored`.
#[test]
#[ignore = "writes into fuzz/corpus"]
fn write_the_seeds() {
    for target in TARGETS {
        let known = fs::read_to_string(target.corpus_path()).unwrap_or_default();
        let mut lines: BTreeSet<String> = known.lines().map(|it| format!("{it}\n")).collect();

        let seeds = (target.seeds)().into_iter();
        lines.extend(seeds.map(|(_, input)| format!("{}\n", hex(&input))));
        fs::write(target.corpus_path(), String::from_iter(lines)).expect("written");
    }
}

#[test]
fn prepared_queries_of_any_bytes_are_kept_or_refused() {
    target("query_template").replay();
}

#[test]
fn snapshot_archives_of_any_bytes_are_read_or_refused() {
    target("snapshot_archive").replay();
}
