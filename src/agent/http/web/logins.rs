//! The tokens of logged-in browsers, which hold only a handle. They stay in this agent's memory.

use crate::model::{Instant, Secret};
use std::time::Duration;

/// A login ends this long after its last page was closed.
const IDLE_LIMIT: Duration = Duration::from_secs(30 * 60);
const MAX_AGE: Duration = Duration::from_secs(8 * 60 * 60);
const MAX_LOGINS: usize = 1_024;
/// So that the holder of one token cannot push out the logins of others.
const MAX_PER_TOKEN: usize = 64;

/// Oldest first.
#[derive(Default)]
pub(super) struct BrowserLogins(Vec<BrowserLogin>);

struct BrowserLogin {
    handle: Secret,
    token: Secret,
    began: Instant,
    used: Instant,
}

impl BrowserLogins {
    /// At a limit, the oldest login ends.
    pub fn begin(&mut self, handle: Secret, token: Secret, now: Instant) {
        self.expire(now);
        let of_token: Vec<usize> = (0..self.0.len())
            .filter(|at| self.0[*at].token == token)
            .collect();
        if of_token.len() >= MAX_PER_TOKEN || self.0.len() >= MAX_LOGINS {
            self.0.remove(of_token.first().copied().unwrap_or(0));
        }
        self.0.push(BrowserLogin {
            handle,
            token,
            began: now,
            used: now,
        });
    }

    pub fn end(&mut self, handle: &Secret) {
        self.0.retain(|login| login.handle != *handle);
    }

    /// The token of a login. This counts as a use.
    pub fn token(&mut self, handle: &Secret, now: Instant) -> Option<Secret> {
        self.expire(now);
        let login = self.0.iter_mut().find(|login| login.handle == *handle)?;
        login.used = now;
        Some(login.token.clone())
    }

    fn expire(&mut self, now: Instant) {
        self.0
            .retain(|login| now.since(login.used) < IDLE_LIMIT && now.since(login.began) < MAX_AGE);
    }
}

#[cfg(test)]
mod tests {
    use super::{BrowserLogins, IDLE_LIMIT, Instant, MAX_AGE, MAX_LOGINS, MAX_PER_TOKEN, Secret};

    #[test]
    fn a_login_ends_when_it_is_idle_or_old() {
        let (mut logins, [idle, busy, token]) = (
            BrowserLogins::default(),
            ["idle", "busy", "token"].map(Secret::new),
        );
        logins.begin(idle.clone(), token.clone(), Instant::ZERO);
        logins.begin(busy.clone(), token, Instant::ZERO);
        for age in (1..40).map(|step| IDLE_LIMIT / 2 * step) {
            assert_eq!(
                logins.token(&busy, Instant::ZERO + age).is_some(),
                age < MAX_AGE
            );
            assert!(age < IDLE_LIMIT || logins.token(&idle, Instant::ZERO + age).is_none());
        }
    }

    #[test]
    fn logins_are_bounded_and_one_token_pushes_out_only_its_own() {
        let (mut logins, secret) = (BrowserLogins::default(), |number: usize| {
            Secret::new(&number.to_string())
        });
        (0..2 * MAX_LOGINS)
            .for_each(|number| logins.begin(secret(number), secret(number.min(1)), Instant::ZERO));
        assert_eq!(
            (logins.token(&secret(0), Instant::ZERO), logins.0.len()),
            (Some(secret(0)), 1 + MAX_PER_TOKEN)
        );
        (0..2 * MAX_LOGINS)
            .for_each(|number| logins.begin(secret(number), secret(number), Instant::ZERO));
        assert_eq!(logins.0.len(), MAX_LOGINS);
    }
}
