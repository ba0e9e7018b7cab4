//! `/v1/internal/ui/`: summaries for user interfaces.

use super::RequestContext;
use super::rows::{RowContext, unexpected_response, write};
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Ui;
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::ui::{Overview, write_whole_node};
use muster_logic::query::{Query, Rows};
use muster_runtime::Runtime;

/// The estimated JSON size of a node with its services and checks, in bytes.
const NODE: usize = 4_096;

/// Answers a request below `/v1/internal/ui/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: Ui,
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        Ui::Services => services::<R, B>(call).await,
        Ui::Nodes => nodes::<R, B>(call).await,
        Ui::Node => node(call).await,
    }
}

async fn services<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let (Rows::WholeNodes(nodes), reported) = call
        .ask(Query::WholeCatalog, call.catalog_options()?)
        .await?
    else {
        return Err(unexpected_response());
    };
    let context = RowContext::of(call);
    let counts_passing = call.params.has("count-passing");
    let reply = write::<R>(nodes.len(), move || {
        let mut overview = Overview::default();
        overview.counts_passing = counts_passing;
        nodes
            .iter()
            .for_each(|whole| overview.add(&whole.node, &whole.services, &whole.checks));
        context.document(nodes.len() * 64, |to| {
            overview.write(to, &context.datacenter)
        })
    });
    Ok(reported.mark(reply.await?))
}

async fn nodes<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let (Rows::WholeNodes(nodes), reported) = call
        .ask(Query::WholeCatalog, call.catalog_options()?)
        .await?
    else {
        return Err(unexpected_response());
    };
    let context = RowContext::of(call);
    let reply = write::<R>(nodes.len(), move || {
        context.list(&nodes, NODE, |to, whole, _| {
            write_whole_node(to, &whole.node, &whole.services, &whole.checks)
        })
    });
    Ok(reported.mark(reply.await?))
}

async fn node<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let node = call.needed("Missing node name")?;
    let (Rows::WholeNode(found), reported) = call
        .ask(Query::WholeNode { node }, call.catalog_options()?)
        .await?
    else {
        return Err(unexpected_response());
    };
    let reply = match found {
        Some(whole) => {
            let document = RowContext::of(call).document(NODE, |to| {
                write_whole_node(to, &whole.node, &whole.services, &whole.checks)
            });
            reply::document(StatusCode::OK, document)
        }
        None => reply::empty(StatusCode::NOT_FOUND),
    };
    Ok(reported.mark(reply))
}
