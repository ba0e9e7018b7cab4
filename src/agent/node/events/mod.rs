//! User events and queries at this agent: filters, stores and answers those from gossip, and sends those of its
//! clients.

mod remote_exec;

pub use remote_exec::RemoteJobs;

use crate::gossip::{GossipPool, KEYRING_QUERY, PublicPool, QueryReplies, QueryReply};
use crate::node::keyring;
use crate::node::local::LocalAgent;
use crate::node::watches::ConfiguredWatches;
use muster_acl::{Denial, Resource, Rights};
use muster_api::event::GossipAnswers;
use muster_api::remote_exec::EVENT as EXEC_EVENT;
use muster_config::Config;
use muster_gossip::{
    DIRECT_BURST, Member, MemberStatus, Question, QuestionReply, QuestionSpec, UserEvent,
};
use muster_model::NodeName;
use muster_node::access::authorize_scope;
use muster_node::events::{Concern, EventRing};
use muster_runtime::{Runtime, watch};
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, mpsc};

/// The queue length from gossip's relay, which waits when it is full.
const WAITING: usize = 64;

/// Query handlers that run at once. Further queries get no response.
const HANDLERS: usize = 16;

/// The built-in query that every agent answers with its version.
pub const PING: &str = "ping";

/// The name of the query for an agent's vitals. No release accepts it from a user, who could otherwise bypass ACLs.
pub const VITALS_QUERY: &str = "";

/// The agent's recent user events.
#[derive(Debug)]
pub struct UserEventStore {
    ring: watch::Sender<Arc<EventRing>>,
    incoming: Mutex<mpsc::Receiver<PublicPool>>,
    /// One permit for each handler that may run.
    answering: Arc<Semaphore>,
}

impl UserEventStore {
    /// Returns the sender for gossip, and the store that receives from it.
    pub fn new() -> (mpsc::Sender<PublicPool>, UserEventStore) {
        let (sender, incoming) = mpsc::channel(WAITING);
        let (ring, _) = watch::channel(Arc::default());
        (
            sender,
            UserEventStore {
                ring,
                incoming: Mutex::new(incoming),
                answering: Arc::new(Semaphore::new(HANDLERS)),
            },
        )
    }

    /// Watches the recent user events that matched this agent.
    pub fn watch(&self) -> watch::Receiver<Arc<EventRing>> {
        self.ring.subscribe()
    }

    fn remember(&self, event: Arc<UserEvent>) {
        let mut ring = EventRing::clone(&self.ring.borrow());
        ring.push(event);
        self.ring.send(Arc::new(ring));
    }
}

/// Filters, stores and answers the user events and queries from gossip.
pub struct EventReceiver<R: Runtime> {
    /// Keeps the events that pass the filters.
    pub store: Arc<UserEventStore>,
    /// This agent's configuration.
    pub config: Arc<Config>,
    /// The pool that delivers the events and queries.
    pub lan: GossipPool<R>,
    /// Its services decide which event filters match.
    pub local: LocalAgent<R>,
    /// Their handlers answer queries.
    pub watches: Arc<ConfiguredWatches<R>>,
    /// `None` with `disable_remote_exec`.
    pub jobs: Option<Arc<RemoteJobs<R>>>,
    /// Answers [`VITALS_QUERY`], given its payload.
    pub vitals: Box<dyn Fn(&[u8]) -> QuestionReply + Send + Sync>,
}

impl<R: Runtime> EventReceiver<R> {
    /// Runs until the pool stops.
    pub async fn receive_public(&self) {
        let mut incoming = self.store.incoming.lock().await;
        while let Some(what) = incoming.recv().await {
            match what {
                PublicPool::Event(event) => self.receive_event(event),
                PublicPool::Question(question) => self.answer_query(question).await,
            }
        }
    }

    fn concerns(&self, concern: &Concern) -> bool {
        concern.takes(
            self.config.node_name.as_str(),
            self.lan.local().tags(),
            &self.local.view(),
        )
    }

