//! The text format of a trace.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::{Outcome, Time};

use super::Trace;
use super::fields::{decode, fields, is_numeric, whole_number};
use crate::detector::Beat;

impl Trace {
    /// Formats the trace as text, at about 25 bytes per heartbeat.
    ///
    /// The first line is `interval NANOS`. Each heartbeat is a line `ARRIVAL_NANOS SEQ`. A line `skip NANOS`
    /// records a [`skip`](Self::skip).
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

    /// Parses the contents of a file in the format of [`to_text`](Self::to_text), encoded as UTF-8, UTF-16 or
    /// UTF-32. Comments may hold any bytes.
    ///
    /// # Errors
    ///
    /// See [`from_text`](Self::from_text).
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TraceError> {
        Self::from_text(&decode(bytes))
    }

    /// Parses the format of [`to_text`](Self::to_text), also as a spreadsheet saves it.
    ///
    /// Lines may end in LF, CRLF or CR. Byte-order marks, blank lines, comments from `#` to the end of the
    /// line, and out-of-order heartbeats are ignored. So are titles before the header, lines without a
    /// number, sentences with only one, and remarks after a line's two fields.
    ///
    /// Fields are separated by white space, `,`, `;` or `|`, and may be quoted. A number may have a fraction
    /// and an exponent, as in `1.7e+06`, if its value is whole. Thousands separators are refused, because
    /// they are ambiguous.
    ///
    /// # Errors
    ///
    /// A [`TraceError`] for the first invalid line.
    pub fn from_text(text: &str) -> Result<Self, TraceError> {
        let text = text.replace("\r\n", "\n").replace(['\r', '\u{85}', '\u{2028}', '\u{2029}'], "\n");
        let mut lines = text.lines().map(fields).enumerate().filter(|(_, line)| !line.is_empty());
        let bad = |at: usize, problem| TraceError { line: at + 1, problem };
        let first = lines.clone().next().map_or(text.lines().count(), |(at, _)| at);
        // A heartbeat before the header must not be dropped as a title.
        let is_data = |line: &[&str]| line.iter().take(2).all(|field| is_numeric(field));
        let header = lines.find(|(_, line)| has_keyword(line, "interval") || is_data(line));
        let (at, header) = header.ok_or_else(|| bad(first, TraceProblem::Interval))?;
        let interval = match second_number(&header) {
            Some(nanos)
                if has_keyword(&header, "interval") && (INTERVAL_MIN..=INTERVAL_MAX).contains(&nanos) =>
            {
                nanos
            }
            _ => return Err(bad(at, TraceProblem::Interval)),
        };
        let mut trace = Self::new(Duration::from_nanos(interval));
        for (at, line) in lines {
            if has_keyword(&line, "skip") {
                trace.skip(Duration::from_nanos(
                    second_number(&line).ok_or_else(|| bad(at, TraceProblem::Skip))?,
                ));
                continue;
            }
            if is_prose(&line) {
                continue;
            }
            if line.len() < 2 {
                return Err(bad(at, TraceProblem::Words));
            }
            let time = whole_number(line[0]).ok_or_else(|| bad(at, TraceProblem::Time))?;
            let seq = second_number(&line).ok_or_else(|| bad(at, TraceProblem::Number))?;
            trace.record(Beat::new(Time::from_nanos(time), seq));
        }
        Ok(trace)
    }
}

/// Whether a line starts with the keyword. In another case it must be followed by a number, or it may be a
/// title.
fn has_keyword(line: &[&str], keyword: &str) -> bool {
    line[0] == keyword
        || (line[0].eq_ignore_ascii_case(keyword) && line.get(1).is_some_and(|field| is_numeric(field)))
}

/// The number in a line's second field. A remark may follow, but no number: that may be the rest of a split
/// one.
fn second_number(line: &[&str]) -> Option<u64> {
    if line.get(2).is_some_and(|field| is_numeric(field)) {
        return None;
    }
    whole_number(line.get(1)?)
}

/// Whether a line cannot be a damaged heartbeat: it has no number, or it is a sentence with one number
/// inside.
fn is_prose(line: &[&str]) -> bool {
    let words = line.iter().flat_map(|field| field.split_whitespace());
    let numbers = words.clone().filter(|word| word.contains(|c: char| c.is_ascii_digit())).count();
    numbers == 0 || (numbers == 1 && words.count() > 2 && !line[0].starts_with(|c: char| c.is_ascii_digit()))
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

quorate_core::impl_has_outcome!(TraceError);

const INTERVAL_MIN: u64 = 1_000;
const INTERVAL_MAX: u64 = 3_600_000_000_000;
