//! `/debug/pprof/`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::gzip::gzip;
use crate::http::reply::{self, HttpReply};
use crate::support::connections::ConnectionSignal;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use muster_api::ApiError;
use muster_api::profile::{cpu_profile, empty_profile, empty_trace, profile_length};
use muster_model::quote;
use muster_runtime::Runtime;

const NO_HEAP: &str = "This profile is empty: Muster does not record its allocations. See the metric runtime.alloc_bytes.";
const NO_GOROUTINES: &str =
    "This profile is empty: Muster is not written in Go and has no goroutines.";
const NO_TRACE: &str =
    "This trace is empty: Muster is not written in Go and has no scheduler of Go's to trace.";

const HEAP: &[[&str; 2]] = &[
    ["alloc_objects", "count"],
    ["alloc_space", "bytes"],
    ["inuse_objects", "count"],
    ["inuse_space", "bytes"],
];
const BINARY: &str = "application/octet-stream";

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    // With ACLs the route's permission has been checked, which is also enough for Consul.
    if !call.settings.live.load().enable_debug && !call.backend.acl().enabled {
        return Err(ApiError::new(
            404,
            "Profiles are turned off: set enable_debug = true and reload",
        ));
    }
    match &*call.name() {
        "" => {
            let index = format!(
                "profile: CPU, for ?seconds=30\nheap: {NO_HEAP}\ngoroutine: {NO_GOROUTINES}\ntrace: {NO_TRACE}\n"
            );
            Ok(reply::text(StatusCode::OK, index))
        }
        "profile" => cpu::<R, B>(call).await,
        "heap" => Ok(empty(
            call,
            NO_HEAP,
            gzip(&empty_profile(HEAP, NO_HEAP, R::wall())),
        )),
        "goroutine" => Ok(empty(
            call,
            NO_GOROUTINES,
            gzip(&empty_profile(
                &[["goroutine", "count"]],
                NO_GOROUTINES,
                R::wall(),
            )),
        )),
        "trace" => Ok(empty(call, NO_TRACE, empty_trace(NO_TRACE).into())),
        other => Err(ApiError::new(
            404,
            format!(
                "Unknown profile {}: there are profile, heap, goroutine and trace",
                quote(other)
            ),
        )),
    }
}

/// An agent that shuts down returns the samples collected so far.
async fn cpu<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let (length, began) = (profile_length(call.params)?, R::wall());
    let failed = |error| ApiError::internal(format!("Could not enable CPU profiling: {error}"));
    let sampling = R::sample_cpu(length, call.activity.ordered(ConnectionSignal::Finish));
    let samples = call.supervised(sampling).await.map_err(failed)?;
    let profile = R::spawn_blocking(move || {
        gzip(&cpu_profile(
            &samples.stacks,
            samples.period,
            began,
            samples.length,
        ))
    });
    Ok(reply::of_type(BINARY, profile.await.map_err(failed)?))
}

/// `?debug=1` selects Go's text format.
fn empty<B>(call: &RequestContext<'_, B>, why: &'static str, body: Bytes) -> HttpReply {
    let wants_text = call.params.switch("debug");
    let mut reply = if wants_text {
        reply::text(StatusCode::OK, format!("{why}\n"))
    } else {
        reply::of_type(BINARY, body)
    };
    reply
        .headers_mut()
        .insert("x-muster-note", HeaderValue::from_static(why));
    reply
}
