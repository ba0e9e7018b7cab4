//! Composes DNS responses.

use super::choose::ChosenInstance;
use super::context::{FollowedTarget as Followed, LookedUpRecord, LookupResult, QuestionContext};
use super::edns::Opt;
use super::explain;
use super::follow::MAX_HOPS;
use super::grammar::NameMeaning;
use super::kind::{Rcode, RecordType};
use super::name::{Name, OwnedName};
use super::plan::{KnownAnswer, QuestionPlan};
use super::request::Transport;
use super::settings::{DnsSettings, DnsTtl, Recursion};
use super::writer::{
    Compression, MessageSection, MessageWriter, NameTarget, NameWriter, RecordContent,
    RecordTooLong,
};
use super::{node, service, zone};
use muster_model::Timestamp;
use muster_query::Rows;
use rand::Rng;

/// Maximum answer records over UDP without EDNS, regardless of configuration (Consul's limit, which fits 512 bytes).
const MAX_PLAIN: usize = 8;
/// Maximum records that following a CNAME adds to a response without EDNS (Consul's limit).
const MAX_FOLLOWED: usize = 5;

/// Composes responses into reusable buffers.
#[derive(Debug, Default)]
pub struct Composer {
    message: Vec<u8>,
    extras: Vec<u8>,
    picks: Vec<ChosenInstance>,
    why: String,
    /// For the sets that find duplicates. It changes no response.
    hash_seed: u64,
}

/// A summary of a composed response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComposedAnswer {
    /// The response code.
    pub rcode: Rcode,
    /// Records in its answer section.
    pub answers: u16,
    /// Whether records were omitted.
    pub cut: Truncation,
}

/// Whether answer records were omitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    /// All records are in the message.
    Nothing,
    /// Some did not fit.
    Some,
    /// None fit: the client must retry over TCP.
    All,
}

impl Composer {
    /// Randomly selects and orders the instances. Returns the host names, used as addresses of instances or nodes, that
    /// must be resolved to complete the response. Pass their records to [`Composer::compose`].
    pub fn choose<R: Rng>(&mut self, query: &QuestionContext<'_>, rng: &mut R) -> Vec<OwnedName> {
        query.pick(&mut self.picks, query.enough_addresses(), rng);
        self.hash_seed = rng.next_u64();
        query.names_to_follow(&self.picks)
    }

    /// Writes the response. `followed` holds the records of the names that [`Composer::choose`] just returned for the
    /// same query. `now` becomes the SOA serial.
    pub fn compose(
        &mut self,
        query: &QuestionContext<'_>,
        followed: &[LookedUpRecord],
        now: Timestamp,
    ) -> ComposedAnswer {
        let Composer {
            message,
            extras,
            picks,
            why,
            hash_seed,
        } = self;
        let request = query.request;
        let mut opt = request.edns.map(|edns| Opt {
            udp_size: edns.udp_size,
            rcode: 0,
            dnssec_ok: edns.dnssec_ok,
            subnet: edns
                .subnet
                .map(|subnet| (subnet, query.scope(subnet.prefix))),
            cookie: request.cookie,
            explained: None,
        });
        let opt_bytes = opt.map_or(0, |opt| opt.len());
        let limit = request.limit() - opt_bytes;
        let writer = MessageWriter::begin(
            message,
            extras,
            (request.name, request.question),
            limit,
            query.naming(),
        );
        let mut response = ResponseBuilder {
            writer,
            query: *query,
            picks,
            hash_seed: *hash_seed,
            opt_bytes,
            followed,
            now,
            rcode: Rcode::NoError,
            cut: Truncation::Nothing,
        };
        response.fill();
        let composed = response.close(opt.as_ref());
        if let Some(opt) = &mut opt {
            opt.rcode = composed.rcode.number();
            let explained = explain::explain(query, composed.rcode, why)
                .map(|explained| (explained, why.as_str()));
            let whole = Opt { explained, ..*opt };
            let fits = message.len() + whole.len() <= request.limit();
            if fits { whole } else { *opt }.write(message);
        }
        assert!(
            message.len() <= request.limit(),
            "an answer is never longer than the asker takes"
        );
        composed
    }

