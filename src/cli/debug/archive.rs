//! Packs a directory as a `.tar.gz` (POSIX ustar).

use super::unix_seconds;
use crate::files::UnfinishedPath;
use flate2::Compression;
use flate2::write::GzEncoder;
use muster_state::archive::ustar::{self, BLOCK};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Maximum length of the directory's name, in bytes: the size of the ustar name field.
pub(super) const MAX_NAME_LEN: usize = 100;
const MAX_PREFIX_LEN: usize = 155;

/// Packs `dir`, renamed to the last component of `named`, into `file` with mode 0600.
pub(super) fn pack(dir: &Path, named: &Path, file: &Path) -> io::Result<()> {
    let unfinished = UnfinishedPath::of(file);
    let out = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&unfinished.beside)?;
    let mut packer = GzEncoder::new(BufWriter::new(out), Compression::default());
    add(
        &mut packer,
        dir,
        Path::new(named.file_name().unwrap_or_default()),
    )?;
    packer.write_all(&[0; 2 * BLOCK])?;
    packer.finish()?.into_inner()?.sync_all()?;
    unfinished.finish()
}

fn add(out: &mut impl Write, source: &Path, name: &Path) -> io::Result<()> {
    if source.is_dir() {
        out.write_all(&header(name, None)?)?;
        let mut entries = fs::read_dir(source)?
            .map(|entry| entry.map(|entry| entry.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        return entries
            .iter()
            .try_for_each(|entry| add(out, &source.join(entry), &name.join(entry)));
    }
    let mut file = File::open(source)?;
    out.write_all(&header(name, Some(file.metadata()?.len()))?)?;
    let size = io::copy(&mut file, out)?;
    out.write_all(&[0; BLOCK][..ustar::padding(size)])
}

/// The header of a file of `size` bytes, or of a directory.
fn header(path: &Path, size: Option<u64>) -> io::Result<[u8; BLOCK]> {
    let (prefix, name) = (
        path.parent().unwrap_or(Path::new("")).as_os_str(),
        path.file_name().unwrap_or_default(),
    );
    if name.len() > MAX_NAME_LEN || prefix.len() > MAX_PREFIX_LEN {
        return Err(io::Error::other(format!(
            "{} is too long a name for an archive",
            path.display()
        )));
    }
    Ok(ustar::entry_header(
        prefix.as_bytes(),
        name.as_bytes(),
        size,
        unix_seconds(),
    ))
}
