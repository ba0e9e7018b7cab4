//! The RPCs of agents, sent as an older or faulty one might: nothing asks for pages.

use super::{AgentUnderTest, PeakMeter, ROOT, Site};
use muster_agent::cluster::requests::AttemptEnd;
use muster_agent::wire::{AgentRequest, Relay};
use muster_model::{Key, NodeId, Requester, Secret};
use muster_query::subscriptions::{
    ConfirmationRequest, SubscriptionChanges, SubscriptionRequest, ViewId, WantedView,
};
use muster_query::{Query, ReadMode, ReadOptions, RowFilter};
use muster_state::txn::TxnRead;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

/// The client agent sends these for the HTTP routes.
const SENT_FOR_ROUTES: &str =
    "Write Operate ListPage SnapshotPart OfferedRows ExecutePrepared Acl Browse";
/// These wrap a request or a query that is tried by itself.
const WRAPPERS: &str = "Federation ExecuteForOther ViewOf ChangeSubscription";
/// The response to these is one row at most, or of a fixed size.
const SMALL: &str = "Renew ReadIndex Session WebLogin KvIndexAt";

/// What the requests ask about.
pub(super) struct RpcSubject {
    pub(super) name: String,
    pub(super) choice: RowFilter,
    /// The reader of queries and views.
    pub(super) requester: Requester,
    /// Bounds the lists in a request.
    pub(super) max_repeats: usize,
}

impl Default for RpcSubject {
    fn default() -> RpcSubject {
        RpcSubject {
            name: "x".to_owned(),
            choice: RowFilter::default(),
            requester: Requester::Anonymous,
            max_repeats: usize::MAX,
        }
    }
}

pub(super) async fn try_all(site: &Site, meter: &mut PeakMeter) {
    let token = Requester::Token(Secret::new(ROOT));

    for request in requests(&RpcSubject::default()) {
        for requester in [&Requester::Anonymous, &token] {
            let what = format!(
                "{:.80} (token: {})",
                format!("{request:?}"),
                *requester == token
            );
            let asking = async {
                let (server, timeout) =
                    (AgentUnderTest::Server.addr(8300), Duration::from_secs(30));
                match site
                    .client
                    .router()
                    .ask_within(requester, server, &request, timeout)
                    .await
                {
                    AttemptEnd::Done(Ok(_)) => "answered".to_owned(),
                    AttemptEnd::Done(Err(refusal)) => refusal.to_string(),
                    _ => "not delivered".to_owned(),
                }
            };
            meter
                .measure(AgentUnderTest::ClientAgent, &what, asking)
                .await;
        }
    }
}

fn queries(subject: &RpcSubject) -> Vec<Query> {
    let x = || subject.name.clone();
    let key = || Key::from(subject.name.as_str());
    let choice = || subject.choice.clone();
    let times = |count: usize| count.min(subject.max_repeats);

    vec![
        Query::KvGet { key: key() },
        Query::KvList { prefix: key() },
        Query::KvKeys {
            prefix: key(),
            separator: Key::from(""),
        },
        Query::KvAt {
            key: key(),
            at: 200,
        },
        Query::KvListAt {
            prefix: key(),
            at: 200,
        },
        Query::KvHistory { key: key() },
        Query::KvChanges {
            prefix: key(),
            after: 10,
        },
        Query::CatalogNodes { choice: choice() },
        Query::CatalogServices { choice: choice() },
        Query::CatalogService {
            service: x(),
            choice: choice(),
        },
        Query::CatalogNode {
            node: x(),
            choice: choice(),
        },
        Query::HealthService {
            service: x(),
            choice: choice(),
        },
        Query::HealthChecks {
            service: x(),
            choice: choice(),
        },
        Query::HealthState {
            state: "any".to_owned(),
            choice: choice(),
        },
        Query::HealthNode {
            node: x(),
            choice: choice(),
        },
        Query::HealthHistory { service: x() },
        Query::WholeNode { node: x() },
        Query::AtAddress {
            address: [127, 0, 0, 9].into(),
        },
        Query::WholeCatalog,
        Query::AutopilotConfiguration,
        Query::Coordinates { nodes: None },
        Query::Coordinates {
            nodes: Some(vec![x(); times(100_000)]),
        },
        Query::PreparedQueries { id: None },
        Query::ExplainPrepared {
            name: x(),
            segment: x(),
        },
        Query::LastChange,
        Query::Sessions,
        Query::SessionsOfNode { node: x() },
        Query::Txn {
            reads: vec![TxnRead::GetTree { prefix: key() }; times(128)],
        },
        Query::Txn {
            reads: vec![TxnRead::Get { key: key() }; times(20_000)],
        },
        Query::NodeBelow { name: x() },
        Query::PreparedBelow { name: x() },
        Query::Usage,
        Query::Trust,
    ]
}

