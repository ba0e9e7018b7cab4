//! `/v1/health/history/`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::HttpReply;
use muster_api::ApiError;
use muster_api::check_history::CheckHistoryShape;
use muster_query::{Query, Rows};
use muster_runtime::Runtime;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let service = call.needed("Missing service name")?;
    // Sibling endpoints support these filters, so a client would mistake the full result for a filtered one.
    if let Some(name) = ["filter", "node-meta", "passing", "tag"]
        .into_iter()
        .find(|name| call.params.has(name))
    {
        return Err(ApiError::bad_request(format!(
            "?{name} is not supported here: a history has all checks of the service"
        )));
    }
    let (rows, reported) = call.ask(Query::HealthHistory { service }, options).await?;
    let reply = call.write_rows::<R>(rows, |to, rows, _| {
        let Rows::CheckHistories(rows) = rows else {
            return None;
        };
        to.list(rows, |to, row| {
            to.value(&CheckHistoryShape::of(&row.check, &row.changes))
        });
        Some(())
    });
    Ok(reported.mark(reply.await?))
}
