//! The rules of join tokens.

use super::{EnrolledNode, IdentityTable, StoredJoinToken};
use muster_model::simulation::if_planted;
use muster_model::{NodeName, SecretDigest, Timestamp, quote, short_id};
use std::time::Duration;

const MAX_JOIN_TOKENS: usize = 10_000;
/// How long an expired join token is remembered, to tell its holder what happened.
const EXPIRED_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

impl StoredJoinToken {
    /// Whether more than one node may enroll with it.
    pub fn is_reusable(&self) -> bool {
        self.fields.uses > 1
    }

    /// Whether it still admits a node.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        self.used_by.is_none() && !self.is_revoked && now < self.expires
    }

    /// Whether a revoked node of this name could enroll with it, in the token's role.
    pub fn admits_revoked(&self, now: Timestamp, name: &NodeName) -> bool {
        let pattern = &self.fields.name_pattern;
        let is_for_name = pattern.is_empty() || matches_pattern(pattern, name.as_str());

        self.is_valid(now) && !self.is_reusable() && is_for_name
    }

    pub(super) fn count_use(&mut self, node: &NodeName) {
        if self.is_reusable() {
            self.fields.used += 1;
        }
        if !self.is_reusable() || self.fields.used >= self.fields.uses {
            self.used_by = Some(node.clone());
        }
        if_planted!("reusable-join-token" => self.used_by = None);
    }

    /// Why it does not admit `node`, as the end of a sentence.
    fn fault(&self, now: Timestamp, node: &EnrolledNode) -> Option<String> {
        let pattern = &self.fields.name_pattern;

        Some(match &self.used_by {
            Some(_) if self.is_reusable() => {
                format!("was already used by {} nodes, its limit", self.fields.uses)
            }
            Some(user) => format!("was already used by node {user}"),
            None if self.is_revoked => "was revoked".to_owned(),
            None if self.expires <= now => format!("expired at {}", self.expires.rfc3339()),
            None if self.role != node.role => {
                format!(
                    "is for the role {}, and this agent is a {}",
                    self.role, node.role
                )
            }
            None if !pattern.is_empty() && !matches_pattern(pattern, node.name.as_str()) => {
                format!(
                    "is for names that match {}, and this node is {}",
                    quote(pattern),
                    node.name
                )
            }
            None => return None,
        })
    }
}

/// Compares without case. `*` stands for any text.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let pattern = pattern.to_lowercase();
    let name = name.to_lowercase();

    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));

    let inner = name
        .strip_prefix(first)
        .and_then(|it| it.strip_suffix(last));
    let after_all = middle.split('*').fold(inner, |left, part| {
        let (_, after) = left?.split_once(part)?;
        Some(after)
    });
    after_all.is_some()
}

impl IdentityTable {
    /// The join token whose secret has this digest.
    pub fn join_token(&self, digest: &SecretDigest) -> Option<&StoredJoinToken> {
        self.join_tokens.get(digest)
    }

    pub(super) fn create_join_token(
        &mut self,
        now: Timestamp,
        token: &StoredJoinToken,
    ) -> Result<(), String> {
        let is_full = self.join_tokens.len() >= MAX_JOIN_TOKENS;
        let forgotten = self.join_tokens().filter(|old| {
            now.since(old.expires) > EXPIRED_RETENTION || is_full && !old.is_valid(now)
        });
        for digest in forgotten.map(|old| old.digest).collect::<Vec<_>>() {
            self.join_tokens.remove(&digest);
        }

        if self.join_tokens.len() >= MAX_JOIN_TOKENS {
            return Err(format!(
                "there are {MAX_JOIN_TOKENS} unused join tokens, the limit: revoke some"
            ));
        }
        self.join_tokens
            .entry(token.digest)
            .or_insert_with(|| token.clone());
        Ok(())
    }

    pub(super) fn revoke_join_token(&mut self, id: &str) -> Result<(), String> {
        let found = self.join_tokens().find(|it| short_id(&it.digest) == id);
        let Some(mut token) = found.cloned() else {
            return Err(format!(
                "no join token has the ID {}: 'muster join-token list' shows them",
                quote(id)
            ));
        };
        if let Some(node) = token.used_by.as_ref().filter(|_| !token.is_reusable()) {
            return Err(format!(
                "node {node} has already used this join token: 'muster node revoke {node}' removes it"
            ));
        }

        token.is_revoked = true;
        self.join_tokens.insert(token.digest, token);
        Ok(())
    }

    /// Also those that have expired, because the clock may be corrected.
    pub(super) fn revoke_all_join_tokens(&mut self) {
        let unused = self.join_tokens().filter(|it| it.used_by.is_none());
        for mut token in Vec::from_iter(unused.cloned()) {
            token.is_revoked = true;
            self.join_tokens.insert(token.digest, token);
        }
    }

    /// The token with this digest if it admits `node`, or else why not, as the end of a sentence.
    pub fn admitting_token(
        &self,
        now: Timestamp,
        node: &EnrolledNode,
        digest: &SecretDigest,
    ) -> Result<&StoredJoinToken, String> {
        let token = self
            .join_token(digest)
            .ok_or("is unknown to this cluster")?;
        if let Some(fault) = token.fault(now, node) {
            return Err(fault);
        }

        // The revoked machine has this token in its configuration.
        if token.is_reusable() && self.is_revoked(&node.name) {
            return Err("is reusable, and a revoked name needs a single-use token".to_owned());
        }
        Ok(token)
    }

    /// The same, with the message for the node's operator.
    pub(super) fn check_join_token(
        &self,
        now: Timestamp,
        node: &EnrolledNode,
        digest: &SecretDigest,
    ) -> Result<&StoredJoinToken, String> {
        self.admitting_token(now, node, digest).map_err(|fault| {
            format!(
                "the join token {fault}: get another with 'muster join-token create -role={}'",
                node.role
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn a_pattern_covers_the_whole_name() {
        for (pattern, name, expected) in [
            ("web-*", "Web-7", true),
            ("web-*", "db-web-7", false),
            ("*-eu", "web-eu-2", false),
            ("web", "web-1", false),
            ("a*a", "a", false),
            ("*", "x", true),
            ("ip-*-*.eu", "ip-10-3.eu", true),
            ("ip-*-*.eu", "ip-10.eu", false),
            ("a*b*c*d", "acbd", false),
        ] {
            assert_eq!(matches_pattern(pattern, name), expected, "{pattern} {name}");
        }
    }
}
