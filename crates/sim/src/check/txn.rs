//! Anomalies of transactions, with the cycle that shows each.
//!
//! The histories are those of Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
//! Observations", VLDB 2020): [`list_append`] for transactions that append unique values to lists and read them,
//! [`rw_register`] for transactions that write unique values to registers and read them. From what was read they infer
//! which transaction's versions another's followed, and look for cycles among these dependencies, which are
//! the anomalies of Adya ("Weak Consistency", PhD thesis, MIT 1999, sections 4 and 5).
//!
//! Cost is linear in the number of operations and of dependencies. What is reported surely happened; of
//! registers, whose order of versions is known in part only, some anomalies may go unseen. [`serial`] sees them all, and
//! knows values that were written more than once, but has to search.

mod append;
mod components;
mod contents;
mod cycle;
mod graph;
mod register;
mod serial;

use std::fmt;

use super::value::Value;

pub use append::list_append;
pub use register::rw_register;
pub use serial::serial;

/// A transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// Who ran it.
    pub process: u64,
    /// What it did, in order.
    pub accesses: Vec<Access>,
    /// When it began.
    pub invoked: u64,
    /// How it ended.
    pub status: Status,
}

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// It took effect.
    Committed {
        /// When that was told.
        at: u64,
    },
    /// It had no effect and never will.
    Aborted,
    /// Nobody knows. What it read is not known either. If another read what it wrote, it is taken to have committed.
    Unknown,
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Access {
    /// Reads an object: what was read, or [`Value::Nil`] if there was nothing or the answer is not known.
    Read {
        /// The object.
        key: Value,
        /// What was read.
        value: Value,
    },
    /// Appends to a list.
    Append {
        /// The list.
        key: Value,
        /// The item.
        value: Value,
    },
    /// Sets a register.
    Write {
        /// The register.
        key: Value,
        /// The value.
        value: Value,
    },
}

/// What transactions do with the objects that they share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// They append to lists and read them.
    ListAppend,
    /// They set registers and read them.
    RwRegister,
}

/// Something that should not have happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    /// Which.
    pub kind: AnomalyKind,
    /// The transactions in it, by their place in the history: a cycle in its order, or those that contradict
    /// each other. Of those that have [no order](AnomalyKind::NoOrder) the last is one that has no place among the others.
    pub transactions: Vec<usize>,
    /// Why each is followed by the next, and the last by the first; empty if it is no cycle.
    pub edges: Vec<Edge>,
    /// For each [`Edge::WriteWrite`] of a list, the transaction whose read shows who appended first, and how:
    /// `read 1 before 2 in x`.
    pub proofs: Vec<(usize, String)>,
    /// One line that tells it.
    pub detail: String,
}

/// What was found in a history of transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The anomalies, the worst kinds first, at most a few of each kind.
    pub anomalies: Vec<Anomaly>,
    /// Whether every G-single is told as one. If not, there are so many cycles that some were not looked at one
    /// by one, and a G-nonadjacent may hide a G-single. Either breaks the same levels.
    pub complete: bool,
    /// Objects that were set to one value, or to which one item was appended, more than once. Nobody can tell which of
    /// these a read saw, so of such an object only what is wrong either way is reported. [`serial`] decides.
    pub repeated: Vec<Value>,
    /// The weakest level that may be broken by an anomaly that can't be seen in what was read, if any.
    pub hidden: Option<Isolation>,
}

/// Why a transaction comes before another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Edge {
    /// The other overwrote what it wrote.
    WriteWrite(Value),
    /// The other read what it wrote.
    WriteRead(Value),
    /// The other overwrote what it read.
    ReadWrite(Value),
    /// The same process ran the other later.
    Process,
    /// It was over before the other began.
    RealTime,
}

