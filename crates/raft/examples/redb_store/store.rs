//! A key-value store on redb, as an on-disk Raft state machine.
//!
//! redb verifies nothing that it reads from an open file. So each row has a checksum of its key and value, in
//! a second table: damage that changes, hides or brings back a row in one table contradicts the other.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use quorate_raft::ApplyContext;
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine, ResponseCodec, SnapshotWriter, Typed};
use quorate_raft::storage::StorageError;
use redb::backends::FileBackend;
use redb::{
    AccessGuard, Database, Durability, Error, ReadTransaction, ReadableDatabase, ReadableTable,
    TableDefinition, WriteTransaction,
};

const DATA: TableDefinition<&[u8], &[u8]> = TableDefinition::new("data");
const CHECKSUMS: TableDefinition<&[u8], u32> = TableDefinition::new("checksums");
const CHECKPOINT: TableDefinition<(), &[u8]> = TableDefinition::new("checkpoint");

/// A key and its new value.
pub(crate) type Put = Typed<(Vec<u8>, Vec<u8>)>;

pub(crate) struct Store {
    /// The changes since the last commit. It comes first, so that it is dropped before the database.
    open: Option<WriteTransaction>,
    /// `None` if the file is too damaged to open.
    database: Option<Database>,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix counts a file's names"))]
    file: File,
    path: PathBuf,
    cache_bytes: usize,
    /// The sum of the rows' checksums.
    digest: u64,
    scrub_from: Option<Vec<u8>>,
    damage: Damage,
}

impl Store {
    /// A corrupt file opens too. The node learns of the damage from `checkpoint`, and can then restore the
    /// store.
    pub(crate) fn open(path: impl AsRef<Path>, cache_bytes: usize) -> io::Result<Self> {
        let (path, damage, mut digest) = (std::path::absolute(path)?, Damage::default(), 0u64);
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.read(true).write(true).create(true).truncate(false).open(&path)?;
        // redb syncs the file, but not its name.
        #[cfg(unix)]
        File::open(path.with_file_name("."))?.sync_all()?;
        let opened = damage.guard(|| {
            let database = Database::builder()
                .set_cache_size(cache_bytes)
                .set_check_integrity_on_open(true)
                .create_with_backend(FileBackend::new(file.try_clone()?))?;
            let transaction = database.begin_write()?;
            let mut checksums = transaction.open_table(CHECKSUMS)?;
            // The file is new, or from a version without checksums.
            if checksums.first()?.is_none() {
                transaction.open_table(CHECKPOINT)?;
                for row in transaction.open_table(DATA)?.iter()? {
                    let (key, value) = row?;
                    checksums.insert(key.value(), checksum(key.value(), value.value()))?;
                }
            }
            for row in checksums.iter()? {
                digest = digest.wrapping_add(row?.1.value().into());
            }
            drop(checksums);
            transaction.commit()?;
            Ok(database)
        });
        let database = if damage.check().is_ok() { Some(opened?) } else { None };
        Ok(Self { open: None, database, file, path, cache_bytes, digest, scrub_from: None, damage })
    }

    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.read(|view| {
            let data = view.open_table(DATA)?;
            let value = data.get(key)?;
            verify(key, value.as_ref(), view.open_table(CHECKSUMS)?.get(key)?)?;
            Ok(value.map(|value| value.value().to_vec()))
        })
    }

    fn read<T>(&self, read: impl FnOnce(ReadTransaction) -> Result<T, Error>) -> io::Result<T> {
        self.damage.guard(|| read(self.database.as_ref().ok_or(Error::DatabaseClosed)?.begin_read()?))
    }

    /// Runs `change` on the open transaction and the digest, and keeps the transaction open.
    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut WriteTransaction, &mut u64) -> Result<T, Error>,
    ) -> io::Result<T> {
        self.damage.guard(|| {
            let database = self.database.as_ref().ok_or(Error::DatabaseClosed)?;
            let transaction = self.open.take().map_or_else(|| database.begin_write(), Ok)?;
            change(self.open.insert(transaction), &mut self.digest)
        })
    }
}

