//! Encodes names, compressing the suffixes of those in our own zone.

use super::{MAX_POINTER, MessageSection, MessageWriter};
use crate::name::{MAX_NAME_LEN, Name, push_label, push_text};
use crate::request::HEADER;
use crate::settings::Domain;
use std::net::IpAddr;

/// A name to be written.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NameTarget<'a> {
    /// The queried name, in its original case.
    Question,
    /// The queried zone.
    Zone,
    /// One label below the zone.
    BelowZone(&'static str),
    /// One label below the queried name.
    BelowQuestion(&'a str),
    /// `_name._tcp` below the zone.
    Browsed(&'a str),
    /// `name.node.<dc>` below the zone.
    Node(&'a str),
    /// `name.service.<dc>` below the zone.
    Service(&'a str),
    /// `hex.addr.<dc>` below the zone.
    Hex(IpAddr),
    /// A name outside our domain, written as it is.
    Whole(Name<'a>),
    /// A name already at this offset of the message.
    Written(usize),
}

/// The zone and options for encoding names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NameWriter<'a> {
    /// The queried domain, or else the primary one. Generated names lie in it.
    pub(crate) zone: &'a Domain,
    /// Its offset in the queried name.
    pub(crate) zone_offset: Option<usize>,
    pub(crate) datacenter: &'a str,
    pub(crate) compression: Compression,
}

/// Whether name compression is used (RFC 1035 section 4.1.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    On,
    Off,
}

/// The offsets of suffixes that are already in the message.
#[derive(Debug, Clone, Copy)]
pub(super) struct WrittenNames {
    domain: Option<usize>,
    node: Option<usize>,
    addr: Option<usize>,
    service: Option<usize>,
}

/// The label between a name and its datacenter.
#[derive(Debug, Clone, Copy)]
enum ZoneWord {
    Node,
    Addr,
    Service,
}

impl ZoneWord {
    const fn as_str(self) -> &'static str {
        match self {
            ZoneWord::Node => "node",
            ZoneWord::Addr => "addr",
            ZoneWord::Service => "service",
        }
    }
}

impl WrittenNames {
    pub(super) fn at(domain: Option<usize>) -> WrittenNames {
        WrittenNames {
            domain,
            node: None,
            addr: None,
            service: None,
        }
    }

    fn of(&mut self, word: ZoneWord) -> &mut Option<usize> {
        match word {
            ZoneWord::Node => &mut self.node,
            ZoneWord::Addr => &mut self.addr,
            ZoneWord::Service => &mut self.service,
        }
    }
}

impl MessageWriter<'_> {
    /// Appends a name. `None` if it is invalid; part of it may have been appended.
    pub(super) fn name(
        &mut self,
        section: MessageSection,
        target: NameTarget<'_>,
        compression: Compression,
    ) -> Option<()> {
        let squeeze = match (compression, self.naming.compression) {
            (Compression::On, Compression::On) => PointerUse::Yes,
            (Compression::Off, _) | (_, Compression::Off) => PointerUse::No,
        };
        let begun = self.buffer(section).len();
        let to = self.buffer(section);
        match target {
            NameTarget::Question => self.question(section, begun, squeeze),
            NameTarget::Zone => self.zone(section, begun, squeeze),
            NameTarget::BelowZone(label) => {
                push_label(to, label.as_bytes())?;
                self.zone(section, begun, squeeze)
            }
            NameTarget::BelowQuestion(label) => {
                push_label(to, label.as_bytes())?;
                self.question(section, begun, squeeze)
            }
            NameTarget::Browsed(service) => {
                push_marked(to, service)?;
                push_label(to, b"_tcp")?;
                self.zone(section, begun, squeeze)
            }
            NameTarget::Node(name) => {
                push_text(to, name)?;
                self.ours(section, begun, ZoneWord::Node, squeeze)
            }
            NameTarget::Service(name) => {
                push_text(to, name)?;
                self.ours(section, begun, ZoneWord::Service, squeeze)
            }
            NameTarget::Hex(address) => {
                push_hex(to, address);
                self.ours(section, begun, ZoneWord::Addr, squeeze)
            }
            NameTarget::Whole(name) => {
                to.extend_from_slice(name.as_bytes());
                Some(())
            }
            NameTarget::Written(at) => {
                self.point(section, at);
                Some(())
            }
        }
    }

    /// Whether the bytes written since `begun`, plus `rest`, fit the maximum name length.
    fn fits(&mut self, section: MessageSection, begun: usize, rest: usize) -> Option<()> {
        (self.buffer(section).len() - begun + rest <= MAX_NAME_LEN).then_some(())
    }

    fn point(&mut self, section: MessageSection, at: usize) {
        assert!(at <= MAX_POINTER, "a pointer has fourteen bits");
        self.buffer(section)
            .extend_from_slice(&(0xC000 | at as u16).to_be_bytes());
    }

    fn question(
        &mut self,
        section: MessageSection,
        begun: usize,
        squeeze: PointerUse,
    ) -> Option<()> {
        let question = self.question;
        self.fits(section, begun, question.as_bytes().len())?;
        match squeeze {
            PointerUse::Yes => self.point(section, HEADER),
            PointerUse::No => self.buffer(section).extend_from_slice(question.as_bytes()),
        }
        Some(())
    }

    /// Appends the zone.
    fn zone(&mut self, section: MessageSection, begun: usize, squeeze: PointerUse) -> Option<()> {
        let zone = self.naming.zone.name();
        self.fits(section, begun, zone.as_bytes().len())?;
        match self.known.domain.filter(|_| squeeze == PointerUse::Yes) {
            Some(at) => self.point(section, at),
            None => self.buffer(section).extend_from_slice(zone.as_bytes()),
        }
        Some(())
    }

    /// Appends `word.<dc>` and the zone.
    fn ours(
        &mut self,
        section: MessageSection,
        begun: usize,
        word: ZoneWord,
        squeeze: PointerUse,
    ) -> Option<()> {
        let squeezed = squeeze == PointerUse::Yes;
        let (datacenter, domain) = (self.naming.datacenter, self.naming.zone.name());
        self.fits(
            section,
            begun,
            word.as_str().len() + datacenter.len() + 2 + domain.as_bytes().len(),
        )?;
        if let Some(at) = self.known.of(word).filter(|_| squeezed) {
            self.point(section, at);
            return Some(());
        }
        let word_begun = self.buffer(section).len();
        push_label(self.buffer(section), word.as_str().as_bytes())?;
        push_label(self.buffer(section), datacenter.as_bytes())?;
        let domain_begun = self.buffer(section).len();
        match self.known.domain.filter(|_| squeezed) {
            Some(at) => self.point(section, at),
            None => self.buffer(section).extend_from_slice(domain.as_bytes()),
        }
        match section {
            // The additional section is moved at the end, so nothing may point into it.
            MessageSection::Additional => {}
            MessageSection::Answer | MessageSection::Authority => {
                let within = |at: usize| (at <= MAX_POINTER).then_some(at);
                self.known.domain = self.known.domain.or(within(domain_begun));
                *self.known.of(word) = self.known.of(word).or(within(word_begun));
            }
        }
        Some(())
    }
}

/// Whether pointers are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PointerUse {
    Yes,
    No,
}

/// `_` and a service's name as one label.
fn push_marked(to: &mut Vec<u8>, service: &str) -> Option<()> {
    let at = to.len();
    push_label(to, service.as_bytes())?;
    to.insert(at + 1, b'_');
    to[at] = to[at].checked_add(1).filter(|length| *length <= 63)?;
    Some(())
}

/// An address as one label of 8 or 32 hexadecimal digits.
fn push_hex(to: &mut Vec<u8>, address: IpAddr) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut push = |bytes: &[u8]| {
        to.push(2 * bytes.len() as u8);
        bytes.iter().for_each(|byte| {
            to.extend_from_slice(&[
                DIGITS[usize::from(byte >> 4)],
                DIGITS[usize::from(byte & 15)],
            ])
        });
    };
    match address {
        IpAddr::V4(address) => push(&address.octets()),
        IpAddr::V6(address) => push(&address.octets()),
    }
}
