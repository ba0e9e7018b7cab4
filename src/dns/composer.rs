//! Writing answers.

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
use super::settings::{DnsTtl, Recursion};
use super::writer::{Compression, MessageSection, MessageWriter, NameTarget, NameWriter, RecordContent, RecordTooLong};
use super::{node, service, zone};
use crate::logic::query::Rows;
use crate::model::Timestamp;
use rand::Rng;

/// Most answers over UDP without EDNS, whatever is configured (Consul's limit, which fits 512 bytes).
const MAX_PLAIN: usize = 8;
/// Most records that following a name adds to an answer without EDNS (Consul's limit).
const MAX_FOLLOWED: usize = 5;

/// Writes answers, one after the other, into buffers that it keeps.
#[derive(Debug, Default)]
pub struct Composer {
    message: Vec<u8>,
    extras: Vec<u8>,
    picks: Vec<ChosenInstance>,
    why: String,
}

/// What an answer came out as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComposedAnswer {
    /// Its code.
    pub rcode: Rcode,
    /// Records in its answer section.
    pub answers: u16,
    /// Whether there would have been more of them.
    pub cut: Truncation,
}

/// Whether answers were left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    /// All records are in the message.
    Nothing,
    /// Some were, for want of room.
    Some,
    /// All were: the asker must come by TCP.
    All,
}

impl Composer {
    /// Decides by chance which instances are answered and in which order. Returns the names that have to be resolved
    /// for the answer to be whole: those that are the addresses of instances or nodes. What was found under them goes
    /// into [`Composer::compose`].
    pub fn choose<R: Rng>(&mut self, query: &QuestionContext<'_>, rng: &mut R) -> Vec<OwnedName> {
        query.pick(&mut self.picks, rng);
        query.names_to_follow(&self.picks)
    }

    /// Writes the answer, with the records that were found under the names that [`Composer::choose`] returned for the
    /// same inquiry just before. `now` numbers the zone.
    pub fn compose(&mut self, query: &QuestionContext<'_>, followed: &[LookedUpRecord], now: Timestamp) -> ComposedAnswer {
        let Composer { message, extras, picks, why } = self;
        let request = query.request;
        let mut opt = request.edns.map(|edns| Opt {
            udp_size: edns.udp_size,
            rcode: 0,
            dnssec_ok: edns.dnssec_ok,
            subnet: edns.subnet.map(|subnet| (subnet, query.scope(subnet.prefix))),
            cookie: request.cookie,
            explained: None,
        });
        let limit = request.limit() - opt.map_or(0, |opt| opt.len());
        let writer = MessageWriter::begin(message, extras, (request.name, request.question), limit, query.naming());
        let mut response = ResponseBuilder { writer, query: *query, picks, followed, now, rcode: Rcode::NoError, cut: Truncation::Nothing };
        response.fill();
        let composed = response.close(opt.as_ref());
        if let Some(opt) = &mut opt {
            opt.rcode = composed.rcode.number();
            let explained = explain::explain(query, composed.rcode, why).map(|explained| (explained, why.as_str()));
            let whole = Opt { explained, ..*opt };
            let fits = message.len() + whole.len() <= request.limit();
            if fits { whole } else { *opt }.write(message);
        }
        assert!(message.len() <= request.limit(), "an answer is never longer than the asker takes");
        composed
    }

    /// The answer that was written last, without TCP's length.
    pub fn message(&self) -> &[u8] {
        &self.message
    }
}

impl<'a> QuestionContext<'a> {
    /// How names of ours are written.
    fn naming(&self) -> NameWriter<'a> {
        let datacenter = match self.found {
            LookupResult::Executed { datacenter, .. } => datacenter,
            LookupResult::Rows { .. } | LookupResult::Nothing | LookupResult::NoQuery | LookupResult::Between | LookupResult::Unknown => {
                self.settings.datacenter.as_str()
            }
        };
        let compression = if self.settings.disable_compression { Compression::Off } else { Compression::On };
        let zone = self.settings.zone_of(self.request.name);
        NameWriter {
            zone: zone.map_or(&self.settings.domain, |(zone, _)| zone),
            zone_offset: zone.map(|(_, offset)| offset),
            datacenter,
            compression,
        }
    }

    /// For how many bits of the asker's subnet an answer holds (RFC 7871 section 7.2.1): only prepared queries look at
    /// it.
    fn scope(&self, prefix: u8) -> u8 {
        match self.plan {
            QuestionPlan::PreparedQuery { .. } => prefix,
            QuestionPlan::Ask(_) | QuestionPlan::Settled(_) | QuestionPlan::Recurse => 0,
        }
    }
}

