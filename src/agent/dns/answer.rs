//! Handles one DNS query, from request to response.

use super::Dns;
use super::counters::{CountedEvent, DnsCounters};
use super::lookup::{AnswerOrigin, CatalogAnswer};
use super::prepared::PreparedOutcome;
use super::recursor::LongAnswer;
use super::settings::ConfiguredDns;
use muster_config::is_private;
use muster_dns::{
    Composer, CookieStatus, DnsRequest, FollowedTarget, InstanceOrder, KnownAnswer, LookedUpRecord,
    LookupResult, MAX_HOPS, Name, NamesBelow, OwnedName, PLAIN_UDP, QuestionContext, QuestionPlan,
    Rcode, RecordType, Recursion, Transport, Truncation, found_nothing, read_records, relay,
    server_failure, upstream_question,
};
use muster_runtime::panics::{contain, contain_now};
use muster_runtime::{Runtime, RuntimeRng};
use std::net::IpAddr;
use std::time::Duration;

/// An older answer counts as stale, as in Consul.
const STALE: Duration = Duration::from_secs(5);

/// The plan for a client that gets no recursion.
static NOT_OURS: QuestionPlan = QuestionPlan::Settled(KnownAnswer::NotOurs);

/// The result of handling a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageAction {
    /// The response is in the buffer. Has the status of the client's DNS cookie.
    Answered(CookieStatus),
    /// The message is dropped.
    Silence,
    /// The response needs a lookup that may block.
    Wait(AwaitedSource),
}

/// What a response waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AwaitedSource {
    /// The cluster's servers.
    Servers,
    /// Upstream resolvers, which may all be unresponsive.
    Recursors,
}

/// A task's reusable buffers for responses.
#[derive(Debug, Default)]
pub(super) struct ResponseBuffer {
    composer: Composer,
    /// The last response.
    pub(super) reply: Vec<u8>,
}

impl ResponseBuffer {
    fn put(&mut self, reply: &[u8]) {
        self.reply.clear();
        self.reply.extend_from_slice(reply);
    }
}

/// The client and transport of a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseContext<'a> {
    pub(super) address: IpAddr,
    pub(super) transport: Transport,
    pub(super) counters: &'a DnsCounters,
}

/// Answers SERVFAIL to a message whose handler panicked.
fn fail(message: &[u8], client: ResponseContext<'_>, buffer: &mut ResponseBuffer) -> MessageAction {
    // The composer may have stopped halfway.
    *buffer = ResponseBuffer::default();

    let Some(reply) = server_failure(message) else {
        return MessageAction::Silence;
    };
    buffer.reply = reply;
    client.counters.count(CountedEvent::ServerFailure);
    MessageAction::Answered(CookieStatus::Unknown)
}

impl<R: Runtime> Dns<R> {
    /// Answers `message` from local data, without waiting.
    pub(super) fn answer_now(
        &self,
        message: &[u8],
        client: ResponseContext<'_>,
        buffer: &mut ResponseBuffer,
    ) -> MessageAction {
        contain_now(|| self.answer_locally(message, client, buffer))
            .unwrap_or_else(|_| fail(message, client, buffer))
    }

    /// Answers `message`, querying servers and recursors if needed.
    pub(super) async fn answer_in_time(
        &self,
        message: &[u8],
        client: ResponseContext<'_>,
        buffer: &mut ResponseBuffer,
    ) -> MessageAction {
        let answered = contain(self.answer_by_lookup(message, client, buffer)).await;
        answered.unwrap_or_else(|_| fail(message, client, buffer))
    }

