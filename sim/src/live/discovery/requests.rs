//! The HTTP requests of the discovery workload.

use super::evidence::{SightedRow, WatchedResult};
use crate::live::RequestError;
use crate::live::consul::{document, entry, index_of, send};
use crate::live::http::{LiveConnection, in_short};
use hyper::Method;
use muster_checker::Index;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

/// An instance's port is this plus its number, which identifies it in an SRV record. Nothing listens there.
const FIRST_PORT: u16 = 20_000;
/// Cleans up after a check that was killed. It is longer than any failure that the workload causes.
const DEREGISTER_AFTER: &str = "10m";

/// The tagged instance has a check only for that. Nothing depends on its status.
const TAGGED_TTL: Duration = Duration::from_secs(3_600);

/// The names that belong to one check.
pub(super) struct OwnNames {
    pub service: String,
    /// The prefix of the watched keys.
    pub tree: String,
    /// How many filters have been made.
    pub filters: Cell<u64>,
}

/// The row of the instance with this port.
pub(super) fn instance_at(port: u64) -> Result<SightedRow, RequestError> {
    port.checked_sub(FIRST_PORT.into())
        .and_then(|number| number.try_into().ok())
        .map(SightedRow::instance)
        .ok_or_else(|| RequestError::unknown(format!("no instance has the port {port}")))
}

fn ttl_check(id: &str, ttl: Duration) -> Value {
    json!({
        "CheckID": id,
        "TTL": format!("{}ms", ttl.as_millis()),
        "DeregisterCriticalServiceAfter": DEREGISTER_AFTER,
    })
}

async fn register(connection: &mut LiveConnection, definition: &Value) -> Result<(), RequestError> {
    let body = definition.to_string();
    send(
        connection,
        Method::PUT,
        "agent/service/register",
        &body,
        &[200],
    )
    .await?;
    Ok(())
}

impl OwnNames {
    /// The name of the second service, and the ID of its instance.
    pub(super) fn tagged(&self) -> String {
        format!("{}-tagged", self.service)
    }

    /// The ID of an instance, and of its check.
    pub(super) fn instance(&self, number: usize) -> String {
        format!("{}-{number}", self.service)
    }

    pub(super) async fn register(
        &self,
        connection: &mut LiveConnection,
        number: usize,
        ttl: Duration,
    ) -> Result<(), RequestError> {
        let definition = json!({
            "ID": self.instance(number),
            "Name": self.service,
            "Port": usize::from(FIRST_PORT) + number,
            "Check": ttl_check(&self.instance(number), ttl),
        });
        register(connection, &definition).await
    }

    /// Registers the instance of the second service, or replaces its tag.
    pub(super) async fn set_tag(
        &self,
        connection: &mut LiveConnection,
        tag: u64,
    ) -> Result<(), RequestError> {
        let mut check = ttl_check(&self.tagged(), TAGGED_TTL);
        check["Status"] = "passing".into();

        let definition = json!({"Name": self.tagged(), "Tags": [tag.to_string()], "Check": check});
        register(connection, &definition).await
    }

    /// It succeeds if the agent does not have the instance.
    pub(super) async fn deregister(
        &self,
        connection: &mut LiveConnection,
        id: &str,
    ) -> Result<(), RequestError> {
        let path = format!("agent/service/deregister/{id}");
        let response = send(connection, Method::PUT, &path, "", &[200, 404, 500]).await?;

        // Older releases of Consul report an unknown instance with 500.
        if response.status() == 500 && !response.body().starts_with(b"Unknown service") {
            return Err(RequestError::unknown(in_short(&response)));
        }
        Ok(())
    }

    /// Whether the catalog has any instance.
    pub(super) async fn is_in_catalog(
        &self,
        connection: &mut LiveConnection,
    ) -> Result<bool, RequestError> {
        for service in [&self.service, &self.tagged()] {
            let path = format!("catalog/service/{service}");
            let response = send(connection, Method::GET, &path, "", &[200]).await?;
            if document(&response)?.get(0).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn update_ttl(
        &self,
        connection: &mut LiveConnection,
        number: usize,
        is_passing: bool,
    ) -> Result<(), RequestError> {
        let verb = if is_passing { "pass" } else { "fail" };
        let path = format!("agent/check/{verb}/{}", self.instance(number));
        send(connection, Method::PUT, &path, "", &[200]).await?;
        Ok(())
    }

    /// A filter that all instances pass. Its regular expression is new, so no server has the result cached. The slower
    /// evaluation leaves more time for a change to arrive before the query waits.
    fn fresh_filter(&self) -> String {
        let number = self.filters.replace(self.filters.get() + 1);
        let filter = format!(r#"Service.ID matches "^muster-check-|^{number}$""#);
        format!("filter={}", utf8_percent_encode(&filter, NON_ALPHANUMERIC))
    }

    /// The index and the rows of a result. Each of the `parameters` ends with `&`.
    pub(super) async fn query(
        &self,
        connection: &mut LiveConnection,
        result: WatchedResult,
        parameters: &str,
    ) -> Result<(Index, Vec<SightedRow>), RequestError> {
        let path = match result {
            WatchedResult::Key(number) => format!("kv/{}{number}?{parameters}", self.tree),
            WatchedResult::Tree => format!("kv/{}?{parameters}recurse", self.tree),
            WatchedResult::Service => {
                format!("health/service/{}?{parameters}passing", self.service)
            }
            WatchedResult::Tagged => format!(
                "health/service/{}?{parameters}{}",
                self.tagged(),
                self.fresh_filter()
            ),
        };
        let path = path.trim_end_matches(['?', '&']);
        let response = send(connection, Method::GET, path, "", &[200, 404]).await?;

        let index = index_of(&response).ok_or_else(|| {
            RequestError::unknown(format!("no X-Consul-Index: {}", in_short(&response)))
        })?;
        if response.status() == 404 {
            return Ok((index, Vec::new()));
        }

        let Value::Array(rows) = document(&response)? else {
            return Err(RequestError::unknown(format!(
                "no list: {}",
                in_short(&response)
            )));
        };
        let rows = rows.iter().map(|row| match result {
            WatchedResult::Key(_) | WatchedResult::Tree => key_row(row),
            WatchedResult::Service => instance_at(row["Service"]["Port"].as_u64().unwrap_or(0)),
            WatchedResult::Tagged => Ok(SightedRow {
                value: row["Service"]["Tags"][0]
                    .as_str()
                    .unwrap_or_default()
                    .into(),
                ..SightedRow::instance(0)
            }),
        });
        let mut rows = rows.collect::<Result<Vec<_>, _>>()?;

        rows.sort_by_key(|row| row.number);
        Ok((index, rows))
    }
}

fn key_row(row: &Value) -> Result<SightedRow, RequestError> {
    let found = entry(row)?;
    let number = row["Key"]
        .as_str()
        .and_then(|key| key.rsplit('/').next()?.parse().ok())
        .ok_or_else(|| RequestError::unknown(format!("no key of this check: {row}")))?;

    Ok(SightedRow {
        number,
        modify: found.modify,
        value: found.value,
    })
}
