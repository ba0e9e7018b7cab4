//! Streaming archive reader with full verification.

use super::seal::Sealed;
use super::write::hex;
use super::{MAX_STATE_BYTES, META, Meta, STATE, SUMS, ustar};
use crate::State;
use crate::snapshot::{Loader, SnapshotOrigin};
use flate2::read::MultiGzDecoder;
use ring::digest::{Context, SHA256, digest};
use std::io::{self, Read};

/// Maximum size of `meta.json` and `SHA256SUMS`, in bytes.
const MAX_TEXT_BYTES: u64 = 64 * 1024;
/// Maximum bytes after the last file. Tar pads to 10 KiB, and some implementations further.
const MAX_TRAILER_BYTES: u64 = 64 * 1024;

/// Why an archive cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// Not gzip, corrupt or truncated.
    #[error("failed to decompress snapshot: {0}")]
    Compression(io::Error),
    /// The decompressed content is not a valid archive.
    #[error("failed to read snapshot file: {0}")]
    Shape(String),
    /// `meta.json` describes another kind of archive.
    #[error("failed to read snapshot metadata: {0}")]
    Meta(String),
    /// A member file does not match its checksum.
    #[error("failed checking integrity of snapshot: hash check failed for {0:?}")]
    Sum(&'static str),
    /// The trailer is missing or does not match, although the content is readable.
    #[error(
        "failed checking integrity of snapshot: it is not as it was saved, to the last bit: packed again, damaged or cut off"
    )]
    Seal,
}

/// A streaming reader. The data is unverified until [`ArchiveReader::piece`] returns `None`.
pub struct ArchiveReader<R: Read> {
    plain: MultiGzDecoder<Sealed<R>>,
    meta: Meta,
    /// Checksum of `meta.json`, for comparison with `SHA256SUMS`.
    meta_sum: String,
    sum: Context,
    left: u64,
}

impl<R: Read> ArchiveReader<R> {
    /// Reads up to the start of the state.
    ///
    /// # Errors
    /// If the input is not a restorable archive.
    pub fn open(input: R) -> Result<ArchiveReader<R>, ArchiveError> {
        let mut plain = MultiGzDecoder::new(Sealed::new(input));
        let document = text(&mut plain, META)?;
        let meta = Meta::parse(&document).map_err(ArchiveError::Meta)?;
        let size = file(&mut plain, STATE)?;
        if size != meta.size || size > MAX_STATE_BYTES {
            return Err(ArchiveError::Shape(format!(
                "{STATE} has {size} bytes, {META} says {}",
                meta.size
            )));
        }
        let meta_sum = hex(digest(&SHA256, &document).as_ref());
        Ok(ArchiveReader {
            plain,
            left: meta.size,
            meta,
            meta_sum,
            sum: Context::new(&SHA256),
        })
    }

    /// The parsed `meta.json`.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The input, for a caller that appends to it as the archive arrives.
    pub fn input_mut(&mut self) -> &mut R {
        self.plain.get_mut().input_mut()
    }

    /// The next bytes of the state, up to `max`. `None` at the end, once verification has passed.
    ///
    /// # Errors
    /// If the archive is corrupt. Earlier pieces must then be discarded.
    pub fn piece(&mut self, max: usize) -> Result<Option<Vec<u8>>, ArchiveError> {
        if self.left == 0 {
            return self.check_end().map(|()| None);
        }
        let mut piece = vec![0; usize::try_from(self.left).unwrap_or(max).min(max)];
        fill(&mut self.plain, &mut piece)?;
        self.sum.update(&piece);
        self.left -= piece.len() as u64;
        Ok(Some(piece))
    }

    /// Loads a state in Muster's encoding.
    ///
    /// # Errors
    /// If the archive is corrupt.
    pub fn load(mut self) -> Result<State, ArchiveError> {
        let mut loader = Ok(Loader::new(SnapshotOrigin::Archive));
        while let Some(piece) = self.piece(1 << 20)? {
            loader = loader.and_then(|mut loader| loader.take(&piece).map(|()| loader));
        }
        loader
            .and_then(Loader::finish)
            .map_err(|error| ArchiveError::Shape(error.to_string()))
    }

    fn check_end(&mut self) -> Result<(), ArchiveError> {
        skip(&mut self.plain, ustar::padding(self.meta.size))?;
        let sums = text(&mut self.plain, SUMS)?;
        let sums = String::from_utf8_lossy(&sums);
        let is = |name: &str, sum: &str| {
            sums.lines()
                .any(|line| line.split_once("  ") == Some((sum, name)))
        };
        if !is(META, &self.meta_sum) {
            return Err(ArchiveError::Sum(META));
        }
        if !is(STATE, &hex(self.sum.clone().finish().as_ref())) {
            return Err(ArchiveError::Sum(STATE));
        }
        let mut trailer = Vec::new();
        (&mut self.plain)
            .take(MAX_TRAILER_BYTES + 1)
            .read_to_end(&mut trailer)
            .map_err(ArchiveError::Compression)?;
        if trailer.len() < 2 * ustar::BLOCK
            || trailer.len() as u64 > MAX_TRAILER_BYTES
            || trailer.iter().any(|byte| *byte != 0)
        {
            return Err(ArchiveError::Shape(format!(
                "{SUMS} is not the last file, or its end is missing"
            )));
        }
        if !self.meta.is_consul() && !self.plain.get_ref().holds() {
            return Err(ArchiveError::Seal);
        }
        Ok(())
    }
}

/// The length of the file that comes next, which must be `name`.
fn file(plain: &mut impl Read, name: &str) -> Result<u64, ArchiveError> {
    let mut block = [0; ustar::BLOCK];
    fill(plain, &mut block)?;
    let shape = |why: String| ArchiveError::Shape(why);
    let header =
        ustar::parse(&block).map_err(|why| shape(format!("{why} where {name} should be")))?;
    match header {
        Some(header) if header.name == name => Ok(header.size),
        Some(header) => Err(shape(format!("{:?} where {name} should be", header.name))),
        None => Err(shape(format!("it ends where {name} should be"))),
    }
}

fn text(plain: &mut impl Read, name: &str) -> Result<Vec<u8>, ArchiveError> {
    let size = file(plain, name)?;
    if size > MAX_TEXT_BYTES {
        return Err(ArchiveError::Shape(format!(
            "{name} has {size} bytes, at most {MAX_TEXT_BYTES} are read"
        )));
    }
    let mut text = vec![0; size as usize];
    fill(plain, &mut text)?;
    skip(plain, ustar::padding(size))?;
    Ok(text)
}

fn skip(plain: &mut impl Read, bytes: usize) -> Result<(), ArchiveError> {
    fill(plain, &mut [0; ustar::BLOCK][..bytes])
}

fn fill(plain: &mut impl Read, bytes: &mut [u8]) -> Result<(), ArchiveError> {
    plain.read_exact(bytes).map_err(ArchiveError::Compression)
}