    fn receive_event(&self, event: Arc<UserEvent>) {
        match Concern::of(&event.scope) {
            // As in Consul this is not a user event, so watches and lists do not show it.
            Ok(concern) if event.name == EXEC_EVENT && self.concerns(&concern) => {
                match &self.jobs {
                    Some(jobs) => jobs.begin(&event.payload),
                    None => tracing::info!(
                        "exec: a job is not run here, because disable_remote_exec is true"
                    ),
                }
            }
            Ok(concern) if self.concerns(&concern) => {
                tracing::debug!(name = event.name, at = event.at, "user event");
                self.store.remember(event);
            }
            Ok(_for_others) => {}
            Err(error) => {
                tracing::debug!(name = event.name, %error, "ignoring a user event with an invalid filter")
            }
        }
    }

    /// Acks at once whether a query matches this agent, then sends the final response.
    async fn answer_query(&self, question: Arc<Question>) {
        let concerned = Concern::of(&question.scope).is_ok_and(|concern| self.concerns(&concern));
        if !concerned {
            return self.lan.say(question, QuestionReply::Nothing).await;
        }
        if question.name == KEYRING_QUERY {
            return keyring::answer(&self.lan, question).await;
        }
        if question.name == VITALS_QUERY {
            let reply = (self.vitals)(&question.payload);
            return self.lan.say(question, reply).await;
        }
        if question.name == PING {
            let version = format!("muster {}", muster_model::VERSION);
            return self
                .lan
                .say(question, QuestionReply::Answer(version.into_bytes().into()))
                .await;
        }
        self.lan.say(question.clone(), QuestionReply::Heard).await;
        let handler = self
            .watches
            .answerer(&question.name)
            .zip(self.store.answering.clone().try_acquire_owned().ok());
        let Some((watch, permit)) = handler else {
            return self.lan.say(question, QuestionReply::Nothing).await;
        };
        // Spawned, so that other messages are handled meanwhile.
        let (watches, lan) = (self.watches.clone(), self.lan.clone());
        drop(R::spawn(async move {
            let answer = watches.answer_by_handler(&watch, &question).await;
            lan.say(
                question,
                answer.map_or(QuestionReply::Nothing, QuestionReply::Answer),
            )
            .await;
            drop(permit);
        }));
    }
}

/// Sends a query, and waits until enough members have responded or it times out.
pub(crate) async fn ask_everybody<R: Runtime>(
    lan: &GossipPool<R>,
    ask: QuestionSpec,
) -> GossipAnswers {
    collect_answers(lan.question(ask).await).await
}

async fn collect_answers(mut replies: QueryReplies) -> GossipAnswers {
    let mut answers = GossipAnswers::default();
    while let Some(reply) = replies.next().await {
        match reply {
            QueryReply::Word { by, word } => answers.hear(by, word),
            QueryReply::End(tally) => {
                (answers.members, answers.silent) = (tally.members, tally.silent)
            }
        }
    }
    answers
}

/// The same on behalf of a token. Only nodes that it may read are reported and counted.
pub async fn ask_for<R: Runtime>(
    rights: &Rights,
    lan: &GossipPool<R>,
    mut ask: QuestionSpec,
) -> Result<GossipAnswers, Denial> {
    authorize_scope(&mut ask.scope, rights)?;
    if ask.name == VITALS_QUERY {
        return Err(Denial::Forbidden("a query needs a name".to_owned()));
    }
    let is_visible = |node: &NodeName| rights.allows(Resource::Node.read(), node.as_str());
    let members = lan.members();
    let living = || members.iter().filter(|it| it.status == MemberStatus::Alive);

    let named = few_named(&ask, living());
    let is_broadcast = named.is_none();
    let mut answers = collect_answers(lan.query_members(ask, named).await).await;

    if !is_broadcast || !rights.reads_all(Resource::Node) {
        answers.members = living().filter(|it| is_visible(it.name())).count();
    }
    answers.concerned.retain(is_visible);
    answers.silent.retain(is_visible);
    answers.answers.retain(|node, _| is_visible(node));
    Ok(answers)
}

/// The members that the node filter selects, if they are few enough to be asked directly. Relays are for networks in
/// which a direct datagram may not arrive.
fn few_named<'a>(
    ask: &QuestionSpec,
    members: impl Iterator<Item = &'a Member>,
) -> Option<Vec<NodeName>> {
    let concern = Concern::of(&ask.scope).ok().filter(|_| ask.relays == 0)?;
    let filter = concern.node_filter()?;

    let named = members
        .map(Member::name)
        .filter(|name| filter.is_match(name.as_str()));
    let named = Vec::from_iter(named.take(DIRECT_BURST + 1).cloned());
    (named.len() <= DIRECT_BURST).then_some(named)
}
