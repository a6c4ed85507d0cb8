//! The heartbeat message and its wire format.

use std::time::Duration;

/// The heartbeat message that one [`Watcher`](crate::Watcher) sends to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The sequence number. It increases by one per interval, even if a heartbeat is suppressed.
    pub seq: u64,
    /// Whether the sender counts the receiver's application traffic as liveness, so that the receiver may
    /// suppress heartbeats.
    pub counts: bool,
    /// The heartbeat's position in the sender's schedule.
    pub place: Place,
    /// How far ahead of schedule a piggybacked heartbeat was sent. The receiver adds this to the arrival
    /// time, so that the next one does not seem late. Encoded in microseconds, up to 71 minutes.
    pub early: Duration,
}

/// A heartbeat's position in the sender's schedule, which decides whether it is a timing sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Place {
    /// Sent on schedule, like the previous heartbeat.
    Due,
    /// Sent on schedule after suppressed heartbeats. The gap since the last one is not a network sample.
    AfterSpared,
    /// Sent off schedule because the traffic that suppressed a heartbeat stopped. It only proves liveness.
    Between,
}

impl Heartbeat {
    /// Creates an on-schedule heartbeat that does not permit suppression.
    pub const fn new(seq: u64) -> Self {
        Self { seq, counts: false, place: Place::Due, early: Duration::ZERO }
    }

    /// Marks the arrival time as unreliable, so that the gap is not sampled.
    pub(crate) const fn unsampled(self) -> Self {
        let place = if matches!(self.place, Place::Due) { Place::AfterSpared } else { self.place };
        Self { place, ..self }
    }

    /// Encodes 14 bytes: version (1), flags (1), `seq` (8) and `early` in microseconds (4), little-endian.
    /// The transport supplies the sender's node and boot IDs.
    pub const fn to_bytes(self) -> [u8; HEARTBEAT_BYTES] {
        let [a, b, c, d, e, f, g, h] = self.seq.to_le_bytes();
        let early = self.early.as_micros();
        let [i, j, k, l] = if early > u32::MAX as u128 { [u8::MAX; 4] } else { (early as u32).to_le_bytes() };
        let place = match self.place {
            Place::Due => 0,
            Place::AfterSpared => AFTER_SUPPRESSED,
            Place::Between => BETWEEN,
        };
        [VERSION, place | if self.counts { COUNTS } else { 0 }, a, b, c, d, e, f, g, h, i, j, k, l]
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). Returns `None` for a wrong length or version, and
    /// ignores unknown flags.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let ([VERSION, flags], rest) = bytes.split_first_chunk()? else { return None };
        let (seq, early) = rest.split_first_chunk()?;
        let place = match flags & (AFTER_SUPPRESSED | BETWEEN) {
            0 => Place::Due,
            AFTER_SUPPRESSED => Place::AfterSpared,
            _ => Place::Between,
        };
        let early = Duration::from_micros(u32::from_le_bytes(early.try_into().ok()?).into());
        Some(Self { seq: u64::from_le_bytes(*seq), counts: flags & COUNTS != 0, place, early })
    }
}

const VERSION: u8 = 1;
const COUNTS: u8 = 1;
const AFTER_SUPPRESSED: u8 = 2;
const BETWEEN: u8 = 4;
const HEARTBEAT_BYTES: usize = 14;
