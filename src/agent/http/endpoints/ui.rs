//! `/v1/internal/ui/`: summaries for user interfaces.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Ui;
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::ui::{Overview, write_whole_node};
use muster_query::{Query, Rows};
use muster_runtime::Runtime;

/// Answers a request below `/v1/internal/ui/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: Ui,
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        Ui::Services => services::<R, B>(call).await,
        Ui::Nodes => nodes::<R, B>(call).await,
        Ui::Node => node::<R, B>(call).await,
    }
}

async fn services<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let (rows, reported) = call.ask(Query::WholeCatalog, options).await?;

    let counts_passing = call.params.switch("count-passing");
    let reply = call.write_rows::<R>(rows, move |to, rows, datacenter| {
        let Rows::WholeNodes(nodes) = rows else {
            return None;
        };
        let mut overview = Overview::default();
        overview.counts_passing = counts_passing;
        for whole in nodes {
            overview.add(&whole.node, &whole.services, &whole.checks);
        }
        overview.write(to, datacenter);
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

async fn nodes<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let (rows, reported) = call.ask(Query::WholeCatalog, options).await?;

    let reply = call.write_rows::<R>(rows, |to, rows, _| {
        let Rows::WholeNodes(nodes) = rows else {
            return None;
        };
        to.list(nodes, |to, whole| {
            write_whole_node(to, &whole.node, &whole.services, &whole.checks);
        });
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

async fn node<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let node = call.needed("Missing node name")?;
    let options = call.catalog_options()?;
    let (rows, reported) = call.ask(Query::WholeNode { node }, options).await?;
    if matches!(*rows, Rows::WholeNode(None)) {
        return Ok(reported.mark(reply::empty(StatusCode::NOT_FOUND)));
    }

    let reply = call.write_rows::<R>(rows, |to, rows, _| {
        let Rows::WholeNode(Some(whole)) = rows else {
            return None;
        };
        write_whole_node(to, &whole.node, &whole.services, &whole.checks);
        Some(())
    });
    Ok(reported.mark(reply.await?))
}
