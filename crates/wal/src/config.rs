use std::fmt;

use quorate_core::{Checkable, InvalidConfig, StoreId};

use crate::format::{GROUP_HEADER, RECORD_HEADER, SEGMENT_HEADER};

/// Sizes and limits of a [`Log`](crate::Log). The defaults suit a disk of several gigabytes and records of up
/// to 16 MiB.
///
/// ```
/// use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};
///
/// let config = Config { record_bytes_max: 8 << 10, ..Config::with_segment_bytes(64 << 10) };
/// let mut log = Log::with_disk(SimulatedDisk::new(1), config)?;
/// log.append(StreamId::new(1), 1, &[0; 8 << 10])?;
/// assert!(matches!(log.append(StreamId::new(1), 2, &[0; 9 << 10]), Err(Error::TooLarge { .. })));
/// # Ok::<(), Error>(())
/// ```
///
/// With the `serde` feature, it loads from any serde format. Each field is optional, and an unknown one is an
/// error. A `segment_bytes` of 16 MiB or less also needs a smaller `record_bytes_max`.
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct Config {
    /// Size of a segment file: a multiple of 512, from 4 KiB to 1 GiB. Default: 64 MiB.
    ///
    /// Space is freed one segment at a time, and each segment switch costs an extra sync, so larger segments
    /// are faster but hold more disk. A new log starts with at most 1 MiB and quadruples up to this size. The
    /// value may change between opens; see [`Log::shrink`](crate::Log::shrink).
    pub segment_bytes: u32,

    /// Number of emptied segment files kept for reuse: 0 to 64. Default: 2.
    ///
    /// Each takes `segment_bytes` of disk and saves zero-filling a new file. A
    /// [`Directory`](crate::disk::Directory) zero-fills ahead of time on a background thread. On a disk that is not
    /// [`concurrent`](crate::disk::Disk::concurrent), the commit that switches segments waits for it. The reserve
    /// for a full disk is one more file, whatever this value is.
    pub spare_segments: usize,

    /// Largest record payload in bytes: 1 to `segment_bytes - 604`. Default: 16 MiB.
    pub record_bytes_max: usize,

    /// Largest stream state in bytes: 0 to 1 MiB, and at most `record_bytes_max`. Default: 4 KiB.
    ///
    /// Keep states small: they stay in memory and are rewritten whenever their segment is recycled.
    pub state_bytes_max: usize,

    /// Size limit of the write buffer in bytes: at least `record_bytes_max + 1024`. Default: 64 MiB.
    ///
    /// Compaction adds its copies on top. After [`Full`](crate::Error::Full), removals may add up to twice the limit.
    pub stage_bytes_max: usize,

    /// Maximum number of streams: at least 1. Default: 1,048,576. Each takes about 150 bytes of memory.
    pub streams_max: usize,

    /// Largest [sealed file](crate::Sealed) in bytes: at least 1. Default: 1 GiB. A read loads the whole file
    /// into memory.
    pub sealed_bytes_max: u64,

    /// The ID to give a new log; an existing log keeps its own. Default: `None`, which picks a random ID.
    ///
    /// serde neither loads nor saves it, because a file would give a replaced disk the ID of the lost one.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub store_id: Option<StoreId>,
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate()
    }
}

impl Config {
    /// The defaults with another segment size. Records are limited to a quarter of a segment and states to a
    /// sixteenth, where that is below their default.
    ///
    /// ```
    /// use quorate_wal::{Config, Log, SimulatedDisk};
    /// let log = Log::with_disk(SimulatedDisk::new(1), Config::with_segment_bytes(4096)).unwrap();
    /// assert!(log.streams().next().is_none());
    /// ```
    pub fn with_segment_bytes(segment_bytes: u32) -> Self {
        let standard = Self::default();
        let record = standard.record_bytes_max.min(segment_bytes as usize / 4);
        Self {
            segment_bytes,
            record_bytes_max: record,
            state_bytes_max: standard.state_bytes_max.min(record / 4),
            ..standard
        }
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        let require = |holds: bool, field, value: u64, allowed: fmt::Arguments<'_>| {
            InvalidConfig::require(holds, field, value, allowed)
        };
        let at_most =
            |field, value: u64, max: u64| require(value <= max, field, value, format_args!("at most {max}"));
        let at_least =
            |field, value: u64, min: u64| require(value >= min, field, value, format_args!("at least {min}"));
        let segment = u64::from(self.segment_bytes);
        let record = self.record_bytes_max as u64;
        require(
            (4096..=1 << 30).contains(&segment) && segment % 512 == 0,
            "segment_bytes",
            segment,
            format_args!("a multiple of 512 from 4096 to {}", 1 << 30),
        )?;
        at_most("spare_segments", self.spare_segments as u64, 64)?;
        let record_max = segment - RECORD_OVERHEAD as u64;
        require(
            (1..=record_max).contains(&record),
            "record_bytes_max",
            record,
            format_args!("from 1 to {record_max}"),
        )?;
        at_most("state_bytes_max", self.state_bytes_max as u64, record.min(1 << 20))?;
        at_least("stage_bytes_max", self.stage_bytes_max as u64, record + 1024)?;
        at_least("streams_max", self.streams_max as u64, 1)?;
        at_least("sealed_bytes_max", self.sealed_bytes_max, 1)
    }

    /// The length of the segment with this number. A new log starts with small segments, so that it opens
    /// quickly.
    pub(crate) fn segment_length(&self, sequence: u32, record: usize) -> u32 {
        let steps = sequence.saturating_sub(1).min(5);
        let ladder = (FIRST_SEGMENT << (2 * steps)).min(self.segment_bytes);
        let needed = (record + RECORD_OVERHEAD).next_multiple_of(512) as u32;
        // A record written under a larger segment size may exceed the current one, and must still be movable.
        if needed > ladder { self.segment_bytes.max(needed) } else { ladder }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            spare_segments: 2,
            record_bytes_max: 16 << 20,
            state_bytes_max: 4096,
            stage_bytes_max: 64 << 20,
            streams_max: 1 << 20,
            sealed_bytes_max: 1 << 30,
            store_id: None,
        }
    }
}

/// The overhead of a record that is alone in a segment, rounded up.
const RECORD_OVERHEAD: usize = SEGMENT_HEADER as usize + GROUP_HEADER + RECORD_HEADER + 12;

pub(crate) const FIRST_SEGMENT: u32 = 1 << 20;
