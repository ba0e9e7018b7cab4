//! A browser's cookie, and the logins that this agent knows.
//!
//! The replicated table decides ([`muster_state::web_logins`]). This memory holds what has not reached the table yet,
//! and stands in for it while no server answers.
//!
//! The servers store a hash of the cookie, and the token encrypted under it, so the table alone logs nobody in.

use muster_model::{Instant, Secret, sha256};
use muster_state::web_logins::{LOGIN_LEASE, MAX_LOGIN_AGE, MAX_LOGINS_PER_TOKEN, WebLoginId};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

pub(super) const MAX_LOGINS: usize = 1_024;
const COOKIE_DIGITS: usize = 64;

/// 256 random bits in hexadecimal digits. No agent stores them on disk, or sends them to another.
#[derive(Clone, PartialEq)]
pub(super) struct LoginCookie(Secret);

impl LoginCookie {
    pub fn new(random: [u64; 4]) -> LoginCookie {
        let digits = random.map(|part| format!("{part:016x}")).concat();
        LoginCookie(Secret::new(&digits))
    }

    pub fn parse(text: &str) -> Option<LoginCookie> {
        let is_sound =
            text.len() == COOKIE_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_sound.then(|| LoginCookie(Secret::new(text)))
    }

    pub fn reveal(&self) -> &str {
        self.0.reveal()
    }

    pub fn id(&self) -> WebLoginId {
        self.derive("id")
    }

    fn derive(&self, purpose: &str) -> [u8; 32] {
        sha256(format!("muster web login {purpose} {}", self.reveal()).as_bytes())
    }

    /// The nonce is fixed, because a cookie only ever seals one token.
    fn cipher(&self) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.derive("key"));
        (
            LessSafeKey::new(key.expect("the key has 32 bytes")),
            Nonce::assume_unique_for_key([0; NONCE_LEN]),
        )
    }

    pub fn seal(&self, token: &Secret) -> Vec<u8> {
        let (key, nonce) = self.cipher();
        let mut sealed = token.reveal().as_bytes().to_vec();
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed)
            .expect("a token is shorter than 256 GiB");
        sealed
    }

    pub fn open(&self, sealed: &[u8]) -> Option<Secret> {
        let (key, nonce) = self.cipher();
        let mut buffer = sealed.to_vec();
        let token = key.open_in_place(nonce, Aad::empty(), &mut buffer).ok()?;
        Secret::given(str::from_utf8(token).ok()?)
    }
}

/// How a login relates to the replicated table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginStage {
    /// It is still to be stored.
    Unpublished,
    /// The servers do not accept its token, so it stays at this agent.
    Private,
    Published,
    /// It is still to be revoked.
    Ended,
}

#[derive(Clone)]
pub(super) struct BrowserLogin {
    pub cookie: LoginCookie,
    /// `None` if only its logout came here.
    pub token: Option<Secret>,
    pub stage: LoginStage,
    pub deadline: Instant,
    pub used: Instant,
}

/// Oldest first.
#[derive(Default)]
pub(super) struct BrowserLogins {
    known: Vec<BrowserLogin>,
    /// Whether a task retries the [pending](BrowserLogins::pending) writes.
    pub is_retrying: bool,
}

impl BrowserLogins {
    /// At a limit it replaces a login of the same token or one that the table has, and otherwise returns `false`.
    pub fn remember(&mut self, login: BrowserLogin) -> bool {
        self.expire(login.used);
        self.forget(&login.cookie);

        let is_own = |other: &BrowserLogin| other.token == login.token;
        let is_published = |other: &BrowserLogin| other.stage == LoginStage::Published;
        let is_at_quota = self.known.iter().filter(|it| is_own(it)).count() >= MAX_LOGINS_PER_TOKEN;
        if is_at_quota || self.known.len() >= MAX_LOGINS {
            let cached = |it: &BrowserLogin| is_published(it) && (is_own(it) || !is_at_quota);
            let oldest = self.known.iter().position(cached);
            let Some(at) = oldest.or_else(|| self.known.iter().position(is_own)) else {
                return false;
            };
            self.known.remove(at);
        }

        self.known.push(login);
        true
    }

    pub fn forget(&mut self, cookie: &LoginCookie) {
        self.known.retain(|login| login.cookie != *cookie);
    }

    /// This counts as a use.
    pub fn find(&mut self, cookie: &LoginCookie, now: Instant) -> Option<&mut BrowserLogin> {
        self.expire(now);
        let login = self.known.iter_mut().find(|it| it.cookie == *cookie)?;
        login.used = now;
        Some(login)
    }

