//! Reads of tokens, policies, roles and auth methods.

use super::{ModelRead, ModelResponse, with_version};
use crate::api::PRIMARY;
use crate::state_model::{ModelToken, Versioned};
use muster_model::AclId;
use muster_state::acl::{AclLink, AclLinks, AuthMethodSpec, BindingRuleSpec};
use serde_json::{Value, json};

impl ModelRead<'_> {
    pub(super) fn acl(self) -> Option<ModelResponse> {
        let (acl, segments) = (&self.model.acl, self.call.url.segments());
        let found = |row: Option<Value>, missing| {
            row.map_or(ModelResponse::status(missing), ModelResponse::ok)
        };
        let token = |(accessor, row): (&AclId, &Versioned<ModelToken>), shows_secret: bool| {
            let secret = if shows_secret {
                &row.spec.secret
            } else {
                "<hidden>"
            };
            let mut fields = json!({"AccessorID": accessor.to_string(), "SecretID": secret, "Description": row.spec.description});
            fields["Local"] = json!(row.spec.local);
            if let Some(method) = acl.auth.logins.get(accessor) {
                fields["AuthMethod"] = json!(method);
            }
            with_version(self.with_links(fields, &row.spec.links), row.version)
        };
        let policy = |id: &AclId| {
            with_version(
                json!({"ID": id.to_string(), "Name": acl.policies[id].spec.name}),
                acl.policies[id].version,
            )
        };
        let role = |id: &AclId| {
            let row = &acl.roles[id];
            with_version(
                self.with_links(
                    json!({"ID": id.to_string(), "Name": row.spec.name}),
                    &row.spec.links,
                ),
                row.version,
            )
        };
        let method = |row: &Versioned<AuthMethodSpec>| {
            with_version(json!({"Name": row.spec.name}), row.version)
        };
        let rule = |(id, row): (&AclId, &Versioned<BindingRuleSpec>)| {
            with_version(
                json!({"ID": id.to_string(), "AuthMethod": row.spec.method, "BindName": row.spec.bind_name}),
                row.version,
            )
        };
        let (manages, by_name) = (self.may.writes("acl", ""), |name: &str| AclLink {
            id: None,
            name: name.to_owned(),
        });
        Some(match segments[1..] {
            ["token", "self"] => found(
                acl.token_of(self.call.secret()?)
                    .map(|row| token(row, true)),
                403,
            ),
            ["why"] => self.why()?,
            _ if !self.may.reads("acl", "") => ModelResponse::status(403),
            ["tokens"] => ModelResponse::ok(
                acl.tokens
                    .iter()
                    .map(|row| token(row, manages))
                    .collect::<Value>(),
            ),
            ["token", id] => found(
                acl.tokens
                    .get_key_value(&AclId::parse(id).ok()?)
                    .map(|row| token(row, manages)),
                403,
            ),
            ["policies"] => ModelResponse::ok(acl.policies.keys().map(policy).collect::<Value>()),
            ["policy", "name", name] => {
                found(acl.policy_id(&by_name(name)).as_ref().map(policy), 403)
            }
            ["roles"] => ModelResponse::ok(acl.roles.keys().map(role).collect::<Value>()),
            ["role", "name", name] => found(acl.role_id(&by_name(name)).as_ref().map(role), 404),
            ["auth-methods"] => {
                ModelResponse::ok(acl.auth.methods.values().map(method).collect::<Value>())
            }
            ["auth-method", name] => found(acl.auth.methods.get(name).map(method), 404),
            ["binding-rules"] => {
                ModelResponse::ok(acl.auth.rules.iter().map(rule).collect::<Value>())
            }
            ["binding-rule", id] => found(
                acl.auth
                    .rules
                    .get_key_value(&AclId::parse(id).ok()?)
                    .map(rule),
                404,
            ),
            _ => return None,
        })
    }

    fn with_links(self, mut row: Value, links: &AclLinks) -> Value {
        let (acl, links) = (&self.model.acl, self.model.acl.resolved(links));
        let link = |id: AclId, name: &str| json!({"ID": id.to_string(), "Name": name});
        row["Policies"] = links
            .policies
            .iter()
            .filter_map(|it| it.id)
            .map(|id| link(id, &acl.policies[&id].spec.name))
            .collect();
        row["Roles"] = links
            .roles
            .iter()
            .filter_map(|it| it.id)
            .map(|id| link(id, &acl.roles[&id].spec.name))
            .collect();
        row
    }

    fn why(self) -> Option<ModelResponse> {
        let (url, acl) = (&self.call.url, &self.model.acl);
        let (accessor, (resource, access)) = (
            AclId::parse(url.param("accessor")?).ok()?,
            url.param("permission")?.split_once(':')?,
        );
        let token = acl
            .tokens
            .get(&accessor)
            .filter(|_| self.may.reads("acl", ""));
        let Some(may) = token.and_then(|token| acl.permissions(&token.spec.secret, PRIMARY)) else {
            return Some(ModelResponse::status(403));
        };
        let name = url.param("name")?;
        Some(ModelResponse::ok(
            json!({"Allowed": if access == "write" { may.writes(resource, name) } else { may.reads(resource, name) }}),
        ))
    }
}
