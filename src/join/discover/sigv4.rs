//! AWS Signature Version 4.

use super::CloudRequest;
use muster_model::Timestamp;
use ring::{digest, hmac};

/// An AWS access key. It is not `Debug`, because it is a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsCredentials {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary credentials.
    pub token: Option<String>,
}

impl AwsCredentials {
    /// Signs `request`, whose URL has no query.
    pub fn sign(
        &self,
        request: CloudRequest,
        region: &str,
        service: &str,
        now: Timestamp,
    ) -> CloudRequest {
        let time = now
            .rfc3339()
            .replace(['-', ':'], "")
            .chars()
            .take(15)
            .collect::<String>()
            + "Z";
        let mut request = request.header("x-amz-date", &time);
        request.headers.extend(
            self.token
                .clone()
                .map(|token| ("x-amz-security-token", token)),
        );
        let rest = request.url.split_once("://").map_or("", |(_, rest)| rest);
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let mut headers: Vec<(&str, &str)> = request
            .headers
            .iter()
            .map(|(name, value)| (*name, value.trim()))
            .collect();
        headers.push(("host", host));
        headers.sort_unstable();
        let lines: String = headers
            .iter()
            .map(|(name, value)| format!("{name}:{value}\n"))
            .collect();
        let names = headers
            .iter()
            .map(|(name, _)| *name)
            .collect::<Vec<_>>()
            .join(";");
        let canonical = format!(
            "{}\n/{path}\n\n{lines}\n{names}\n{}",
            request.method,
            sha256(&request.content())
        );

        let scope = [&time[..8], region, service, "aws4_request"];
        let message = format!(
            "AWS4-HMAC-SHA256\n{time}\n{}\n{}",
            scope.join("/"),
            sha256(&canonical)
        );
        let chained = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec()
        };
        let signature = hex(&scope
            .into_iter()
            .chain([message.as_str()])
            .fold(format!("AWS4{}", self.secret).into_bytes(), chained));
        let credential = format!("{}/{}", self.id, scope.join("/"));
        request.header("authorization", format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"))
    }
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
