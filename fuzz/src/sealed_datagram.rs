//! Fuzzes gossip encryption: a datagram decrypts only if it was encrypted with a key of the keyring.

use muster_gossip::{Keyring, is_sealed};
use muster_model::GossipKey;

fn ring(keys: [u8; 2]) -> Keyring {
    let [primary, second] =
        keys.map(|byte| GossipKey::of(&[byte; 32]).expect("a length that AES has"));
    let mut ring = Keyring::new(primary);
    ring.install(second).expect("there is room");
    ring
}

/// Decrypts `input`, then checks that it round-trips through encryption.
pub fn run(input: &[u8]) {
    let member = ring([1, 2]);
    if let Ok(content) = member.open(input) {
        // Only the seeds are encrypted with these keys, so a mutation that still decrypts must have a seed's contents.
        assert!(
            seeds()
                .iter()
                .any(|(_, seed)| member.open(seed).as_ref() == Ok(&content)),
            "a forged datagram was opened"
        );
    }
    let sealed = ring([2, 1]).seal(&[7; 12], input);
    assert!(is_sealed(&sealed));
    assert_eq!(
        member.open(&sealed).as_deref(),
        Ok(input),
        "a member opens what another one seals"
    );
    assert!(ring([3, 4]).open(&sealed).is_err(), "a stranger does not");
}

/// Encrypted, plaintext and truncated datagrams.
pub fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let sealed = ring([1, 2]).seal(&[3; 12], b"\0hello");
    let cut = sealed[..20].to_vec();
    vec![
        ("sealed", sealed),
        ("cut", cut),
        ("clear", b"\0hello".to_vec()),
        ("empty", ring([2, 1]).seal(&[4; 12], b"")),
    ]
}
