use bytes::Bytes;
use quorate_core::{Outcome, StoreId};
use std::io;

use crate::Error;
use crate::claim::Ended;
use crate::disk::{Disk, File, Open, read_full};
use crate::error::is_full;
use crate::format::{VERSION, u32_at, u64_at};
use crate::names::{TEMPORARY, sealed_file, sealed_name};

/// Atomically replaced, checksummed files in the log's directory, for snapshots and checkpoints.
///
/// Get this handle from [`Log::sealed`](crate::Log::sealed). It can be used on another thread, so that a
/// large snapshot does not delay appends. Do not write one name from two threads at once.
///
/// A write syncs a temporary file, renames it and syncs the directory. After a crash the file has either the
/// old or the new contents.
///
/// ```
/// # use quorate_wal::{Config, Log, SimulatedDisk};
/// # let log = Log::with_disk(SimulatedDisk::new(1), Config::default())?;
/// let files = log.sealed();
/// std::thread::spawn(move || files.write("snapshot", b"state")).join().expect("no panic")?;
/// assert_eq!(log.read_sealed("snapshot")?, Some("state".into()));
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias("atomic file", "snapshot", "checkpoint"))]
pub struct Sealed<D: Disk> {
    disk: D,
    store: StoreId,
    bytes_max: u64,
    ended: Ended,
}

impl<D: Disk> Sealed<D> {
    pub(crate) fn new(disk: D, store: StoreId, bytes_max: u64, ended: Ended) -> Self {
        Self { disk, store, bytes_max, ended }
    }

    /// For `quorate-raft`, which keeps plain files beside the log.
    #[doc(hidden)]
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// Creates or replaces a file and returns once that is durable. Costs two syncs.
    ///
    /// A name has 1 to 100 characters from `a-z`, `0-9`, `-`, `_` and `.`, and does not start with a dot.
    ///
    /// # Errors
    /// After [`Error::SealedName`], [`Error::TooLarge`], [`Error::Full`] and [`Error::Failed`], the file is
    /// unchanged. The outcome in [`Error::Seal`] says whether it may have been replaced. A failed sync also
    /// stops the log, as [`Error::Deleted`] does.
    pub fn write(&self, name: &str, contents: &[u8]) -> Result<(), Error> {
        let file = file_name(name)?;
        let size = contents.len() as u64;
        if size > self.bytes_max {
            return Err(Error::TooLarge { what: "a sealed file", bytes: size, max: self.bytes_max });
        }
        self.alive()?;
        let sealed = seal(&self.disk, &file, self.store, contents, &self.ended);
        self.files_present().and(sealed)
    }

    /// Returns the contents of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::SealedName`]; [`Error::Damaged`], [`Error::Foreign`] or [`Error::Version`] for an invalid
    /// file; [`Error::TooLarge`] for one over the limit; [`Error::Read`] for an I/O error.
    pub fn read(&self, name: &str) -> Result<Option<Bytes>, Error> {
        let file = file_name(name)?;
        let Some((store, contents)) = unseal(&self.disk, &file, self.bytes_max)? else { return Ok(None) };
        if store != self.store {
            return Err(Error::Foreign { file, found: store, expected: self.store });
        }
        Ok(Some(contents))
    }

    /// Durably removes a file. Returns `false` if it did not exist.
    ///
    /// # Errors
    /// [`Error::SealedName`], [`Error::Failed`], or [`Error::Seal`] for an I/O error. A failed sync also
    /// stops the log.
    pub fn remove(&self, name: &str) -> Result<bool, Error> {
        let file = file_name(name)?;
        self.alive()?;
        match self.disk.remove(&file) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(failed("remove", &file, Outcome::NotDone, error)),
        }
        self.disk.sync_directory().map_err(|error| {
            self.ended.set();
            failed("remove", &file, Outcome::Unknown, error)
        })?;
        Ok(true)
    }

    /// The names of all sealed files, in order.
    ///
    /// # Errors
    /// [`Error::Read`] if the disk fails.
    pub fn list(&self) -> Result<Vec<String>, Error> {
        let names = self.disk.list().map_err(|error| Error::read("list", "the directory", error))?;
        let mut names: Vec<String> =
            names.iter().filter_map(|name| sealed_name(name)).map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Checks that the log has not stopped, and still has its files. Commits do this by themselves, so call
    /// it every few seconds only to learn of a loss while the log is idle. It does not wait for a running
    /// commit.
    ///
    /// # Errors
    /// [`Error::Deleted`], which stops the log, or [`Error::Failed`].
    pub fn check(&self) -> Result<(), Error> {
        self.files_present().and_then(|()| self.alive())
    }

    pub(crate) fn files_present(&self) -> Result<(), Error> {
        self.disk.check_files().map_err(|source| {
            self.ended.set();
            Error::Deleted { source }
        })
    }

    fn alive(&self) -> Result<(), Error> {
        if self.ended.get() { Err(Error::Failed) } else { Ok(()) }
    }
}

