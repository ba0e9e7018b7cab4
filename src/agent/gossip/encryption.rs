//! Gossip encryption: a pool's keyring, its file, and logging of messages that cannot be decrypted.

use crate::support::file_sum;
use arc_swap::ArcSwap;
use bytes::Bytes;
use muster_config::GossipEncryption;
use muster_gossip::JoinFailureKind;
use muster_gossip::{Keyring, KeyringChange, KeyringError, SealNonce, UnopenedError, is_sealed};
use muster_model::simulation::is_planted;
use muster_model::{GossipKey, Instant};
use muster_runtime::{Disk, Runtime, replace_file};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// The pools' keyring files in the data directory.
pub(crate) const LAN_KEYRING: &str = "serf/local.keyring";
/// The keyring of the WAN pool, relative to the data directory.
pub const WAN_KEYRING: &str = "serf/remote.keyring";

/// The name of the query that lists and changes keyrings.
pub const KEYRING_QUERY: &str = "_keyring";

/// How many changes are remembered, to recognise an earlier one that arrives after them.
const MAX_RECENT_CHANGES: usize = 16;

/// A member with a wrong key sends several messages a second.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A message with a founder's former key may still be in flight when the founders agree.
const FORMER_KEY_GRACE: Duration = Duration::from_secs(10);

/// Consul's error for an encrypted message at an agent without a key.
const NOT_CONFIGURED: &str = "Remote state is encrypted and encryption is not configured";

/// Why a keyring change failed. The keyring is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum KeyringChangeError {
    /// This agent's gossip is not encrypted.
    #[error("No keyring to modify (encryption not enabled)")]
    Off,
    /// The change is invalid.
    #[error(transparent)]
    Refused(#[from] KeyringError),
    /// A change with a later Lamport time has been applied, and this one would undo it.
    #[error("a later change of the keyring has overtaken this one; check the keys, and repeat it")]
    Overtaken,
    /// The keyring file could not be written.
    #[error("the keyring was not written to {file}: {cause}")]
    Disk {
        /// The file's path, relative to the data directory.
        file: String,
        /// The I/O error.
        cause: io::Error,
    },
}

/// The keyring of one pool. Without keys, all gossip is plaintext.
pub struct PoolEncryption<R: Runtime> {
    ring: Option<ArcSwap<Keyring>>,
    file: Option<(R::Disk, String)>,
    /// `encrypt_verify_incoming` is off: plaintext is accepted.
    takes_clear: bool,
    /// `encrypt_verify_outgoing` is off: plaintext is sent.
    speaks_clear: bool,
    /// Held during a change. The last changes that queries have made, with their Lamport times.
    changing: Mutex<VecDeque<(u64, KeyringChange)>>,
    unopened: AtomicU64,
    /// The time of the last warning, in nanoseconds; 0 is never.
    complained: AtomicU64,
    /// The time of the last undecryptable message that followed another closely, likewise.
    repeated: AtomicU64,
    /// Whether the founders of a secure cluster have yet to agree on a key.
    expects_other_keys: AtomicBool,
    /// When they agreed, in nanoseconds; 0 is never.
    agreed: AtomicU64,
}

impl<R: Runtime> PoolEncryption<R> {
    /// Loads the keys from `file`, or else from the configuration. The file wins, because the keys may have been
    /// rotated since. Errors name the file.
    pub async fn open(
        setup: &GossipEncryption,
        file: Option<(R::Disk, String)>,
    ) -> io::Result<PoolEncryption<R>> {
        let file = file.filter(|_| setup.keyring_file);
        let kept = match &file {
            Some((disk, name)) => read_ring(disk, name).await?,
            None => None,
        };
        let ring = match (kept, &setup.key) {
            (Some(ring), Some(key)) if !ring.keys().any(|known| known == key) => {
                let file = file.as_ref().map_or("", |(_, name)| name);
                tracing::warn!(
                    file,
                    "the keyring does not have the key that encrypt gives: its own keys are used"
                );
                Some(ring)
            }
            (Some(ring), _) => Some(ring),
            (None, Some(key)) => {
                let ring = Keyring::new(key.clone());
                if let Some((disk, name)) = &file {
                    write_ring(disk, name, &ring)
                        .await
                        .map_err(|error| named(&error, name))?;
                }
                Some(ring)
            }
            (None, None) => None,
        };
        Ok(PoolEncryption {
            ring: ring.map(ArcSwap::from_pointee),
            file,
            takes_clear: !setup.verify_incoming,
            speaks_clear: !setup.verify_outgoing,
            changing: Mutex::default(),
            unopened: AtomicU64::new(0),
            complained: AtomicU64::new(0),
            repeated: AtomicU64::new(0),
            expects_other_keys: AtomicBool::new(false),
            agreed: AtomicU64::new(0),
        })
    }

