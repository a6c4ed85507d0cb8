//! Summarizes the observations and checks them against the expected behaviour.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter, Write as _};
use std::time::Duration;

use quorate_core::Outcome;
use quorate_sim::check::{Budget, Register, Verdict, linearizable};

use super::watch::{Event, Seen, What};
use super::{JOINED, LEFT, RIGHT};
use crate::cli::StoreKind;

/// One cluster, from before the partition to after it.
pub(super) struct Story {
    pub(super) minority: Vec<u64>,
    pub(super) majority: Vec<u64>,
    pub(super) seen: Seen,
    /// The time by which the partition had begun and earlier messages had arrived.
    pub(super) cut: Duration,
    pub(super) healed: Duration,
    /// The values that all nodes read at the end.
    pub(super) agreed: Option<Vec<String>>,
    /// The values read after a write replaced the siblings, if there were any.
    pub(super) joined: Option<Vec<String>>,
}

/// The outcomes of one side's writes.
#[derive(Clone, Copy, Default)]
struct Writes {
    done: usize,
    /// Writes that a node reported as not applied.
    refused: usize,
    /// Writes with an unknown outcome.
    unknown: usize,
}

impl Display for Writes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { done, refused, unknown } = *self;
        let counts = [(done, "done"), (refused, "refused"), (unknown, "unknown")];
        let told =
            counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
        f.write_str(&told.collect::<Vec<_>>().join(", "))
    }
}

impl Story {
    /// Requests on one side that began and ended while it was cut off.
    fn during<'a>(&'a self, side: &'a [u64]) -> impl Iterator<Item = &'a Event> {
        let within = |event: &&Event| event.begun >= self.cut && event.ended <= self.healed;
        self.seen.events.iter().filter(|event| side.contains(&event.node)).filter(within)
    }

    fn writes(&self, side: &[u64]) -> Writes {
        let mut writes = Writes::default();
        for event in self.during(side) {
            match event.what {
                What::Write(Outcome::Done) => writes.done += 1,
                What::Write(Outcome::NotDone) => writes.refused += 1,
                What::Write(Outcome::Unknown) => writes.unknown += 1,
                What::Read(_) => {}
            }
        }
        writes
    }

    /// How many reads were answered, of how many.
    fn reads(&self, side: &[u64]) -> String {
        let reads = self.during(side).filter_map(|event| match &event.what {
            What::Read(values) => Some(values.is_some()),
            What::Write(_) => None,
        });
        let (answered, asked) =
            reads.fold((0, 0), |(answered, asked), done| (answered + usize::from(done), asked + 1));
        format!("{answered} of {asked}")
    }

    /// One side's last read before the partition healed.
    fn last_read(&self, side: &[u64]) -> BTreeSet<String> {
        let last = self.during(side).filter_map(|event| match &event.what {
            What::Read(Some(values)) => Some(values.iter().cloned().collect()),
            _ => None,
        });
        last.last().unwrap_or_default()
    }

    /// Whether the history is linearizable. `None` if that is undecided.
    fn is_linearizable(&self) -> Option<bool> {
        match linearizable(&Register::default(), &self.seen.history, &Budget::default()) {
            Verdict::Holds(_) => Some(true),
            Verdict::Violated(_) => Some(false),
            Verdict::Unknown(_) => None,
        }
    }

    /// The expected observations that are missing.
    pub(super) fn missing(&self, store: StoreKind) -> impl Iterator<Item = &'static str> + use<> {
        let (small, large) = (self.writes(&self.minority), self.writes(&self.majority));
        let agreed = self.agreed.clone().unwrap_or_default();
        let expected = match store {
            StoreKind::Raft => vec![
                ("raft: the smaller side refuses to write", small.refused > 0 && small.done == 0),
                ("raft: the larger side stays available", large.done > 0),
                ("raft: nothing diverges, by the checker", self.is_linearizable() == Some(true)),
                ("raft: all read what the larger side wrote in the end", agreed == [RIGHT]),
            ],
            StoreKind::Quorum => vec![
                (
                    "quorums: the smaller side accepts every write",
                    small.done > 0 && small.refused + small.unknown == 0,
                ),
                ("quorums: so does the larger one", large.done > 0 && large.refused + large.unknown == 0),
                (
                    "quorums: the sides read different values",
                    self.last_read(&self.minority) == BTreeSet::from([LEFT.to_owned()])
                        && self.last_read(&self.majority) == BTreeSet::from([RIGHT.to_owned()]),
                ),
                ("quorums: that is not linearizable, by the checker", self.is_linearizable() == Some(false)),
                ("quorums: all read both values in the end", agreed == [LEFT, RIGHT]),
                (
                    "quorums: one write joins them",
                    self.joined.as_deref().is_some_and(|read| read == [JOINED]),
                ),
            ],
        };
        expected.into_iter().filter(|(_, observed)| !observed).map(|(what, _)| what)
    }
}

pub(super) fn table(raft: &Story, quorum: &Story) -> String {
    let both = [raft, quorum];
    let read = |values: Option<&Vec<String>>| match values {
        Some(values) => values.join(" | "),
        None => "-".to_owned(),
    };
    let apart = |story: &Story| {
        let seconds = (story.healed.saturating_sub(story.cut)).as_secs_f64();
        format!("{seconds:.1} s")
    };
    let verdict = |story: &Story| match story.is_linearizable() {
        Some(true) => "yes",
        Some(false) => "no",
        None => "undecided",
    };
    let rows = [
        ("", ["raft".to_owned(), "quorums at ONE".to_owned()]),
        ("two nodes are cut off from three for", both.map(apart)),
        ("  the two: writes", both.map(|story| story.writes(&story.minority).to_string())),
        ("  the two: reads answered", both.map(|story| story.reads(&story.minority))),
        ("  the three: writes", both.map(|story| story.writes(&story.majority).to_string())),
        ("  the three: reads answered", both.map(|story| story.reads(&story.majority))),
        ("healed: all five read", both.map(|story| read(story.agreed.as_ref()))),
        ("after a write that joins them", both.map(|story| read(story.joined.as_ref()))),
        ("as if there were one copy (linearizable)", both.map(|story| verdict(story).to_owned())),
        ("so it gives up", ["availability".to_owned(), "consistency".to_owned()]),
    ];
    let mut text = String::new();
    for (name, [raft, quorum]) in rows {
        // Writing to a string can't fail.
        let _ = writeln!(text, "{name:<42} {raft:<22} {quorum}");
    }
    text
}