    /// The last response written, without TCP's length prefix.
    pub fn message(&self) -> &[u8] {
        &self.message
    }
}

impl DnsSettings {
    /// The maximum number of answer records over UDP without EDNS.
    pub fn max_plain_answers(&self) -> usize {
        self.udp_answer_limit.clamp(1, MAX_PLAIN)
    }
}

impl<'a> QuestionContext<'a> {
    /// Whether the response is limited to 512 bytes.
    pub(super) fn is_plain(&self) -> bool {
        self.request.transport == Transport::Udp
            && self
                .request
                .edns
                .is_none_or(|edns| usize::from(edns.udp_size) <= 512)
    }

    /// The maximum number of answer records.
    pub(super) fn max_answers(&self) -> usize {
        if self.is_plain() {
            self.settings.max_plain_answers()
        } else {
            usize::MAX
        }
    }

    /// For a response with only a few of a service's addresses: one more than it holds, which shows truncation.
    fn enough_addresses(&self) -> Option<usize> {
        let is_apex =
            matches!(self.plan, QuestionPlan::Ask(ask) if ask.subject == NameMeaning::Apex);
        let limit = match self.settings.a_record_limit {
            0 => self.max_answers(),
            limit => self.max_answers().min(limit),
        };
        (service::takes_alias(self.request.kind) && !is_apex && limit <= MAX_PLAIN)
            .then(|| limit + 1)
    }

    /// The name writer for this query's zone.
    fn naming(&self) -> NameWriter<'a> {
        let datacenter = match self.found {
            LookupResult::Executed { datacenter, .. } => datacenter,
            LookupResult::Rows { .. }
            | LookupResult::Nothing
            | LookupResult::NoQuery
            | LookupResult::Between
            | LookupResult::Unknown => self.settings.datacenter.as_str(),
        };
        let compression = if self.settings.disable_compression {
            Compression::Off
        } else {
            Compression::On
        };
        let zone = self.settings.zone_of(self.request.name);
        NameWriter {
            zone: zone.map_or(&self.settings.domain, |(zone, _)| zone),
            zone_offset: zone.map(|(_, offset)| offset),
            datacenter,
            compression,
        }
    }

    /// The ECS scope prefix length (RFC 7871 section 7.2.1). Only prepared queries depend on the client's subnet.
    fn scope(&self, prefix: u8) -> u8 {
        match self.plan {
            QuestionPlan::PreparedQuery { .. } => prefix,
            QuestionPlan::Ask(_) | QuestionPlan::Settled(_) | QuestionPlan::Recurse => 0,
        }
    }
}

/// A response under construction.
pub(super) struct ResponseBuilder<'s, 'a> {
    pub(super) writer: MessageWriter<'s>,
    pub(super) query: QuestionContext<'a>,
    pub(super) picks: &'s mut Vec<ChosenInstance>,
    pub(super) hash_seed: u64,
    opt_bytes: usize,
    followed: &'a [LookedUpRecord],
    now: Timestamp,
    rcode: Rcode,
    cut: Truncation,
}

impl ResponseBuilder<'_, '_> {
    fn fill(&mut self) {
        match (self.query.plan, self.query.found) {
            (QuestionPlan::Settled(settled), _) => self.settled(settled),
            (QuestionPlan::Recurse, _) => self.unresolved(),
            (_, LookupResult::Between) => self.negative(Rcode::NoError),
            (QuestionPlan::PreparedQuery { .. }, LookupResult::Executed { service, ttl, .. }) => {
                let ttl = ttl
                    .unwrap_or_else(|| self.query.settings.service_ttl.of(&service.to_lowercase()));
                service::answer(self, ttl);
            }
            (QuestionPlan::PreparedQuery { .. }, LookupResult::NoQuery) => {
                self.negative(Rcode::NxDomain)
            }
            (QuestionPlan::Ask(ask), LookupResult::Rows { rows, .. }) => {
                self.asked(&ask.subject, rows)
            }
            (QuestionPlan::Ask(ask), _) if ask.subject == NameMeaning::Apex => zone::apex(self),
            // A failed lookup must not be reported as NXDOMAIN.
            (QuestionPlan::Ask(_), _) | (QuestionPlan::PreparedQuery { .. }, _) => {
                self.rcode = Rcode::ServFail
            }
        }
    }

