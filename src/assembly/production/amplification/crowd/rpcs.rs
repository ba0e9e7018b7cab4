//! The crowd of one kind of RPC, which the client agent sends.

use super::super::rpcs::{RpcSubject, requests, variant_name};
use super::state::{READER, token};
use super::{CONCURRENCY, VARIANTS};
use crate::handle::Agent;
use futures_util::{StreamExt, stream};
use muster_agent::cluster::requests::AttemptEnd;
use muster_agent::wire::AgentRequest;
use muster_model::{Requester, Secret};
use muster_query::RowFilter;
use muster_runtime::tokio::Tokio;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The names of the variants of [`AgentRequest`] that no route sends.
pub(super) fn kinds() -> BTreeSet<String> {
    requests(&subject(0)).iter().map(variant_name).collect()
}

fn subject(variant: usize) -> RpcSubject {
    let long_name = format!("x{variant}-{}", "n".repeat(1 << 10));
    let mut subject = RpcSubject {
        name: "x".to_owned(),
        choice: RowFilter::default(),
        requester: Requester::Token(Secret::new(READER)),
        max_repeats: 2,
    };

    match variant % 3 {
        0 => subject.choice.filter = format!("x in Node and Node != \"{long_name}\""),
        1 => subject.requester = Requester::Token(Secret::new(&token(variant))),
        _ => subject.name = long_name,
    }
    subject
}

/// Sends each variant twice. Returns the requests that got neither an answer nor a refusal.
pub(super) async fn send(agent: &Agent<Tokio>, kind: &str, server: SocketAddr) -> Vec<String> {
    let is_of_kind = |request: &AgentRequest| variant_name(request) == kind;
    let positions = requests(&subject(0)).into_iter().enumerate();
    let positions = Vec::from_iter(positions.filter(|(_, it)| is_of_kind(it)).map(|(at, _)| at));

    let variants = (0..VARIANTS.div_ceil(positions.len())).flat_map(|variant| {
        let subject = subject(variant);
        let all = requests(&subject);
        Vec::from_iter(
            positions
                .iter()
                .map(|at| (subject.requester.clone(), all[*at].clone())),
        )
    });

    let asking = stream::iter(variants).map(async |(requester, request)| {
        for _ in 0..2 {
            let end = agent
                .router()
                .ask_within(&requester, server, &request, TIMEOUT)
                .await;
            if !matches!(end, AttemptEnd::Done(_)) {
                return Some(format!("{:.100}: no response", format!("{request:?}")));
            }
        }
        None
    });
    let outcomes: Vec<_> = asking.buffer_unordered(CONCURRENCY).collect().await;
    outcomes.into_iter().flatten().take(3).collect()
}