pub(super) fn requests(subject: &RpcSubject) -> Vec<AgentRequest> {
    let servers = Vec::from_iter((0..subject.max_repeats.min(50_000) as u64).map(NodeId::from));
    let mut requests = vec![
        AgentRequest::Peers,
        AgentRequest::WanCoordinates,
        AgentRequest::SaveSnapshot {
            mode: ReadMode::Default,
        },
        AgentRequest::ClaimStands {
            servers: servers.clone(),
        },
        AgentRequest::Claim {
            by: NodeId::from(1),
            servers,
        },
    ];

    for query in queries(subject) {
        let options = ReadOptions {
            requester: subject.requester.clone(),
            ..ReadOptions::default()
        };
        let relay = Relay::Client;
        let view = |number| WantedView {
            number,
            query: query.clone(),
            holding: None,
        };
        let changes = SubscriptionChanges {
            add: Vec::from_iter((0..4).map(view)),
            remove: Vec::new(),
        };

        let confirmed = query.confirmed_view(&subject.requester).map(|view| {
            let wanted = |number| WantedView {
                number,
                query: view.clone(),
                holding: None,
            };
            AgentRequest::SubscribeSharing(SubscriptionRequest {
                subscription: None,
                seen: 0,
                changes: SubscriptionChanges {
                    add: Vec::from_iter((0..4).map(wanted)),
                    remove: Vec::new(),
                },
            })
        });
        requests.extend(confirmed);

        requests.extend([
            AgentRequest::ReadOrConfirm {
                query: query.clone(),
                options: options.clone(),
                request: ConfirmationRequest {
                    view: ViewId {
                        subscription: 1,
                        number: 1,
                    },
                    is_watched: false,
                },
            },
            AgentRequest::Subscribe(SubscriptionRequest {
                subscription: None,
                seen: 0,
                changes,
            }),
            AgentRequest::ReadOrOffer {
                query: query.clone(),
                options: options.clone(),
                relay,
            },
            AgentRequest::Read {
                query,
                options,
                relay,
            },
        ]);
    }
    requests
}

/// The variants of the enum `T` that none of `samples` has.
fn missing<T: DeserializeOwned + Debug>(samples: &[T]) -> BTreeSet<String> {
    let error = serde_json::from_str::<T>(r#""?""#).unwrap_err().to_string();
    let (_, variants) = error
        .split_once("expected one of")
        .expect("serde lists them");
    let mut missing =
        BTreeSet::from_iter(variants.split('`').skip(1).step_by(2).map(str::to_owned));

    for sample in samples {
        missing.remove(&variant_name(sample));
    }
    missing
}

pub(super) fn variant_name(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    text.split([' ', '(']).next().unwrap().to_owned()
}

#[test]
fn no_request_and_no_query_is_left_out() {
    let excused = [SENT_FOR_ROUTES, WRAPPERS, SMALL].join(" ");
    let excused = BTreeSet::from_iter(excused.split(' ').map(str::to_owned));

    let subject = RpcSubject::default();
    assert_eq!(
        &missing(&requests(&subject)) | &missing(&queries(&subject)),
        excused
    );
}
