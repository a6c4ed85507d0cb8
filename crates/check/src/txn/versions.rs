//! Searches for an order of unique writes that satisfies snapshot isolation or serializability.
//!
//! Transactions are replayed in the order of their commits. One that must come earlier is pulled forward,
//! depth first. If that closes a cycle, the latest choice of a write order on the cycle is reversed, and the
//! replay resumes from there (Ginsberg, "Dynamic Backtracking", JAIR 1993). The search is complete, and about
//! linear if commits were reported roughly in order.

mod choices;
mod problem;

use super::super::linear::Budget;
use super::{Ordering, Transaction, Workload};
use choices::{Choices, Pair};
use problem::Problem;

/// The result of a [`search`].
pub(super) enum Found {
    /// A valid order exists.
    Order,
    /// No order exists. Holds transactions that are part of the contradiction.
    None(Vec<usize>),
    /// The budget ran out.
    Unknown,
}

/// What an order must satisfy.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether a transaction reads from a snapshot, after which no other one may write its keys until it
    /// commits. Otherwise it reads at its commit, as in a serial order.
    pub(super) has_snapshots: bool,
    pub(super) ordering: Ordering,
    /// What is assumed in addition to `ordering`.
    pub(super) hint: Option<Hint>,
}

/// An assumption about real time that narrows the search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hint {
    /// A transaction starts after all that had completed.
    RealTime,
    /// Transactions that write commit in real-time order.
    RealTimeWrites,
}

/// Searches for a valid order. Written values must be unique, and the dependency graph must have shown no
/// anomaly that snapshot isolation forbids.
pub(super) fn search(
    transactions: &[Transaction],
    workload: Workload,
    rules: Rules,
    budget: &Budget,
) -> Found {
    let problem = Problem::new(transactions, workload, rules);
    Replay {
        places: vec![State::Waiting; problem.before.len()],
        current: (0..problem.keys).collect(),
        locks: vec![None; problem.keys],
        served: vec![0; problem.versions.len()],
        problem: &problem,
        choices: Choices::default(),
        trail: Vec::new(),
        replaced: Vec::new(),
        stack: Vec::new(),
        next: 0,
        steps: 0,
    }
    .run(budget)
}

/// A replay of events: the start and the commit of each transaction, which are one event in a serial order.
struct Replay<'a> {
    problem: &'a Problem,
    choices: Choices,
    places: Vec<State>,
    /// The applied events, each with the value of `next` at that time.
    trail: Vec<(usize, usize)>,
    /// The version that each key holds, and the versions that commits replaced.
    current: Vec<usize>,
    replaced: Vec<usize>,
    /// The transaction that has started and will write each key.
    locks: Vec<Option<usize>>,
    /// How many of the first readers of each version are known to have read it.
    served: Vec<usize>,
    /// The depth-first stack. Each event waits for the one above it.
    stack: Vec<Frame>,
    /// The position in [`Problem::commits`].
    next: usize,
    steps: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    /// At this position of the stack.
    OnStack(usize),
    /// At this position of the trail.
    Done(usize),
}

struct Frame {
    event: usize,
    /// How many of the event's fixed predecessors have been applied.
    passed: usize,
    /// The write order that makes the event wait for the one above it.
    reason: Option<Pair>,
}

