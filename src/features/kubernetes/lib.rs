//! Mirrors the Services of a Kubernetes cluster into the catalog. [`rules`] decides; this file sends its requests.

pub mod rules;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, FutureExt, abortable};
use futures_util::stream::FuturesUnordered;
use muster_agent::discover::kube_client::{KubeClient, KubeRefusal};
use muster_client::message::unanswered;
use muster_client::remote::RemoteAgent;
use muster_client::{AgentTransport, HttpRequest};
use muster_join::discover::kubeconfig::KubeAccess;
use muster_model::simulation::audit;
use muster_model::{Instant, Machine};
use muster_runtime::{Runtime, timeout};
use rules::{
    API_IDLE_TIMEOUT, CatalogSync, KubeFailure, KubeResponse, SyncAction, SyncEnd, SyncEvent,
    SyncNotice, SyncOptions, SyncRequestId,
};
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};

pub use muster_agent::discover::kube_client::kube_access;

/// A projected token is replaced well before it expires, and is read again after this long.
const MAX_CREDENTIALS_AGE: Duration = Duration::from_secs(60);

/// One replica of the sync.
pub struct KubernetesSync<T> {
    /// How Services become instances.
    pub options: SyncOptions,
    /// The API server, and where its credentials are.
    pub access: KubeAccess,
    /// The agent that takes the writes.
    pub agent: RemoteAgent<T>,
}

impl<T: AgentTransport> KubernetesSync<T> {
    /// Runs until `stop` is ready, the sync is refused, or a dry run is complete.
    pub async fn run(self, stop: impl Future<Output = ()>) -> SyncEnd {
        let (events, mut received) = mpsc::channel(1);
        let link = SyncLink {
            access: self.access,
            agent: self.agent,
            credentials: Mutex::new(None),
            events,
        };

        let mut machine = CatalogSync::new(self.options, T::Runtime::random(), T::Runtime::now());
        let mut requests = FuturesUnordered::new();
        let mut aborts: BTreeMap<SyncRequestId, AbortHandle> = BTreeMap::new();
        let mut stop = pin!(stop.fuse());

        loop {
            while let Some(action) = machine.poll_output() {
                let (id, request) = match action {
                    SyncAction::Api(id, target) => (id, link.ask_api(id, target).boxed_local()),
                    SyncAction::Catalog(id, request, limit) => {
                        (id, link.ask_agent(id, request, limit).boxed_local())
                    }
                    SyncAction::Cancel(id) => {
                        aborts.get(&id).into_iter().for_each(AbortHandle::abort);
                        continue;
                    }
                    SyncAction::Log(notice) => {
                        log(&notice);
                        continue;
                    }
                    SyncAction::End(end) => return end,
                };

                let (request, abort) = abortable(request);
                aborts.insert(id, abort);
                requests.push(request.map(move |_| id));
            }
            audit("kubernetes", || machine.check_invariants());

            let deadline = machine.poll_timeout();
            let due = async {
                match deadline {
                    Some(deadline) => T::Runtime::sleep_until(deadline.at).await,
                    None => pending().await,
                }
            };

            tokio::select! {
                biased;
                () = &mut stop => machine.handle(T::Runtime::now(), SyncEvent::Stop),
                Some(event) = received.recv() => machine.handle(T::Runtime::now(), event),
                Some(id) = requests.next() => drop(aborts.remove(&id)),
                () = due => machine.handle_timeout(T::Runtime::now()),
            }
        }
    }
}

fn log(notice: &SyncNotice) {
    match notice {
        SyncNotice::Progress(text) => tracing::info!("{text}"),
        SyncNotice::Problem(text) => tracing::warn!("{text}"),
    }
}

/// The connections to both sides.
struct SyncLink<T: AgentTransport> {
    access: KubeAccess,
    agent: RemoteAgent<T>,
    /// With the time at which they were read.
    credentials: Mutex<Option<(KubeClient<T::Runtime>, Instant)>>,
    events: mpsc::Sender<SyncEvent>,
}

impl<T: AgentTransport> SyncLink<T> {
    async fn tell(&self, event: SyncEvent) {
        let sent = self.events.send(event).await;
        assert!(sent.is_ok(), "the receiver outlives the requests");
    }

    async fn ask_agent(&self, id: SyncRequestId, mut request: HttpRequest, limit: Duration) {
        request.headers.extend(self.agent.headers.iter().cloned());

        let sent = self.agent.endpoint.send(request, limit).await;
        let response = sent.map_err(|error| unanswered(&self.agent, &error));
        self.tell(SyncEvent::Catalog(id, response)).await;
    }

    async fn ask_api(&self, id: SyncRequestId, target: String) {
        let end = match self.stream(id, &target).await {
            Ok(()) => KubeResponse::Ended,
            Err(refusal) => {
                // The token or the CA may have been replaced.
                if matches!(refusal.status, None | Some(401)) {
                    *self.credentials.lock().await = None;
                }
                KubeResponse::Failed(KubeFailure {
                    status: refusal.status,
                    reason: refusal.reason,
                    retry_after: refusal.retry_after,
                })
            }
        };
        self.tell(SyncEvent::Api(id, end)).await;
    }

    /// Passes a response on as it arrives. Only silence times out, so a large one may take long.
    async fn stream(&self, id: SyncRequestId, target: &str) -> Result<(), KubeRefusal> {
        let silent = |_| KubeRefusal::from(format!("no response for {API_IDLE_TIMEOUT:?}"));

        let mut client = self.client().await?;
        let opened = timeout::<T::Runtime, _>(API_IDLE_TIMEOUT, client.open(target)).await;
        let mut body = opened.map_err(silent)??;
        self.tell(SyncEvent::Api(id, KubeResponse::Opened)).await;

        loop {
            let next = timeout::<T::Runtime, _>(API_IDLE_TIMEOUT, body.chunk()).await;
            let Some(bytes) = next.map_err(silent)?.map_err(|error| error.to_string())? else {
                return Ok(());
            };
            let chunk = KubeResponse::Chunk(bytes.into());
            self.tell(SyncEvent::Api(id, chunk)).await;
        }
    }

    async fn client(&self) -> Result<KubeClient<T::Runtime>, String> {
        let mut credentials = self.credentials.lock().await;
        if let Some((client, read)) = &*credentials
            && T::Runtime::now().since(*read) < MAX_CREDENTIALS_AGE
        {
            return Ok(client.clone());
        }

        let client = KubeClient::new(self.access.clone()).await?;
        *credentials = Some((client.clone(), T::Runtime::now()));
        Ok(client)
    }
}