    /// The keys that [`open`](Self::open) would load from the file `name`, without a change to the disk.
    pub fn read_only(setup: &GossipEncryption, disk: &R::Disk, name: &str) -> PoolEncryption<R> {
        let file = disk.read(name).ok().filter(|_| setup.keyring_file);
        let kept = file.and_then(|bytes| parse_ring(&bytes).ok());
        let ring = kept.or_else(|| setup.key.clone().map(Keyring::new));

        PoolEncryption {
            ring: ring.map(ArcSwap::from_pointee),
            takes_clear: !setup.verify_incoming,
            speaks_clear: !setup.verify_outgoing,
            ..PoolEncryption::off()
        }
    }

    /// A pool without encryption.
    pub fn off() -> PoolEncryption<R> {
        let (unopened, complained) = (AtomicU64::new(0), AtomicU64::new(0));
        PoolEncryption {
            ring: None,
            file: None,
            takes_clear: true,
            speaks_clear: true,
            changing: Mutex::default(),
            unopened,
            complained,
            repeated: AtomicU64::new(0),
            expects_other_keys: AtomicBool::new(false),
            agreed: AtomicU64::new(0),
        }
    }

    /// The current keyring; `None` if gossip is not encrypted.
    pub fn keyring(&self) -> Option<Arc<Keyring>> {
        self.ring.as_ref().map(ArcSwap::load_full)
    }

    /// Whether only a holder of the key is heard.
    pub(super) fn authenticates(&self) -> bool {
        self.ring.is_some() && !self.takes_clear
    }