/// Replaces `file` as a whole.
pub(crate) fn seal<D: Disk>(
    disk: &D,
    file: &str,
    store: StoreId,
    contents: &[u8],
    ended: &Ended,
) -> Result<(), Error> {
    let temporary = format!("{file}{TEMPORARY}");
    let written = (|| {
        let target = disk.open(&temporary, Open::Empty)?;
        target.write_at(&header(store, contents), 0)?;
        for (chunk, bytes) in contents.chunks(CHUNK).enumerate() {
            target.write_at(bytes, (HEADER + chunk * CHUNK) as u64)?;
        }
        // A full disk does not stop the log: the file is discarded, and no other data is in doubt.
        target.sync().inspect_err(|error| {
            if !is_full(error) {
                ended.set()
            }
        })
    })();
    if let Err(error) = written {
        // The temporary file is unreferenced. If removal fails too, the next open removes it.
        let _ = disk.remove(&temporary);
        if is_full(&error) {
            return Err(Error::Full { bytes: (HEADER + contents.len()) as u64, outcome: Outcome::NotDone });
        }
        return Err(failed("write", file, Outcome::NotDone, error));
    }
    disk.rename(&temporary, file).map_err(|error| {
        let _ = disk.remove(&temporary);
        failed("rename", file, Outcome::Unknown, error)
    })?;
    disk.sync_directory().map_err(|error| {
        ended.set();
        failed("sync the name of", file, Outcome::Unknown, error)
    })
}

/// The store and contents of `file`; `None` if there is none.
pub(crate) fn unseal<D: Disk>(disk: &D, file: &str, max: u64) -> Result<Option<(StoreId, Bytes)>, Error> {
    let Some(Opened { file: source, store, length, checksum }) = Opened::new(disk, file)? else {
        return Ok(None);
    };
    if length > max {
        return Err(Error::TooLarge { what: "a sealed file", bytes: length, max });
    }
    let mut contents = vec![0; length as usize];
    let count =
        read_full(&source, &mut contents, HEADER as u64).map_err(|error| Error::read("read", file, error))?;
    if count < contents.len() || crc32c::crc32c(&contents) != checksum {
        return Err(checksum_mismatch(file));
    }
    Ok(Some((store, contents.into())))
}

/// A sealed file whose header and length are verified.
pub(crate) struct Opened<F> {
    pub(crate) file: F,
    pub(crate) store: StoreId,
    pub(crate) length: u64,
    pub(crate) checksum: u32,
}

impl<F: File> Opened<F> {
    pub(crate) fn new(disk: &impl Disk<File = F>, file: &str) -> Result<Option<Self>, Error> {
        let read = |error| Error::read("read", file, error);
        let source = match disk.open(file, Open::Existing) {
            Ok(source) => source,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read(error)),
        };
        let found = source.len().map_err(read)?;
        let mut header = [0; HEADER];
        let count = read_full(&source, &mut header, 0).map_err(read)?;
        if count < HEADER || &header[..8] != MAGIC || crc32c::crc32c(&header[12..]) != u32_at(&header, 8) {
            return Err(Error::damaged(file, 0, "invalid sealed file header"));
        }
        if u32_at(&header, 12) != VERSION {
            return Err(Error::Version { file: file.to_owned(), found: u32_at(&header, 12) });
        }
        let length = u64_at(&header, 32);
        if Some(found) != length.checked_add(HEADER as u64) {
            return Err(Error::damaged(file, found, "a sealed file has the wrong length"));
        }
        let store = StoreId::new(u128::from(u64_at(&header, 16)) | (u128::from(u64_at(&header, 24)) << 64));
        Ok(Some(Self { file: source, store, length, checksum: u32_at(&header, 40) }))
    }
}

pub(crate) fn checksum_mismatch(file: &str) -> Error {
    Error::damaged(file, HEADER as u64, "checksum mismatch in the contents")
}

fn header(store: StoreId, contents: &[u8]) -> [u8; HEADER] {
    let mut bytes = [0; HEADER];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[12..16].copy_from_slice(&VERSION.to_le_bytes());
    bytes[16..32].copy_from_slice(&store.get().to_le_bytes());
    bytes[32..40].copy_from_slice(&(contents.len() as u64).to_le_bytes());
    bytes[40..44].copy_from_slice(&crc32c::crc32c(contents).to_le_bytes());
    let crc = crc32c::crc32c(&bytes[12..]);
    bytes[8..12].copy_from_slice(&crc.to_le_bytes());
    bytes
}

fn file_name(name: &str) -> Result<String, Error> {
    sealed_file(name).ok_or_else(|| Error::SealedName { name: name.to_owned() })
}

fn failed(action: &'static str, file: &str, outcome: Outcome, source: io::Error) -> Error {
    Error::Seal { action, file: file.to_owned(), outcome, source }
}

const MAGIC: &[u8; 8] = b"QRTESEAL";
pub(crate) const HEADER: usize = 48;
const CHUNK: usize = 1 << 20;
