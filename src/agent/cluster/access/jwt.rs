//! Verifies JWTs, and fetches and caches their issuer's keys.

use crate::cluster::cloud_client::CloudClient;
use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use muster_join::discover::CloudRequest;
use muster_login::{JwtConfig, JwtKeys, KeySource, LoginError, MappedClaims};
use muster_model::{Instant, Secret};
use muster_route::rate_limit::RateLimit;
use muster_runtime::{Runtime, timeout};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};

/// The timeout for all requests to an issuer that one login needs. It is well below the RPC timeout of that login.
pub(super) const ISSUER_TIMEOUT: Duration = Duration::from_secs(4);
/// Keys are fetched again at this age, so that one which the issuer has withdrawn stops working.
const REFRESH_AFTER: Duration = Duration::from_secs(5 * 60);
/// How long cached keys are used while the issuer is unreachable.
const MAX_KEY_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// Anybody can send a JWT with an unknown `kid`, so fetches are limited to a burst and then one per interval.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_BURST: u32 = 3;
/// Limits the threads that callers without a valid JWT can keep busy.
const MAX_VERIFYING: usize = 2;

/// Verifies the JWTs of one configuration. Keep it between calls, because it holds the cache and the rate limit.
pub(crate) struct JwtValidator {
    config: JwtConfig,
    /// The keys, and the [`Runtime::boot_time`] at which they were fetched.
    cached: ArcSwapOption<(JwtKeys, Instant)>,
    /// Held during a fetch.
    fetches: Mutex<KeyFetches>,
    verifying: Arc<Semaphore>,
}

struct KeyFetches {
    limit: RateLimit,
    /// When the last one ended, and its result.
    last: Option<(Instant, Result<JwtKeys, String>)>,
}

impl JwtValidator {
    pub fn new(config: JwtConfig) -> Arc<JwtValidator> {
        let fetches = Mutex::new(KeyFetches {
            limit: RateLimit::new(FETCH_INTERVAL, FETCH_BURST),
            last: None,
        });
        Arc::new(JwtValidator {
            config,
            cached: ArcSwapOption::empty(),
            fetches,
            verifying: Arc::new(Semaphore::new(MAX_VERIFYING)),
        })
    }

    /// The mapped claims of `token`, if it is valid now.
    pub async fn verify<R: Runtime>(
        self: &Arc<Self>,
        token: &Secret,
    ) -> Result<MappedClaims, LoginError> {
        if let KeySource::Static(keys) = &self.config.source {
            return self.verify_with::<R>(keys.clone(), token).await;
        }
        let arrived = R::boot_time();
        let cached = self
            .cached
            .load_full()
            .map(|cached| (cached.0.clone(), arrived.since(cached.1)));
        let (keys, age) = cached
            .filter(|(_, age)| *age < MAX_KEY_AGE)
            .unwrap_or_default();
        let by_cache = self.verify_with::<R>(keys, token).await;
        if by_cache != Err(LoginError::UnknownKey) && (by_cache.is_err() || age < REFRESH_AFTER) {
            return by_cache;
        }
        // A caller that disconnects must not use up the rate limit without filling the cache.
        match R::run_to_end(self.clone().refresh::<R>(arrived))
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
        {
            Ok(keys) => self.verify_with::<R>(keys, token).await,
            Err(why) => by_cache.map_err(|_| {
                LoginError::Unavailable(format!("cannot fetch the issuer's keys: {why}"))
            }),
        }
    }

    async fn verify_with<R: Runtime>(
        self: &Arc<Self>,
        keys: JwtKeys,
        token: &Secret,
    ) -> Result<MappedClaims, LoginError> {
        let permit = self.verifying.clone().acquire_owned().await;
        let (this, token, now) = (self.clone(), token.clone(), R::wall());
        let verified = R::spawn_blocking(move || {
            let _permit = permit;
            this.config.verify(&keys, token.reveal(), now)
        });
        verified
            .await
            .unwrap_or_else(|error| Err(LoginError::Unavailable(error.to_string())))
    }

    /// The result of a fetch that ended after `arrived`, or of the last one if the rate limit allows no other.
    async fn refresh<R: Runtime>(self: Arc<Self>, arrived: Instant) -> Result<JwtKeys, String> {
        let mut fetches = self.fetches.lock().await;
        let is_due = fetches
            .last
            .as_ref()
            .is_none_or(|(ended, _)| *ended < arrived)
            && fetches.limit.admits(R::boot_time());
        if let Some((_, result)) = fetches.last.as_ref().filter(|_| !is_due) {
            return result.clone();
        }
        // Its type is erased: in an incremental build, the check that it is `Send` can exceed the recursion limit.
        let fetched = timeout::<R, _>(ISSUER_TIMEOUT, self.fetch::<R>().boxed()).await;
        let fetched =
            fetched.unwrap_or_else(|_| Err(format!("no response within {ISSUER_TIMEOUT:?}")));
        match &fetched {
            Ok(keys) => self
                .cached
                .store(Some(Arc::new((keys.clone(), R::boot_time())))),
            Err(error) => tracing::warn!(error, "cannot fetch the keys of a JWT issuer"),
        }
        fetches.last = Some((R::boot_time(), fetched.clone()));
        fetched
    }

    async fn fetch<R: Runtime>(&self) -> Result<JwtKeys, String> {
        let mut client = CloudClient::<R>::trusting(&self.config.ca).await?;
        let request = |url| {
            CloudRequest::new(http::Method::GET, url)
                .header("accept", "application/json, application/jwk-set+json")
        };
        let url = match &self.config.source {
            KeySource::Static(keys) => return Ok(keys.clone()),
            KeySource::Jwks(url) => url.clone(),
            KeySource::Discovery(issuer) => {
                let discovery = request(format!(
                    "{}/.well-known/openid-configuration",
                    issuer.trim_end_matches('/')
                ));
                let body = client.send_briefly(&discovery).await?;
                JwtKeys::discovered_url(issuer, &body)
                    .map_err(|why| format!("OIDC discovery: {why}"))?
            }
        };
        JwtKeys::from_jwks(&client.send_briefly(&request(url)).await?)
    }
}
