//! One question, from message to message.

use super::Dns;
use super::counters::{CountedEvent, DnsCounters};
use super::lookup::{AnswerOrigin, CatalogAnswer};
use super::prepared::PreparedOutcome;
use super::recursor::LongAnswer;
use super::settings::ConfiguredDns;
use crate::dns::{
    Composer, CookieStatus, DnsRequest, FollowedTarget, InstanceOrder, LookedUpRecord, LookupResult, MAX_HOPS, Name, NamesBelow, OwnedName,
    PLAIN_UDP, QuestionContext, QuestionPlan, Rcode, RecordType, Recursion, Transport, found_nothing, read_records, relay,
    upstream_question,
};
use crate::runtime::{Runtime, RuntimeRng};
use std::net::IpAddr;
use std::time::Duration;

/// An answer that is older counts as stale, as in Consul.
const STALE: Duration = Duration::from_secs(5);

/// What becomes of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageAction {
    /// It is answered: the reply is on the desk. Says what is known of the asker's address.
    Answered(CookieStatus),
    /// It is not answered.
    Silence,
    /// Something has to be waited for.
    Wait(AwaitedSource),
}

/// Whom an answer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AwaitedSource {
    /// The cluster's servers.
    Servers,
    /// Recursors, which are other people's and may all be silent.
    Recursors,
}

/// What a task writes its answers with.
#[derive(Debug, Default)]
pub(super) struct ResponseBuffer {
    composer: Composer,
    /// The reply that was written last.
    pub(super) reply: Vec<u8>,
}

impl ResponseBuffer {
    fn put(&mut self, reply: &[u8]) {
        self.reply.clear();
        self.reply.extend_from_slice(reply);
    }
}

/// Where and for whom a message is answered.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseContext<'a> {
    pub(super) address: IpAddr,
    pub(super) transport: Transport,
    pub(super) counters: &'a DnsCounters,
}

impl<R: Runtime> Dns<R> {
    /// Answers `message` from what is at hand.
    pub(super) fn answer_now(&self, message: &[u8], asker: ResponseContext<'_>, desk: &mut ResponseBuffer) -> MessageAction {
        let mut request = match DnsRequest::read(message, asker.transport) {
            Ok(request) => request,
            Err(refused) => {
                asker.counters.refuse(refused.reason);
                let Some(reply) = &refused.reply else { return MessageAction::Silence };
                desk.put(reply);
                return MessageAction::Answered(CookieStatus::Unknown);
            }
        };
        let current = self.shared.current.load();
        let standing = self.give_cookie(&mut request, asker.address);
        let plan = QuestionPlan::of(request.name, request.kind, &current.answers);
        let looked;
        let found = match &plan {
            QuestionPlan::Settled(_) if self.may_lie_elsewhere(&plan) => return MessageAction::Wait(AwaitedSource::Servers),
            QuestionPlan::Settled(_) => LookupResult::Nothing,
            QuestionPlan::PreparedQuery { .. } => return MessageAction::Wait(AwaitedSource::Servers),
            QuestionPlan::Ask(ask) => {
                let Some(at_hand) = self.look_now(&ask.query, &current.freshness) else {
                    return MessageAction::Wait(AwaitedSource::Servers);
                };
                looked = at_hand;
                found_of(&looked)
            }
            QuestionPlan::Recurse => LookupResult::Unknown,
        };
        let mut inquiry = QuestionContext { settings: &current.answers, request: &request, plan: &plan, found };
        if is_passed_on(&inquiry) {
            return MessageAction::Wait(AwaitedSource::Recursors);
        }
        match inquiry.names_below() {
            Some(NamesBelow::Certain) => inquiry.found = LookupResult::Between,
            Some(NamesBelow::Ask(query)) => match self.look_now(&query, &current.freshness) {
                Some(below) if inquiry.has_below(&below.answer.rows) => inquiry.found = LookupResult::Between,
                Some(_) => {}
                None => return MessageAction::Wait(AwaitedSource::Servers),
            },
            None => {}
        }
        let names = desk.composer.choose(&inquiry, &mut RuntimeRng::<R>::new());
        if names.iter().any(|name| can_follow(&current, &request, name)) {
            return MessageAction::Wait(AwaitedSource::Recursors);
        }
        self.finish(&inquiry, &[], asker, desk);
        MessageAction::Answered(standing)
    }