impl DiskStateMachine for Store {
    type Command = Put;
    /// Whether the key existed.
    type Response = Typed<bool>;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        let stored = self.read(|view| Ok(view.open_table(CHECKPOINT)?.get_owned(())?))?;
        stored.map(|stored| Checkpoint::from_bytes(stored.value())).transpose()
    }

    fn apply(&mut self, batch: Vec<Put>, _: &[ApplyContext]) -> io::Result<Vec<Typed<bool>>> {
        self.change(|transaction, digest| {
            batch.iter().map(|Typed((key, value))| put(transaction, digest, key, value).map(Typed)).collect()
        })
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        // redb goes on writing to a deleted file, and the log would then be compacted.
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::nlink(&self.file.metadata()?) == 0 {
            return Err(io::Error::other("the database file was deleted"));
        }
        self.change(|transaction, _| {
            transaction.open_table(CHECKPOINT)?.insert((), &checkpoint.to_bytes()[..])?;
            Ok(transaction.set_durability(if sync { Durability::Immediate } else { Durability::None })?)
        })?;
        self.damage.guard(|| Ok(self.open.take().map_or(Ok(()), WriteTransaction::commit)?))
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        let (view, damage) = (self.read(Ok)?, self.damage.clone());
        Ok(SnapshotWriter::new(move |out| damage.guard(|| copy(&view, &[], usize::MAX, out)).map(drop)))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        if self.damage.check().is_err() {
            // Even closing a damaged database can panic.
            let _ = catch_unwind(AssertUnwindSafe(|| self.open = None));
            let _ = catch_unwind(AssertUnwindSafe(|| self.database = None));
            fs::rename(&self.path, self.path.with_extension("damaged"))?;
            *self = Self::open(&self.path, self.cache_bytes)?;
        }
        self.change(|transaction, digest| {
            transaction.delete_table(DATA)?;
            transaction.delete_table(CHECKSUMS)?;
            drop((transaction.open_table(DATA)?, transaction.open_table(CHECKSUMS)?));
            *digest = 0;
            while let Some(key) = read_field(snapshot)? {
                let value = read_field(snapshot)?.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
                put(transaction, digest, &key, &value)?;
            }
            Ok(())
        })
    }

    fn response_codec(&self) -> Option<ResponseCodec<Typed<bool>>> {
        Some(ResponseCodec::typed())
    }

    fn state_digest(&self) -> io::Result<Option<u64>> {
        self.damage.check().map(|()| Some(self.digest))
    }

    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        let from = self.scrub_from.take().unwrap_or_default();
        self.scrub_from = self.read(|view| copy(&view, &from, bytes, &mut io::sink()))?;
        Ok(self.scrub_from.is_none())
    }

    fn check_damage(&self) -> io::Result<()> {
        self.damage.check()
    }
}

/// The first corruption that any call has met.
#[derive(Clone, Default)]
struct Damage(Arc<OnceLock<String>>);

impl Damage {
    fn check(&self) -> io::Result<()> {
        self.0.get().map_or(Ok(()), |what| Err(io::Error::other(StorageError::corruption(what))))
    }

    /// Calls redb unless damage is known. redb panics on some corrupt pages.
    fn guard<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> io::Result<T> {
        self.check()?;
        let panicked = |_| Err(Error::Corrupted("redb panicked".to_owned()));
        let result = catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(panicked);
        let is_corruption = |error: &&Error| match error {
            Error::Corrupted(_) | Error::TableDoesNotExist(_) | Error::TableTypeMismatch { .. } => true,
            Error::Io(error) => error.kind() == io::ErrorKind::UnexpectedEof,
            _ => false,
        };
        if let Some(error) = result.as_ref().err().filter(is_corruption) {
            self.0.get_or_init(|| error.to_string());
        }
        self.check()?;
        result.map_err(|error| if let Error::Io(error) = error { error } else { io::Error::other(error) })
    }
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    [&(key.len() as u64).to_le_bytes(), key, value].into_iter().fold(0, crc32c::crc32c_append)
}

/// Returns a row's checksum, or `None` if both tables lack the row.
fn verify(
    key: &[u8],
    value: Option<&AccessGuard<'_, &[u8]>>,
    stored: Option<AccessGuard<'_, u32>>,
) -> Result<Option<u32>, Error> {
    let found = value.map(|value| checksum(key, value.value()));
    if found != stored.map(|stored| stored.value()) {
        return Err(Error::Corrupted("a row is missing or fails its checksum".to_owned()));
    }
    Ok(found)
}

/// Returns whether the key existed.
fn put(transaction: &WriteTransaction, digest: &mut u64, key: &[u8], value: &[u8]) -> Result<bool, Error> {
    let (mut data, mut checksums) = (transaction.open_table(DATA)?, transaction.open_table(CHECKSUMS)?);
    let new = checksum(key, value);
    let old = verify(key, data.insert(key, value)?.as_ref(), checksums.insert(key, new)?)?;
    *digest = digest.wrapping_add(new.into()).wrapping_sub(old.unwrap_or(0).into());
    Ok(old.is_some())
}

/// Verifies and writes about `bytes` of rows, starting at `from`. Returns the next key, if there is one.
fn copy(
    view: &ReadTransaction,
    from: &[u8],
    bytes: usize,
    out: &mut dyn Write,
) -> Result<Option<Vec<u8>>, Error> {
    let checksum_table = view.open_table(CHECKSUMS)?;
    let mut checksums = checksum_table.range(from..)?.map(|row| row.map(|row| row.1));
    let mut copied = 0;
    for row in view.open_table(DATA)?.range(from..)? {
        let (key, value) = row?;
        verify(key.value(), Some(&value), checksums.next().transpose()?)?;
        if copied > bytes {
            return Ok(Some(key.value().to_vec()));
        }
        write_field(out, key.value())?;
        write_field(out, value.value())?;
        copied = copied.saturating_add(key.value().len() + value.value().len());
    }
    verify(&[], None, checksums.next().transpose()?).map(|_| None)
}

fn write_field(out: &mut dyn Write, field: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(field.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(field)
}

/// Returns `None` at the end of the snapshot.
fn read_field(snapshot: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    if snapshot.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    snapshot.read_exact(&mut length[1..])?;
    let mut field = vec![0; u32::from_le_bytes(length) as usize];
    snapshot.read_exact(&mut field).map(|()| Some(field))
}
