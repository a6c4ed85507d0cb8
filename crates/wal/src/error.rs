use std::io;

use quorate_core::{InvalidConfig, Outcome, StoreId};

use crate::StreamId;
use crate::format::VERSION;

/// [`Log::health`](crate::Log::health) reports an I/O error as [`Error::Damaged`] too, with this reason.
pub(crate) const COMPACTION_FAILED: &str = "compaction cannot read live records, so no space is freed";
const RESTORE: &str = "nothing was changed; rebuild from a replica or, if none is left, from a backup";

/// An error from a log or its sealed files. [`outcome`](Error::outcome) says whether the call took effect.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process, or another log in this process, has the directory open.
    #[error(
        "cannot open the log: its directory is in use by another log; close that log or use another directory"
    )]
    Locked,

    /// A field of [`Config`](crate::Config) is out of range. The log was not opened.
    #[error(transparent)]
    Config(#[from] InvalidConfig),

    /// An I/O error while reading, listing or opening. The log is unchanged and the call can be repeated.
    #[error(
        "cannot {action} {file}: {source}; no data was changed; check the disk and permissions, then retry"
    )]
    Read {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        file: String,
        /// The I/O error.
        r#source: io::Error,
    },

    /// A write or sync failed, and the log has stopped. Drop it and open it again to see what survived.
    ///
    /// The operating system may have dropped the unsynced pages, so a second sync could report success
    /// falsely. Opening rewrites and syncs whatever may not be durable.
    #[error(
        "cannot {action} {file}: {source}; the log has stopped and unsynced changes may be lost; check the disk and \
         reopen the log"
    )]
    Write {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        file: String,
        /// The I/O error.
        r#source: io::Error,
    },

    /// A file of the open log was deleted or replaced, or cannot be examined. The log has stopped, because
    /// what it writes could not be recovered.
    #[error(
        "a file of the open log was deleted or replaced ({source}); the log has stopped; start again with an empty \
         directory to catch up from the replicas or, if none is left, restore a backup"
    )]
    #[non_exhaustive]
    Deleted {
        /// The file and what was found.
        r#source: io::Error,
    },

    /// The log stopped after an earlier [`Error::Write`], [`Error::Deleted`] or failed sync of a sealed file.
    #[error("the log stopped after a failed write or sync; check the disk and reopen the log")]
    Failed,

    /// The disk or quota has no room for a segment or sealed file. The log stays usable.
    ///
    /// From [`Log::write`](crate::Log::write) and its callers, the outcome is [`Outcome::Unknown`]. The
    /// unwritten changes stay staged and a later commit writes them, so do not stage them again. From a
    /// sealed file or from creating a log, the outcome is [`Outcome::NotDone`].
    ///
    /// To recover, stop appending, remove old records and commit again. The log keeps one segment in reserve
    /// for this. The staged changes and the oldest segment's remaining records must fit in it, and some
    /// segment must be at least a quarter dead. If the commit still fails, reopen the log, which discards the
    /// staged changes, and remove more of the oldest records.
    ///
    /// ```
    /// use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};
    /// let disk = SimulatedDisk::new(1);
    /// disk.set_capacity(Some(32 << 10));
    /// let mut log = Log::with_disk(disk, Config::with_segment_bytes(4096))?;
    /// let stream = StreamId::new(1);
    /// for index in 1..1000 {
    ///     log.append(stream, index, &[0; 500])?;
    ///     match log.commit() {
    ///         Err(Error::Full { .. }) => {
    ///             log.remove_prefix(stream, index - 10)?;
    ///             log.commit()?;
    ///         }
    ///         other => other?,
    ///     }
    /// }
    /// # Ok::<(), Error>(())
    /// ```
    #[error(
        "the disk is full: no room for {bytes} bytes; {}",
        match .outcome {
            Outcome::NotDone => "nothing was changed; free space, then retry",
            _ => "unwritten changes stay staged; free space, then commit again",
        }
    )]
    #[doc(alias = "ENOSPC")]
    Full {
        /// The number of bytes needed.
        bytes: u64,
        /// Whether the call can still take effect.
        outcome: Outcome,
    },

    /// Durable data is corrupt. Nothing was changed or deleted.
    #[error("{file} is damaged at byte {offset}: {reason}; {RESTORE}")]
    #[doc(alias = "corruption")]
    Damaged {
        /// The file.
        file: String,
        /// The first byte that can't be trusted.
        offset: u64,
        /// What was found.
        reason: &'static str,
    },

    /// A segment file was truncated or extended. Nothing was changed.
    #[error("{file} has {found} bytes instead of {expected}; {RESTORE}")]
    SegmentLength {
        /// The file.
        file: String,
        /// Its length in bytes.
        found: u64,
        /// Its original length, or a lower bound if its header is unreadable.
        expected: u64,
    },

    /// A live segment's file is missing. Nothing was changed.
    #[error("log segment {sequence} is missing; {RESTORE}")]
    SegmentMissing {
        /// Its number; the first is 1.
        sequence: u64,
    },

    /// Two files have the same segment number. Nothing was changed.
    #[error(
        "{file} and another file are both segment {sequence}; nothing was changed; move the copy out of the \
         directory"
    )]
    SegmentTwice {
        /// One of the two.
        file: String,
        /// The number both carry.
        sequence: u64,
    },

    /// A file belongs to another log. Nothing was changed.
    #[error(
        "{file} belongs to store {found}, but this log is store {expected}; nothing was changed; move the file out \
         of the directory"
    )]
    Foreign {
        /// The file.
        file: String,
        /// The store that made it.
        found: StoreId,
        /// The store of this directory.
        expected: StoreId,
    },

    /// The directory has records or sealed files, but no `store` file with the log's ID. Nothing was changed.
    #[error("the directory has log data but its file `store` is missing; {RESTORE}")]
    StoreMissing,

    /// A file has an unsupported format version. Nothing was changed.
    #[error(
        "{file} has format version {found}, but this build reads version {VERSION}; nothing was changed; use the \
         release that wrote it"
    )]
    Version {
        /// The file.
        file: String,
        /// Its version.
        found: u32,
    },

    /// The appended index is not the stream's next index. Nothing was staged.
    #[error(
        "cannot append index {given} to {stream}: its next index is {expected}; use that, or call `truncate` or \
         `reset` first"
    )]
    NotContiguous {
        /// The stream.
        stream: StreamId,
        /// The stream's next index.
        expected: u64,
        /// The index that was passed.
        given: u64,
    },

    /// The index is outside the stream's range. Nothing was staged.
    #[error("index {index} is out of range for {stream}, which holds {first}..{next}; nothing was changed")]
    OutOfRange {
        /// The stream.
        stream: StreamId,
        /// The index that was passed.
        index: u64,
        /// The stream's first index.
        first: u64,
        /// The stream's next index.
        next: u64,
    },

    /// The stream does not exist or has only a state. Nothing was staged.
    #[error("{stream} has no index range; nothing was changed; start it with `append` or `reset`")]
    UnknownStream {
        /// The stream.
        stream: StreamId,
    },

    /// A payload, state or sealed file exceeds its limit. Nothing was staged or written.
    #[error(
        "{what} of {bytes} bytes was rejected: the limit is {max} bytes; make it smaller or raise the limit in the \
         log's `Config`"
    )]
    TooLarge {
        /// The kind of value.
        what: &'static str,
        /// Its size.
        bytes: u64,
        /// The limit in bytes, from [`Config`](crate::Config).
        max: u64,
    },

    /// The change would exceed [`Config::stage_bytes_max`](crate::Config::stage_bytes_max) and was not
    /// staged. Commit, then retry.
    #[error(
        "change rejected: the write buffer would exceed `stage_bytes_max` ({max} bytes); commit, then retry"
    )]
    StageFull {
        /// The limit in bytes.
        max: usize,
    },

    /// The log already has [`Config::streams_max`](crate::Config::streams_max) streams. Nothing was staged.
    #[error("cannot create a stream: the limit of {max} is reached; remove a stream or raise `streams_max`")]
    TooManyStreams {
        /// The limit.
        max: usize,
    },

    /// The name of a sealed file is invalid: see [`Sealed::write`](crate::Sealed::write).
    #[error(
        "invalid sealed file name `{name}`: use 1 to 100 of a-z, 0-9, `-`, `_` and `.`, with no leading dot"
    )]
    SealedName {
        /// The rejected name.
        name: String,
    },

    /// An I/O error while replacing or removing a sealed file.
    ///
    /// If the outcome is unknown, either version may be found after a crash. A failed sync also stops the
    /// log, as [`Error::Write`] does.
    #[error(
        "cannot {action} sealed file {file}: {source} (outcome: {outcome}); check the disk, reopen the log and \
         retry"
    )]
    Seal {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        file: String,
        /// Whether the file may have changed.
        outcome: Outcome,
        /// The I/O error.
        r#source: io::Error,
    },
}

