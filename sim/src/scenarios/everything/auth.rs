//! Generates requests for auth methods, binding rules and logins.

use super::names::RandomRequest;
use super::writes::HttpRequest;
use crate::harness::identities::{ISSUER_KEY, WEB_JWT};
use serde_json::{Value, json};

/// JWTs by their `sub`, valid from 1970 to 2255. The last has the signature of another one.
const BEARERS: [(&str, &str); 3] = [
    ("web", WEB_JWT),
    (
        "db",
        "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJkYiIsImlhdCI6MSwiZXhwIjo5MDAwMDAwMDAwfQ.\
        nfGHJpF2_rRbhIIMpqmLw4VaE-lqkuKCY3XnrL-zp_9-SScRZQ7dxaXv5YBk44dcpSf4fAgbMyG5Zc-3FbY8Bw",
    ),
    (
        "forged",
        "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJ3ZWIiLCJpYXQiOjEsImV4cCI6OTAwMDAwMDAwMH0.\
        nfGHJpF2_rRbhIIMpqmLw4VaE-lqkuKCY3XnrL-zp_9-SScRZQ7dxaXv5YBk44dcpSf4fAgbMyG5Zc-3FbY8Bw",
    ),
];

impl RandomRequest<'_> {
    pub fn auth_request(&mut self) -> HttpRequest {
        let (method, rule) = (
            self.of(&["m0", "m0", "m1"]),
            format!("acl/binding-rule/{}", self.any("rule")),
        );
        let method_path = format!("acl/auth-method/{method}");
        match self.below(24) {
            0 => ("DELETE", method_path, Value::Null),
            1 => ("DELETE", rule, Value::Null),
            2..=5 => (
                "PUT",
                "acl/auth-method".to_owned(),
                self.auth_method(method),
            ),
            6..=9 => (
                "PUT",
                "acl/binding-rule".to_owned(),
                self.binding_rule(method),
            ),
            10 => ("PUT", rule, self.binding_rule(method)),
            11 | 12 => (
                "POST",
                format!("acl/logout?token={}", self.any("login")),
                Value::Null,
            ),
            13..=16 => (
                "GET",
                self.of(&["acl/auth-methods", "acl/binding-rules", &method_path, &rule])
                    .to_owned(),
                Value::Null,
            ),
            _ => {
                // The log has no bearer token, so `Meta` tells the model whose login an entry is.
                let (subject, bearer) = self.of(&BEARERS);
                (
                    "POST",
                    "acl/login".to_owned(),
                    json!({"AuthMethod": method, "BearerToken": bearer, "Meta": {"sub": subject}}),
                )
            }
        }
    }

    fn auth_method(&mut self, name: &str) -> Value {
        let config = json!({"JWTValidationPubKeys": [ISSUER_KEY], "ClaimMappings": {"sub": "sub"}});
        let (ttl, locality) = (self.of(&["", "1m", "48h"]), self.of(&["", "global"]));
        json!({"Name": name, "Type": "jwt", "MaxTokenTTL": ttl, "TokenLocality": locality, "Config": config})
    }

    fn binding_rule(&mut self, method: &str) -> Value {
        let binds = [
            ("service", "${value.sub}"),
            ("node", "x1"),
            ("role", "r0"),
            ("policy", "p0"),
            ("templated-policy", "builtin/dns"),
        ];
        let ((bind_type, name), selector) = (
            self.of(&binds),
            self.of(&["", "value.sub==web", "value.sub==db"]),
        );
        json!({"AuthMethod": method, "Selector": selector, "BindType": bind_type, "BindName": name})
    }
}