    /// Encrypts `content`, unless this pool sends plaintext.
    pub(super) fn outgoing<'a>(&self, content: &'a [u8]) -> Cow<'a, [u8]> {
        match &self.ring {
            Some(ring) if !self.speaks_clear => {
                Cow::Owned(ring.load().seal(&nonce::<R>(), content))
            }
            Some(_) | None => Cow::Borrowed(content),
        }
    }

    /// Decrypts a received message. The error says why it is rejected.
    pub(super) fn incoming(&self, bytes: Bytes) -> Result<Bytes, String> {
        match &self.ring {
            None if is_sealed(&bytes) => Err(NOT_CONFIGURED.to_owned()),
            None => Ok(bytes),
            Some(ring) => match ring.load().open(&bytes) {
                Ok(content) => Ok(content.into()),
                Err(UnopenedError::Clear) if self.takes_clear => Ok(bytes),
                Err(error) => Err(error.to_string()),
            },
        }
    }

    /// What it means for a join that [`incoming`](Self::incoming) has rejected a message.
    pub(super) fn kind_of_rejection(&self) -> JoinFailureKind {
        match self.ring {
            Some(_) => JoinFailureKind::OtherKey,
            None => JoinFailureKind::NoKey,
        }
    }

    /// Counts a message that could not be decrypted, and logs a rate-limited warning.
    pub(super) fn complain(&self, from: SocketAddr, why: &str) {
        let messages = self.unopened.fetch_add(1, Ordering::Relaxed) + 1;
        let agreed = self.agreed.load(Ordering::Relaxed);
        if self.expects_other_keys() || Self::is_within(agreed, FORMER_KEY_GRACE) {
            return tracing::debug!(%from, why, "gossip: cannot decrypt a message while the cluster forms");
        }

        let (now, last) = (R::now(), self.complained.load(Ordering::Relaxed));
        if Self::is_recent(last) {
            self.repeated.store(now.as_nanos(), Ordering::Relaxed);
        }

        if last != 0 && now.since(Instant::from_nanos(last)) < WARNING_INTERVAL {
            return;
        }
        // Only one of several concurrent tasks logs.
        if self
            .complained
            .compare_exchange(
                last,
                now.as_nanos().max(1),
                Ordering::Relaxed,
                Ordering::Relaxed,
            )
            .is_ok()
        {
            tracing::warn!(%from, why, messages, "gossip: cannot decrypt a message; do all agents have the same key in encrypt?");
        }
    }

    /// While this is set, a message that cannot be decrypted is no sign of a fault.
    pub fn expect_other_keys(&self, is_expected: bool) {
        if is_expected {
            self.repeated.store(0, Ordering::Relaxed);
        } else if self.expects_other_keys() {
            self.agreed
                .store(R::now().as_nanos().max(1), Ordering::Relaxed);
        }

        self.expects_other_keys
            .store(is_expected, Ordering::Relaxed);
    }

    /// Whether the pool still expects to be given other keys.
    pub fn expects_other_keys(&self) -> bool {
        self.expects_other_keys.load(Ordering::Relaxed)
    }

    /// Whether several messages could not be decrypted lately. One alone may be a port scan.
    pub fn has_recent_unopened(&self) -> bool {
        Self::is_recent(self.repeated.load(Ordering::Relaxed))
    }

    /// Agents retry a join more often than that.
    fn is_recent(nanos: u64) -> bool {
        Self::is_within(nanos, WARNING_INTERVAL * 2)
    }

    fn is_within(nanos: u64, span: Duration) -> bool {
        nanos != 0 && R::now().since(Instant::from_nanos(nanos)) < span
    }

    /// How many messages could not be decrypted since startup.
    pub fn unopened(&self) -> u64 {
        self.unopened.load(Ordering::Relaxed)
    }

    /// Encrypts `content` even if this pool sends plaintext. `None` without keys.
    pub fn seal_secret(&self, content: &[u8]) -> Option<Bytes> {
        Some(
            self.ring
                .as_ref()?
                .load()
                .seal(&nonce::<R>(), content)
                .into(),
        )
    }

    /// Decrypts the output of [`PoolEncryption::seal_secret`] with any key of the keyring.
    pub fn open_secret(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        self.ring.as_ref()?.load().open(sealed).ok()
    }

    /// Persists the change, then applies it.
    pub async fn change(&self, change: KeyringChange) -> Result<(), KeyringChangeError> {
        let _one_at_a_time = self.changing.lock().await;
        self.apply(change).await
    }

    /// Like [`PoolEncryption::change`], for a query with the Lamport time `at`. Queries can arrive in any order.
    pub(crate) async fn change_at(
        &self,
        at: u64,
        change: KeyringChange,
    ) -> Result<(), KeyringChangeError> {
        let mut recent = self.changing.lock().await;
        if recent
            .iter()
            .any(|(time, later)| *time > at && change.undoes(later))
        {
            return Err(KeyringChangeError::Overtaken);
        }

        self.apply(change.clone()).await?;
        if recent.len() == MAX_RECENT_CHANGES {
            recent.pop_front();
        }
        recent.push_back((at, change));
        Ok(())
    }

    async fn apply(&self, change: KeyringChange) -> Result<(), KeyringChangeError> {
        let Some(ring) = &self.ring else {
            return Err(KeyringChangeError::Off);
        };
        let mut next = Keyring::clone(&ring.load());
        next.change(change)?;
        if let Some((disk, name)) = &self.file {
            write_ring(disk, name, &next)
                .await
                .map_err(|cause| KeyringChangeError::Disk {
                    file: name.clone(),
                    cause,
                })?;
        }
        ring.store(Arc::new(next));
        Ok(())
    }
}

impl<R: Runtime> fmt::Debug for PoolEncryption<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolEncryption")
            .field("encrypted", &self.ring.is_some())
            .finish_non_exhaustive()
    }
}

