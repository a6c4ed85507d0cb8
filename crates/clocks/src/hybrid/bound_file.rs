//! The file in which a hybrid clock keeps its upper bound, in version 1.
//!
//! ```text
//! file = "QHLC" version:u32 bound:u64 checksum:u64
//! ```
//!
//! Integers are little-endian. The checksum is the [`Fingerprint`] of the 16 bytes before it. The file is
//! written as `PATH.partial` and then renamed. The empty `PATH.lock` is locked while a clock is open.

use core::hash::Hasher;
use core::time::Duration;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::vec::Vec;

use quorate_core::internal::fs::{create_directory_durably, rename_durably};
use quorate_core::wire::Reader;
use quorate_core::{Fingerprint, Time};

use super::HybridStamp;
use crate::source::{MonotonicSource, TimeSource};

#[derive(Debug)]
pub(super) struct BoundFile {
    path: PathBuf,
    since_write: MonotonicSource,
    write_time: Duration,
    /// The rename replaces the file itself, so its lock would not last.
    _lock: File,
}

impl BoundFile {
    /// Locks the file and reads its bound, which is `None` if the file does not exist.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Option<HybridStamp>)> {
        // The process may change its working directory.
        let path = std::path::absolute(path)?;
        if let Some(directory) = path.parent() {
            create_directory_durably(directory)?;
        }
        let lock = lock(&beside(&path, ".lock"))?;
        let bound = match File::open(&path) {
            Ok(file) => {
                let mut bytes = Vec::new();
                file.take(LENGTH + 1).read_to_end(&mut bytes)?;
                Some(decode(&bytes)?)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok((
            Self { path, since_write: MonotonicSource::new(), write_time: Duration::ZERO, _lock: lock },
            bound,
        ))
    }

    /// Replaces the bound durably. After a failure, the file has the old bound or the new one.
    pub(super) fn write(&mut self, bound: HybridStamp) -> io::Result<()> {
        let began = self.idle_time();
        let partial = beside(&self.path, ".partial");
        let mut file = File::create(&partial)?;
        file.write_all(&encode(bound))?;
        file.sync_all()?;
        drop(file);
        rename_durably(&partial, &self.path)?;
        self.write_time = self.idle_time().saturating_sub(began);
        self.since_write = MonotonicSource::new();
        Ok(())
    }

    /// How long the last write took.
    pub(super) fn write_time(&self) -> Duration {
        self.write_time
    }

    /// How long this process has run since it opened or last wrote the file.
    pub(super) fn idle_time(&self) -> Duration {
        self.since_write.now().since(Time::ZERO)
    }
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_os_string();
    name.push(suffix);
    name.into()
}

fn lock(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(windows)]
    std::os::windows::fs::OpenOptionsExt::share_mode(&mut options, 0);
    let file = options.write(true).create(true).truncate(false).open(path)?;
    #[cfg(unix)]
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let text = "another clock has it open; share that clock, or give each its own file";
            return Err(io::Error::new(ErrorKind::WouldBlock, text));
        }
        locked => locked?,
    }
    Ok(file)
}

fn encode(bound: HybridStamp) -> Vec<u8> {
    let mut bytes = Vec::from(MAGIC);
    bytes.extend(VERSION.to_le_bytes());
    bytes.extend(bound.as_u64().to_le_bytes());
    let mut checksum = Fingerprint::default();
    checksum.write(&bytes);
    bytes.extend(checksum.finish().to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> io::Result<HybridStamp> {
    let invalid = |text: &str| io::Error::new(ErrorKind::InvalidData, text);
    let mut reader: Reader<&[u8]> = Reader::new(bytes);
    if reader.array().ok() != Some(MAGIC) {
        return Err(invalid("it is not a clock's file, or it is damaged; check the path"));
    }
    if reader.u32().is_ok_and(|version| version != VERSION) {
        return Err(invalid("its format version is unknown; run the release that wrote it"));
    }
    // Encoding the bound again checks the length and the checksum.
    match reader.u64().map(HybridStamp::from_u64) {
        Ok(bound) if encode(bound) == bytes => Ok(bound),
        _ => Err(invalid("it is damaged; check that the wall clock is right, then delete the file")),
    }
}

const MAGIC: [u8; 4] = *b"QHLC";
const VERSION: u32 = 1;
const LENGTH: u64 = 24;
