use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::{Outcome, Time};

use super::Trace;
use crate::Beat;

impl Trace {
    /// Formats the trace as text, at about 25 bytes per heartbeat.
    ///
    /// The first line is `interval NANOS`. Each heartbeat is a line `ARRIVAL_NANOS SEQ`. A line `skip NANOS` records a
    /// [`skip`](Self::skip).
    ///
    /// ```text
    /// interval 100000000
    /// 1700000 1
    /// 101900000 2
    /// skip 800000000
    /// 1002000000 11
    /// ```
    pub fn to_text(&self) -> String {
        let mut text = format!("interval {}\n", self.interval.as_nanos());
        let mut skips = self.skips.iter().peekable();
        for (at, beat) in self.beats.iter().enumerate() {
            // Writing to a string can't fail.
            if let Some((_, by)) = skips.next_if(|(before, _)| *before == at) {
                let _ = writeln!(text, "skip {}", by.as_nanos());
            }
            let _ = writeln!(text, "{} {}", beat.at.as_nanos(), beat.seq);
        }
        text
    }

    /// Parses the format of [`to_text`](Self::to_text). Ignores blank lines, `#` comment lines and out-of-order
    /// heartbeats. Lines must end in LF or CRLF, and a byte-order mark is not accepted.
    ///
    /// # Errors
    ///
    /// A [`TraceError`] for the first invalid line.
    pub fn from_text(text: &str) -> Result<Self, TraceError> {
        let lines = text.lines().map(str::trim).enumerate();
        let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let bad = |at: usize, problem| TraceError { line: at + 1, problem };
        let (at, first) = lines.next().ok_or_else(|| bad(text.lines().count(), TraceProblem::Interval))?;
        let interval = first.strip_prefix("interval ").and_then(|nanos| nanos.trim().parse::<u64>().ok());
        let interval = interval.filter(|nanos| (INTERVAL_MIN..=INTERVAL_MAX).contains(nanos));
        let interval = interval.ok_or_else(|| bad(at, TraceProblem::Interval))?;
        let mut trace = Self::new(Duration::from_nanos(interval));
        for (at, line) in lines {
            let (first, second) =
                line.split_once(char::is_whitespace).ok_or_else(|| bad(at, TraceProblem::Words))?;
            if first == "skip" {
                let by = second.trim().parse().map_err(|_| bad(at, TraceProblem::Skip))?;
                trace.skip(Duration::from_nanos(by));
                continue;
            }
            let time = first.parse().map_err(|_| bad(at, TraceProblem::Time))?;
            let seq = second.trim().parse().map_err(|_| bad(at, TraceProblem::Number))?;
            trace.record(Beat::new(Time::from_nanos(time), seq));
        }
        Ok(trace)
    }
}

/// A syntax error in a text trace. Fix the line and parse again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} of the trace {problem}")]
#[non_exhaustive]
pub struct TraceError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The defect in that line.
    pub problem: TraceProblem,
}

/// What is wrong with a line of a trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum TraceProblem {
    /// The `interval` header is missing or outside 1 µs to 1 hour.
    #[error("should be `interval NANOS`, with a heartbeat interval from 1 µs to 1 hour")]
    Interval,
    /// The line has only one field.
    #[error("should be `ARRIVAL_NANOS SEQ` or `skip NANOS`")]
    Words,
    /// The arrival time is not a `u64` of nanoseconds.
    #[error("should begin with a time in whole nanoseconds")]
    Time,
    /// The sequence number is not a `u64`.
    #[error("should end with the heartbeat's sequence number")]
    Number,
    /// The skipped time is not a `u64` of nanoseconds.
    #[error("should be `skip NANOS`, with a whole number of nanoseconds")]
    Skip,
}

impl TraceError {
    /// Returns [`Outcome::NotDone`]: the failed call had no effect.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

const INTERVAL_MIN: u64 = 1_000;
const INTERVAL_MAX: u64 = 3_600_000_000_000;
