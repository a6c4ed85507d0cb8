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

    /// Parses the contents of a file in the format of [`to_text`](Self::to_text), encoded as UTF-8 or UTF-16. Comments
    /// may hold any bytes.
    ///
    /// # Errors
    ///
    /// See [`from_text`](Self::from_text).
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TraceError> {
        let unit = match bytes {
            [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => u16::from_le_bytes,
            [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => u16::from_be_bytes,
            _ => return Self::from_text(&String::from_utf8_lossy(bytes)),
        };
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        Self::from_text(&String::from_utf16_lossy(&units))
    }

    /// Parses the format of [`to_text`](Self::to_text).
    ///
    /// Lines may end in LF, CRLF or CR. Byte-order marks, blank lines, comments from `#` to the end of the line, and
    /// out-of-order heartbeats are ignored. So are titles before the header, lines without a number, and sentences with
    /// only one. Fields are separated by white space, a comma or a semicolon.
    ///
    /// # Errors
    ///
    /// A [`TraceError`] for the first invalid line.
    pub fn from_text(text: &str) -> Result<Self, TraceError> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim_matches(is_gap));
        let mut lines = lines.enumerate().filter(|(_, line)| !line.is_empty());
        let bad = |at: usize, problem| TraceError { line: at + 1, problem };
        let first = lines.clone().next().map_or(text.lines().count(), |(at, _)| at);
        // A heartbeat before the header must not be dropped as a title.
        let is_data = |line: &str| line.chars().all(|c| c.is_ascii_digit() || is_gap(c));
        let header = lines.find(|(_, line)| fields(line).0 == "interval" || is_data(line));
        let (at, header) = header.ok_or_else(|| bad(first, TraceProblem::Interval))?;
        let interval =
            header.strip_prefix("interval").and_then(|nanos| nanos.trim_matches(is_gap).parse::<u64>().ok());
        let interval = interval.filter(|nanos| (INTERVAL_MIN..=INTERVAL_MAX).contains(nanos));
        let interval = interval.ok_or_else(|| bad(at, TraceProblem::Interval))?;
        let mut trace = Self::new(Duration::from_nanos(interval));
        for (at, line) in lines {
            let (first, second) = fields(line);
            if first == "skip" {
                let by = second.parse().map_err(|_| bad(at, TraceProblem::Skip))?;
                trace.skip(Duration::from_nanos(by));
                continue;
            }
            if is_prose(line) {
                continue;
            }
            if second.is_empty() {
                return Err(bad(at, TraceProblem::Words));
            }
            let time = first.parse().map_err(|_| bad(at, TraceProblem::Time))?;
            let seq = second.parse().map_err(|_| bad(at, TraceProblem::Number))?;
            trace.record(Beat::new(Time::from_nanos(time), seq));
        }
        Ok(trace)
    }
}

/// The first field of a line, and the rest.
fn fields(line: &str) -> (&str, &str) {
    line.split_once(is_gap).map_or((line, ""), |(first, rest)| (first, rest.trim_start_matches(is_gap)))
}

/// Whether a line cannot be a damaged heartbeat: it has no number, or it is a sentence with one number inside.
fn is_prose(line: &str) -> bool {
    let words = line.split(is_gap).filter(|word| !word.is_empty());
    let numbers = words.clone().filter(|word| word.contains(|c: char| c.is_ascii_digit())).count();
    numbers == 0 || (numbers == 1 && words.count() > 2 && !line.starts_with(|c: char| c.is_ascii_digit()))
}

fn is_gap(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '\u{feff}' | '\0' | '\x1a')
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
