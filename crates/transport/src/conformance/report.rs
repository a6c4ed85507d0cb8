//! The results of a run, and the summary of each clause.

use std::collections::BTreeSet;
use std::fmt;

use super::bandwidth::Bandwidth;
use super::revision::Revision;
use super::workload::{CannotCarry, Workload};

/// The results of a conformance run.
///
/// `Display` prints one line per case, starting with `kept` (passed), `BROKEN` (failed) or `n/a` (skipped).
/// After a run of [`Revision::V2`] or later, it ends with the measured [bandwidth](Self::bandwidth) and one
/// line per [`Workload`], starting with `carries` or `CANNOT carry`.
#[derive(Clone, Debug, Default)]
#[must_use = "call `assert_kept` or inspect the report"]
pub struct Report {
    outcomes: Vec<CaseOutcome>,
    bandwidth: Option<Bandwidth>,
}

/// The result of one case: passed, failed or not applicable.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CaseOutcome {
    /// The clause of the contract, as numbered in the documentation of [`Transport`](crate::Transport).
    pub clause: u8,
    /// The name of the case.
    pub name: &'static str,
    /// The failure message, or `None` if the case passed or was skipped.
    pub breach: Option<String>,
    /// The reason for skipping the case, or `None` if it ran.
    pub not_applicable: Option<String>,
}

impl CaseOutcome {
    /// Returns whether the case ran and passed.
    #[doc(alias = "passed")]
    pub const fn is_kept(&self) -> bool {
        self.breach.is_none() && self.not_applicable.is_none()
    }
}

impl Report {
    pub(super) fn new(bandwidth: Option<Bandwidth>) -> Self {
        Self { outcomes: Vec::new(), bandwidth }
    }

    pub(super) fn add(&mut self, outcome: CaseOutcome) {
        self.outcomes.push(outcome);
    }

    /// Returns all results, ordered by clause.
    pub fn outcomes(&self) -> &[CaseOutcome] {
        &self.outcomes
    }

    /// Returns the bytes per second that one node has sent to another, in one request of at most 1 MiB.
    ///
    /// The time includes a round trip, so a fast network carries more. It is `None` if the request failed, or
    /// took no time on a paused clock.
    #[doc(alias = "throughput")]
    pub fn bandwidth(&self) -> Option<u64> {
        self.bandwidth.map(|bandwidth| bandwidth.0)
    }

    /// Iterates over the failed cases.
    #[doc(alias = "failures", alias = "violations")]
    pub fn breaches(&self) -> impl Iterator<Item = &CaseOutcome> {
        self.outcomes.iter().filter(|outcome| outcome.breach.is_some())
    }

    /// Returns the numbers of the violated clauses.
    pub fn broken_clauses(&self) -> BTreeSet<u8> {
        self.breaches().map(|outcome| outcome.clause).collect()
    }

    /// Checks that the transport keeps each clause that a workload relies on.
    ///
    /// Use it instead of [`assert_kept`](Self::assert_kept) for a transport that has no addresses on purpose.
    ///
    /// # Errors
    ///
    /// The first such clause that is broken, or else the first that this run did not test.
    pub fn carries(&self, workload: Workload) -> Result<(), CannotCarry> {
        if let Some(outcome) = self.breaches().find(|outcome| workload.needs(outcome.clause)) {
            return Err(CannotCarry { workload, clause: outcome.clause, breach: outcome.breach.clone() });
        }
        match numbers().find(|clause| workload.needs(*clause) && !self.has_tested(*clause)) {
            Some(clause) => Err(CannotCarry { workload, clause, breach: None }),
            None => Ok(()),
        }
    }

    fn has_tested(&self, clause: u8) -> bool {
        self.outcomes.iter().any(|outcome| outcome.clause == clause)
    }

    /// Asserts that the run passed. Skipped cases are ignored; print the report to see them.
    ///
    /// # Panics
    ///
    /// If any case failed or none passed. The message contains the full report.
    #[doc(alias = "assert_passed")]
    #[track_caller]
    pub fn assert_kept(&self) {
        assert!(self.outcomes.iter().any(CaseOutcome::is_kept), "no conformance case passed:\n{self}");
        let broken = self.broken_clauses();
        assert!(broken.is_empty(), "the transport violates contract clauses {broken:?}:\n{self}");
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for CaseOutcome { clause: number, name, breach, not_applicable } in &self.outcomes {
            match (breach, not_applicable) {
                (Some(breach), _) => {
                    let sentence = Revision::V2.clause(*number).unwrap_or_default();
                    writeln!(f, "BROKEN  clause {number:2}: {name}: {breach} (the clause: {sentence})")?;
                }
                (None, Some(why)) => writeln!(f, "n/a     clause {number:2}: {name}: {why}")?,
                (None, None) => writeln!(f, "kept    clause {number:2}: {name}")?,
            }
        }
        // A partial run proves nothing about a workload.
        if numbers().all(|clause| self.has_tested(clause)) {
            if let Some(bandwidth) = self.bandwidth {
                writeln!(f, "measured a bandwidth of {bandwidth} from one node to another")?;
            }
            for workload in Workload::ALL {
                match self.carries(*workload) {
                    Ok(()) => writeln!(f, "carries {workload}")?,
                    Err(error) => writeln!(f, "CANNOT carry {workload}: {}", error.reason())?,
                }
            }
        }
        Ok(())
    }
}

/// Returns a one-line summary of a clause of [`Revision::V1`], or `None` for any other number.
/// [`Revision::clause`] has the later clauses.
pub fn clause(number: u8) -> Option<&'static str> {
    Revision::V1.clause(number)
}

impl Revision {
    /// Returns a one-line summary of a clause of the [`Transport`](crate::Transport) contract, or `None` if
    /// this revision lacks it.
    pub fn clause(self, number: u8) -> Option<&'static str> {
        let clauses = match self {
            Self::V1 => &CLAUSES[..20],
            Self::V2 => &CLAUSES[..],
        };
        clauses.get(usize::from(number).checked_sub(1)?).copied()
    }
}

fn numbers() -> impl Iterator<Item = u8> {
    1..=CLAUSES.len() as u8
}

const CLAUSES: [&str; 23] = [
    "the local identity never changes, and is the one that peers see",
    "a node that is not a peer is refused as unknown",
    "a message arrives as it was sent, where it was sent, or not at all",
    "a message arrives at most once, and is lost with its connection only",
    "messages of one sender, peer and lane arrive in order, one at a time",
    "a message for one process incarnation never reaches a later one",
    "sending never waits: queues are bounded, and a full queue returns the message",
    "an oversized body is rejected before sending and affects no other message",
    "each response matches its request, and no call waits for another",
    "a status arrives unchanged, and a handler panic fails only its own call",
    "a call without a handler is unsupported, a message without one is dropped",
    "a call ends by its deadline, and isn't sent if that is zero",
    "the handler receives the remaining deadline, never more than was set",
    "cancelling a call drops its handler",
    "a call ends when its peer is lost, and NotSent means that nothing was sent",
    "a protocol has at most one handler, until its registration is dropped",
    "a returning peer is reconnected automatically",
    "Up precedes Down, both carry the boot ID, and new subscribers get the current state",
    "a call beyond the limit is refused as overloaded, without affecting other protocols",
    "higher-priority lanes overtake messages queued on lower ones",
    "a peer's advertised address makes it reachable, and is kept until it is removed",
    "dialling a peer's advertised address returns its ID, and each dial ends",
    "queued messages do not each wait for a round trip",
];