    fn settled(&mut self, settled: &KnownAnswer) {
        match settled {
            KnownAnswer::Apex | KnownAnswer::Between => self.negative(Rcode::NoError),
            KnownAnswer::Address(address) => zone::address(self, *address),
            KnownAnswer::Domains => zone::domains(self),
            KnownAnswer::NoName(_) => self.negative(Rcode::NxDomain),
            KnownAnswer::NotOurs => self.rcode = Rcode::Refused,
        }
    }

    fn asked(&mut self, subject: &NameMeaning, rows: &Rows) {
        match (subject, rows) {
            (NameMeaning::Apex, Rows::Instances(_)) => zone::apex(self),
            (
                NameMeaning::Service { name, .. } | NameMeaning::Instance { name, .. },
                Rows::Instances(_),
            ) => {
                let ttl = self.query.settings.service_ttl.of(name);
                service::answer(self, ttl);
            }
            (NameMeaning::Node(_), Rows::NodeServices(found)) => match found {
                Some(found) => node::answer(self, &found.node),
                None => self.negative(Rcode::NxDomain),
            },
            (NameMeaning::ServiceList, Rows::ServiceNames(names)) => zone::services(self, names),
            (NameMeaning::Reverse(_), Rows::Nodes(nodes)) => match nodes.first() {
                Some(node) => zone::reverse(self, NameTarget::Node(node.spec.name.as_str())),
                None => self.no_reverse_match(),
            },
            (NameMeaning::Reverse(_), Rows::Instances(instances)) => match instances.first() {
                Some(instance) => zone::reverse(self, NameTarget::Service(instance.service.name())),
                None => self.no_reverse_match(),
            },
            // The result does not match the plan.
            _ => self.rcode = Rcode::ServFail,
        }
    }

    /// No catalog entry has this address. If there are recursors, they may know it.
    fn no_reverse_match(&mut self) {
        match self.query.settings.recursion {
            Recursion::Offered => self.unresolved(),
            Recursion::Refused => self.negative(Rcode::NxDomain),
        }
    }

    /// The name is outside the zone and was not resolved: no recursor responded, or the client did not request
    /// recursion.
    fn unresolved(&mut self) {
        self.rcode = if self.query.request.recursion_desired {
            Rcode::ServFail
        } else {
            Rcode::Refused
        };
    }

    /// The query type.
    pub(super) fn kind(&self) -> RecordType {
        self.query.request.kind
    }

    /// Appends an answer.
    pub(super) fn answer(
        &mut self,
        ttl: DnsTtl,
        content: RecordContent<'_>,
    ) -> Result<(), RecordTooLong> {
        let written =
            self.writer
                .record(MessageSection::Answer, NameTarget::Question, ttl, content);
        if written == Err(RecordTooLong::Full) {
            self.omit();
        }
        written
    }

    /// Keeps further records from growing the whole message beyond `bytes`.
    pub(super) fn lower_limit(&mut self, bytes: usize) {
        self.writer.lower_limit(bytes - self.opt_bytes);
    }

    /// Notes that answer records were omitted for lack of space.
    pub(super) fn omit(&mut self) {
        self.cut = if self.writer.counts[MessageSection::Answer as usize] == 0 {
            Truncation::All
        } else {
            Truncation::Some
        };
    }

    /// Appends a CNAME for the queried name, and the records of its target.
    pub(super) fn alias(&mut self, ttl: DnsTtl, address: &str) {
        let Some(name) = self.query.name_at(address) else {
            return;
        };
        if name.as_name() == self.query.request.name {
            return self.fail();
        }

        if self
            .answer(ttl, RecordContent::Cname(NameTarget::Whole(name.as_name())))
            .is_err()
        {
            return;
        }
        let max = if self.query.request.edns.is_some() {
            usize::MAX
        } else {
            MAX_FOLLOWED
        };
        for record in self.followed.iter().take(max) {
            let content = match &record.content {
                Followed::Address(address) => RecordContent::Address(*address),
                Followed::Alias(name) => RecordContent::Cname(NameTarget::Whole(name.as_name())),
                // Keep the CNAME: it shows which name does not exist (RFC 2308 section 2.1).
                Followed::Nonexistent => {
                    self.rcode = Rcode::NxDomain;
                    return;
                }
                Followed::CutShort => {
                    self.cut = Truncation::All;
                    return;
                }
            };
            if self.writer.record(
                MessageSection::Answer,
                NameTarget::Whole(record.owner.as_name()),
                record.ttl,
                content,
            ) == Err(RecordTooLong::Full)
            {
                return self.omit();
            }
        }
    }

