//! Read access to one ordered map of bytes, wherever its rows are kept.

use std::io;

use bytes::Bytes;

use super::damage::{Damage, invalid};
use super::row_key::RowKey;
use super::rows::{Presence, RecordHead, ScannedHead};

pub(super) type Rows<'a, T = Bytes> = Box<dyn Iterator<Item = io::Result<(RowKey, T)>> + 'a>;

/// Read access to rows.
pub(super) trait View: Send + Sync {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// The rows in `start..end`.
    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>>;
    /// `None` in memory.
    fn damage(&self) -> Option<&Damage>;

    /// Like [`get`](Self::get) for the row of a key, but it need not fetch the value.
    fn head(&self, key: &[u8]) -> io::Result<Option<RecordHead>> {
        self.get(key)?.as_deref().map(RecordHead::decode).transpose()
    }

    /// Like [`range`](Self::range) for the rows of keys, but it need not fetch their values.
    fn heads(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, ScannedHead>> {
        let rows = self.range(start, end)?;
        Ok(Box::new(rows.map(|row| row.and_then(|(key, value)| Ok((key, ScannedHead::of(&value)?))))))
    }

    /// Like [`heads`](Self::heads), but it does not even follow a pointer that has no head.
    fn presences(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_, Presence>> {
        let rows = self.range(start, end)?;
        Ok(Box::new(rows.map(|row| row.and_then(|(key, value)| Ok((key, Presence::of(&value)?))))))
    }

    /// How many reads should overlap. It is more than one while reads wait for the disk.
    fn read_threads(&self) -> usize {
        1
    }

    /// The error for rows that contradict each other.
    fn report(&self, what: &str) -> io::Error {
        self.damage().map_or_else(|| invalid(what), |damage| damage.report(what))
    }
}