fn nonce<R: Runtime>() -> SealNonce {
    let mut nonce = SealNonce::default();
    nonce[..8].copy_from_slice(&R::random().to_le_bytes());
    nonce[8..].copy_from_slice(&R::random().to_le_bytes()[..4]);
    nonce
}

/// Reads a keyring file in Consul's format: a JSON array of base64 keys, the primary first.
async fn read_ring<D: Disk>(disk: &D, name: &str) -> io::Result<Option<Keyring>> {
    let bytes = match disk.read(name) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(named(&error, name)),
    };
    file_sum::verify(disk, name, &bytes)
        .await
        .map_err(|error| named(&error, name))?;

    parse_ring(&bytes).map(Some).map_err(|why| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("keyring file {name}: {why}"),
        )
    })
}

/// The error never contains a key.
pub fn parse_ring(bytes: &[u8]) -> Result<Keyring, String> {
    let texts: Vec<String> = serde_json::from_slice(bytes).map_err(|error| {
        format!(
            "must be a JSON list of keys in base64: line {}, column {}",
            error.line(),
            error.column()
        )
    })?;
    let mut ring: Option<Keyring> = None;
    for (n, text) in texts.iter().enumerate() {
        let wrong = |why: &dyn fmt::Display| format!("key {}: {why}", n + 1);
        let key = GossipKey::parse(text).map_err(|error| wrong(&error))?;
        match &mut ring {
            Some(ring) => ring.install(key).map_err(|error| wrong(&error))?,
            None => ring = Some(Keyring::new(key)),
        }
    }
    ring.ok_or_else(|| "no keys present in keyring".to_owned())
}

async fn write_ring<D: Disk>(disk: &D, name: &str, ring: &Keyring) -> io::Result<()> {
    let keys: Vec<String> = ring.keys().map(GossipKey::reveal).collect();
    let text = serde_json::to_vec(&keys).map_err(io::Error::other)?;
    if let Some((dir, _)) = name.rsplit_once('/') {
        disk.create_dir(dir)?;
        // Without this a power loss can drop the whole directory. The agent would restart with its initial key, which
        // the others may have removed.
        if !is_planted("unsynced-keyring") {
            disk.sync_dir("").await?;
        }
    }
    replace_file(disk, name, &text).await?;
    file_sum::remember(disk, name, &text).await;
    Ok(())
}

