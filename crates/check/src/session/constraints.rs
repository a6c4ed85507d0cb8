//! The constraints that the session guarantees put on the version order.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::history::OperationId;
use super::super::linear::intern::FastMap;
use super::super::value::Value;
use super::{BrokenGuarantee, Guarantee, Log, Step};

/// A constraint from a guarantee: the version of `newer` must not precede that of `older`.
#[derive(Clone, Copy)]
pub(super) struct Constraint<'a> {
    pub(super) older: &'a Step<'a>,
    pub(super) newer: &'a Step<'a>,
    /// If the steps are in different sessions: a write that followed `older`, and the read of that write that
    /// preceded `newer`.
    pub(super) through: Option<(OperationId, OperationId)>,
}

impl Constraint<'_> {
    pub(super) fn violation(&self) -> BrokenGuarantee {
        let guarantee = match (self.older.is_write, self.newer.is_write || self.through.is_some()) {
            (true, false) => Guarantee::ReadYourWrites,
            (false, false) => Guarantee::MonotonicReads,
            (true, true) => Guarantee::MonotonicWrites,
            (false, true) => Guarantee::WritesFollowReads,
        };
        let second = self.through.map_or(self.newer.id, |(write, _)| write);
        let seen = self.through.map(|(_, read)| (read, self.newer.id));
        BrokenGuarantee { guarantee, first: self.older.id, second, seen }
    }
}

/// The constraints between one step and a run of one session's reads, or writes, of the same object.
///
/// Listing them all would take quadratic time, so they are filtered by the rank of the older version.
pub(super) struct Constraints<'r, 'a, R> {
    pub(super) newer: &'a Step<'a>,
    through: Option<(OperationId, OperationId)>,
    run: &'r [Entry<'a, R>],
    /// The range of `run` that these constraints cover.
    part: Range<usize>,
}

/// The steps of a history, with a rank for each version.
pub(super) struct Ranked<'a, R> {
    log: &'a Log<'a>,
    /// For each object and session, its reads and its known writes.
    runs: Vec<BTreeMap<usize, [Vec<Entry<'a, R>>; 2]>>,
    /// The session and position of each value's write, or `None` if it was written more than once.
    writers: FastMap<(usize, &'a Value), Option<(usize, usize)>>,
}

struct Entry<'a, R> {
    step: &'a Step<'a>,
    /// The step's position in its session.
    place: usize,
    rank: R,
    /// The last earlier entry with a higher rank.
    higher: Option<usize>,
}

impl<'r, 'a, R: Ord + Copy> Constraints<'r, 'a, R> {
    /// The highest rank among the older steps.
    pub(super) fn highest(&self) -> Option<R> {
        let inside = |at: &usize| *at >= self.part.start;
        let rising =
            std::iter::successors(self.part.clone().last(), |at| self.run[*at].higher.filter(inside));
        rising.last().map(|at| self.run[at].rank)
    }

    /// The constraints whose older step has at least this rank, each with that rank, latest first.
    pub(super) fn at_least(&self, least: R) -> impl Iterator<Item = (R, Constraint<'a>)> {
        let earlier = move |at: &usize| {
            let entry = &self.run[*at];
            if entry.rank < least { entry.higher } else { at.checked_sub(1) }
                .filter(|at| *at >= self.part.start)
        };
        let entries = std::iter::successors(self.part.clone().last(), earlier).map(|at| &self.run[at]);
        entries.filter(move |entry| entry.rank >= least).map(|entry| {
            (entry.rank, Constraint { older: entry.step, newer: self.newer, through: self.through })
        })
    }
}

impl<'a, R: Ord + Copy> Ranked<'a, R> {
    pub(super) fn new(log: &'a Log<'a>, rank: impl Fn(&'a Step<'a>) -> R) -> Self {
        let mut this = Self { log, runs: Vec::new(), writers: FastMap::default() };
        this.runs.resize_with(log.objects, BTreeMap::new);
        for (session, steps) in log.sessions.iter().enumerate() {
            for (place, step) in steps.iter().enumerate() {
                if step.is_write {
                    let writer = this.writers.entry((step.object, step.value));
                    writer.and_modify(|writer| *writer = None).or_insert(Some((session, place)));
                }
                if step.is_known {
                    let run =
                        &mut this.runs[step.object].entry(session).or_default()[usize::from(step.is_write)];
                    let rank = rank(step);
                    let mut rising = std::iter::successors(run.len().checked_sub(1), |at| run[*at].higher);
                    let higher = rising.find(|at| run[*at].rank > rank);
                    run.push(Entry { step, place, rank, higher });
                }
            }
        }
        this
    }