    fn answer_locally(
        &self,
        message: &[u8],
        client: ResponseContext<'_>,
        buffer: &mut ResponseBuffer,
    ) -> MessageAction {
        let mut request = match DnsRequest::read(message, client.transport) {
            Ok(request) => request,
            Err(refused) => {
                client.counters.refuse(refused.reason);
                let Some(reply) = &refused.reply else {
                    return MessageAction::Silence;
                };
                buffer.put(reply);
                return MessageAction::Answered(CookieStatus::Unknown);
            }
        };
        let current = self.shared.current.load();
        request.is_private = is_private(client.address);
        let standing = self.give_cookie(&mut request, client.address);
        let plan = QuestionPlan::of(request.name, request.kind, &current.answers);
        let looked;
        let found = match &plan {
            QuestionPlan::Settled(_) if self.may_lie_elsewhere(&plan) => {
                return MessageAction::Wait(AwaitedSource::Servers);
            }
            QuestionPlan::Settled(_) => LookupResult::Nothing,
            QuestionPlan::PreparedQuery { .. } => {
                return MessageAction::Wait(AwaitedSource::Servers);
            }
            QuestionPlan::Ask(ask) => {
                let Some(at_hand) = self.look_now(&ask.query, &current.freshness) else {
                    return MessageAction::Wait(AwaitedSource::Servers);
                };
                looked = at_hand;
                found_of(&looked)
            }
            QuestionPlan::Recurse => LookupResult::Unknown,
        };
        let mut lookup = QuestionContext {
            settings: &current.answers,
            request: &request,
            plan: &plan,
            found,
        };
        if is_passed_on(&lookup) {
            return MessageAction::Wait(AwaitedSource::Recursors);
        }
        match lookup.names_below() {
            Some(NamesBelow::Certain) => lookup.found = LookupResult::Between,
            Some(NamesBelow::Ask(query)) => match self.look_now(&query, &current.freshness) {
                Some(below) if lookup.has_below(&below.answer.rows) => {
                    lookup.found = LookupResult::Between
                }
                Some(_) => {}
                None => return MessageAction::Wait(AwaitedSource::Servers),
            },
            None => {}
        }
        let names = buffer.composer.choose(&lookup, &mut RuntimeRng::<R>::new());
        if names
            .iter()
            .any(|name| can_follow(&current, &request, name))
        {
            return MessageAction::Wait(AwaitedSource::Recursors);
        }
        self.finish(&lookup, &[], client, buffer);
        MessageAction::Answered(standing)
    }

    async fn answer_by_lookup(
        &self,
        message: &[u8],
        client: ResponseContext<'_>,
        buffer: &mut ResponseBuffer,
    ) -> MessageAction {
        // It parsed before, or it would not be waiting.
        let Ok(mut request) = DnsRequest::read(message, client.transport) else {
            return MessageAction::Silence;
        };
        let current = self.shared.current.load_full();
        request.is_private = is_private(client.address);
        let standing = self.give_cookie(&mut request, client.address);
        let (dns, settings, plan) = self.plan_anywhere(&request, &current.answers).await;
        let learned = dns.learn_for(&plan, &current, client.address).await;
        let found = learned.found();
        let mut lookup = QuestionContext {
            settings: &settings,
            request: &request,
            plan: &plan,
            found,
        };
        if is_passed_on(&lookup) && !self.recurses_for(&current, client.address) {
            (lookup.plan, lookup.found) = (&NOT_OURS, LookupResult::Nothing);
        }
        if is_passed_on(&lookup) {
            // A client limited to 512 bytes retries over TCP itself.
            let long = if request.limit() > PLAIN_UDP {
                LongAnswer::Fetch
            } else {
                LongAnswer::Leave
            };
            if let Some(mut reply) = self
                .ask_recursors(
                    &current,
                    &request,
                    (request.name, request.kind),
                    long,
                    client,
                )
                .await
            {
                relay(&mut reply, &request);
                buffer.put(&reply);
                return MessageAction::Answered(standing);
            }
        }
        // NXDOMAIN denies all names below (RFC 8020), so it needs evidence that there are none.
        let may_have_below = match lookup.names_below() {
            Some(NamesBelow::Ask(query)) if learned.is_of_now() => dns
                .look(&query, &current.freshness)
                .await
                .is_none_or(|below| lookup.has_below(&below.answer.rows)),
            // In an outage the lookup would wait for unreachable servers.
            Some(NamesBelow::Certain | NamesBelow::Ask(_)) => true,
            None => false,
        };
        if may_have_below {
            lookup.found = LookupResult::Between;
        }
        let (mut followed, mut is_told) = (Vec::new(), true);
        for name in buffer.composer.choose(&lookup, &mut RuntimeRng::<R>::new()) {
            let found = self.follow(&current, &request, name, client).await;
            is_told &= found.is_some();
            for record in found.unwrap_or_default() {
                if !followed.contains(&record) {
                    followed.push(record);
                }
            }
        }
        let asks_address = matches!(
            request.kind,
            RecordType::A | RecordType::Aaaa | RecordType::Any
        );
        if asks_address && !is_told && followed.is_empty() {
            // The CNAME alone would claim that the name has no address.
            lookup.found = LookupResult::Unknown;
            drop(buffer.composer.choose(&lookup, &mut RuntimeRng::<R>::new()));
        }
        self.finish(&lookup, &followed, client, buffer);
        MessageAction::Answered(standing)
    }