fn named(error: &io::Error, name: &str) -> io::Error {
    io::Error::new(error.kind(), format!("keyring file {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::{PoolEncryption, parse_ring};
    use bytes::Bytes;
    use muster_config::GossipEncryption;
    use muster_gossip::KeyringChange;
    use muster_model::GossipKey;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Disk, Runtime};

    fn key(n: u8) -> GossipKey {
        GossipKey::of(&[n; 32]).unwrap()
    }

    fn setup(n: Option<u8>) -> GossipEncryption {
        GossipEncryption {
            key: n.map(key),
            ..GossipEncryption::default()
        }
    }

    fn in_memory(setup: &GossipEncryption) -> PoolEncryption<Tokio> {
        Tokio::block_on(PoolEncryption::open(setup, None)).unwrap()
    }

    #[test]
    fn one_undecrypted_message_is_no_finding_and_two_are() {
        let pool = in_memory(&setup(Some(1)));
        let from = ([127, 0, 0, 1], 8301).into();

        pool.complain(from, "no key");
        assert!(!pool.has_recent_unopened());
        pool.complain(from, "no key");
        assert!(pool.has_recent_unopened());
    }

    #[test]
    fn a_former_key_is_no_finding_just_after_the_founders_have_agreed() {
        let is_reported = |expectations: [bool; 2]| {
            let pool = in_memory(&setup(Some(1)));
            for is_expected in expectations {
                pool.expect_other_keys(is_expected);
            }

            for _ in 0..2 {
                pool.complain(([127, 0, 0, 1], 8301).into(), "no key");
            }
            pool.has_recent_unopened()
        };

        assert!(!is_reported([true, false]));
        assert!(is_reported([false, false]));
    }

    const HELLO: Bytes = Bytes::from_static(b"\0hello");

    fn hears(listener: &PoolEncryption<Tokio>, speaker: &PoolEncryption<Tokio>) -> bool {
        listener.incoming(speaker.outgoing(&HELLO).into_owned().into()) == Ok(HELLO)
    }

    #[test]
    fn encryption_is_turned_on_in_steps_that_part_nobody() {
        let step = |incoming, outgoing| {
            in_memory(&GossipEncryption {
                verify_incoming: incoming,
                verify_outgoing: outgoing,
                ..setup(Some(1))
            })
        };
        let steps = [
            PoolEncryption::off(),
            step(false, false),
            step(false, true),
            step(true, true),
        ];
        for pair in steps.windows(2) {
            assert!(hears(&pair[0], &pair[1]) && hears(&pair[1], &pair[0]));
        }
        assert!(
            !hears(&steps[3], &steps[0]) && !hears(&steps[0], &steps[3]),
            "a closed pool and an open one do not understand each other"
        );
    }

    #[test]
    fn a_change_that_arrives_late_does_not_undo_a_later_one() {
        use KeyringChange::{Install, Remove, Use};
        let pool = in_memory(&setup(Some(1)));
        let applies = |at, change| Tokio::block_on(pool.change_at(at, change)).is_ok();

        assert!(applies(3, Install(key(3))) && applies(1, Install(key(2))));
        assert!(applies(4, Use(key(3))) && applies(5, Remove(key(1))));

        assert!(!applies(2, Use(key(2))) && !applies(1, Install(key(1))));
        assert!(pool.keyring().unwrap().keys().eq([&key(3), &key(2)]));
    }

    #[test]
    fn the_file_keeps_what_was_changed_and_wins_over_the_configuration() {
        let dir = std::env::temp_dir().join(format!(
            "muster-keyring-{}-{}",
            std::process::id(),
            Tokio::random()
        ));
        let disk = Tokio::disk(&dir).unwrap();
        let open = |setup: &GossipEncryption| {
            Tokio::block_on(PoolEncryption::<Tokio>::open(
                setup,
                Some((disk.clone(), "serf/local.keyring".to_owned())),
            ))
        };
        let first = open(&setup(Some(1))).unwrap();
        Tokio::block_on(async {
            first.change(KeyringChange::Install(key(2))).await.unwrap();
            first.change(KeyringChange::Use(key(2))).await.unwrap();
            assert!(first.change(KeyringChange::Use(key(3))).await.is_err());
        });
        for later in [setup(None), setup(Some(1)), setup(Some(3))] {
            let keys: Vec<GossipKey> = open(&later)
                .unwrap()
                .keyring()
                .unwrap()
                .keys()
                .cloned()
                .collect();
            assert_eq!(
                keys,
                [key(2), key(1)],
                "as Consul: encrypted even when the key is gone from the configuration"
            );
        }
        let without_file = GossipEncryption {
            keyring_file: false,
            ..setup(None)
        };
        assert!(open(&without_file).unwrap().keyring().is_none());
        disk.create("serf/local.keyring").unwrap();
        assert!(
            open(&setup(None))
                .unwrap_err()
                .to_string()
                .contains("serf/local.keyring"),
            "an empty file is damaged, not no keys"
        );
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_damaged_file_is_told_without_its_content() {
        for (text, expected) in [
            ("[]", "no keys present"),
            ("[\"c2VjcmV0\"]", "16, 24 or 32 bytes"),
            ("[\"c2VjcmV0\"", "JSON list"),
        ] {
            let why = parse_ring(text.as_bytes()).unwrap_err();
            assert!(why.contains(expected) && !why.contains("c2VjcmV0"), "{why}");
        }
    }

    #[test]
    fn a_wrong_key_is_counted_each_time() {
        let encryption = in_memory(&setup(Some(1)));
        assert_eq!(
            encryption
                .incoming(
                    in_memory(&setup(Some(2)))
                        .outgoing(&HELLO)
                        .into_owned()
                        .into()
                )
                .unwrap_err(),
            "No installed keys could decrypt the message"
        );
        for _ in 0..3 {
            encryption.complain(([127, 0, 0, 1], 1).into(), "for a test");
        }
        assert_eq!(encryption.unopened(), 3);
    }
}
