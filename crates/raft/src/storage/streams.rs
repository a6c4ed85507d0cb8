//! The files of a streamed snapshot.
//!
//! A part is named `p-STREAM-START-END`, after its byte range in hexadecimal. The manifest, `m-TERM-INDEX`,
//! is written last. It holds a version (u8, 1), the stream's name and the end of each part (u64), both with a
//! count (u32).

use std::collections::BTreeSet;
use std::io;

use bytes::{BufMut, Bytes, BytesMut};

use crate::storage::{Snapshot, StorageError};
use crate::types::entry::{EntryId, Index};
use crate::types::membership::Configuration;
use crate::types::wire::WireError;
use crate::types::wire::reader::{Reader, ReaderExt};

/// Named, immutable files beside a [`Storage`](crate::storage::Storage), which hold large snapshots in parts, the
/// idle sessions of an on-disk state machine, and the entry at which `apply` has panicked.
///
/// Calls come from several threads, but never at once for the same name. A name has at most 72 characters
/// from `a-z`, `0-9`, `-` and `.`.
pub trait SnapshotFiles: Send + Sync + 'static {
    /// Creates or replaces a file atomically, and returns once it is durable.
    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError>;

    /// Reads a file, or returns `None` if it does not exist. Damaged contents must produce an error.
    fn read(&self, name: &str) -> Result<Option<Bytes>, StorageError>;

    /// Removes a file durably, if it exists.
    fn remove(&self, name: &str) -> Result<(), StorageError>;

    /// The names of all files.
    fn list(&self) -> Result<Vec<String>, StorageError>;

    /// Stores a backup of the snapshot at `index`, where an operator can get it, because these `fields` or
    /// only declared ones are being dropped. Returns its name once it is durable. It is not one of the
    /// [listed](Self::list) files. The default keeps nothing.
    fn keep_backup(
        &self,
        index: Index,
        fields: &[String],
        backup: &[u8],
    ) -> Result<Option<String>, StorageError> {
        let _ = (index, fields, backup);
        Ok(None)
    }

    /// The `fields` of the backups that are still kept.
    fn backed_up_fields(&self) -> Result<Vec<String>, StorageError> {
        Ok(Vec::new())
    }

    /// Stores a backup of the state at `index`, where an operator can get it, because another replica's state
    /// is about to replace it. `write` produces the bytes. Returns the backup's name once it is durable. It
    /// is not one of the [listed](Self::list) files. The default keeps nothing.
    fn keep_diverged(&self, index: Index, write: WriteBackup<'_>) -> Result<Option<String>, StorageError> {
        let _ = (index, write);
        Ok(None)
    }

    /// A new file that buffers a backup for a slow reader. The default has none.
    #[doc(hidden)]
    fn scratch_file(&self) -> Option<Box<dyn ScratchFile>> {
        None
    }
}

/// A file without a name, whose space is freed when it is dropped or the process ends.
pub trait ScratchFile: Send {
    /// Returns the number of bytes read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bytes`.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// Writes the contents of a backup file.
pub(crate) type WriteBackup<'a> = Box<dyn FnOnce(&mut dyn io::Write) -> io::Result<()> + 'a>;

/// The parts of a snapshot, from its start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub(crate) stream: String,
    ends: Vec<u64>,
}

impl Manifest {
    pub(crate) fn new(stream: String) -> Self {
        Self { stream, ends: Vec::new() }
    }