    fn finish(
        &self,
        lookup: &QuestionContext<'_>,
        followed: &[LookedUpRecord],
        client: ResponseContext<'_>,
        buffer: &mut ResponseBuffer,
    ) {
        let composed = buffer.composer.compose(lookup, followed, R::wall());
        match (lookup.settings.zone_of(lookup.request.name), lookup.plan) {
            (Some(_), _) => client.counters.count(CountedEvent::DomainQuery),
            (None, QuestionPlan::Ask(_)) => client.counters.count(CountedEvent::PtrQuery),
            (
                None,
                QuestionPlan::Settled(_)
                | QuestionPlan::PreparedQuery { .. }
                | QuestionPlan::Recurse,
            ) => {}
        }
        if matches!(lookup.found, LookupResult::Rows { age, .. } if age > STALE) {
            client.counters.count(CountedEvent::StaleQuery);
        }
        if composed.rcode == Rcode::ServFail {
            client.counters.count(CountedEvent::ServerFailure);
        }
        match (composed.cut, lookup.request.kind) {
            (Truncation::Nothing, _) => {}
            (Truncation::Some, RecordType::A | RecordType::Aaaa | RecordType::Any) => {
                client.counters.count(CountedEvent::SampledAnswer);
            }
            (Truncation::Some | Truncation::All, _) => {
                client.counters.count(CountedEvent::PartialAnswer);
            }
        }

        let ResponseBuffer { composer, reply } = buffer;
        reply.clear();
        reply.extend_from_slice(composer.message());
    }

    /// Follows the CNAME chain of a name that is used as an address. `None` if a lookup fails, or the chain loops.
    async fn follow(
        &self,
        current: &ConfiguredDns,
        request: &DnsRequest<'_>,
        first: OwnedName,
        client: ResponseContext<'_>,
    ) -> Option<Vec<LookedUpRecord>> {
        let mut records: Vec<LookedUpRecord> = Vec::new();
        let mut next = Some(first);
        for _ in 0..MAX_HOPS {
            let Some(name) = next
                .take()
                .filter(|name| can_follow(current, request, name))
            else {
                break;
            };
            let more = match current.answers.zone_of(name.as_name()) {
                Some(_) => {
                    self.own_records(current, &request.about(name.as_name()), client.address)
                        .await?
                }
                None => {
                    // Recursors answer ANY as they please (RFC 8482).
                    let kind = if request.kind == RecordType::Any {
                        RecordType::A
                    } else {
                        request.kind
                    };
                    let reply = self
                        .ask_recursors(
                            current,
                            request,
                            (name.as_name(), kind),
                            LongAnswer::Fetch,
                            client,
                        )
                        .await;
                    read_records(&reply?, name.as_name())
                }
            };
            next = more.last().and_then(|record| match &record.content {
                FollowedTarget::Alias(name) => Some(name.clone()),
                FollowedTarget::Address(_)
                | FollowedTarget::Nonexistent
                | FollowedTarget::CutShort => None,
            });
            records.extend(more);

            let mut visited = records
                .iter()
                .map(|it| it.owner.as_name())
                .chain([request.name]);
            if next
                .as_ref()
                .is_some_and(|next| visited.any(|name| name == next.as_name()))
            {
                return None;
            }
        }
        Some(records)
    }

    fn recurses_for(&self, current: &ConfiguredDns, client: IpAddr) -> bool {
        let is_member = |ip| self.subscriptions.router().directory().has_member_at(ip);
        current.recursion_sources.admits(client, is_member, R::now)
    }