    /// Answers `message`, asking servers and recursors where that is needed.
    pub(super) async fn answer_in_time(&self, message: &[u8], asker: ResponseContext<'_>, desk: &mut ResponseBuffer) -> MessageAction {
        // It was read before, or it would not have to wait.
        let Ok(mut request) = DnsRequest::read(message, asker.transport) else { return MessageAction::Silence };
        let current = self.shared.current.load_full();
        let standing = self.give_cookie(&mut request, asker.address);
        let (dns, settings, plan) = self.plan_anywhere(&request, &current.answers).await;
        let learned = dns.learn_for(&plan, &current, asker.address).await;
        let found = learned.found();
        let mut inquiry = QuestionContext { settings: &settings, request: &request, plan: &plan, found };
        if is_passed_on(&inquiry) {
            // Who takes no more than everyone does comes back over TCP.
            let long = if request.limit() > PLAIN_UDP { LongAnswer::Fetch } else { LongAnswer::Leave };
            if let Some(mut reply) = self.ask_recursors(&current, &request, (request.name, request.kind), long, asker).await {
                relay(&mut reply, &request);
                desk.put(&reply);
                return MessageAction::Answered(standing);
            }
        }
        let below = match inquiry.names_below() {
            Some(NamesBelow::Certain) => true,
            // Servers that are away would be waited for.
            Some(NamesBelow::Ask(query)) if learned.is_of_now() => {
                dns.look(&query, &current.freshness).await.is_some_and(|below| inquiry.has_below(&below.answer.rows))
            }
            Some(NamesBelow::Ask(_)) | None => false,
        };
        if below {
            inquiry.found = LookupResult::Between;
        }
        let (mut followed, mut is_told) = (Vec::new(), true);
        for name in desk.composer.choose(&inquiry, &mut RuntimeRng::<R>::new()) {
            let found = self.follow(&current, &request, name, asker).await;
            is_told &= found.is_some();
            for record in found.unwrap_or_default() {
                if !followed.contains(&record) {
                    followed.push(record);
                }
            }
        }
        let asks_address = matches!(request.kind, RecordType::A | RecordType::Aaaa | RecordType::Any);
        if asks_address && !is_told && followed.is_empty() {
            // The name alone would say that it has no address.
            inquiry.found = LookupResult::Unknown;
            drop(desk.composer.choose(&inquiry, &mut RuntimeRng::<R>::new()));
        }
        self.finish(&inquiry, &followed, asker, desk);
        MessageAction::Answered(standing)
    }

    fn finish(&self, inquiry: &QuestionContext<'_>, followed: &[LookedUpRecord], asker: ResponseContext<'_>, desk: &mut ResponseBuffer) {
        let composed = desk.composer.compose(inquiry, followed, R::wall());
        match (inquiry.settings.zone_of(inquiry.request.name), inquiry.plan) {
            (Some(_), _) => asker.counters.count(CountedEvent::DomainQuery),
            (None, QuestionPlan::Ask(_)) => asker.counters.count(CountedEvent::PtrQuery),
            (None, QuestionPlan::Settled(_) | QuestionPlan::PreparedQuery { .. } | QuestionPlan::Recurse) => {}
        }
        if matches!(inquiry.found, LookupResult::Rows { age, .. } if age > STALE) {
            asker.counters.count(CountedEvent::StaleQuery);
        }
        if composed.rcode == Rcode::ServFail {
            asker.counters.count(CountedEvent::ServerFailure);
        }
        let ResponseBuffer { composer, reply } = desk;
        reply.clear();
        reply.extend_from_slice(composer.message());
    }

    /// What is found under a name that stands for an address, one name after the other. `None` if recursors should know
    /// and cannot tell.
    async fn follow(
        &self,
        current: &ConfiguredDns,
        request: &DnsRequest<'_>,
        first: OwnedName,
        asker: ResponseContext<'_>,
    ) -> Option<Vec<LookedUpRecord>> {
        let mut records: Vec<LookedUpRecord> = Vec::new();
        let mut next = Some(first);
        for _ in 0..MAX_HOPS {
            let Some(name) = next.take().filter(|name| can_follow(current, request, name)) else { break };
            let more = match current.answers.zone_of(name.as_name()) {
                Some(_) => self.own_records(current, &request.about(name.as_name()), asker.address).await,
                None => {
                    // ANY is answered as it pleases recursors (RFC 8482).
                    let kind = if request.kind == RecordType::Any { RecordType::A } else { request.kind };
                    let reply = self.ask_recursors(current, request, (name.as_name(), kind), LongAnswer::Fetch, asker).await;
                    read_records(&reply?, name.as_name())
                }
            };
            next = more.last().and_then(|record| match &record.content {
                FollowedTarget::Alias(name) => Some(name.clone()),
                FollowedTarget::Address(_) | FollowedTarget::Nonexistent | FollowedTarget::CutShort => None,
            });
            records.extend(more);
        }
        Some(records)
    }