    /// All constraints on the steps of a session.
    pub(super) fn constraints(&self, session: usize) -> Vec<Constraints<'_, 'a, R>> {
        let mut constraints = Vec::new();
        self.within(session, &mut constraints);
        self.across(session, &mut constraints);
        constraints
    }

    /// Constrains each step by its session's last read and last write of the same object.
    fn within<'r>(&'r self, session: usize, constraints: &mut Vec<Constraints<'r, 'a, R>>) {
        let mut counts: FastMap<usize, [usize; 2]> = FastMap::default();
        for newer in self.log.sessions[session].iter().filter(|step| step.is_known) {
            let counts = counts.entry(newer.object).or_default();
            for (run, count) in
                self.runs[newer.object][&session].iter().zip(*counts).filter(|(_, count)| *count > 0)
            {
                constraints.push(Constraints { newer, through: None, run, part: count - 1..count });
            }
            counts[usize::from(newer.is_write)] += 1;
        }
    }

    /// Constrains each read by other sessions: if this session has seen a write, it must also see the
    /// writer's earlier reads and writes.
    fn across<'r>(&'r self, session: usize, constraints: &mut Vec<Constraints<'r, 'a, R>>) {
        // For each other session and object, how many reads and writes already constrain an earlier read.
        // Later reads must not fall behind that read, so each constraint is added once.
        let mut checked: FastMap<(usize, usize), [usize; 2]> = FastMap::default();
        // For each other session, its two latest observed writes to different objects, each with the read
        // that saw it.
        let mut observed: FastMap<usize, Vec<(usize, usize)>> = FastMap::default();
        // The writer of each version that was read, and how many of them preceded the last read of each
        // object.
        let (mut read_writers, mut known): (Vec<usize>, FastMap<usize, usize>) = Default::default();
        for newer in self.log.sessions[session].iter().filter(|step| !step.is_write) {
            let runs = &self.runs[newer.object];
            let recent = &read_writers[known.insert(newer.object, read_writers.len()).unwrap_or(0)..];
            let mut others =
                if recent.len() < runs.len() { recent.to_vec() } else { runs.keys().copied().collect() };
            others.sort_unstable();
            others.dedup();
            for other in others {
                let (steps, Some(seen)) = (&self.log.sessions[other], observed.get(&other)) else { continue };
                let latest = seen.iter().find(|(place, _)| steps[*place].object != newer.object);
                let (Some((write, by)), Some(runs)) = (latest, runs.get(&other)) else { continue };
                let through = Some((steps[*write].id, *by));
                for (run, checked) in runs.iter().zip(checked.entry((other, newer.object)).or_default()) {
                    let before = run.partition_point(|entry| entry.place < *write);
                    if *checked < before {
                        constraints.push(Constraints { newer, through, run, part: *checked..before });
                    }
                    *checked = before;
                }
            }
            if let Some(Some((other, place))) = self.writers.get(&(newer.object, newer.value)) {
                if *other != session {
                    read_writers.push(*other);
                    self.record_observed(*other, *place, newer.id, observed.entry(*other).or_default());
                }
            }
        }
    }

    fn record_observed(&self, other: usize, place: usize, by: usize, seen: &mut Vec<(usize, usize)>) {
        let object = |place: usize| self.log.sessions[other][place].object;
        if let Some(known) = seen.iter_mut().find(|(known, _)| object(*known) == object(place)) {
            if known.0 < place {
                *known = (place, by);
            }
        } else {
            seen.push((place, by));
        }
        seen.sort_unstable_by_key(|(place, _)| std::cmp::Reverse(*place));
        seen.truncate(2);
    }
}
