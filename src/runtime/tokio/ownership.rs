//! Creates files in a directory that a program of another user will use again.
//!
//! That user may have planted links there. So everything happens relative to the opened directory, a file is always
//! new, and it goes to the owner of the directory that it really is in.

use rustix::fs::{AtFlags, Mode, OFlags, mkdirat, openat, unlinkat};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

pub(super) fn create_file(path: &Path) -> io::Result<File> {
    let (directory, name) = open_parent(path)?;
    match unlinkat(&directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(error) => return Err(error.into()),
    }

    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = File::from(openat(&directory, name, flags, Mode::RUSR | Mode::WUSR)?);
    hand_over(&file, &directory, 0o6)?;
    Ok(file)
}

pub(super) fn create_directories(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }

    let (parent, name) = open_parent(path)?;
    mkdirat(&parent, name, Mode::RWXU)?;

    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    hand_over(
        &File::from(openat(&parent, name, flags, Mode::empty())?),
        &parent,
        0o7,
    )
}

fn open_parent(path: &Path) -> io::Result<(File, &OsStr)> {
    let (parent, name) = path
        .parent()
        .zip(path.file_name())
        .ok_or(io::ErrorKind::InvalidInput)?;
    Ok((File::open(parent)?, name))
}

/// Only root can give a file away. Another user opens it to those who may write the directory, with these `rights`.
fn hand_over(file: &File, directory: &File, rights: u32) -> io::Result<()> {
    let parent = directory.metadata()?;
    if file.metadata()?.uid() == parent.uid()
        || fchown(file, Some(parent.uid()), Some(parent.gid())).is_ok()
    {
        return Ok(());
    }

    let has_group = fchown(file, None, Some(parent.gid())).is_ok();
    let mut mode = rights << 6;
    if parent.mode() & 0o020 != 0 {
        mode |= rights << 3;
    }
    if parent.mode() & 0o002 != 0 && (!has_group || parent.mode() & 0o020 == 0) {
        mode |= rights;
    }
    file.set_permissions(Permissions::from_mode(mode))
}
