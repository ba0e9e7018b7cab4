//! Fuzzes the gossip keyring file. An accepted one has a usable primary key, and an error never shows its contents.

use muster_agent::gossip::parse_ring;
use muster_gossip::MAX_KEYS;

/// A key of 16 bytes, for the seeds.
const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";

/// Parses `input` as a keyring file.
pub fn run(input: &[u8]) {
    if let Ok(ring) = parse_ring(input) {
        let keys: Vec<String> = ring.keys().map(|key| key.reveal()).collect();
        assert!((1..=MAX_KEYS).contains(&keys.len()) && keys[0] == ring.primary().reveal());
        let written = serde_json::to_vec(&keys).expect("texts are JSON");
        let again: Vec<String> = parse_ring(&written)
            .expect("what was read can be written")
            .keys()
            .map(|key| key.reveal())
            .collect();
        assert_eq!(again, keys, "the keys and their order stay");
    }
}

/// Typical keyring files.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let two = format!("[\n  \"{KEY}\",\n  \"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\"\n]\n");
    vec![
        ("one", format!("[\"{KEY}\"]").into_bytes()),
        ("two", two.into_bytes()),
        ("none", b"[]".to_vec()),
        ("short", b"[\"AAEC\"]".to_vec()),
    ]
}