/// The kinds of anomalies, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum AnomalyKind {
    /// An object had versions that can't come from one order of writes.
    IncompatibleOrder,
    /// An item was read more often than it was appended.
    Duplicate,
    /// A read saw what nobody wrote.
    ThinAirRead,
    /// A transaction's read lacks what it wrote itself before.
    Internal,
    /// G0, dirty write: a cycle of overwriting.
    G0,
    /// G1a, aborted read: a read saw what was taken back.
    G1a,
    /// G1b, intermediate read: a read saw what its writer went on to overwrite.
    G1b,
    /// G1c, circular information flow: a cycle of overwriting and reading.
    G1c,
    /// Two transactions read one version and both wrote the next.
    LostUpdate,
    /// Two reads of one object in one transaction, that differ by what others did.
    NonRepeatableRead,
    /// G-single, read skew: a cycle with exactly one anti-dependency.
    GSingle,
    /// G-nonadjacent, as long fork: a cycle in which anti-dependencies do not follow one another (Cerone and
    /// Gotsman, "Analysing Snapshot Isolation", J. ACM 2018, theorem 10).
    GNonAdjacent,
    /// G2, anti-dependency cycle: write skew and its like.
    G2,
    /// No order of the transactions explains what they read, though they show none of the others: see [`serial`].
    NoOrder,
}

/// How far apart in time transactions may seem to happen, for cycles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ordering {
    /// Any way.
    Free,
    /// Each process' transactions in its order.
    Process,
    /// A transaction that was over before another began comes before it.
    RealTime,
}

/// What a set of transactions must not show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Isolation {
    /// No dirty writes: G0.
    ReadUncommitted,
    /// Nor G1a, G1b, G1c.
    ReadCommitted,
    /// Nor lost updates, reads that can't be repeated, G-single and G-nonadjacent.
    SnapshotIsolation,
    /// Nor G2.
    Serializable,
    /// Serializable in an order that agrees with that of each process.
    SessionSerializable,
    /// Serializable in an order that agrees with real time.
    StrictSerializable,
}

impl Isolation {
    /// All levels, the weakest first.
    pub const ALL: [Self; 6] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::SnapshotIsolation,
        Self::Serializable,
        Self::SessionSerializable,
        Self::StrictSerializable,
    ];

    /// The name by which `quorate-check` knows it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read-uncommitted",
            Self::ReadCommitted => "read-committed",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::Serializable => "serializable",
            Self::SessionSerializable => "session-serializable",
            Self::StrictSerializable => "strict-serializable",
        }
    }

    /// The level of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// The order in time that it demands.
    pub const fn ordering(self) -> Ordering {
        match self {
            Self::SessionSerializable => Ordering::Process,
            Self::StrictSerializable => Ordering::RealTime,
            _ => Ordering::Free,
        }
    }

    /// Whether an anomaly of this kind breaks it.
    pub fn forbids(self, kind: AnomalyKind) -> bool {
        use AnomalyKind as K;
        match kind {
            K::IncompatibleOrder | K::Duplicate | K::ThinAirRead | K::Internal | K::G0 => true,
            K::G1a | K::G1b | K::G1c => self >= Self::ReadCommitted,
            K::LostUpdate | K::NonRepeatableRead | K::GSingle | K::GNonAdjacent => {
                self >= Self::SnapshotIsolation
            }
            K::G2 | K::NoOrder => self >= Self::Serializable,
        }
    }
}

impl Report {
    /// Whether the history surely lacks this level.
    pub fn refutes(&self, level: Isolation) -> bool {
        self.anomalies.iter().any(|anomaly| level.forbids(anomaly.kind))
    }

    /// Whether the history surely has this level: nothing that it forbids was found, nor can have gone unseen. What is
    /// neither proved nor refuted is unknown, and [`serial`] may decide it.
    pub fn proves(&self, level: Isolation) -> bool {
        !self.refutes(level) && self.hidden.is_none_or(|weakest| level < weakest)
    }
}

impl Workload {
    /// The anomalies of such transactions: [`list_append`] or [`rw_register`].
    pub fn anomalies(self, transactions: &[Transaction], ordering: Ordering) -> Report {
        match self {
            Self::ListAppend => list_append(transactions, ordering),
            Self::RwRegister => rw_register(transactions, ordering),
        }
    }

