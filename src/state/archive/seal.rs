//! The seal: a trailer that checksums every preceding byte of an archive, including those that gzip ignores.
//!
//! It is an empty gzip member, so any tool can still read the file. Its extra field (RFC 1952, section 2.3.1.1) holds
//! the length and CRC-32 of everything before it.

use crc32fast::Hasher;
use std::io::{self, Read, Write};

/// Size of a seal in bytes.
pub(super) const LENGTH: usize = 38;
/// Gzip header through XLEN: deflate, only FEXTRA set, no mtime, unknown OS, 16 extra bytes.
const HEAD: [u8; 12] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 0xff, 16, 0];
/// Subfield header: ID and length (12 bytes).
const SUBFIELD: [u8; 4] = [b'M', b'S', 12, 0];
/// An empty final deflate block, with zero CRC-32 and length.
const NOTHING: [u8; 10] = [3, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// Read buffer size.
const READ: usize = 64 * 1024;

/// The seal for `length` preceding bytes with checksum `sum`.
pub(super) fn seal(length: u64, sum: Hasher) -> [u8; LENGTH] {
    let mut seal = Vec::with_capacity(LENGTH);
    seal.extend(HEAD.into_iter().chain(SUBFIELD));
    seal.extend(length.to_le_bytes());
    seal.extend(sum.finalize().to_le_bytes());
    seal.extend(NOTHING);
    seal.try_into().expect("its parts are that long")
}

/// Computes the checksum of everything written through it.
pub(super) struct SumWriter<W> {
    out: W,
    sum: Hasher,
}

impl<W: Write> SumWriter<W> {
    pub(super) fn new(out: W) -> SumWriter<W> {
        SumWriter {
            out,
            sum: Hasher::new(),
        }
    }

    /// The checksum so far.
    pub(super) fn sum(self) -> Hasher {
        self.sum
    }
}

impl<W: Write> Write for SumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.sum.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A reader that withholds the trailing seal. A file without one is passed through whole, so that its other faults are
/// reported.
pub(super) struct Sealed<R> {
    input: R,
    /// Buffered input; unread from `given` on.
    held: Vec<u8>,
    given: usize,
    sum: Hasher,
    length: u64,
}

impl<R: Read> Sealed<R> {
    pub(super) fn new(input: R) -> Sealed<R> {
        Sealed {
            input,
            held: Vec::new(),
            given: 0,
            sum: Hasher::new(),
            length: 0,
        }
    }

    pub(super) fn input_mut(&mut self) -> &mut R {
        &mut self.input
    }

    /// Whether the data matched the seal. Call only at the end of the input.
    pub(super) fn holds(&self) -> bool {
        self.held[self.given..] == seal(self.length, self.sum.clone())
    }

    /// Number of buffered bytes that cannot be part of the seal. Zero at the end.
    fn ready(&mut self) -> io::Result<usize> {
        while self.held.len() - self.given <= LENGTH {
            self.held.drain(..self.given);
            self.given = 0;
            if (&mut self.input)
                .take(READ as u64)
                .read_to_end(&mut self.held)?
                == 0
            {
                let is_seal = self.held.len() == LENGTH && self.held.starts_with(&HEAD);
                return Ok(if is_seal { 0 } else { self.held.len() });
            }
        }
        Ok(self.held.len() - self.given - LENGTH)
    }
}

impl<R: Read> Read for Sealed<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.ready()?.min(bytes.len());
        let next = &self.held[self.given..self.given + count];
        bytes[..count].copy_from_slice(next);
        self.sum.update(next);
        self.length += count as u64;
        self.given += count;
        Ok(count)
    }
}