    /// Finds the parts that an interrupted download has stored.
    pub(crate) fn resume(files: &dyn SnapshotFiles, stream: String) -> Result<Self, StorageError> {
        let names = files.list()?;
        let mut manifest = Self::new(stream);
        loop {
            let start = manifest.len();
            let prefix = format!("p-{}-{:x}-", manifest.stream, manifest.len());
            let end = |name: &String| u64::from_str_radix(name.strip_prefix(&prefix)?, 16).ok();
            match names.iter().filter_map(end).find(|end| *end > start) {
                Some(end) => manifest.ends.push(end),
                None => return Ok(manifest),
            }
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    pub(crate) fn append(&mut self, files: &dyn SnapshotFiles, data: &[u8]) -> Result<(), StorageError> {
        let end = self.len() + data.len() as u64;
        files.write(&self.part_name(self.len(), end), data)?;
        self.ends.push(end);
        Ok(())
    }

    /// The bytes from `offset` to the end of its part. They are empty at the end of the snapshot.
    pub(crate) fn read(&self, files: &dyn SnapshotFiles, offset: u64) -> Result<Bytes, StorageError> {
        let part = self.ends.partition_point(|end| *end <= offset);
        let Some(&end) = self.ends.get(part) else { return Ok(Bytes::new()) };
        let start = part.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        let name = self.part_name(start, end);
        match files.read(&name)?.filter(|data| data.len() as u64 == end - start) {
            Some(data) => Ok(data.slice((offset - start) as usize..)),
            None => Err(StorageError::corruption(format!(
                "snapshot part {name} is missing or has the wrong length"
            ))),
        }
    }

    #[cfg(feature = "wal")]
    pub(crate) fn read_all(&self, files: &dyn SnapshotFiles) -> Result<Bytes, StorageError> {
        let mut all = Vec::new();
        while (all.len() as u64) < self.len() {
            all.extend_from_slice(&self.read(files, all.len() as u64)?);
        }
        Ok(all.into())
    }

    fn part_name(&self, start: u64, end: u64) -> String {
        format!("p-{}-{start:x}-{end:x}", self.stream)
    }

    pub(crate) fn save(&self, files: &dyn SnapshotFiles, last: EntryId) -> Result<(), StorageError> {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u32_le(self.stream.len() as u32);
        out.put_slice(self.stream.as_bytes());
        out.put_u32_le(self.ends.len() as u32);
        for end in &self.ends {
            out.put_u64_le(*end);
        }
        files.write(&manifest_name(last), &out)
    }

    pub(crate) fn load(files: &dyn SnapshotFiles, last: EntryId) -> Result<Option<Self>, StorageError> {
        Self::load_named(files, &manifest_name(last))
    }

    fn load_named(files: &dyn SnapshotFiles, name: &str) -> Result<Option<Self>, StorageError> {
        let manifest = files.read(name)?.map(Self::decode).transpose();
        manifest.map_err(|error| StorageError::Damaged(format!("snapshot manifest {name}: {error}")))
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != VERSION {
            return Err(WireError::Field("version"));
        }
        let stream =
            String::from_utf8(reader.counted_bytes()?.into()).map_err(|_| WireError::Field("name"))?;
        let ends: Vec<u64> = reader.list(Reader::u64)?;
        reader.finish()?;
        if !ends.is_sorted_by(|a, b| a < b) {
            return Err(WireError::Field("order of parts"));
        }
        Ok(Self { stream, ends })
    }
}

/// The files that neither a snapshot from index `floor` on nor a stream in `used` needs. Manifests come last,
/// and must be removed first.
pub(crate) fn garbage(
    files: &dyn SnapshotFiles,
    names: Vec<String>,
    floor: Index,
    mut used: Vec<String>,
) -> Result<Vec<String>, StorageError> {
    let (manifests, mut garbage): (Vec<_>, Vec<_>) = names
        .into_iter()
        .filter(|name| !name.starts_with(SESSIONS_PREFIX) && name != POISON_FILE)
        .partition(|name| name.starts_with("m-"));
    let is_old = |name: &String| {
        name.rsplit('-').next().and_then(|index| u64::from_str_radix(index, 16).ok()) < Some(floor)
    };
    let (old, kept): (Vec<_>, Vec<_>) = manifests.into_iter().partition(is_old);
    for name in kept {
        used.extend(Manifest::load_named(files, &name)?.map(|manifest| manifest.stream));
    }
    garbage.retain(|name| !used.iter().any(|stream| is_part_of(name, stream)));
    garbage.extend(old);
    Ok(garbage)
}

/// The number of streams that have a part among `names`.
pub(crate) fn count_streams(names: &[String]) -> usize {
    BTreeSet::from_iter(names.iter().filter_map(|name| name.strip_prefix("p-")?.split('-').next())).len()
}

pub(crate) fn is_part_of(name: &str, stream: &str) -> bool {
    name.split('-').nth(1) == Some(stream)
}

fn manifest_name(last: EntryId) -> String {
    format!("m-{:x}-{:x}", last.term, last.index)
}

const VERSION: u8 = 1;
/// Starts the name of an on-disk state machine's session table, which belongs to the applier.
pub(crate) const SESSIONS_PREFIX: &str = "s-";
/// The record of a panic, which also belongs to the applier.
pub(crate) const POISON_FILE: &str = "poison";

/// Starts a snapshot's header and the markers. In format 2, a state machine's own bytes never come first with
/// it.
pub(crate) const MAGIC: &[u8] = b"\xffquorate-raft\x00\x9dS";
/// Stands for a snapshot whose data is in [`SnapshotFiles`].
pub(crate) const IN_FILES: Bytes = Bytes::from_static(b"\xffquorate-raft\x00\x9dSfiles");
/// Stands for a snapshot whose data is the state machine's database.
pub(crate) const IN_DATABASE: Bytes = Bytes::from_static(b"\xffquorate-raft\x00\x9dSdatabase");

pub(crate) fn is_marker(snapshot: &Snapshot, marker: &[u8]) -> bool {
    snapshot.data == marker
        && Configuration::from_membership(&snapshot.meta.membership)
            .is_ok_and(|members| members.has_instance())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_manifest_decodes_only_if_its_parts_are_in_order(ends in prop::collection::vec(0..4u64, 0..4), cut in 0..3usize) {
            let mut bytes = vec![1, 1, 0, 0, 0, b's', ends.len() as u8, 0, 0, 0];
            bytes.extend(ends.iter().flat_map(|end| end.to_le_bytes()));
            bytes.truncate(bytes.len() - cut);
            let expected = (cut == 0 && ends.windows(2).all(|pair| pair[0] < pair[1])).then_some(ends);
            prop_assert_eq!(super::Manifest::decode(bytes.into()).ok().map(|manifest| manifest.ends), expected);
        }
    }
}