    /// The end of the CNAME chain that begins at `name`, as far as it was resolved.
    pub(super) fn canonical_name(&self, mut name: OwnedName) -> OwnedName {
        for _ in 0..MAX_HOPS {
            let alias = self
                .followed
                .iter()
                .find_map(|record| match &record.content {
                    Followed::Alias(target) if record.owner == name => Some(target),
                    _ => None,
                });
            match alias {
                Some(target) => name = target.clone(),
                None => break,
            }
        }
        name
    }

    /// Appends a target's resolved addresses to the additional section.
    pub(super) fn target_addresses(&mut self, target: Name<'_>) -> Result<(), RecordTooLong> {
        for record in self.followed {
            if let Followed::Address(address) = record.content
                && record.owner.as_name() == target
            {
                let (owner, content) = (NameTarget::Whole(target), RecordContent::Address(address));
                self.writer
                    .record(MessageSection::Additional, owner, record.ttl, content)?;
            }
        }
        Ok(())
    }

    /// Writes a negative response with the SOA for caching (RFC 2308 section 3), unless records exist but did not fit.
    pub(super) fn negative(&mut self, rcode: Rcode) {
        self.rcode = rcode;
        if self.cut == Truncation::Nothing {
            // Omit the SOA if it does not fit.
            let _ = self.soa(MessageSection::Authority, NameTarget::Zone);
        }
    }

    /// Appends the SOA record.
    pub(super) fn soa(
        &mut self,
        section: MessageSection,
        owner: NameTarget<'_>,
    ) -> Result<(), RecordTooLong> {
        let soa = self.query.settings.soa;
        let serial = (self.now.as_unix_nanos() / 1_000_000_000) as u32;
        self.writer.record(
            section,
            owner,
            soa.min_ttl,
            RecordContent::Soa { serial, soa },
        )
    }

    /// Makes the response NODATA if no answer was written.
    pub(super) fn settle(&mut self) {
        if self.writer.counts[MessageSection::Answer as usize] == 0 && self.rcode != Rcode::ServFail
        {
            self.negative(Rcode::NoError);
        }
    }

    /// Makes the response SERVFAIL.
    pub(super) fn fail(&mut self) {
        self.rcode = Rcode::ServFail;
    }

    /// Writes the header and joins the sections.
    fn close(self, opt: Option<&Opt<'_>>) -> ComposedAnswer {
        let ResponseBuilder {
            writer,
            query,
            rcode,
            cut,
            ..
        } = self;
        let counts = writer.counts;
        let QuestionContext {
            request, settings, ..
        } = query;
        let authoritative = !matches!(rcode, Rcode::ServFail | Rcode::Refused);
        let truncated = match cut {
            Truncation::Nothing => false,
            // One address is enough for a client, and some fail on TC. A client that asks for a list wants all of it.
            Truncation::Some => settings
                .enable_truncate
                .unwrap_or(!service::takes_alias(request.kind)),
            Truncation::All => true,
        };
        let bit = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = 0x80
            | bit(authoritative, 0x04)
            | bit(truncated, 0x02)
            | bit(request.recursion_desired, 0x01);
        let more_flags =
            bit(settings.recursion == Recursion::Offered, 0x80) | (rcode.number() & 0xF) as u8;
        writer.end(|message| {
            message[..2].copy_from_slice(&request.id.to_be_bytes());
            message[2..6].copy_from_slice(&[flags, more_flags, 0, 1]);
            let additional = counts[2] + u16::from(opt.is_some());
            for (at, count) in [counts[0], counts[1], additional].into_iter().enumerate() {
                message[6 + 2 * at..8 + 2 * at].copy_from_slice(&count.to_be_bytes());
            }
        });
        ComposedAnswer {
            rcode,
            answers: counts[0],
            cut,
        }
    }
}
