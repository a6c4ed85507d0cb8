//! Closing a deleted file frees its pages and blocks, which is too slow for a commit.
#![allow(clippy::unwrap_used, reason = "a test stops at the first failure")]

use std::io;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

use quorate_wal::disk::{Disk, File, Open};
use quorate_wal::simulated::SimulatedFile;
use quorate_wal::{Config, Log, SimulatedDisk, StreamId};

/// A disk or file that records the threads that close files.
#[derive(Clone)]
struct Watched<T>(T, Arc<Mutex<Vec<ThreadId>>>);

struct WatchedFile(Watched<SimulatedFile>);

impl Disk for Watched<SimulatedDisk> {
    type File = WatchedFile;

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str, open: Open) -> io::Result<WatchedFile> {
        Ok(WatchedFile(Watched(self.0.open(name, open)?, Arc::clone(&self.1))))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }

    fn concurrent(&self) -> bool {
        true
    }
}

impl File for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.0.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.0.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.0.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.0.len()
    }
}

impl Drop for WatchedFile {
    fn drop(&mut self) {
        self.0.1.lock().unwrap().push(thread::current().id());
    }
}

#[test]
fn deleted_segments_are_closed_on_other_threads_before_the_log_is_gone() {
    let (disk, stream) = (Watched(SimulatedDisk::new(1), Arc::default()), StreamId::new(1));
    let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(64 << 10)).unwrap();
    for index in 1..=600 {
        log.append(stream, index, &[7; 1000]).unwrap();
        log.commit().unwrap();
    }
    // The first mark creates and closes an empty file.
    log.mark().unwrap();
    let files = disk.0.names().len();
    disk.1.lock().unwrap().clear();
    log.remove_prefix(stream, 601).unwrap();
    log.maintain().unwrap();
    assert!(!disk.1.lock().unwrap().contains(&thread::current().id()));
    drop(log);
    let deleted = files - disk.0.names().len();
    let elsewhere = disk.1.lock().unwrap().iter().filter(|id| **id != thread::current().id()).count();
    assert!(deleted >= 4 && elsewhere >= deleted, "{elsewhere} of {deleted}");
}
