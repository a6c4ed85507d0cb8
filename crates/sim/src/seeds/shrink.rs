//! Shrinks a failing run by delta debugging (Zeller and Hildebrandt, *Simplifying and Isolating
//! Failure-Inducing Input*, TSE 2002).
//!
//! It makes options milder one at a time and removes ever smaller chunks of faults and tasks. It also tries
//! other salts, because the first failing schedule is seldom the shortest.

use std::sync::Arc;

use super::{Found, Run, RunResult, Scenario, Seeds};
use crate::reduction::Reduction;
use crate::swarm::Draw;

/// Returns the smallest failing run found, if it is smaller than the original.
pub(super) fn shrink(
    seeds: &Seeds,
    scenario: &Scenario<'_>,
    found: &Found,
    run: &Run,
    runs_max: usize,
) -> Option<Reduction> {
    if runs_max == 0 {
        return None;
    }
    let start = &*seeds.reduction;
    let mut shrinker = Shrinker {
        seeds,
        scenario,
        found,
        // Limit the events in total, so that shrinking takes no longer than that many runs of the failing
        // seed.
        events_left: run.trace.events().saturating_mul(runs_max as u64).max(100_000),
        runs_left: runs_max,
        best: start.clone(),
        size: Size::of(run, start),
        options: options(run),
    };
    shrinker.reduce_options();
    shrinker.leave_out(Part::Faults);
    shrinker.leave_out(Part::Tasks);
    shrinker.try_salts();
    shrinker.leave_out(Part::Faults);
    shrinker.leave_out(Part::Tasks);
    shrinker.reduce_options();
    (shrinker.best != *start).then_some(shrinker.best)
}

struct Shrinker<'a> {
    seeds: &'a Seeds,
    scenario: &'a Scenario<'a>,
    found: &'a Found,
    runs_left: usize,
    events_left: u64,
    best: Reduction,
    size: Size,
    options: Vec<Draw>,
}

/// The size of a run, compared field by field. Smaller is better.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Size {
    weight: u64,
    events: u64,
}

#[derive(Clone, Copy)]
enum Part {
    Faults,
    Tasks,
}

impl Shrinker<'_> {
    /// Runs a candidate and keeps it if it violates the same invariant.
    fn attempt(&mut self, candidate: Reduction, accept: impl FnOnce(&Size, &Size) -> bool) -> bool {
        if self.runs_left == 0 || self.events_left == 0 || candidate == self.best {
            return false;
        }
        self.runs_left -= 1;
        let shared = Arc::new(candidate);
        let course = self.seeds.once(self.scenario, self.found.seed, 0, &shared);
        self.events_left = self.events_left.saturating_sub(course.run.trace.events());
        let fails = self.is_same(&course);
        let run = course.run;
        let size = Size::of(&run, &shared);
        if !fails || !accept(&size, &self.size) {
            return false;
        }
        self.best = (*shared).clone();
        self.size = size;
        self.options = options(&run);
        true
    }

    /// Whether a run violates the same invariant or, for a panic, panics at the same location.
    fn is_same(&self, course: &RunResult) -> bool {
        let Err(violation) = &course.result else { return false };
        let Found { violation: original, panicked_at, .. } = self.found;
        violation.invariant == original.invariant
            && (original.invariant != "nothing panics" || course.panicked_at == *panicked_at)
    }

    /// Makes each option as mild as the failure allows.
    fn reduce_options(&mut self) {
        let names: Vec<String> = self.options.iter().map(|draw| draw.name.clone()).collect();
        for name in names {
            let Some(draw) = self.options.iter().find(|draw| draw.name == name).cloned() else { continue };
            for choice in milder(&draw) {
                let mut candidate = self.best.clone();
                candidate.options.insert(name.clone(), choice);
                // Reject a milder run if it takes far longer to fail.
                if self.attempt(candidate, |new, old| new.events <= old.events.saturating_mul(2)) {
                    break;
                }
            }
        }
    }

    /// Removes faults or tasks in halves, then in quarters, down to single ones.
    fn leave_out(&mut self, part: Part) {
        let mut pieces = 1;
        loop {
            let present = self.present(part);
            if present.is_empty() || self.runs_left == 0 {
                return;
            }
            let length = present.len().div_ceil(pieces);
            let mut removed = false;
            // Start from the end, because events after the cause are the likeliest to be irrelevant.
            for piece in present.chunks(length).rev() {
                let mut candidate = self.best.clone();
                part.remove(&mut candidate, piece);
                removed |= self.attempt(candidate, |new, old| new.weight < old.weight || new < old);
            }
            if length == 1 && !removed {
                return;
            }
            if !removed || pieces == 1 {
                pieces = (pieces * 2).min(present.len());
            }
        }
    }

    /// The faults or tasks that can still be removed, as indices in the last run.
    fn present(&mut self, part: Part) -> Vec<Piece> {
        let shared = Arc::new(self.best.clone());
        let run = self.seeds.once(self.scenario, self.found.seed, 0, &shared).run;
        self.runs_left = self.runs_left.saturating_sub(1);
        match part {
            Part::Faults => run.trace.faults().into_iter().map(Piece::Fault).collect(),
            Part::Tasks => (0..run.trace.tasks())
                .filter(|t| !shared.without_tasks.contains(t))
                .map(Piece::Task)
                .collect(),
        }
    }

    /// Tries the same options with other salts.
    fn try_salts(&mut self) {
        for salt in 1..=(self.runs_left as u64 / 3).min(60) {
            let candidate = Reduction { salt, options: self.best.options.clone(), ..Reduction::default() };
            self.attempt(candidate, |new, old| new.events < old.events / 2);
        }
    }
}

#[derive(Clone, Copy)]
enum Piece {
    Fault(crate::reduction::FaultId),
    Task(u64),
}

impl Part {
    fn remove(self, from: &mut Reduction, pieces: &[Piece]) {
        for piece in pieces {
            match piece {
                Piece::Fault(fault) => from.without_faults.insert(*fault),
                Piece::Task(task) => from.without_tasks.insert(*task),
            };
        }
    }
}

impl Size {
    fn of(run: &Run, reduction: &Reduction) -> Self {
        let weight = run.trace.faults().len() as u64 + tasks(run, reduction);
        Self { weight, events: run.trace.events() }
    }
}

/// The number of tasks submitted. A run that fails early never reaches some of the removed ones.
pub(super) fn tasks(run: &Run, reduction: &Reduction) -> u64 {
    let all = run.trace.tasks();
    all - reduction.without_tasks.range(..all).count() as u64
}

fn options(run: &Run) -> Vec<Draw> {
    run.swarm.drawn().iter().filter(|draw| draw.choice.is_some_and(|choice| choice > 0)).cloned().collect()
}

/// Milder choices, the mildest first.
fn milder(draw: &Draw) -> Vec<u64> {
    let choice = draw.choice.unwrap_or(0);
    if draw.is_set {
        let bits = (0..64).map(|bit| 1u64 << bit).filter(|bit| choice & bit != 0);
        return if choice.count_ones() > 1 { bits.collect() } else { Vec::new() };
    }
    let mut choices = match choice {
        0..=6 => (0..choice).collect(),
        _ => vec![0, choice / 8, choice / 2],
    };
    choices.dedup();
    choices
}
