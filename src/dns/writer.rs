//! Encodes a message into a reusable buffer, without allocating per record and without exceeding the size limit.

mod content;
mod names;

pub(super) use content::RecordContent;
pub(super) use names::{Compression, NameTarget, NameWriter};

use super::name::Name;
use super::request::HEADER;
use super::settings::DnsTtl;
use names::WrittenNames;

/// The highest offset that a compression pointer can reach.
const MAX_POINTER: usize = 0x3FFF;

/// The section of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageSection {
    Answer,
    Authority,
    Additional,
}

/// Why a record was not written. The buffer is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordTooLong {
    /// The message would exceed its limit.
    Full,
    /// A name cannot be encoded: a label is empty or over 63 bytes, or the name is over 255.
    NoName,
}

/// A position to roll back to.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriterMark {
    message: usize,
    extras: usize,
    counts: [u16; 3],
    known: WrittenNames,
}

/// A message that is being written.
#[derive(Debug)]
pub(super) struct MessageWriter<'w> {
    /// Header, question, answers and authority.
    message: &'w mut Vec<u8>,
    /// The additional section, which may point to the others.
    extras: &'w mut Vec<u8>,
    pub(super) counts: [u16; 3],
    /// The size limit, excluding OPT.
    limit: usize,
    naming: NameWriter<'w>,
    question: Name<'w>,
    known: WrittenNames,
}

impl<'w> MessageWriter<'w> {
    /// Starts a message with space for the header, and the question.
    pub(super) fn begin(
        message: &'w mut Vec<u8>,
        extras: &'w mut Vec<u8>,
        question: (Name<'w>, &[u8]),
        limit: usize,
        naming: NameWriter<'w>,
    ) -> MessageWriter<'w> {
        message.clear();
        extras.clear();
        message.resize(HEADER, 0);
        message.extend_from_slice(question.1);
        // The offset of the zone in the question, if it is spelled as we write it.
        let zone_at = naming
            .zone_offset
            .filter(|offset| question.0.as_bytes()[*offset..] == *naming.zone.name().as_bytes());
        let known = WrittenNames::at(zone_at.map(|offset| HEADER + offset));
        MessageWriter {
            message,
            extras,
            counts: [0; 3],
            limit,
            naming,
            question: question.0,
            known,
        }
    }

    /// Lets further records fill only `limit` bytes.
    pub(super) fn lower_limit(&mut self, limit: usize) {
        self.limit = self.limit.min(limit);
    }

    /// The current position.
    pub(super) fn mark(&self) -> WriterMark {
        WriterMark {
            message: self.message.len(),
            extras: self.extras.len(),
            counts: self.counts,
            known: self.known,
        }
    }

    /// Rolls back to `mark`.
    pub(super) fn reset(&mut self, mark: WriterMark) {
        self.message.truncate(mark.message);
        self.extras.truncate(mark.extras);
        (self.counts, self.known) = (mark.counts, mark.known);
    }

    /// Appends a record.
    ///
    /// # Errors
    /// It was not written.
    pub(super) fn record(
        &mut self,
        section: MessageSection,
        owner: NameTarget<'_>,
        ttl: DnsTtl,
        content: RecordContent<'_>,
    ) -> Result<(), RecordTooLong> {
        let mark = self.mark();
        let written = self.write(section, owner, ttl, content);
        let written = match written {
            Some(()) if self.message.len() + self.extras.len() > self.limit => {
                Err(RecordTooLong::Full)
            }
            Some(()) => Ok(()),
            None => Err(RecordTooLong::NoName),
        };
        match written {
            Ok(()) => self.counts[section as usize] += 1,
            Err(_) => self.reset(mark),
        }
        written
    }

    /// Appends the additional section and what `end` writes after it.
    pub(super) fn end(self, end: impl FnOnce(&mut Vec<u8>)) {
        self.message.extend_from_slice(self.extras);
        end(self.message);
    }

    /// The offset of the name that lies `skipped` bytes into the data of the record at `record`, whose owner is the
    /// queried name. `None` if a pointer cannot reach it.
    pub(super) fn name_in(&self, record: usize, skipped: usize) -> Option<usize> {
        let owner = if self.message[record] >= 0xC0 {
            2
        } else {
            self.question.as_bytes().len()
        };
        let at = record + owner + 10 + skipped;
        (at <= MAX_POINTER && self.naming.compression == Compression::On).then_some(at)
    }

    /// Bytes of the message without the additional section.
    pub(super) fn len(&self) -> usize {
        self.message.len()
    }

    fn buffer(&mut self, section: MessageSection) -> &mut Vec<u8> {
        match section {
            MessageSection::Answer | MessageSection::Authority => self.message,
            MessageSection::Additional => self.extras,
        }
    }

    fn write(
        &mut self,
        section: MessageSection,
        owner: NameTarget<'_>,
        ttl: DnsTtl,
        content: RecordContent<'_>,
    ) -> Option<()> {
        self.name(section, owner, self.naming.compression)?;
        let to = self.buffer(section);
        let [k0, k1] = content.kind().number().to_be_bytes();
        let [t0, t1, t2, t3] = ttl.as_secs().to_be_bytes();
        // The type, the class IN, the TTL, and room for the length.
        to.extend_from_slice(&[k0, k1, 0, 1, t0, t1, t2, t3, 0, 0]);
        let length_at = to.len() - 2;

        self.content(section, content)?;
        let to = self.buffer(section);
        let length = u16::try_from(to.len() - length_at - 2).ok()?;
        to[length_at..length_at + 2].copy_from_slice(&length.to_be_bytes());
        Some(())
    }
}