quorate_core::impl_has_outcome!(Error);

impl Error {
    /// Whether the call took effect.
    ///
    /// [`Error::Write`], [`Error::Deleted`] and [`Error::Failed`] give [`Outcome::Unknown`]: only reopening
    /// shows what reached the disk. [`Error::Full`] and [`Error::Seal`] carry their outcome. The others give
    /// [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Write { .. } | Self::Deleted { .. } | Self::Failed => Outcome::Unknown,
            Self::Full { outcome, .. } | Self::Seal { outcome, .. } => *outcome,
            _ => Outcome::NotDone,
        }
    }

    /// Whether stored data is corrupt, truncated or gone. A newer format, a stray file and an I/O error are
    /// not corruption.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Damaged { reason, .. } => *reason != COMPACTION_FAILED,
            Self::SegmentLength { .. } | Self::SegmentMissing { .. } | Self::StoreMissing => true,
            // The operating system's own errors never have the kind `Other`.
            Self::Deleted { source } => {
                matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::Other)
            }
            _ => false,
        }
    }

    pub(crate) fn read(action: &'static str, file: impl Into<String>, source: io::Error) -> Self {
        Self::Read { action, file: file.into(), source }
    }

    pub(crate) fn write(action: &'static str, file: impl Into<String>, source: io::Error) -> Self {
        Self::Write { action, file: file.into(), source }
    }

    pub(crate) fn damaged(file: impl Into<String>, offset: u64, reason: &'static str) -> Self {
        Self::Damaged { file: file.into(), offset, reason }
    }
}

/// Whether the disk or a quota is full, which is not an I/O failure.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
