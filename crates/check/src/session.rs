//! Session guarantees: read your writes, monotonic reads, monotonic writes and writes follow reads.

mod constraints;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::history::{History, Reply};
use super::linear::intern::FastMap;
use super::models::Call;
use super::value::Value;
use constraints::Ranked;
use order::Order;

/// A session guarantee (Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", PDIS 1994,
/// section 4). Each process is one session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Guarantee {
    /// A read returns the session's last write or a later version.
    ReadYourWrites,
    /// A read returns the version that the session last read, or a later one.
    MonotonicReads,
    /// A write is ordered after the session's earlier writes.
    MonotonicWrites,
    /// A write is ordered after the versions that the session has read.
    WritesFollowReads,
    /// A read returns a written value or the initial one, as the paper assumes. The offending read is both
    /// `first` and `second` in the [`BrokenGuarantee`].
    NoThinAir,
}

/// A violated session guarantee, with the two operations of one session that it relates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokenGuarantee {
    /// The violated guarantee.
    pub guarantee: Guarantee,
    /// The earlier operation's ID.
    pub first: usize,
    /// The later operation's ID.
    pub second: usize,
    /// For a violation across objects, two reads by another session: one that sees `second`, and a later one
    /// that misses `first`.
    pub seen: Option<(usize, usize)>,
}

/// How the checker orders the versions of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionOrder {
    /// Values are integers in version order, such as timestamps or log positions, with [`Value::Nil`] first.
    /// Writes that did not return are ignored. Equal values are one version, so retried writes are allowed.
    Values,
    /// The order is inferred. Each session's reads must follow some order of all writes in which each write
    /// comes after its own session's earlier reads and writes. Sessions can order concurrent writes
    /// differently. Written values must be unique per object.
    Sessions,
}

/// The reason a version order cannot be inferred.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SessionError {
    /// These operations write the same value to one object, or write the initial value [`Value::Nil`]. Reads
    /// cannot be matched to writes.
    NotDifferentiated(usize, usize),
}

/// Checks the session guarantees. Returns the violations, ordered by their last operation.
///
/// Each operation is compared with its session's last read and write of the same object. A session that reads
/// a write must also see, on other objects, what the writer had read or written before it. Only that one hop
/// is followed; use [`causal`](super::causal::causal) for longer chains. Failed and unknown operations, and
/// calls other than [`Call::Read`] and [`Call::Write`], are ignored.
///
/// At most one violation is reported per operation and guarantee. If several reads of a session miss the same
/// write of another, only the first is reported.
///
/// With [`VersionOrder::Sessions`], reading an unwritten value is also a violation. An unknown write counts
/// if it was read, and follows its session's earlier operations. Objects that other calls may have changed
/// are skipped. At most 64 write-order violations are reported.
///
/// ```
/// use quorate_check::session::{Guarantee, SessionError, VersionOrder, sessions};
/// use quorate_check::{Call, History, Value};
///
/// let mut history = History::new();
/// for call in [Call::Write(5.into()), Call::Read] {
///     let id = history.invoke(1, "x".into(), call);
///     history.returned(id, Value::Nil);
/// }
/// let violations = sessions(&history, VersionOrder::Values)?;
/// assert_eq!(violations[0].guarantee, Guarantee::ReadYourWrites);
/// # Ok::<(), SessionError>(())
/// ```
///
/// # Cost
///
/// For n operations, this takes about O(n · log n) time and O(n) memory, however many sessions there are.
/// Each read adds work for the writers that its session saw since it last read that object, and for the
/// writes that a stale read skips.
///
/// # Errors
///
/// With [`VersionOrder::Sessions`], fails if a value is written twice to one object or nil is written.
#[doc(alias = "session guarantees")]
pub fn sessions(history: &History, order: VersionOrder) -> Result<Vec<BrokenGuarantee>, SessionError> {
    let log = Log::gather(history, order);
    let mut broken = match order {
        VersionOrder::Values => log.violations_by_value(),
        VersionOrder::Sessions => Order::new(&log)?.violations(&log),
    };
    let place = |violation: &BrokenGuarantee| {
        let last = violation.seen.map_or(violation.second, |(_, last)| last);
        (history.operations()[last].invoked, last, violation.guarantee)
    };
    broken.sort_by_key(place);
    broken.dedup_by_key(|violation| place(violation));
    Ok(broken)
}

/// A read or a write.
struct Step<'a> {
    id: usize,
    /// The position among all invocations.
    time: usize,
    object: usize,
    is_write: bool,
    /// Whether the operation returned. An unknown write may take effect after its session's later operations,
    /// so it does not constrain them.
    is_known: bool,
    value: &'a Value,
}

struct Log<'a> {
    /// The steps of each session, in order.
    sessions: Vec<Vec<Step<'a>>>,
    objects: usize,
}

impl<'a> Log<'a> {
    fn gather(history: &'a History, order: VersionOrder) -> Self {
        let operations = history.operations();
        let mut objects: FastMap<&Value, usize> = FastMap::default();
        let mut sessions: BTreeMap<u64, Vec<Step<'a>>> = BTreeMap::new();
        let mut ids: Vec<usize> = (0..operations.len()).collect();
        if order == VersionOrder::Sessions {
            // Other calls have unknown effects and could restore an earlier value.
            let others = operations.iter().filter(|operation| {
                operation.reply != Reply::Failed && !matches!(operation.call, Call::Read | Call::Write(_))
            });
            let skipped_keys: BTreeSet<&Value> = others.map(|operation| &operation.key).collect();
            ids.retain(|id| !skipped_keys.contains(&operations[*id].key));
        }
        ids.sort_by_key(|id| (operations[*id].invoked, *id));
        for (time, id) in ids.into_iter().enumerate() {
            let operation = &operations[id];
            let (is_write, value) = match (&operation.call, &operation.reply) {
                (Call::Read, Reply::Returned { output, .. }) => (false, output),
                (Call::Write(value), Reply::Returned { .. }) => (true, value),
                (Call::Write(value), Reply::Unknown) if order == VersionOrder::Sessions => (true, value),
                _ => continue,
            };
            let next = objects.len();
            let object = *objects.entry(&operation.key).or_insert(next);
            let step = Step { id, time, object, is_write, is_known: operation.output().is_some(), value };
            sessions.entry(operation.process).or_default().push(step);
        }
        Self { sessions: sessions.into_values().collect(), objects: objects.len() }
    }

    /// Finds the violations under [`VersionOrder::Values`].
    fn violations_by_value(&self) -> Vec<BrokenGuarantee> {
        let ranked = Ranked::new(self, |step| step.value);
        let all = (0..self.sessions.len()).flat_map(|session| ranked.constraints(session));
        all.filter_map(|constraints| {
            let own = constraints.newer.value;
            constraints.highest().filter(|highest| *highest > own)?;
            constraints
                .at_least(own)
                .find(|(value, _)| *value > own)
                .map(|(_, constraint)| constraint.violation())
        })
        .collect()
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadYourWrites => "read your writes",
            Self::MonotonicReads => "monotonic reads",
            Self::MonotonicWrites => "monotonic writes",
            Self::WritesFollowReads => "writes follow reads",
            Self::NoThinAir => "no read out of thin air",
        })
    }
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotDifferentiated(first, second) => {
                write!(
                    f,
                    "operations {first} and {second} write a repeated or initial value; use unique values"
                )
            }
        }
    }
}

impl std::error::Error for SessionError {}
