//! Writing an archive in one pass.

use super::seal::{self, SumWriter, seal};
use super::{META, Meta, STATE, SUMS, ustar};
use crate::State;
use crate::snapshot::needs;
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256, digest};
use std::io::{self, BufWriter, Seek, SeekFrom, Write};

/// Write buffer size.
const BUFFER: usize = 1 << 20;

/// Writes the archive of `state` to the empty `out`. Returns `meta` with its size filled in, and the archive's length.
///
/// # Errors
/// I/O errors from `out`.
pub fn write<W: Write + Seek>(out: W, state: &State, meta: Meta) -> io::Result<(Meta, u64)> {
    write_encoded(out, state.archived(), meta)
}

/// Like [`write()`], for a state that is already in the encoding that `meta` names.
///
/// # Errors
/// I/O errors from `out`.
pub fn write_encoded<W: Write + Seek>(
    out: W,
    sections: impl Iterator<Item = Vec<u8>>,
    mut meta: Meta,
) -> io::Result<(Meta, u64)> {
    let mut out = BufWriter::with_capacity(BUFFER, out);
    let place = front(&meta)?;
    out.write_all(&place)?;
    let mut packer = GzEncoder::new(SumWriter::new(&mut out), Compression::fast());
    let mut sum = Context::new(&SHA256);
    for section in sections {
        meta.size += section.len() as u64;
        if !meta.is_consul() {
            meta.holds(needs(&section));
        }
        sum.update(&section);
        packer.write_all(&section)?;
    }
    let document = meta.document();
    let sums = format!(
        "{}  {META}\n{}  {STATE}\n",
        hex(digest(&SHA256, &document).as_ref()),
        hex(sum.finish().as_ref())
    );
    packer.write_all(&vec![0; ustar::padding(meta.size)])?;
    packer.write_all(&ustar::header(SUMS, sums.len() as u64))?;
    packer.write_all(sums.as_bytes())?;
    packer.write_all(&vec![
        0;
        ustar::padding(sums.len() as u64) + 2 * ustar::BLOCK
    ])?;
    let rest = packer.finish()?.sum();
    let length = out.stream_position()?;
    let front = front(&meta)?;
    assert_eq!(
        front.len(),
        place.len(),
        "what is not compressed is as long as it was"
    );
    let mut all = Hasher::new();
    all.update(&front);
    all.combine(&rest);
    out.write_all(&seal(length, all))?;
    out.seek(SeekFrom::Start(0))?;
    out.write_all(&front)?;
    out.flush()?;
    Ok((meta, length + seal::LENGTH as u64))
}

/// Everything before the state, as a separate gzip member.
fn front(meta: &Meta) -> io::Result<Vec<u8>> {
    let document = meta.document();
    let mut packer = GzEncoder::new(Vec::new(), Compression::none());
    packer.write_all(&ustar::header(META, document.len() as u64))?;
    packer.write_all(&document)?;
    packer.write_all(&vec![0; ustar::padding(document.len() as u64)])?;
    packer.write_all(&ustar::header(STATE, meta.size))?;
    packer.finish()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
