//! What the audit log says about a token besides its accessor, which no longer resolves once the token is deleted.

use super::Backend;
use crate::wire::RequestError;
use muster_model::{Instant, Requester, Secret, SecretDigest, Timestamp};
use muster_query::{AclQuery, Query, ReadOptions, Rows};
use muster_runtime::{Runtime, timeout};
use muster_state::acl::AclRow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const MAX_TOKENS: usize = 2_048;
const MAX_DESCRIPTION_BYTES: usize = 256;
/// A token is read again after this time, also if that has failed. So an outage delays few requests.
const TTL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct TokenFacts {
    pub description: String,
    pub created: Timestamp,
}

/// When each token was last read, and what is known of it. In an outage any secret gets an entry, however long.
type FactsBySecret = BTreeMap<SecretDigest, (Instant, Option<Arc<TokenFacts>>)>;

#[derive(Default)]
pub(super) struct AuditedTokens(Mutex<FactsBySecret>);

impl AuditedTokens {
    /// `None` if there is no such token, or no server has told of it yet.
    pub(super) async fn facts<R: Runtime, B: Backend>(
        &self,
        backend: &B,
        requester: &Requester,
    ) -> Option<Arc<TokenFacts>> {
        let secret = match requester {
            Requester::Token(secret) => secret.clone(),
            _ => Secret::anonymous().clone(),
        };
        let known = self.known().get(secret.digest()).cloned();
        if let Some((at, facts)) = &known
            && R::now().since(*at) < TTL
        {
            return facts.clone();
        }

        let options = ReadOptions {
            requester: requester.clone(),
            ..ReadOptions::default()
        };
        let read = backend.read(Query::Acl(AclQuery::TokenOf(secret.clone())), options);
        let facts = match timeout::<R, _>(TIMEOUT, Box::pin(read)).await {
            // Invented secrets take no room.
            Ok(Ok(answered)) => Some(Arc::new(facts_in(&answered.answer.rows)?)),
            Ok(Err(RequestError::Denied(_))) => return None,
            Ok(Err(_)) | Err(_) => known.and_then(|(_, facts)| facts),
        };

        let mut known = self.known();
        if known.len() >= MAX_TOKENS {
            known.clear();
        }
        known.insert(*secret.digest(), (R::now(), facts.clone()));
        facts
    }

    fn known(&self) -> MutexGuard<'_, FactsBySecret> {
        self.0.lock().expect("no panic while held")
    }
}

fn facts_in(rows: &Rows) -> Option<TokenFacts> {
    let Rows::Acl(rows) = rows else { return None };
    let AclRow::Token(token) = rows.first()? else {
        return None;
    };

    let description = &token.spec.description;
    Some(TokenFacts {
        description: description[..description.floor_char_boundary(MAX_DESCRIPTION_BYTES)]
            .to_owned(),
        created: token.created,
    })
}
