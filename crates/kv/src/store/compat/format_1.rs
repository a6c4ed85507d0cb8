//! Reads a file of version 1: plain redb, with the rows of a snapshot in one table.

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use crate::store::damage::{Damage, invalid};
use crate::store::disk::blocks::{FOREIGN, SCAN_CACHE_BYTES, TRUNCATED};
use crate::store::disk::overlay::Overlay;
use crate::store::snapshot;
use crate::store::view::Rows;

pub(in crate::store) const ROWS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("quorate-kv rows 1");
pub(in crate::store) const CHECKPOINT: TableDefinition<(), &[u8]> =
    TableDefinition::new("quorate-kv checkpoint 1");

pub(in crate::store) struct Format1 {
    /// `None` after a crash before the first commit.
    rows: Option<ReadOnlyTable<&'static [u8], &'static [u8]>>,
    pub(in crate::store) checkpoint: Option<Vec<u8>>,
    damage: Damage,
    _database: redb::Database,
}

impl Format1 {
    /// Verifies the whole file with redb's checksums, which are the only ones that it has.
    pub(in crate::store) fn open(file: Overlay, damage: &Damage) -> io::Result<Self> {
        let open = || -> Result<Self, redb::Error> {
            let database = redb::Database::builder()
                .set_cache_size(SCAN_CACHE_BYTES)
                .set_check_integrity_on_open(true)
                .create_with_backend(file)?;
            let read = database.begin_read()?;
            let (rows, checkpoint) = match read.open_table(ROWS) {
                Ok(rows) => (Some(rows), read.open_table(CHECKPOINT)?.get(())?.map(|it| it.value().to_vec())),
                Err(TableError::Storage(error)) => return Err(error.into()),
                Err(_) if read.list_tables()?.count() + read.list_multimap_tables()?.count() == 0 => {
                    (None, None)
                }
                Err(_) => return Err(invalid(FOREIGN).into()),
            };
            Ok(Self { rows, checkpoint, damage: damage.clone(), _database: database })
        };
        match catch_unwind(AssertUnwindSafe(open)) {
            Ok(Err(redb::Error::Io(error))) if error.kind() == ErrorKind::UnexpectedEof => {
                Err(damage.report(TRUNCATED))
            }
            Ok(opened) => opened.map_err(|error| damage.explain(error)),
            Err(_) => Err(damage.report("redb panicked while it checked the file")),
        }
    }

    /// The rows from `start`, as the tables now hold them.
    pub(in crate::store) fn rows(&self, start: &[u8]) -> io::Result<Rows<'_>> {
        let rows = self.rows.as_ref().map(|rows| rows.range(start..)).transpose();
        Ok(Box::new(rows.map_err(|error| self.damage.explain(error))?.into_iter().flatten().map(|row| {
            let (key, value) = row.map_err(|error| self.damage.explain(error))?;
            snapshot::convert(key.value(), Bytes::copy_from_slice(value.value()))
                .map_err(|error| self.damage.report(error))
        })))
    }
}