    /// Queries the recursors for a name on behalf of `request`.
    async fn ask_recursors(
        &self,
        current: &ConfiguredDns,
        request: &DnsRequest<'_>,
        (name, kind): (Name<'_>, RecordType),
        long: LongAnswer,
        client: ResponseContext<'_>,
    ) -> Option<Vec<u8>> {
        let query = upstream_question(request, name, kind);
        current
            .recursors
            .ask::<R>(&query, client.transport, long, client.counters)
            .await
    }

    /// Executes the lookup of `plan` for the client at this address.
    async fn learn_for(
        &self,
        plan: &QuestionPlan,
        current: &ConfiguredDns,
        client: IpAddr,
    ) -> LookupOutcome {
        match plan {
            QuestionPlan::Ask(ask) => self
                .look(&ask.query, &current.freshness)
                .await
                .map_or(LookupOutcome::Unknown, LookupOutcome::Looked),
            QuestionPlan::PreparedQuery { name } => {
                let carried = Box::pin(self.carry_out(name, &current.freshness, client)).await;
                carried.map_or(LookupOutcome::Unknown, LookupOutcome::Carried)
            }
            QuestionPlan::Settled(_) => LookupOutcome::Nothing,
            QuestionPlan::Recurse => LookupOutcome::Unknown,
        }
    }

    /// The catalog's records for a name in our domain. `None` if the lookup fails.
    async fn own_records(
        &self,
        current: &ConfiguredDns,
        request: &DnsRequest<'_>,
        client: IpAddr,
    ) -> Option<Vec<LookedUpRecord>> {
        let (dns, settings, plan) = self.plan_anywhere(request, &current.answers).await;
        let learned = dns.learn_for(&plan, current, client).await;
        if matches!(learned, LookupOutcome::Unknown) {
            return None;
        }

        let lookup = QuestionContext {
            settings: &settings,
            request,
            plan: &plan,
            found: learned.found(),
        };
        Some(lookup.records(&mut RuntimeRng::<R>::new()))
    }

    /// Adds a server cookie for a client that sent a client cookie. Returns whether it already had a valid one.
    fn give_cookie(&self, request: &mut DnsRequest<'_>, address: IpAddr) -> CookieStatus {
        let Some(cookie) = request.edns.as_ref().and_then(|edns| edns.cookie) else {
            return CookieStatus::Unknown;
        };
        let now = (R::wall().as_unix_nanos() / 1_000_000_000) as u32;
        request.cookie = Some(self.shared.secret.make(cookie.client, address, now));
        self.shared.secret.judge(&cookie, address, now)
    }
}

enum LookupOutcome {
    /// The plan needs no lookup.
    Nothing,
    /// The lookup failed, or is for the recursors.
    Unknown,
    Looked(CatalogAnswer),
    Carried(PreparedOutcome),
}

impl LookupOutcome {
    /// Whether the servers just answered, so that further lookups are worth trying.
    fn is_of_now(&self) -> bool {
        match self {
            LookupOutcome::Looked(looked) => looked.origin == AnswerOrigin::Learned,
            LookupOutcome::Carried(carried) => carried.is_of_now(),
            LookupOutcome::Nothing | LookupOutcome::Unknown => false,
        }
    }

    fn found(&self) -> LookupResult<'_> {
        match self {
            LookupOutcome::Nothing => LookupResult::Nothing,
            LookupOutcome::Unknown => LookupResult::Unknown,
            LookupOutcome::Looked(looked) => found_of(looked),
            LookupOutcome::Carried(carried) => carried.found(),
        }
    }
}

fn found_of(looked: &CatalogAnswer) -> LookupResult<'_> {
    LookupResult::Rows {
        rows: &looked.answer.rows,
        order: InstanceOrder::Shuffled,
        age: looked.age,
    }
}

/// Whether a query goes to the recursors: the name is outside our domain, or is the reverse name of an unknown address.
/// It must have RD set (RFC 1034, section 4.3.1).
fn is_passed_on(lookup: &QuestionContext<'_>) -> bool {
    let is_of_others = match lookup.found {
        _ if *lookup.plan == QuestionPlan::Recurse => true,
        LookupResult::Rows { rows, .. } => {
            found_nothing(rows) && lookup.settings.zone_of(lookup.request.name).is_none()
        }
        LookupResult::Nothing
        | LookupResult::Executed { .. }
        | LookupResult::NoQuery
        | LookupResult::Between
        | LookupResult::Unknown => false,
    };
    is_of_others
        && lookup.settings.recursion == Recursion::Offered
        && lookup.request.recursion_desired
}

/// Whether a name that is used as an address gets resolved: it is ours, or the client wants addresses and recursion.
fn can_follow(current: &ConfiguredDns, request: &DnsRequest<'_>, name: &OwnedName) -> bool {
    let takes_others = matches!(
        request.kind,
        RecordType::A | RecordType::Aaaa | RecordType::Any
    ) && request.recursion_desired;
    current.answers.zone_of(name.as_name()).is_some()
        || (takes_others && current.answers.recursion == Recursion::Offered)
}
