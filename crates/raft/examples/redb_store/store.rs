//! A key-value store on redb, as an on-disk Raft state machine.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use quorate_raft::ApplyContext;
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine, ResponseCodec, SnapshotWriter, Typed};
use redb::backends::FileBackend;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

const DATA: TableDefinition<&[u8], &[u8]> = TableDefinition::new("data");
const CHECKPOINT: TableDefinition<(), &[u8]> = TableDefinition::new("checkpoint");

/// A key and its new value.
pub(crate) type Put = Typed<(Vec<u8>, Vec<u8>)>;

pub(crate) struct Store {
    /// The changes since the last commit. It comes first, so that it is dropped before the database.
    open: Option<WriteTransaction>,
    database: Database,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix counts a file's names"))]
    file: File,
}

impl Store {
    pub(crate) fn open(path: impl AsRef<Path>, cache_bytes: usize) -> Result<Self, redb::Error> {
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.read(true).write(true).create(true).truncate(false).open(&path)?;
        // redb syncs the file, but not its name.
        #[cfg(unix)]
        File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()?;
        let database = Database::builder()
            .set_cache_size(cache_bytes)
            .create_with_backend(FileBackend::new(file.try_clone()?)?)?;
        let transaction = database.begin_write()?;
        drop((transaction.open_table(DATA)?, transaction.open_table(CHECKPOINT)?));
        transaction.commit()?;
        Ok(Self { open: None, database, file })
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, redb::Error> {
        Ok(self.database.begin_read()?.open_table(DATA)?.get(key)?.map(|value| value.value().to_vec()))
    }

    /// Runs `change` in the open transaction, and keeps that open.
    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut WriteTransaction) -> Result<T, redb::Error>,
    ) -> io::Result<T> {
        let transaction = self.open.take().map_or_else(|| self.database.begin_write(), Ok);
        change(self.open.insert(transaction.map_err(io::Error::other)?)).map_err(io::Error::other)
    }
}

impl DiskStateMachine for Store {
    type Command = Put;
    /// Whether the key existed.
    type Response = Typed<bool>;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        let read =
            || -> Result<_, redb::Error> { Ok(self.database.begin_read()?.open_table(CHECKPOINT)?.get(())?) };
        read().map_err(io::Error::other)?.map(|stored| Checkpoint::from_bytes(stored.value())).transpose()
    }

    fn apply(&mut self, batch: Vec<Put>, _: &[ApplyContext]) -> io::Result<Vec<Typed<bool>>> {
        self.change(|transaction| {
            let mut data = transaction.open_table(DATA)?;
            batch
                .iter()
                .map(|Typed((key, value))| Ok(Typed(data.insert(&key[..], &value[..])?.is_some())))
                .collect()
        })
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        // redb goes on writing to a deleted file, and the log would then be compacted.
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::nlink(&self.file.metadata()?) == 0 {
            return Err(io::Error::other("the database file was deleted"));
        }
        self.change(|transaction| {
            transaction.open_table(CHECKPOINT)?.insert((), &checkpoint.to_bytes()[..])?;
            Ok(transaction.set_durability(if sync { Durability::Immediate } else { Durability::None })?)
        })?;
        self.open.take().map_or(Ok(()), WriteTransaction::commit).map_err(io::Error::other)
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        let view = self.database.begin_read().map_err(io::Error::other)?;
        Ok(SnapshotWriter::new(move |out| {
            let data = view.open_table(DATA).map_err(io::Error::other)?;
            for pair in data.iter().map_err(io::Error::other)? {
                let (key, value) = pair.map_err(io::Error::other)?;
                write_field(out, key.value())?;
                write_field(out, value.value())?;
            }
            Ok(())
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.change(|transaction| {
            transaction.delete_table(DATA)?;
            let mut data = transaction.open_table(DATA)?;
            while let Some(key) = read_field(snapshot)? {
                let value = read_field(snapshot)?.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
                data.insert(&key[..], &value[..])?;
            }
            Ok(())
        })
    }

    fn response_codec(&self) -> Option<ResponseCodec<Typed<bool>>> {
        Some(ResponseCodec::typed())
    }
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
