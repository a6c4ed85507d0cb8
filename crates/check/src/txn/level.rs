//! Decides an isolation level: from the dependency graph if possible, and otherwise by a search.

use super::super::linear::Budget;
use super::serial::exhaustive;
use super::versions::{Found, Hint, Rules, search};
use super::{Anomaly, AnomalyKind, Isolation, Ordering, Report, Transaction, Workload, contradiction};

/// The result of [`check`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Checked {
    /// The verdict.
    pub finding: Finding,
    /// The anomalies, including those that the level allows.
    pub report: Report,
}

/// Whether a transaction history satisfies an isolation level.
#[doc(alias = "verdict")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Finding {
    /// The history satisfies the level.
    Proved,
    /// The known dependencies show no forbidden anomaly, which Elle reports as valid. The budget ran out
    /// before a valid order of the other writes was found or ruled out.
    NoAnomalyFound,
    /// The report has an anomaly that the level forbids.
    Violated,
    /// No transaction committed, or repeated values make reads ambiguous and no serial order was found.
    Unknown,
}

impl Finding {
    /// Returns whether the history passed, with or without a proof.
    pub const fn passes(self) -> bool {
        matches!(self, Self::Proved | Self::NoAnomalyFound)
    }
}

/// Checks transactions against an isolation level.
///
/// Like Elle, it first looks for anomalies in the dependencies that the reads reveal. If those leave the
/// order of some writes open, it searches within `budget` for an order that proves the level, or for a proof
/// that there is none. See the [module example](super).
pub fn check(transactions: &[Transaction], workload: Workload, level: Isolation, budget: &Budget) -> Checked {
    Checked::by_graph(transactions, workload, level).by_search(transactions, workload, level, budget)
}

impl Checked {
    pub(crate) fn by_graph(transactions: &[Transaction], workload: Workload, level: Isolation) -> Self {
        let report = workload.anomalies(transactions, level.ordering());
        let finding = match () {
            () if report.refutes(level) => Finding::Violated,
            () if !report.repeated.is_empty() || !transactions.iter().any(Transaction::is_committed) => {
                Finding::Unknown
            }
            () if report.proves(level) => Finding::Proved,
            () => Finding::NoAnomalyFound,
        };
        Self { finding, report }
    }

    /// Improves on the result of [`by_graph`](Self::by_graph).
    pub(crate) fn by_search(
        mut self,
        transactions: &[Transaction],
        workload: Workload,
        level: Isolation,
        budget: &Budget,
    ) -> Self {
        let anomaly = match self.finding {
            Finding::NoAnomalyFound => match unique(transactions, workload, level, budget) {
                Found::Order => None,
                Found::None(involved) => Some(no_order(level, involved)),
                Found::Unknown => return self,
            },
            Finding::Unknown if transactions.iter().any(Transaction::is_committed) => {
                let serial = |ordering| exhaustive(transactions, workload, ordering, budget);
                // A serial order in real time is the easiest to find.
                let found = match level.ordering() {
                    Ordering::Free if serial(Ordering::RealTime) == Ok(None) => Ok(None),
                    ordering => serial(ordering),
                };
                match found {
                    // Weaker levels may hold without a serial order.
                    Ok(anomaly) if anomaly.is_none() || level >= Isolation::Serializable => anomaly,
                    _ => return self,
                }
            }
            _ => return self,
        };
        self.finding = if anomaly.is_some() { Finding::Violated } else { Finding::Proved };
        self.report.anomalies.extend(anomaly);
        self
    }
}

/// Searches for an order of unique writes that satisfies `level`, which is snapshot isolation or stronger.
pub(super) fn unique(
    transactions: &[Transaction],
    workload: Workload,
    level: Isolation,
    budget: &Budget,
) -> Found {
    let has_snapshots = level < Isolation::Serializable;
    let ordering = level.ordering();
    let rules = Rules { has_snapshots, ordering, hint: None };
    if ordering == Ordering::RealTime {
        return search(transactions, workload, rules, budget);
    }
    // Real time narrows the search, and most stores respect it, at least for writes. A violation must hold
    // without it.
    let share = Budget { configurations: budget.configurations / 3, ..*budget };
    for hint in [Some(Hint::RealTime), Some(Hint::RealTimeWrites)] {
        if matches!(search(transactions, workload, Rules { hint, ..rules }, &share), Found::Order) {
            return Found::Order;
        }
    }
    search(transactions, workload, rules, &share)
}

fn no_order(level: Isolation, involved: Vec<usize>) -> Anomaly {
    let names = involved.iter().map(|id| format!("T{id}")).collect::<Vec<_>>().join(", ");
    let (kind, what) = if level < Isolation::Serializable {
        (
            AnomalyKind::NoSnapshotOrder,
            "each order of writes gives a write conflict or a broken snapshot among",
        )
    } else {
        (AnomalyKind::NoOrder, "no serial order matches the reads of")
    };
    contradiction(kind, involved, format!("{what}: {names}"))
}
