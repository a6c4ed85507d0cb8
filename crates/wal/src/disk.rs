//! The storage backend of a log, and its implementation on the file system.

use std::collections::BTreeSet;
use std::io;

pub use crate::claim::Claim;
#[cfg(any(unix, windows))]
pub use crate::directory::Directory;
use crate::names::{STORE, is_own};
use crate::newest::is_record;

/// The storage backend of a log: one flat directory of named files. Clones are handles to the same directory.
///
/// [`Directory`] uses the file system, and [`SimulatedDisk`](crate::SimulatedDisk) injects faults in
/// memory. An implementation must guarantee:
///
/// 1. Once [`File::sync`] returns `Ok`, all earlier writes to that file survive a crash.
/// 2. Once [`sync_directory`](Disk::sync_directory) returns `Ok`, all earlier creations, renames and removals
///    survive a crash.
/// 3. [`rename`](Disk::rename) is atomic: after a crash, the target is the old file or the new one.
/// 4. A full disk is reported as [`io::ErrorKind::StorageFull`] or [`io::ErrorKind::QuotaExceeded`].
///
/// ```
/// use quorate_wal::SimulatedDisk;
/// use quorate_wal::disk::{Disk, File, Open};
///
/// // Replace a file atomically and durably.
/// let disk = SimulatedDisk::new(1);
/// let file = disk.open("state.new", Open::Empty)?;
/// file.write_at(b"term 7", 0)?;
/// file.sync()?;
/// disk.rename("state.new", "state")?;
/// disk.sync_directory()?;
/// assert_eq!(disk.list()?, ["state"]);
/// # Ok::<(), std::io::Error>(())
/// ```
#[doc(alias("vfs", "storage backend"))]
pub trait Disk: Clone + Send + 'static {
    /// An open file.
    type File: File;

    /// The names of all files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] for a missing file under [`Open::Existing`]. Under [`Open::Empty`] a
    /// missing file is created and an existing one is emptied.
    fn open(&self, name: &str, open: Open) -> io::Result<Self::File>;

    /// Renames a file, replacing `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;

    /// Locks the disk for one log, which holds the claim until it is dropped.
    ///
    /// The default locks nothing. To override it, call [`Claim::take`] on a flag that all clones share.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] while another log holds the claim.
    fn claim(&self) -> io::Result<Claim> {
        Ok(Claim::unguarded())
    }

    /// Checks that no other program has deleted or replaced a file of the log. The default finds nothing.
    ///
    /// The log calls it before each write and after each sync, so it must be cheap.
    ///
    /// # Errors
    /// Any error stops the log with [`Error::Deleted`](crate::Error::Deleted).
    fn check_files(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether the log may preallocate segments and close deleted ones on background threads. The default is
    /// `false`, which keeps the order of operations deterministic. On a concurrent disk, the log also records
    /// how far it reaches in the names of empty files.
    fn concurrent(&self) -> bool {
        false
    }

    /// 128 random bits for the ID of a new log. By default they come from the operating system.
    fn random(&self) -> io::Result<u128> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(u128::from_le_bytes(bytes))
    }
}

/// An open file of a [`Disk`].
///
/// ```
/// use quorate_wal::SimulatedDisk;
/// use quorate_wal::disk::{Disk, File, Open};
///
/// let file = SimulatedDisk::new(1).open("data", Open::Empty)?;
/// file.write_at(b"hello world", 0)?;
/// file.sync()?;
///
/// let mut buffer = [0; 16];
/// let count = file.read_at(&mut buffer, 6)?;
/// assert_eq!(&buffer[..count], b"world");
/// # Ok::<(), std::io::Error>(())
/// ```
pub trait File: Send + 'static {
    /// Reads into `buffer` from `offset`. Returns the number of bytes read, which is zero at the end of the
    /// file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`, extending the file if needed. Not durable until
    /// [`sync`](File::sync).
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes the writes to this file durable, its length included (`fdatasync`).
    fn sync(&self) -> io::Result<()>;

    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Asks that the next read of a range come from the device instead of a cache, for a scrub. The default
    /// does nothing.
    fn evict(&self, offset: u64, length: u64) {
        let _ = (offset, length);
    }
}

/// The mode of [`Disk::open`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// Opens an existing file.
    Existing,
    /// Creates the file, or truncates it to zero length.
    Empty,
}

/// For `quorate-raft`: whether the file with a log's ID is there.
#[doc(hidden)]
pub fn has_log(disk: &impl Disk) -> io::Result<bool> {
    Ok(disk.list()?.iter().any(|name| name == STORE))
}

/// For `quorate-raft`: whether [`set_aside`] renames a file of this name.
#[doc(hidden)]
pub fn is_log_file(name: &str) -> bool {
    is_own(name) || is_record(name)
}

/// For `quorate-raft`: durably adds a suffix to the names of a closed log's files, and overwrites none. The
/// file with the ID goes first, so that the rest never opens as a shorter log.
#[doc(hidden)]
pub fn set_aside(disk: &impl Disk, suffix: &str) -> io::Result<()> {
    let names = BTreeSet::from_iter(disk.list()?);
    let own = names.iter().filter(|name| is_log_file(name));
    for batch in <[Vec<_>; 2]>::from(own.partition(|name| *name == STORE)) {
        for name in batch {
            let aside = format!("{name}{suffix}");
            if !names.contains(&aside) {
                disk.rename(name, &aside)?;
            }
        }
        disk.sync_directory()?;
    }
    Ok(())
}

/// Fills `buffer` from `offset`. The count is short only at the end of the file.
pub(crate) fn read_full(file: &impl File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}