/// An answer that is being written.
pub(super) struct ResponseBuilder<'s, 'a> {
    pub(super) writer: MessageWriter<'s>,
    pub(super) query: QuestionContext<'a>,
    pub(super) picks: &'s mut Vec<ChosenInstance>,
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
                let ttl = ttl.unwrap_or_else(|| self.query.settings.service_ttl.of(&service.to_lowercase()));
                service::answer(self, ttl);
            }
            (QuestionPlan::PreparedQuery { .. }, LookupResult::NoQuery) => self.negative(Rcode::NxDomain),
            (QuestionPlan::Ask(ask), LookupResult::Rows { rows, .. }) => self.asked(&ask.subject, rows),
            (QuestionPlan::Ask(ask), _) if ask.subject == NameMeaning::Apex => zone::apex(self),
            // Whoever could not be asked did not say that there is no such name.
            (QuestionPlan::Ask(_), _) | (QuestionPlan::PreparedQuery { .. }, _) => self.rcode = Rcode::ServFail,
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
            (NameMeaning::Service { name, .. } | NameMeaning::Instance { name, .. }, Rows::Instances(_)) => {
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
            // Another answer than to what was asked says nothing.
            _ => self.rcode = Rcode::ServFail,
        }
    }

    /// Nobody in the catalog has an address. Where there are recursors, others may.
    fn no_reverse_match(&mut self) {
        match self.query.settings.recursion {
            Recursion::Offered => self.unresolved(),
            Recursion::Refused => self.negative(Rcode::NxDomain),
        }
    }

    /// A name is the recursors' to answer, and they did not: none could, or the asker does not want them to be asked.
    fn unresolved(&mut self) {
        self.rcode = if self.query.request.recursion_desired { Rcode::ServFail } else { Rcode::Refused };
    }

    /// What is asked for.
    pub(super) fn kind(&self) -> RecordType {
        self.query.request.kind
    }

    /// Whether the answer goes where no more than 512 bytes can be counted on.
    pub(super) fn is_plain(&self) -> bool {
        let request = self.query.request;
        request.transport == Transport::Udp && request.edns.is_none_or(|edns| usize::from(edns.udp_size) <= 512)
    }

    /// The most answers, of which there could be more.
    pub(super) fn max_answers(&self) -> usize {
        let limit = self.query.settings.udp_answer_limit;
        if self.is_plain() { limit.clamp(1, MAX_PLAIN) } else { usize::MAX }
    }

    /// Appends an answer.
    pub(super) fn answer(&mut self, ttl: DnsTtl, content: RecordContent<'_>) -> Result<(), RecordTooLong> {
        let written = self.writer.record(MessageSection::Answer, NameTarget::Question, ttl, content);
        if written == Err(RecordTooLong::Full) {
            self.omit();
        }
        written
    }

    /// Answers are left out for want of room.
    pub(super) fn omit(&mut self) {
        self.cut = if self.writer.counts[MessageSection::Answer as usize] == 0 { Truncation::All } else { Truncation::Some };
    }

    /// Appends another name for the one that was asked, and what was found under it.
    pub(super) fn alias(&mut self, ttl: DnsTtl, address: &str) {
        let Some(name) = self.query.name_at(address) else { return };
        if self.answer(ttl, RecordContent::Cname(NameTarget::Whole(name.as_name()))).is_err() {
            return;
        }
        let most = if self.query.request.edns.is_some() { usize::MAX } else { MAX_FOLLOWED };
        for record in self.followed.iter().take(most) {
            let content = match &record.content {
                Followed::Address(address) => RecordContent::Address(*address),
                Followed::Alias(name) => RecordContent::Cname(NameTarget::Whole(name.as_name())),
                // The alias stays: it says whose fault it is (RFC 2308 section 2.1).
                Followed::Nonexistent => {
                    self.rcode = Rcode::NxDomain;
                    return;
                }
                Followed::CutShort => {
                    self.cut = Truncation::All;
                    return;
                }
            };
            if self.writer.record(MessageSection::Answer, NameTarget::Whole(record.owner.as_name()), record.ttl, content)
                == Err(RecordTooLong::Full)
            {
                return self.omit();
            }
        }
    }

    /// Appends what was found under the name of a target to the additional section.
    pub(super) fn target_addresses(&mut self, target: Name<'_>) -> Result<(), RecordTooLong> {
        let mut next = Some(target);
        for _ in 0..=MAX_HOPS {
            let Some(owner) = next.take() else { break };
            for record in self.followed.iter().filter(|record| record.owner.as_name() == owner) {
                let content = match &record.content {
                    Followed::Address(address) => RecordContent::Address(*address),
                    Followed::Alias(name) => {
                        next = Some(name.as_name());
                        RecordContent::Cname(NameTarget::Whole(name.as_name()))
                    }
                    Followed::Nonexistent | Followed::CutShort => continue,
                };
                self.writer.record(MessageSection::Additional, NameTarget::Whole(owner), record.ttl, content)?;
            }
        }
        Ok(())
    }

    /// Says that there is nothing, and for how long that may be remembered (RFC 2308 section 3), unless something is
    /// there but found no room.
    pub(super) fn negative(&mut self, rcode: Rcode) {
        self.rcode = rcode;
        if self.cut == Truncation::Nothing {
            // One that finds no room is missing.
            let _ = self.soa(MessageSection::Authority, NameTarget::Zone);
        }
    }

    /// Appends the zone's record.
    pub(super) fn soa(&mut self, section: MessageSection, owner: NameTarget<'_>) -> Result<(), RecordTooLong> {
        let soa = self.query.settings.soa;
        let serial = (self.now.as_unix_nanos() / 1_000_000_000) as u32;
        self.writer.record(section, owner, soa.min_ttl, RecordContent::Soa { serial, soa })
    }

    /// Says that there is such a name without what was asked for, if no answer was written.
    pub(super) fn settle(&mut self) {
        if self.writer.counts[MessageSection::Answer as usize] == 0 {
            self.negative(Rcode::NoError);
        }
    }

    /// Nobody could tell.
    pub(super) fn fail(&mut self) {
        self.rcode = Rcode::ServFail;
    }

    /// Writes the header and joins the sections.
    fn close(self, opt: Option<&Opt<'_>>) -> ComposedAnswer {
        let ResponseBuilder { writer, query, rcode, cut, .. } = self;
        let counts = writer.counts;
        let QuestionContext { request, settings, .. } = query;
        let authoritative = !matches!(rcode, Rcode::ServFail | Rcode::Refused);
        let truncated = match cut {
            Truncation::Nothing => false,
            Truncation::Some => settings.enable_truncate,
            Truncation::All => true,
        };
        let bit = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = 0x80 | bit(authoritative, 0x04) | bit(truncated, 0x02) | bit(request.recursion_desired, 0x01);
        let more_flags = bit(settings.recursion == Recursion::Offered, 0x80) | (rcode.number() & 0xF) as u8;
        writer.end(|message| {
            message[..2].copy_from_slice(&request.id.to_be_bytes());
            message[2..6].copy_from_slice(&[flags, more_flags, 0, 1]);
            let additional = counts[2] + u16::from(opt.is_some());
            for (at, count) in [counts[0], counts[1], additional].into_iter().enumerate() {
                message[6 + 2 * at..8 + 2 * at].copy_from_slice(&count.to_be_bytes());
            }
        });
        ComposedAnswer { rcode, answers: counts[0], cut }
    }
}
