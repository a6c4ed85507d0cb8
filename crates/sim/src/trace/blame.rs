//! Finds the events around the operation that a history check blames.

use std::cell::Cell;

use quorate_core::Time;

use super::record::{Record, What};
use crate::violation::Violation;

thread_local! {
    /// The number of records of the trace that last recorded on this thread. A run stays on one thread, so
    /// this tells a `Recorder` where in the run it is, although it has no access to the trace.
    static POSITION: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn position() -> u64 {
    POSITION.get()
}

pub(super) fn set_position(records: u64) {
    POSITION.set(records);
}

/// The operation that caused a violation.
#[derive(Clone)]
pub(crate) struct Blame {
    pub(crate) violation: Violation,
    pub(crate) operation: String,
    /// The [`position`] at its invocation and at its response.
    pub(crate) invoked: u64,
    pub(crate) returned: u64,
}

/// The part of a run that a report shows.
#[derive(Clone)]
pub(crate) struct Excerpt {
    pub(crate) lines: Vec<String>,
    /// The records up to the blamed response, and then the violation.
    pub(crate) records: Vec<Record>,
}

impl Blame {
    /// Selects about `lines_max` events. `dropped` is the number of records before the first of `records`.
    pub(super) fn excerpt(&self, mut records: Vec<Record>, dropped: u64, lines_max: usize) -> Excerpt {
        let place = |position: u64| position.saturating_sub(dropped).min(records.len() as u64) as usize;
        let invoked = place(self.invoked.min(self.returned));
        let returned = place(self.returned);
        let record = |place: usize, what| Record {
            at: records[..place].last().map_or(Time::ZERO, |last| last.at),
            what,
        };
        let mark =
            |place, event| record(place, What::Note(format!(">>> {event}: {}", self.operation))).to_string();
        let told = |records: &[Record]| -> Vec<String> {
            records.iter().filter(|record| record.has_line()).map(ToString::to_string).collect()
        };
        // A quarter of the lines go before the operation, an eighth after it, and the rest inside.
        let mut lines = told(&records[..invoked]);
        let mut during = told(&records[invoked..returned]);
        let after = records[returned..].iter().filter(|record| record.has_line()).take(lines_max / 8);
        let room = lines_max - lines_max / 8;
        let before = (lines_max / 4).max(room.saturating_sub(during.len()));
        lines.drain(..lines.len().saturating_sub(before));
        let room = room - lines.len();
        if let Some(omitted @ 1..) = during.len().checked_sub(room) {
            during.splice(room / 2..room / 2 + omitted, [format!("{:>12}  {omitted} events omitted", "...")]);
        }
        lines.extend((self.invoked >= dropped).then(|| mark(invoked, "invoked")));
        lines.extend(during);
        lines.push(mark(returned, "returned"));
        lines.extend(after.map(ToString::to_string));
        let Violation { invariant, detail } = self.violation.clone();
        let violated = record(returned, What::Violated { node: None, invariant, detail });
        records.truncate(returned);
        records.push(violated);
        Excerpt { lines, records }
    }
}