impl Replay<'_> {
    fn run(mut self, budget: &Budget) -> Found {
        while self.steps / STEPS_PER_CONFIGURATION < budget.configurations
            && self.choices.bytes() < budget.bytes
        {
            self.steps += 1;
            let Some(top) = self.stack.len().checked_sub(1) else {
                let Some(commit) = self.problem.commits.get(self.next) else { return Found::Order };
                match self.places[*commit] {
                    State::Done(_) => self.next += 1,
                    _ => self.push(*commit),
                }
                continue;
            };
            let Some((blocker, reason)) = self.blocker(top) else {
                self.apply(self.stack[top].event);
                self.stack.pop();
                continue;
            };
            self.stack[top].reason = reason;
            match self.places[blocker] {
                State::OnStack(first) => {
                    if let Err(involved) = self.resolve(first) {
                        return Found::None(involved);
                    }
                }
                _ => self.push(blocker),
            }
        }
        Found::Unknown
    }

    fn push(&mut self, event: usize) {
        self.places[event] = State::OnStack(self.stack.len());
        self.stack.push(Frame { event, passed: 0, reason: None });
    }

    /// Finds an event that must precede the one at `top` of the stack, with the write order that requires it.
    fn blocker(&mut self, top: usize) -> Option<(usize, Option<Pair>)> {
        let problem = self.problem;
        let frame = &mut self.stack[top];
        let is_pending = |event: usize| !matches!(self.places[event], State::Done(_));
        let event = frame.event;
        let id = problem.transaction(frame.event);
        while let Some(&before) = problem.before[event].get(frame.passed) {
            if is_pending(before) {
                return Some((before, None));
            }
            frame.passed += 1;
            self.steps += 1;
        }
        let earlier = self.choices.before(id);
        self.steps += (earlier.len() + problem.writes[id].len()) as u64;
        if let Some(other) = earlier.iter().find(|other| is_pending(problem.commit(**other))) {
            return Some((problem.commit(*other), Some((*other, id))));
        }
        for written in &problem.writes[id] {
            let key = problem.versions[*written].key;
            if let Some(holder) = self.locks[key].filter(|holder| *holder != id) {
                return Some((problem.commit(holder), Some((holder, id))));
            }
            let version = &problem.versions[self.current[key]];
            let served = &mut self.served[self.current[key]];
            let reason = version.writer.map(|writer| (writer, id));
            if let Some(updater) = version.updater.filter(|updater| *updater != id) {
                return Some((problem.commit(updater), reason));
            }
            while let Some(reader) = version.readers.get(*served).filter(|_| event == problem.commit(id)) {
                if is_pending(problem.start(*reader)) {
                    return Some((problem.start(*reader), reason));
                }
                *served += 1;
                self.steps += 1;
            }
        }
        None
    }

    fn apply(&mut self, event: usize) {
        self.places[event] = State::Done(self.trail.len());
        self.trail.push((event, self.next));
        let id = self.problem.transaction(event);
        let is_commit = event == self.problem.commit(id);
        for written in &self.problem.writes[id] {
            let key = self.problem.versions[*written].key;
            self.locks[key] = (!is_commit).then_some(id);
            if is_commit {
                self.replaced.push(std::mem::replace(&mut self.current[key], *written));
            }
        }
    }

    /// Undoes the last event.
    fn undo(&mut self) {
        let Some((event, next)) = self.trail.pop() else { return };
        let problem = self.problem;
        let id = self.problem.transaction(event);
        (self.places[event], self.next) = (State::Waiting, next);
        for written in problem.writes[id].iter().rev() {
            let key = problem.versions[*written].key;
            self.locks[key] = (event != problem.start(id)).then_some(id);
            if event == problem.commit(id) {
                self.current[key] = self.replaced.pop().expect("the commit replaced a version");
            }
        }
        for read in &problem.reads[id] {
            self.served[*read] = 0;
        }
    }

    /// Breaks the cycle from `first` to the top of the stack. If no choice led to it, returns its
    /// transactions.
    fn resolve(&mut self, first: usize) -> Result<(), Vec<usize>> {
        let cycle = &self.stack[first..];
        let mut reasons: Vec<Pair> = cycle.iter().filter_map(|frame| frame.reason).collect();
        // The last is reversed first, and the latest write is the cheapest to undo.
        reasons.sort_by_key(|(earlier, _)| self.place(*earlier));
        let involved = cycle.iter().map(|frame| self.problem.transaction(frame.event)).collect();
        let (_, delayed) = self.choices.reverse_one(&reasons, involved, &mut self.steps)?;
        for frame in self.stack.drain(..) {
            self.places[frame.event] = State::Waiting;
        }
        while self.place(delayed).is_some() {
            self.undo();
        }
        Ok(())
    }

    /// The position of a transaction's start in the trail.
    fn place(&self, id: usize) -> Option<usize> {
        if let State::Done(place) = self.places[self.problem.start(id)] { Some(place) } else { None }
    }
}

/// Roughly how many steps take as long as one configuration of the linearizability search.
const STEPS_PER_CONFIGURATION: u64 = 16;
