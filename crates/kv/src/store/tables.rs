//! One ordered map of bytes: in memory, or a write buffer in front of a database.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_raft::state_machine::{Checkpoint, SnapshotWriter};

pub(super) type Rows<'a> = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + 'a>;
/// `None` hides a row of the database.
pub(super) type Buffer = BTreeMap<Bytes, Option<Bytes>>;

pub(super) trait Database: Send + Sync {
    /// The rows as of the last write.
    fn view(&self) -> &Arc<dyn View>;
    fn checkpoint(&self) -> io::Result<Option<Checkpoint>>;
    /// Stores the changes with their checkpoint, atomically. It waits for the previous write, and with `sync` for this one.
    fn write(&mut self, changes: Buffer, checkpoint: &Checkpoint, sync: bool) -> io::Result<()>;
    /// Frees the changes of a write that has finished, or returns its error.
    fn poll(&mut self) -> io::Result<()>;
    /// Replaces all rows, together with the next write.
    fn replace(&mut self, rows: Rows<'_>) -> io::Result<()>;
}

pub(super) trait View: Send + Sync {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>>;
}

#[derive(Default)]
pub(super) struct Tables {
    buffer: Buffer,
    /// The bytes that were set since the buffer was last written.
    buffered: usize,
    pub(super) database: Option<Box<dyn Database>>,
    /// What the current command has replaced in the buffer.
    undo: Vec<(Bytes, Option<Option<Bytes>>)>,
}

impl Tables {
    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match (self.buffer.get(key), self.view()) {
            (None, Some(view)) => view.get(key),
            (buffered, _) => Ok(buffered.cloned().flatten()),
        }
    }

    /// The rows in `start..end`.
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> io::Result<Rows<'_>> {
        merged(&self.buffer, self.view().map(Arc::as_ref), start, end)
    }

    pub(super) fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        self.buffered = self.buffered.saturating_add(key.len() + value.as_ref().map_or(0, Bytes::len) + 64);
        let replaced = match (value, &self.database) {
            (None, None) => self.buffer.remove(&key),
            (value, _) => self.buffer.insert(key.clone(), value),
        };
        self.undo.push((key, replaced));
    }

    /// Makes the changes so far final.
    pub(super) fn keep(&mut self) {
        self.undo.clear();
        self.undo.shrink_to(1024);
    }

    /// Takes back the changes since [`keep`](Self::keep).
    pub(super) fn undo(&mut self) {
        while let Some((key, replaced)) = self.undo.pop() {
            match replaced {
                Some(value) => self.buffer.insert(key, value),
                None => self.buffer.remove(&key),
            };
        }
    }

    /// Raft's log can replay what is only in the buffer, so that is written when it is full or must be durable.
    pub(super) fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        match &mut self.database {
            Some(database) if sync || self.buffered >= BUFFER_BYTES => {
                self.buffered = 0;
                database.write(std::mem::take(&mut self.buffer), checkpoint, sync)
            }
            Some(database) => database.poll(),
            None => Ok(()),
        }
    }

    pub(super) fn snapshot(&self) -> SnapshotWriter {
        let (buffer, view) = (self.buffer.clone(), self.view().cloned());
        SnapshotWriter::new(move |out| {
            out.write_all(MAGIC)?;
            for row in merged(&buffer, view.as_deref(), &[], &[u8::MAX])? {
                let (key, value) = row?;
                write_field(out, &key).and_then(|()| write_field(out, &value))?;
            }
            write_field(out, &[])
        })
    }

    /// With a database, the rows can be read only after the next commit.
    pub(super) fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut magic = [0; MAGIC.len()];
        if snapshot.read_exact(&mut magic).is_err() || magic != *MAGIC {
            return Err(invalid("it is not a snapshot of this release of quorate-kv"));
        }
        let mut next = || {
            let key = read_field(snapshot)?;
            if key.is_empty() { Ok(None) } else { Ok(Some((key, read_field(snapshot)?))) }
        };
        let rows = std::iter::from_fn(|| next().transpose());
        (self.buffer, self.buffered) = Default::default();
        match &mut self.database {
            Some(database) => database.replace(Box::new(rows))?,
            None => {
                self.buffer =
                    rows.map(|row| row.map(|(key, value)| (key, Some(value)))).collect::<io::Result<_>>()?
            }
        }
        Ok(())
    }

    fn view(&self) -> Option<&Arc<dyn View>> {
        self.database.as_ref().map(|database| database.view())
    }
}

pub(super) fn merged<'a>(
    buffer: &'a Buffer,
    view: Option<&'a dyn View>,
    start: &[u8],
    end: &[u8],
) -> io::Result<Rows<'a>> {
    let end = end.max(start);
    let mut buffered = buffer.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end))).peekable();
    let stored = view.map(|view| view.range(start, end)).transpose()?;
    let mut stored = stored.into_iter().flatten().peekable();
    Ok(Box::new(std::iter::from_fn(move || {
        loop {
            let (key, value) = match (buffered.peek(), stored.peek()) {
                (None, _) | (_, Some(Err(_))) => return stored.next(),
                (Some((key, _)), Some(Ok((other, _)))) if other < *key => return stored.next(),
                _ => buffered.next()?,
            };
            stored.next_if(|row| row.as_ref().is_ok_and(|(other, _)| other == key));
            if let Some(value) = value {
                return Some(Ok((key.clone(), value.clone())));
            }
        }
    })))
}

fn write_field(out: &mut dyn Write, field: &[u8]) -> io::Result<()> {
    out.write_all(&(field.len() as u32).to_le_bytes())?;
    out.write_all(field)
}

fn read_field(snapshot: &mut dyn Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    snapshot.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > FIELD_BYTES_MAX {
        return Err(invalid("a row of the snapshot is too long"));
    }
    let mut field = vec![0; length];
    snapshot.read_exact(&mut field).map(|()| field.into())
}

pub(super) fn invalid(problem: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.to_string())
}

/// Its last byte is the version.
const MAGIC: &[u8; 11] = b"quorate-kv\x01";
/// Each write rewrites the pages of its keys, so a larger buffer writes less in all. Two can be in memory.
const BUFFER_BYTES: usize = 16 << 20;
/// Above a change's two values.
const FIELD_BYTES_MAX: usize = 2 << 20;
