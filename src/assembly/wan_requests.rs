//! Handles the RPCs that exist only for federation.

use crate::handle::Agent;
use futures_util::future::{join, join_all};
use muster_acl::Resource;
use muster_agent::cluster::requests::CallContext;
use muster_agent::gossip::GossipPool;
use muster_agent::node::events::ask_for;
use muster_agent::node::keyring::{ask_ring, in_words, parse};
use muster_agent::wire::{AgentResponse, FederationRequest, FederationResponse, Refusal};
use muster_api::keyring::{KeyringCall, KeyringRequest, RingReport};
use muster_gossip::{MAX_SAID, Scope, UserEvent};
use muster_model::{RequestOutcome, Requester};
use muster_route::federation::KnownDatacenter;
use muster_runtime::Runtime;

impl<R: Runtime> Agent<R> {
    pub(crate) async fn respond_for_federation(
        &self,
        requester: &Requester,
        request: FederationRequest,
    ) -> Result<FederationResponse, Refusal> {
        let router = self.router();
        Ok(match request {
            FederationRequest::Datacenters => FederationResponse::Datacenters(
                router.federation().links().routes().nearest_first(),
            ),
            FederationRequest::FailOver {
                name,
                execution,
                mode,
            } => FederationResponse::FailedOver(
                router
                    .federation()
                    .fail_over_here(name, execution, mode, requester)
                    .await?,
            ),
            FederationRequest::AclChanges(from) => FederationResponse::AclChanges(
                router
                    .federation()
                    .await_acl_changes(requester, from)
                    .await?,
            ),
            FederationRequest::Fire(event) => {
                check_size(&event.name, &event.payload, &event.scope)?;
                self.lan()
                    .fire(UserEvent {
                        after: Vec::new(),
                        ..event
                    })
                    .await;
                FederationResponse::Fired
            }
            FederationRequest::AskEverybody(ask) => {
                check_size(&ask.name, &ask.payload, &ask.scope)?;
                FederationResponse::Answers(
                    ask_for(
                        &self.subscriptions().rights(requester).await?,
                        self.lan(),
                        ask,
                    )
                    .await?,
                )
            }
            FederationRequest::Keyring { sealed, relays } => FederationResponse::Keyring(
                self.answer_for_keyring(requester, &sealed, relays).await?,
            ),
        })
    }

    async fn answer_for_keyring(
        &self,
        requester: &Requester,
        sealed: &[u8],
        relays: u8,
    ) -> Result<Vec<u8>, Refusal> {
        let keys = self.wan().ok_or_else(no_key)?.encryption();
        let request = keys
            .open_secret(sealed)
            .and_then(|words| parse(str::from_utf8(&words).ok()?))
            .ok_or_else(no_key)?;
        let needed = if request == KeyringRequest::List {
            Resource::Keyring.read()
        } else {
            Resource::Keyring.write()
        };
        self.subscriptions()
            .rights(requester)
            .await?
            .require(needed, "")?;
        let report = ask_ring(
            self.lan(),
            &KeyringCall {
                request,
                relays: relays.min(5),
                local_only: true,
            },
        )
        .await;
        Ok(keys
            .seal_secret(&serde_json::to_vec(&report).unwrap_or_default())
            .ok_or_else(no_key)?
            .to_vec())
    }

    /// Runs a keyring operation on the WAN pool and on every datacenter's LAN pool. An unreachable one is reported as
    /// failed.
    pub(crate) async fn ask_all_rings(
        &self,
        requester: &Requester,
        call: &KeyringCall,
    ) -> Vec<RingReport> {
        let datacenter = self.config().datacenter.to_string();
        let lan = async {
            RingReport {
                datacenter: datacenter.clone(),
                ..ask_ring(self.lan(), call).await
            }
        };
        let Some(wan) = self.wan().filter(|_| !call.local_only) else {
            return vec![lan.await];
        };
        let others = self
            .router()
            .federation()
            .links()
            .routes()
            .nearest_first()
            .into_iter();
        let others = others.map(|KnownDatacenter { name, .. }| async move {
            let failed = |why: Refusal| RingReport {
                members: 1,
                unreached: usize::from(why.outcome() == RequestOutcome::Unknown),
                errors: [(wan.local().name().clone(), why.to_string())].into(),
                ..RingReport::default()
            };
            let report = self
                .ask_ring_of(&name, wan, requester, call)
                .await
                .unwrap_or_else(failed);
            RingReport {
                datacenter: name,
                ..report
            }
        });
        let (lan, others) = join(lan, join_all(others)).await;
        // Last, because the RPCs above are encrypted with the WAN key.
        let wan = RingReport {
            wan: true,
            datacenter,
            ..ask_ring(wan, call).await
        };
        [wan, lan].into_iter().chain(others).collect()
    }

    async fn ask_ring_of(
        &self,
        datacenter: &str,
        wan: &GossipPool<R>,
        requester: &Requester,
        call: &KeyringCall,
    ) -> Result<RingReport, Refusal> {
        let sealed = wan
            .encryption()
            .seal_secret(in_words(&call.request).as_bytes())
            .ok_or_else(no_key)?
            .to_vec();
        match self
            .router()
            .federation()
            .ask_datacenter(
                datacenter,
                CallContext::of_agent(requester),
                FederationRequest::Keyring {
                    sealed,
                    relays: call.relays,
                }
                .into(),
            )
            .await?
        {
            AgentResponse::Federation(FederationResponse::Keyring(sealed)) => wan
                .encryption()
                .open_secret(&sealed)
                .and_then(|report| serde_json::from_slice(&report).ok())
                .ok_or_else(no_key),
            other => Err(other.unexpected()),
        }
    }
}

fn no_key() -> Refusal {
    Refusal::Refused("the two datacenters share no key of the WAN pool".to_owned())
}

/// The caller's HTTP server has checked this, but gossip must not trust a remote caller.
fn check_size(name: &str, payload: &[u8], scope: &Scope) -> Result<(), Refusal> {
    let bytes =
        name.len() + payload.len() + scope.node.len() + scope.service.len() + scope.tag.len();
    if bytes <= MAX_SAID {
        Ok(())
    } else {
        Err(Refusal::Refused(format!(
            "an event takes {bytes} bytes; the limit is {MAX_SAID}"
        )))
    }
}
