//! Causal consistency checking by bad-pattern detection.

mod accesses;
mod clocks;

use std::fmt;

use super::history::History;
use super::linear::Budget;
use accesses::Accesses;

/// The kinds of causal consistency (Bouajjani, Enea, Guerraoui and Hamza, "On Verifying Causal Consistency",
/// POPL 2017, section 3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Causality {
    /// Weak causal consistency (CC). Reads respect causality, but even one process can change its view of the
    /// order of concurrent writes.
    Weak,
    /// Causal convergence (CCv). All processes agree on one order of writes.
    Convergent,
    /// Causal memory (CM). Each process sees its own fixed order of writes.
    Memory,
}

/// A causal consistency violation and the operations that show it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadPattern {
    /// The pattern that was found.
    pub kind: BadPatternKind,
    /// The operation IDs, in the order documented for `kind`.
    pub operations: Vec<usize>,
}

/// The bad patterns of Bouajjani et al., table 2; see [`Causality`].
///
/// "After" refers to the causal order: the transitive closure of program order and reads-from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum BadPatternKind {
    /// A read of a value that was never written. Operations: the read.
    ThinAirRead,
    /// A cycle in the causal order. Operations: two on the cycle.
    CyclicCO,
    /// A read of the initial value after a write to that object. Operations: the write, the read.
    WriteCOInitRead,
    /// A read of a value after it was overwritten. Operations: the old write, the new write, the read.
    WriteCORead,
    /// Reads disagree on the order of writes. Operations: two writes on the cycle.
    CyclicCF,
    /// A read of the initial value after a write that the process must have seen. Operations: the write, the
    /// read.
    WriteHBInitRead,
    /// One process saw writes in a cyclic order. Operations: two of the writes.
    CyclicHB,
}

/// The reason a history cannot be checked for causal consistency.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CausalError {
    /// This operation is neither a read nor a write.
    NotReadOrWrite(usize),
    /// These operations write the same value to one object, or write the initial value
    /// [`Value::Nil`](super::Value::Nil). Reads cannot be matched to writes.
    NotDifferentiated(usize, usize),
    /// The product of operations and processes exceeds the memory limit. Holds the number of operations.
    TooLarge(usize),
}

/// Checks causal consistency. Returns the first bad pattern, or `None` if the history is consistent.
///
/// A write with an unknown outcome counts only if it was read. It is ordered after its process's earlier
/// operations.
///
/// For n operations and p processes, this takes O(n · p) memory and O(n · p · log n) time.
/// [`Causality::Memory`] repeats that per process until a fixed point, at most n times.
///
/// ```
/// use quorate_check::causal::{BadPatternKind, Causality, causal};
/// use quorate_check::{Call, History, Value};
/// let mut history = History::new();
/// let mut run = |process, key: &str, call: Call, output: Value| {
///     let id = history.invoke(process, key.into(), call);
///     history.returned(id, output);
/// };
/// run(1, "photo", Call::Write(1.into()), Value::Nil);
/// run(1, "album", Call::Write(2.into()), Value::Nil);
/// run(2, "album", Call::Read, 2.into());
/// run(2, "photo", Call::Read, Value::Nil);
/// let bad = causal(&history, Causality::Weak).expect("values are unique").expect("the photo is missing");
/// assert_eq!(bad.kind, BadPatternKind::WriteCOInitRead);
/// ```
///
/// # Errors
///
/// Fails if the history has operations other than reads and writes, writes a value twice to one object,
/// writes nil, or is too large.
#[doc(alias = "causal consistency")]
pub fn causal(history: &History, causality: Causality) -> Result<Option<BadPattern>, CausalError> {
    causal_within(history, causality, Budget::default().bytes)
}

/// [`causal`] with a memory limit.
pub(crate) fn causal_within(
    history: &History,
    causality: Causality,
    bytes: usize,
) -> Result<Option<BadPattern>, CausalError> {
    let accesses = Accesses::gather(history)?;
    if accesses.list.len().saturating_mul(accesses.processes.len()) > bytes / CLOCK_ENTRY_BYTES {
        return Err(CausalError::TooLarge(accesses.list.len()));
    }
    let found = |kind, operations: &[usize]| {
        Ok(Some(BadPattern { kind, operations: operations.iter().map(|at| accesses.list[*at].id).collect() }))
    };
    for (at, access) in accesses.list.iter().enumerate() {
        if access.is_thin_air {
            return found(BadPatternKind::ThinAirRead, &[at]);
        }
    }
    let Some(clocks) = accesses.clocks(&accesses.reads_from()) else {
        return found(BadPatternKind::CyclicCO, &accesses.cycle(&accesses.reads_from()));
    };
    if let Some((kind, operations)) = accesses.stale_read(&clocks, None) {
        return found(kind, &operations);
    }
    match causality {
        Causality::Weak => Ok(None),
        Causality::Convergent => {
            let mut edges = accesses.reads_from();
            for reader in 0..accesses.list.len() {
                edges.extend(accesses.overwritten(&clocks, reader));
            }
            match accesses.clocks(&edges) {
                Some(_) => Ok(None),
                None => found(BadPatternKind::CyclicCF, &accesses.cycle(&edges)),
            }
        }
        Causality::Memory => match accesses.memory(&clocks) {
            Some((kind, operations)) => found(kind, &operations),
            None => Ok(None),
        },
    }
}

impl BadPatternKind {
    /// Returns the pattern's name in the paper.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ThinAirRead => "ThinAirRead",
            Self::CyclicCO => "CyclicCO",
            Self::WriteCOInitRead => "WriteCOInitRead",
            Self::WriteCORead => "WriteCORead",
            Self::CyclicCF => "CyclicCF",
            Self::WriteHBInitRead => "WriteHBInitRead",
            Self::CyclicHB => "CyclicHB",
        }
    }
}

impl BadPatternKind {
    /// Returns a one-line explanation.
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::ThinAirRead => "a read of a value that was never written",
            Self::CyclicCO => "two operations that each come before the other",
            Self::WriteCOInitRead => "a read of the initial value by a process that knew of a write",
            Self::WriteCORead => "a read of a value that the process knew to be overwritten",
            Self::CyclicCF => "reads that disagree on the order of these writes",
            Self::WriteHBInitRead => {
                "a read of the initial value after a write that the process must have seen"
            }
            Self::CyclicHB => "one process saw writes in an order that contradicts itself",
        }
    }
}

impl fmt::Display for BadPatternKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for CausalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReadOrWrite(id) => write!(
                f,
                "operation {id} is neither a read nor a write; use the linearizability or sequential checker"
            ),
            Self::NotDifferentiated(first, second) => {
                write!(
                    f,
                    "operations {first} and {second} write a repeated or initial value; use unique values"
                )
            }
            Self::TooLarge(count) => write!(
                f,
                "history too large to check ({count} operations); use fewer operations or processes"
            ),
        }
    }
}

impl std::error::Error for CausalError {}

/// Two sets of vector clocks are alive at a time, with four bytes for each operation and process.
const CLOCK_ENTRY_BYTES: usize = 8;
