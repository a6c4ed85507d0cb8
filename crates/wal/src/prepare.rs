use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle};

use quorate_core::StoreId;

use crate::disk::{Disk, File, Open};
use crate::error::is_full;
use crate::format::SegmentHeader;
use crate::names::{TEMPORARY, segment_name};

/// A zero-filled file with a durable name, ready to become a segment.
#[derive(Debug)]
pub(crate) struct Spare<F> {
    pub(crate) name: String,
    pub(crate) file: F,
    pub(crate) length: u32,
}

type Preparing<F> = JoinHandle<io::Result<Spare<F>>>;

/// Preallocates zero-filled files before they are needed.
///
/// Overwriting written blocks needs no allocation, so a sync waits only for the device. On a busy machine, a
/// growing file was measured at up to fifty times the latency.
#[derive(Debug)]
pub(crate) struct Preparer<D: Disk> {
    disk: D,
    store: StoreId,
    next_slot: u32,
    stop: Arc<AtomicBool>,
    running: Option<Preparing<D::File>>,
    /// Threads that close deleted files.
    closing: Vec<JoinHandle<()>>,
    /// Whether the last attempt found the disk full. Background attempts would only fill it again after each
    /// sync.
    full: bool,
    /// Why the last preparation failed, unless the disk was full. Such a failure stops the log.
    failure: Option<io::Error>,
}

impl<D: Disk> Preparer<D> {
    pub(crate) fn new(disk: D, store: StoreId, next_slot: u32) -> Self {
        Self {
            disk,
            store,
            next_slot,
            stop: Arc::default(),
            running: None,
            closing: Vec::new(),
            full: false,
            failure: None,
        }
    }

    /// Prepares a file now.
    pub(crate) fn prepare(&mut self, length: u32) -> io::Result<Spare<D::File>> {
        // The new file may need their space.
        self.await_closing();
        let slot = self.slot()?;
        let prepared = prepare(&self.disk, self.store, slot, length, &self.stop);
        self.full = prepared.as_ref().is_err_and(is_full);
        prepared
    }

    /// Starts to prepare a file on another thread, unless one is being prepared.
    pub(crate) fn start(&mut self, length: u32) {
        if self.running.is_some() || self.full {
            return;
        }
        // If no slot is free, the error is reported when a segment needs one.
        let Ok(slot) = self.slot() else { return };
        let disk = self.disk.clone();
        let store = self.store;
        let stop = self.stop.clone();
        let work = move || prepare(&disk, store, slot, length, &stop);
        // If the thread cannot start, the file is prepared when it is needed.
        if let Ok(handle) = Builder::new().name("wal-prepare".to_owned()).spawn(work) {
            self.running = Some(handle);
        }
    }

    /// The file from the background thread, if it is finished.
    pub(crate) fn reap(&mut self) -> Option<Spare<D::File>> {
        if !self.running.as_ref()?.is_finished() {
            return None;
        }
        self.finish()
    }

    /// Takes the background thread's error, if it has one.
    pub(crate) fn failure(&mut self) -> Option<io::Error> {
        self.failure.take()
    }

    /// Waits for the background thread's file. `None` if there is none, because the disk is full or after a
    /// [failure](Self::failure).
    pub(crate) fn finish(&mut self) -> Option<Spare<D::File>> {
        let handle = self.running.take()?;
        match handle.join() {
            Ok(Ok(spare)) => return Some(spare),
            Ok(Err(error)) if is_full(&error) => self.full = true,
            Ok(Err(error)) => self.failure = Some(error),
            Err(_) => self.failure = Some(io::Error::other("the preallocation thread panicked")),
        }
        None
    }

    /// Deletes a file. Closing it frees its pages and blocks, which can take hundreds of milliseconds, so
    /// another thread does that unless the space is needed now.
    pub(crate) fn delete(&mut self, Spare { name, file, .. }: Spare<D::File>) {
        // If this fails, the next open finds the file again.
        let _ = self.disk.remove(&name);
        self.closing.retain(|thread| !thread.is_finished());
        if self.disk.concurrent() && !self.full && self.closing.len() < CLOSING_MAX {
            // If no thread can start, the file is closed here.
            self.closing.extend(Builder::new().name("wal-close".to_owned()).spawn(move || drop(file)));
        }
    }

    fn await_closing(&mut self) {
        self.closing.drain(..).for_each(|thread| drop(thread.join()));
    }

    fn slot(&mut self) -> io::Result<u32> {
        let slot = self.next_slot;
        self.next_slot =
            slot.checked_add(1).ok_or_else(|| io::Error::other("segment file numbers are exhausted"))?;
        Ok(slot)
    }
}

impl<D: Disk> Drop for Preparer<D> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.finish();
        self.await_closing();
    }
}

fn prepare<D: Disk>(
    disk: &D,
    store: StoreId,
    slot: u32,
    length: u32,
    stop: &AtomicBool,
) -> io::Result<Spare<D::File>> {
    let name = segment_name(slot);
    let temporary = format!("{name}{TEMPORARY}");
    let written = write_zeros(disk, store, &temporary, length, stop)
        .and_then(|file| disk.rename(&temporary, &name).map(|()| file));
    if written.is_err() {
        // The next opening removes it if this fails.
        let _ = disk.remove(&temporary);
    }
    let file = written?;
    disk.sync_directory()?;
    Ok(Spare { name, file, length })
}

fn write_zeros<D: Disk>(
    disk: &D,
    store: StoreId,
    name: &str,
    length: u32,
    stop: &AtomicBool,
) -> io::Result<D::File> {
    let file = disk.open(name, Open::Empty)?;
    let zeros = vec![0; CHUNK.min(length as usize)];
    let mut offset = 0;
    while offset < length as usize {
        if stop.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let count = zeros.len().min(length as usize - offset);
        file.write_at(&zeros[..count], offset as u64)?;
        offset += count;
        // Sync in small steps, so that a concurrent commit does not wait for the whole file.
        if offset % SYNC_STEP == 0 && offset < length as usize {
            file.sync()?;
        }
    }
    file.write_at(&SegmentHeader::spare(store, length).encode(), 0)?;
    file.sync()?;
    Ok(file)
}

const CLOSING_MAX: usize = 16;
const CHUNK: usize = 256 << 10;
const SYNC_STEP: usize = 4 << 20;
