//! What the session guarantees demand of the order of versions.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::history::OperationId;
use super::super::linear::intern::QuickMap;
use super::super::value::Value;
use super::{BrokenGuarantee, Guarantee, Log, Step};

/// What a guarantee asks for: that the version of one step is not older than that of another.
#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    pub(super) older: &'a Step<'a>,
    pub(super) newer: &'a Step<'a>,
    /// Where they are of two sessions: a write that followed the older one, and the read of it that the newer one followed.
    pub(super) through: Option<(OperationId, OperationId)>,
}

impl Demand<'_> {
    pub(super) fn breach(&self) -> BrokenGuarantee {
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

/// The demands that one step is not older than a run of reads, or of writes, by one session on the same object.
///
/// Listing them all would take quadratic time, so they are filtered by the rank of the older version.
pub(super) struct Demands<'r, 'a, R> {
    pub(super) newer: &'a Step<'a>,
    through: Option<(OperationId, OperationId)>,
    run: &'r [Entry<'a, R>],
    /// The part of `run` that these demands are about.
    part: Range<usize>,
}

/// The steps of a history, with a rank for each version.
pub(super) struct Ranked<'a, R> {
    log: &'a Log<'a>,
    /// For each object and session, its reads and its known writes.
    runs: Vec<BTreeMap<usize, [Vec<Entry<'a, R>>; 2]>>,
    /// Who wrote each value: the session and the place, unless several did.
    writers: QuickMap<(usize, &'a Value), Option<(usize, usize)>>,
}

struct Entry<'a, R> {
    step: &'a Step<'a>,
    /// The place in its session.
    place: usize,
    rank: R,
    /// The last earlier entry with a higher rank.
    higher: Option<usize>,
}

impl<'r, 'a, R: Ord + Copy> Demands<'r, 'a, R> {
    /// The highest rank among the older steps.
    pub(super) fn highest(&self) -> Option<R> {
        let inside = |at: &usize| *at >= self.part.start;
        let rising =
            std::iter::successors(self.part.clone().last(), |at| self.run[*at].higher.filter(inside));
        rising.last().map(|at| self.run[at].rank)
    }

    /// The demands whose older step has at least this rank, with that rank, the latest first.
    pub(super) fn at_least(&self, least: R) -> impl Iterator<Item = (R, Demand<'a>)> {
        let earlier = move |at: &usize| {
            let entry = &self.run[*at];
            if entry.rank < least { entry.higher } else { at.checked_sub(1) }
                .filter(|at| *at >= self.part.start)
        };
        let entries = std::iter::successors(self.part.clone().last(), earlier).map(|at| &self.run[at]);
        entries
            .filter(move |entry| entry.rank >= least)
            .map(|entry| (entry.rank, Demand { older: entry.step, newer: self.newer, through: self.through }))
    }
}

impl<'a, R: Ord + Copy> Ranked<'a, R> {
    pub(super) fn new(log: &'a Log<'a>, rank: impl Fn(&'a Step<'a>) -> R) -> Self {
        let mut this = Self { log, runs: Vec::new(), writers: QuickMap::default() };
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

    /// All demands on the steps of a session.
    pub(super) fn demands(&self, session: usize) -> Vec<Demands<'_, 'a, R>> {
        let mut demands = Vec::new();
        self.within(session, &mut demands);
        self.across(session, &mut demands);
        demands
    }

    /// Holds each step against the last that the session wrote and read before of the same object.
    fn within<'r>(&'r self, session: usize, demands: &mut Vec<Demands<'r, 'a, R>>) {
        let mut counts: QuickMap<usize, [usize; 2]> = QuickMap::default();
        for newer in self.log.sessions[session].iter().filter(|step| step.is_known) {
            let counts = counts.entry(newer.object).or_default();
            for (run, count) in
                self.runs[newer.object][&session].iter().zip(*counts).filter(|(_, count)| *count > 0)
            {
                demands.push(Demands { newer, through: None, run, part: count - 1..count });
            }
            counts[usize::from(newer.is_write)] += 1;
        }
    }

    /// Holds each read against what the writers of what was read before had written and read by then.
    fn across<'r>(&'r self, session: usize, demands: &mut Vec<Demands<'r, 'a, R>>) {
        // Of each other session and object, how many reads and writes an earlier read was held against. Later
        // reads must not fall behind that one, so each is demanded once.
        let mut passed: QuickMap<(usize, usize), [usize; 2]> = QuickMap::default();
        // Of each other session the two latest writes of different objects that were seen, and by which read.
        let mut learnt: QuickMap<usize, Vec<(usize, usize)>> = QuickMap::default();
        // The writer of each version that was read, and how many of them preceded the last read of each object.
        let (mut news, mut known): (Vec<usize>, QuickMap<usize, usize>) = Default::default();
        for newer in self.log.sessions[session].iter().filter(|step| !step.is_write) {
            let runs = &self.runs[newer.object];
            let recent = &news[known.insert(newer.object, news.len()).unwrap_or(0)..];
            let mut others =
                if recent.len() < runs.len() { recent.to_vec() } else { runs.keys().copied().collect() };
            others.sort_unstable();
            others.dedup();
            for other in others {
                let (steps, Some(seen)) = (&self.log.sessions[other], learnt.get(&other)) else { continue };
                let latest = seen.iter().find(|(place, _)| steps[*place].object != newer.object);
                let (Some((write, by)), Some(runs)) = (latest, runs.get(&other)) else { continue };
                let through = Some((steps[*write].id, *by));
                for (run, passed) in runs.iter().zip(passed.entry((other, newer.object)).or_default()) {
                    let before = run.partition_point(|entry| entry.place < *write);
                    if *passed < before {
                        demands.push(Demands { newer, through, run, part: *passed..before });
                    }
                    *passed = before;
                }
            }
            if let Some(Some((other, place))) = self.writers.get(&(newer.object, newer.value)) {
                if *other != session {
                    news.push(*other);
                    self.learn(*other, *place, newer.id, learnt.entry(*other).or_default());
                }
            }
        }
    }

    fn learn(&self, other: usize, place: usize, by: usize, seen: &mut Vec<(usize, usize)>) {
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
