//! The chunked transfer coding (RFC 9112, section 7.1).

use super::response::ResponseError;

/// Limit for a chunk-size line, and for the trailer section.
const MAX_CHUNK_LINE_BYTES: usize = 4096;

/// Reads a chunked body.
#[derive(Debug, Default)]
pub struct Chunks {
    state: ChunkState,
    /// Length so far of the current size line or trailer section.
    line: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChunkState {
    /// Reading the digits of a chunk size.
    Size { size: u64, digits: u8 },
    /// Skipping a chunk extension.
    Extension { size: u64 },
    /// Reading chunk data.
    Content { left: u64 },
    /// Expecting the line end after chunk data.
    ContentEnd,
    /// Reading trailers. `is_fresh` is true at the start of a line.
    Trailer { is_fresh: bool },
}

impl Default for ChunkState {
    fn default() -> ChunkState {
        ChunkState::Size { size: 0, digits: 0 }
    }
}

impl Chunks {
    /// Feeds `bytes`, passes chunk data to `sink`, and returns whether the body has ended.
    pub fn take(
        &mut self,
        mut bytes: &[u8],
        sink: &mut impl FnMut(&[u8]),
    ) -> Result<bool, ResponseError> {
        while let Some((&byte, rest)) = bytes.split_first() {
            if let ChunkState::Content { left } = self.state {
                let n = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                sink(&bytes[..n]);
                bytes = &bytes[n..];
                let left = left - n as u64;
                self.state = if left == 0 {
                    ChunkState::ContentEnd
                } else {
                    ChunkState::Content { left }
                };
                continue;
            }
            bytes = rest;
            self.line += 1;
            if self.line > MAX_CHUNK_LINE_BYTES {
                return Err(ResponseError::Chunk);
            }
            if self.step(byte)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Consumes one byte of framing.
    fn step(&mut self, byte: u8) -> Result<bool, ResponseError> {
        self.state = match (self.state, byte) {
            (ChunkState::Size { digits: 0, .. }, b'\n' | b'\r' | b';' | b' ' | b'\t') => {
                return Err(ResponseError::Chunk);
            }
            (ChunkState::Size { size, .. } | ChunkState::Extension { size }, b'\n') => {
                self.begin_chunk(size)
            }
            (ChunkState::Size { size, .. }, b'\r' | b';' | b' ' | b'\t') => {
                ChunkState::Extension { size }
            }
            (ChunkState::Size { digits: 16.., .. }, _) => return Err(ResponseError::Chunk),
            (ChunkState::Size { size, digits }, byte) => {
                let digit = char::from(byte).to_digit(16).ok_or(ResponseError::Chunk)?;
                ChunkState::Size {
                    size: size << 4 | u64::from(digit),
                    digits: digits + 1,
                }
            }
            (ChunkState::Extension { size }, _) => ChunkState::Extension { size },
            (ChunkState::ContentEnd, b'\r') => ChunkState::ContentEnd,
            (ChunkState::ContentEnd, b'\n') => {
                self.line = 0;
                ChunkState::default()
            }
            (ChunkState::ContentEnd, _) => return Err(ResponseError::Chunk),
            (ChunkState::Trailer { is_fresh: true }, b'\n') => return Ok(true),
            (ChunkState::Trailer { is_fresh }, b'\r') => ChunkState::Trailer { is_fresh },
            (ChunkState::Trailer { .. }, byte) => ChunkState::Trailer {
                is_fresh: byte == b'\n',
            },
            (ChunkState::Content { .. }, _) => unreachable!("content is taken in pieces"),
        };
        Ok(false)
    }

    fn begin_chunk(&mut self, size: u64) -> ChunkState {
        self.line = 0;
        if size == 0 {
            ChunkState::Trailer { is_fresh: true }
        } else {
            ChunkState::Content { left: size }
        }
    }
}