    /// Asks recursors about a name for who sent `request`.
    async fn ask_recursors(
        &self,
        current: &ConfiguredDns,
        request: &DnsRequest<'_>,
        (name, kind): (Name<'_>, RecordType),
        long: LongAnswer,
        asker: ResponseContext<'_>,
    ) -> Option<Vec<u8>> {
        let query = upstream_question(request, name, kind);
        current.recursors.ask::<R>(&query, asker.transport, long, asker.counters).await
    }

    /// Asks what a plan asks, for who is at that address.
    async fn learn_for(&self, plan: &QuestionPlan, current: &ConfiguredDns, asker: IpAddr) -> LookupOutcome {
        match plan {
            QuestionPlan::Ask(ask) => self.look(&ask.query, &current.freshness).await.map_or(LookupOutcome::Unknown, LookupOutcome::Looked),
            QuestionPlan::PreparedQuery { name } => {
                let carried = Box::pin(self.carry_out(name, &current.freshness, asker)).await;
                carried.map_or(LookupOutcome::Unknown, LookupOutcome::Carried)
            }
            QuestionPlan::Settled(_) => LookupOutcome::Nothing,
            QuestionPlan::Recurse => LookupOutcome::Unknown,
        }
    }

    /// What the catalog has under a name of ours.
    async fn own_records(&self, current: &ConfiguredDns, request: &DnsRequest<'_>, asker: IpAddr) -> Vec<LookedUpRecord> {
        let (dns, settings, plan) = self.plan_anywhere(request, &current.answers).await;
        let learned = dns.learn_for(&plan, current, asker).await;
        let found = learned.found();
        QuestionContext { settings: &settings, request, plan: &plan, found }.records(&mut RuntimeRng::<R>::new())
    }

    /// Gives an asker that brought its cookie one of ours, and says whether it had one.
    fn give_cookie(&self, request: &mut DnsRequest<'_>, address: IpAddr) -> CookieStatus {
        let Some(cookie) = request.edns.as_ref().and_then(|edns| edns.cookie) else { return CookieStatus::Unknown };
        let now = (R::wall().as_unix_nanos() / 1_000_000_000) as u32;
        request.cookie = Some(self.shared.secret.make(cookie.client, address, now));
        self.shared.secret.judge(&cookie, address, now)
    }
}

/// What came of asking what a plan asks.
enum LookupOutcome {
    /// Nothing had to be asked.
    Nothing,
    /// Nobody could tell, or recursors have to.
    Unknown,
    Looked(CatalogAnswer),
    Carried(PreparedOutcome),
}

impl LookupOutcome {
    /// Whether servers answered just now, so that they can be asked for more.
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
    LookupResult::Rows { rows: &looked.answer.rows, order: InstanceOrder::Shuffled, age: looked.age }
}

/// Whether a question is for the recursors: the name is not ours, or it is that of an address that nobody here has.
/// They are asked only for who wants it (RFC 1034 section 4.3.1): a resolver that asks without RD looks for others
/// itself.
fn is_passed_on(inquiry: &QuestionContext<'_>) -> bool {
    let is_of_others = match inquiry.found {
        _ if *inquiry.plan == QuestionPlan::Recurse => true,
        LookupResult::Rows { rows, .. } => found_nothing(rows) && inquiry.settings.zone_of(inquiry.request.name).is_none(),
        LookupResult::Nothing | LookupResult::Executed { .. } | LookupResult::NoQuery | LookupResult::Between | LookupResult::Unknown => {
            false
        }
    };
    is_of_others && inquiry.settings.recursion == Recursion::Offered && inquiry.request.recursion_desired
}

/// Whether a name that stands for an address is looked up: it is ours, or the recursors are asked, for who asks for
/// addresses and wants that.
fn can_follow(current: &ConfiguredDns, request: &DnsRequest<'_>, name: &OwnedName) -> bool {
    let takes_others = matches!(request.kind, RecordType::A | RecordType::Aaaa | RecordType::Any) && request.recursion_desired;
    current.answers.zone_of(name.as_name()).is_some() || (takes_others && current.answers.recursion == Recursion::Offered)
}