    /// What it consists of, for an error message.
    pub(super) const fn accesses(self) -> &'static str {
        match self {
            Self::ListAppend => "a list of [:append key value] and [:r key value]",
            Self::RwRegister => "a list of [:w key value] and [:r key value]",
        }
    }

    /// Whether such a transaction may ask for this.
    pub(super) const fn asks(self, access: &Access) -> bool {
        match access {
            Access::Read { .. } => true,
            Access::Append { .. } => matches!(self, Self::ListAppend),
            Access::Write { .. } => matches!(self, Self::RwRegister),
        }
    }

    /// Whether an object can have answered so.
    pub(super) const fn answers(self, access: &Access) -> bool {
        match (self, access) {
            (Self::ListAppend, Access::Read { value, .. }) => matches!(value, Value::Nil | Value::List(_)),
            _ => true,
        }
    }
}

impl Access {
    /// The access of that name: `r` or `read`, `w` or `write`, `append`.
    pub(super) fn new(name: &str, key: Value, value: Value) -> Option<Self> {
        Some(match name {
            "r" | "read" | "get" => Self::Read { key, value },
            "w" | "write" | "put" => Self::Write { key, value },
            "append" => Self::Append { key, value },
            _ => return None,
        })
    }

    /// Whether it is the answer to `asked`.
    pub(super) fn answers(&self, asked: &Self) -> bool {
        match (self, asked) {
            (Self::Read { key, .. }, Self::Read { key: asked, .. }) => key == asked,
            _ => self == asked,
        }
    }

    fn key(&self) -> &Value {
        let (Self::Read { key, .. } | Self::Append { key, .. } | Self::Write { key, .. }) = self;
        key
    }

    /// The object and the value, unless it only reads.
    fn written(&self) -> Option<(&Value, &Value)> {
        match self {
            Self::Append { key, value } | Self::Write { key, value } => Some((key, value)),
            Self::Read { .. } => None,
        }
    }

    pub(super) fn parts(self) -> (&'static str, Value, Value) {
        match self {
            Self::Read { key, value } => ("read", key, value),
            Self::Append { key, value } => ("append", key, value),
            Self::Write { key, value } => ("write", key, value),
        }
    }
}

impl Transaction {
    fn is_committed(&self) -> bool {
        matches!(self.status, Status::Committed { .. })
    }

    fn committed_at(&self) -> Option<u64> {
        match self.status {
            Status::Committed { at } => Some(at),
            Status::Aborted | Status::Unknown => None,
        }
    }
}

impl AnomalyKind {
    /// Its name in the literature.
    pub const fn name(self) -> &'static str {
        match self {
            Self::IncompatibleOrder => "incompatible-order",
            Self::Duplicate => "duplicate",
            Self::ThinAirRead => "thin-air-read",
            Self::Internal => "internal",
            Self::G0 => "G0",
            Self::G1a => "G1a",
            Self::G1b => "G1b",
            Self::G1c => "G1c",
            Self::LostUpdate => "lost-update",
            Self::NonRepeatableRead => "non-repeatable-read",
            Self::GSingle => "G-single",
            Self::GNonAdjacent => "G-nonadjacent",
            Self::G2 => "G2",
            Self::NoOrder => "no-order",
        }
    }
}

/// `append x 3`, `write x 3`, `read x -> 3`.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { key, value } => write!(f, "read {key} -> {value}"),
            Self::Append { key, value } => write!(f, "append {key} {value}"),
            Self::Write { key, value } => write!(f, "write {key} {value}"),
        }
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Edge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteWrite(key) => write!(f, "ww({key})"),
            Self::WriteRead(key) => write!(f, "wr({key})"),
            Self::ReadWrite(key) => write!(f, "rw({key})"),
            Self::Process => f.write_str("process"),
            Self::RealTime => f.write_str("real-time"),
        }
    }
}

/// `G-single on [2 5]: T2 -rw(x)-> T5 -ww(y)-> T2`.
impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.kind)?;
        if self.edges.is_empty() {
            return f.write_str(&self.detail);
        }
        for (transaction, edge) in self.transactions.iter().zip(&self.edges) {
            write!(f, "T{transaction} -{edge}-> ")?;
        }
        match self.transactions.first() {
            Some(first) => write!(f, "T{first}"),
            None => Ok(()),
        }
    }
}

/// An anomaly that is no cycle.
fn contradiction(kind: AnomalyKind, transactions: Vec<usize>, detail: String) -> Anomaly {
    Anomaly { kind, transactions, edges: Vec::new(), proofs: Vec::new(), detail }
}
