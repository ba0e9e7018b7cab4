//! A [`DiskFile`] as a stream of `std::io`.

use super::DiskFile;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

/// A file, or a value that owns one.
pub trait FileHolder {
    /// The type of the file.
    type File: DiskFile;

    /// The file that is held.
    fn file(&self) -> &Self::File;
}

impl<F: DiskFile> FileHolder for F {
    type File = F;

    fn file(&self) -> &F {
        self
    }
}

/// A position in a file.
pub struct FileCursor<H> {
    holder: Arc<H>,
    offset: u64,
}

impl<H> FileCursor<H> {
    /// A cursor at the first byte of the file.
    pub fn start(holder: Arc<H>) -> FileCursor<H> {
        FileCursor { holder, offset: 0 }
    }
}

impl<H: FileHolder> Read for FileCursor<H> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let file = H::file(&self.holder);
        let left = file.size()?.saturating_sub(self.offset);
        let length = usize::try_from(left).unwrap_or(into.len()).min(into.len());

        file.read_at(self.offset, &mut into[..length])?;
        self.offset += length as u64;
        Ok(length)
    }
}

impl<H: FileHolder> Write for FileCursor<H> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        H::file(&self.holder).write_at(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<H: FileHolder> Seek for FileCursor<H> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
            SeekFrom::End(by) => H::file(&self.holder).size()?.checked_add_signed(by),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
