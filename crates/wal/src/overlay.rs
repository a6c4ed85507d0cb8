//! Read-only access to a log's directory. Opening a log writes to it, so those writes stay in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use crate::disk::{Disk, File, Open};

#[derive(Clone, Debug)]
pub struct Overlay {
    files: Arc<Mutex<BTreeMap<String, Contents>>>,
    bytes_read: Arc<AtomicU64>,
}

#[derive(Clone, Debug, Default)]
struct Contents {
    original: Option<PathBuf>,
    changes: Arc<Mutex<Changes>>,
}

#[derive(Debug, Default)]
struct Changes {
    /// Each write that changed a byte, with its offset, oldest first.
    writes: Vec<(u64, Vec<u8>)>,
    end: u64,
}

#[derive(Debug)]
pub struct OverlayFile {
    original: Option<fs::File>,
    changes: Arc<Mutex<Changes>>,
    bytes_read: Arc<AtomicU64>,
}

impl Overlay {
    /// Shows the files with these `names`, and counts the bytes that are read from them.
    pub fn new(directory: &Path, names: &[String], bytes_read: Arc<AtomicU64>) -> Self {
        let contents = |name| Contents { original: Some(directory.join(name)), ..Contents::default() };
        let files = BTreeMap::from_iter(names.iter().map(|name| (name.clone(), contents(name))));
        Self { files: Arc::new(files.into()), bytes_read }
    }
}

impl Disk for Overlay {
    type File = OverlayFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(guard(&self.files).keys().cloned().collect())
    }

    fn open(&self, name: &str, open: Open) -> io::Result<OverlayFile> {
        let mut files = guard(&self.files);
        if open == Open::Empty {
            files.insert(name.to_owned(), Contents::default());
        }
        let Contents { original, changes } = files.get(name).ok_or(io::ErrorKind::NotFound)?.clone();
        Ok(OverlayFile {
            original: original.map(fs::File::open).transpose()?,
            changes,
            bytes_read: Arc::clone(&self.bytes_read),
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = guard(&self.files);
        let contents = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), contents);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        guard(&self.files).remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}

impl File for OverlayFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let changes = guard(&self.changes);
        let mut count = self.original.as_ref().map_or(Ok(0), |file| file.read_at(buffer, offset))?;
        self.bytes_read.fetch_add(count as u64, Ordering::Relaxed);
        if count == 0 {
            count = changes.end.saturating_sub(offset).min(buffer.len() as u64) as usize;
            buffer[..count].fill(0);
        }
        for (at, bytes) in &changes.writes {
            let start = offset.max(*at);
            let end = (offset + count as u64).min(at + bytes.len() as u64);
            if start < end {
                let from = |base: u64| (start - base) as usize..(end - base) as usize;
                buffer[from(offset)].copy_from_slice(&bytes[from(*at)]);
            }
        }
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        // Most writes repeat the log's tail or fill a new segment with zeros, and so need no memory.
        let mut old = vec![0; bytes.len()];
        let count = self.read_at(&mut old, offset)?;
        let mut changes = guard(&self.changes);
        changes.end = changes.end.max(offset + bytes.len() as u64);
        if old != bytes || (1..bytes.len()).contains(&count) {
            changes.writes.push((offset, bytes.to_vec()));
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.original.as_ref().map_or(Ok(0), File::len)?.max(guard(&self.changes).end))
    }
}

fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