    /// Ends a login here, and returns what is to be revoked.
    pub fn end(&mut self, cookie: &LoginCookie, now: Instant) -> BrowserLogin {
        let ended = BrowserLogin {
            cookie: cookie.clone(),
            token: self.find(cookie, now).and_then(|login| login.token.clone()),
            stage: LoginStage::Ended,
            deadline: now + MAX_LOGIN_AGE,
            used: now,
        };
        self.remember(ended.clone());
        ended
    }

    /// Records the result of the write for `sent`; `None` forgets the login. A logout in the meantime stays pending.
    pub fn settle(&mut self, sent: &BrowserLogin, next: Option<LoginStage>) {
        let is_sent = |it: &BrowserLogin| it.cookie == sent.cookie && it.stage == sent.stage;
        match (self.known.iter().position(is_sent), next) {
            (Some(at), Some(stage)) => self.known[at].stage = stage,
            (Some(at), None) => drop(self.known.remove(at)),
            (None, _) => {}
        }
    }

    /// The logins that the table has yet to learn of, revocations first.
    pub fn pending(&mut self, now: Instant) -> Vec<BrowserLogin> {
        self.expire(now);
        let at = |stage| self.known.iter().filter(move |login| login.stage == stage);
        at(LoginStage::Ended)
            .chain(at(LoginStage::Unpublished))
            .cloned()
            .collect()
    }

    fn expire(&mut self, now: Instant) {
        self.known.retain(|login| {
            let is_idle = now.since(login.used) >= LOGIN_LEASE;
            now < login.deadline && (!is_idle || login.stage == LoginStage::Ended)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookie(number: usize) -> LoginCookie {
        LoginCookie::new([number as u64; 4])
    }

    fn login(number: usize, token: usize, stage: LoginStage) -> BrowserLogin {
        BrowserLogin {
            cookie: cookie(number),
            token: Some(Secret::new(&token.to_string())),
            stage,
            deadline: Instant::ZERO + MAX_LOGIN_AGE,
            used: Instant::ZERO,
        }
    }

    #[test]
    fn only_its_cookie_opens_a_sealed_token() {
        let token = Secret::new("the-secret");
        let sealed = cookie(1).seal(&token);

        assert!(!String::from_utf8_lossy(&sealed).contains(token.reveal()));
        assert_eq!(cookie(1).open(&sealed), Some(token));
        assert_eq!(cookie(2).open(&sealed), None);
        assert_ne!(cookie(1).id(), cookie(1).derive("key"));
    }

    #[test]
    fn a_login_ends_when_it_is_idle_or_old() {
        let mut logins = BrowserLogins::default();
        logins.remember(login(1, 1, LoginStage::Unpublished));
        logins.remember(login(2, 1, LoginStage::Unpublished));

        for age in (1..40).map(|step| LOGIN_LEASE / 2 * step) {
            let now = Instant::ZERO + age;
            assert_eq!(logins.find(&cookie(1), now).is_some(), age < MAX_LOGIN_AGE);
            assert!(age < LOGIN_LEASE || logins.find(&cookie(2), now).is_none());
        }
    }

    #[test]
    fn logins_are_bounded_and_one_token_pushes_out_only_its_own() {
        let mut logins = BrowserLogins::default();
        for number in 0..2 * MAX_LOGINS {
            assert!(logins.remember(login(number, number.min(1), LoginStage::Unpublished)));
        }
        assert_eq!(logins.known.len(), 1 + MAX_LOGINS_PER_TOKEN);

        assert!(logins.remember(login(5_000, 2, LoginStage::Published)));
        for number in 3..2 * MAX_LOGINS {
            logins.remember(login(5_000 + number, number, LoginStage::Unpublished));
        }
        assert_eq!(logins.known.len(), MAX_LOGINS);
        assert!(logins.find(&cookie(0), Instant::ZERO).is_some());
        assert!(logins.find(&cookie(5_000), Instant::ZERO).is_none());
    }

    #[test]
    fn a_logout_during_the_first_write_is_still_revoked() {
        let mut logins = BrowserLogins::default();
        let sent = login(1, 1, LoginStage::Unpublished);
        logins.remember(sent.clone());

        logins.end(&sent.cookie, Instant::ZERO);
        logins.settle(&sent, Some(LoginStage::Published));

        let pending = logins.pending(Instant::ZERO + LOGIN_LEASE);
        assert_eq!(
            Vec::from_iter(pending.iter().map(|login| login.stage)),
            [LoginStage::Ended]
        );
    }
}
