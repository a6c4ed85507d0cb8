//! Transaction isolation checking, from read uncommitted to strict serializability.
//!
//! [`check`] decides an isolation level for the workloads of Elle (Kingsbury and Alvaro, "Elle: Inferring
//! Isolation Anomalies from Experimental Observations", VLDB 2020), and says whether a pass is a proof.
//!
//! Its parts are public too. [`list_append`] and [`rw_register`] infer dependencies from reads of unique
//! values and report cycles as Adya's anomalies ("Weak Consistency", PhD thesis, MIT 1999, sections 4 and 5).
//! Their cost is linear in operations and dependencies, but an empty report is not a proof: see
//! [`Report::proves`]. [`serial()`] decides serializability exactly, even with repeated values, but can
//! exhaust its budget.
//!
//! ```
//! use quorate_check::txn::{Access, Finding, Isolation, Status, Transaction, Workload, check};
//! use quorate_check::{Budget, Value};
//!
//! // Write skew: each transaction reads the key that the other writes.
//! let transaction = |process, read: &str, write: &str| Transaction {
//!     process,
//!     accesses: vec![
//!         Access::Read { key: read.into(), value: Value::Nil },
//!         Access::Write { key: write.into(), value: 1.into() },
//!     ],
//!     invoked: 1,
//!     status: Status::Committed { at: 2 },
//! };
//! let history = [transaction(1, "x", "y"), transaction(2, "y", "x")];
//! let finding = |level| check(&history, Workload::RwRegister, level, &Budget::default()).finding;
//! assert_eq!(finding(Isolation::SnapshotIsolation), Finding::Proved);
//! assert_eq!(finding(Isolation::Serializable), Finding::Violated);
//! ```

mod append;
mod components;
mod contents;
mod cycle;
mod graph;
mod level;
mod register;
mod serial;
mod versions;

use std::fmt;

use super::value::Value;

pub use append::list_append;
pub use level::{Checked, Finding, check};
pub use register::rw_register;
pub use serial::serial;

/// A recorded transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The client's ID.
    pub process: u64,
    /// The operations, in program order.
    pub accesses: Vec<Access>,
    /// The invocation time.
    pub invoked: u64,
    /// The outcome.
    pub status: Status,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// The transaction committed.
    Committed {
        /// The time at which the client learned of the commit.
        at: u64,
    },
    /// The transaction did not and will not take effect.
    Aborted,
    /// The outcome is unknown. Its reads are ignored, and it counts as committed if another transaction read
    /// its writes.
    Unknown,
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Access {
    /// Reads an object.
    Read {
        /// The object's key.
        key: Value,
        /// The value read, or [`Value::Nil`] if absent or unknown.
        value: Value,
    },
    /// Appends to a list.
    Append {
        /// The object's key.
        key: Value,
        /// The item.
        value: Value,
    },
    /// Sets a register.
    Write {
        /// The object's key.
        key: Value,
        /// The value.
        value: Value,
    },
}

/// The kind of operations that transactions perform.
#[doc(alias = "Elle")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// Appends to and reads of lists.
    ListAppend,
    /// Writes to and reads of registers.
    RwRegister,
}

/// An isolation anomaly and its evidence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub kind: AnomalyKind,
    /// The indices of the transactions involved, in cycle order if they form one. For
    /// [`AnomalyKind::NoOrder`] from [`serial()`], the last is the one that cannot be ordered.
    pub transactions: Vec<usize>,
    /// The dependency from each transaction to the next, and from the last to the first. Empty unless the
    /// anomaly is a cycle.
    pub edges: Vec<Edge>,
    /// For each [`Edge::WriteWrite`] on a list, the transaction whose read shows the order, with a
    /// description such as `read 1 before 2 in x`.
    pub proofs: Vec<(usize, String)>,
    /// A one-line description.
    pub detail: String,
}

/// The anomalies found in a transaction history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The anomalies, most severe first. The number of each kind is capped.
    pub anomalies: Vec<Anomaly>,
    /// Whether cycle classification finished. If false, a G-nonadjacent may hide a G-single. Both violate the
    /// same levels.
    pub complete: bool,
    /// Keys to which a value was written or appended more than once. Their reads are ambiguous, so only
    /// anomalies that hold either way are reported. [`serial()`] handles such keys.
    pub repeated: Vec<Value>,
    /// The weakest level that an undetectable anomaly could violate, if any.
    pub hidden: Option<Isolation>,
}

/// A dependency that orders one transaction before another. Data dependencies hold the key.
#[doc(alias = "dependency")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Edge {
    /// Write dependency (ww): the second overwrote the first's write.
    WriteWrite(Value),
    /// Read dependency (wr): the second read the first's write.
    WriteRead(Value),
    /// Anti-dependency (rw): the second overwrote a version that the first read.
    ReadWrite(Value),
    /// One process ran both, in this order.
    Process,
    /// The first completed before the second began.
    RealTime,
}

/// The kinds of anomaly. Those of the dependency graph are ordered most severe first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum AnomalyKind {
    /// Reads of an object fit no single order of writes.
    IncompatibleOrder,
    /// An item was read more often than it was appended.
    Duplicate,
    /// A read returned a value that was never written.
    ThinAirRead,
    /// A read contradicts a transaction's own writes.
    Internal,
    /// G0, dirty write: a cycle of write dependencies.
    #[doc(alias = "dirty write")]
    G0,
    /// G1a, aborted read: a read saw an aborted transaction's write.
    #[doc(alias = "dirty read")]
    G1a,
    /// G1b, intermediate read: a read saw a write that was not its transaction's last to that object.
    G1b,
    /// G1c, circular information flow: a cycle of write and read dependencies.
    G1c,
    /// Two transactions read one version and both wrote the next.
    LostUpdate,
    /// Two reads of an object in one transaction differ because of another transaction's write.
    NonRepeatableRead,
    /// G-single, read skew: a cycle with exactly one anti-dependency.
    #[doc(alias = "read skew")]
    GSingle,
    /// G-nonadjacent, such as long fork: a cycle with no consecutive anti-dependencies (Cerone and Gotsman,
    /// "Analysing Snapshot Isolation", J. ACM 2018, theorem 10).
    #[doc(alias = "long fork")]
    GNonAdjacent,
    /// G2, such as write skew: any other cycle with anti-dependencies.
    #[doc(alias = "write skew")]
    G2,
    /// A search found that no serial order exists.
    NoOrder,
    /// A search found that each order of the writes violates snapshot isolation.
    NoSnapshotOrder,
}

/// Ordering constraints in addition to data dependencies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ordering {
    /// No additional constraints.
    Free,
    /// Each process's transactions keep their order.
    Process,
    /// A transaction precedes those that began after it completed.
    RealTime,
}

/// A transaction isolation level. Each level also forbids the anomalies of the weaker ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Isolation {
    /// Forbids G0, incompatible orders, duplicates, thin-air reads and internal anomalies.
    ReadUncommitted,
    /// Also forbids G1a, G1b and G1c.
    ReadCommitted,
    /// Also forbids lost updates, non-repeatable reads, G-single and G-nonadjacent.
    SnapshotIsolation,
    /// Also forbids G2.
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

    /// Returns the name used by `quorate-check --consistency`.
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

    /// Looks up a level by its [`name`](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// Returns the ordering to pass to a checker for this level.
    pub const fn ordering(self) -> Ordering {
        match self {
            Self::SessionSerializable => Ordering::Process,
            Self::StrictSerializable => Ordering::RealTime,
            _ => Ordering::Free,
        }
    }

    /// Returns whether this level forbids anomalies of `kind`.
    pub fn forbids(self, kind: AnomalyKind) -> bool {
        use AnomalyKind as K;
        match kind {
            K::IncompatibleOrder | K::Duplicate | K::ThinAirRead | K::Internal | K::G0 => true,
            K::G1a | K::G1b | K::G1c => self >= Self::ReadCommitted,
            K::LostUpdate | K::NonRepeatableRead | K::GSingle | K::GNonAdjacent | K::NoSnapshotOrder => {
                self >= Self::SnapshotIsolation
            }
            K::G2 | K::NoOrder => self >= Self::Serializable,
        }
    }
}

impl Report {
    /// Returns whether an anomaly that `level` forbids was found. The report must have been built with that
    /// level's [`ordering`](Isolation::ordering).
    pub fn refutes(&self, level: Isolation) -> bool {
        self.anomalies.iter().any(|anomaly| level.forbids(anomaly.kind))
    }

    /// Returns whether the history satisfies `level`: no forbidden anomaly was found or could be hidden.
    ///
    /// The report must have been built with that level's [`ordering`](Isolation::ordering). If the level is
    /// neither proved nor refuted, use [`check`].
    pub fn proves(&self, level: Isolation) -> bool {
        !self.refutes(level) && self.hidden.is_none_or(|weakest| level < weakest)
    }
}

impl Workload {
    /// Runs this workload's checker: [`list_append`] or [`rw_register`].
    pub fn anomalies(self, transactions: &[Transaction], ordering: Ordering) -> Report {
        match self {
            Self::ListAppend => list_append(transactions, ordering),
            Self::RwRegister => rw_register(transactions, ordering),
        }
    }

    /// Describes the workload's operations, for an error message.
    pub(super) const fn accesses(self) -> &'static str {
        match self {
            Self::ListAppend => "a list of [:append key value] and [:r key value]",
            Self::RwRegister => "a list of [:w key value] and [:r key value]",
        }
    }

    /// Whether the workload has this kind of operation.
    pub(super) const fn allows_request(self, access: &Access) -> bool {
        match access {
            Access::Read { .. } => true,
            Access::Append { .. } => matches!(self, Self::ListAppend),
            Access::Write { .. } => matches!(self, Self::RwRegister),
        }
    }

    /// Whether the access's result has a type that the workload can return.
    pub(super) const fn allows_response(self, access: &Access) -> bool {
        match (self, access) {
            (Self::ListAppend, Access::Read { value, .. }) => matches!(value, Value::Nil | Value::List(_)),
            _ => true,
        }
    }
}

impl Access {
    /// Creates an access from its name, such as `r` or `read`, `w` or `write`, or `append`.
    pub(super) fn new(name: &str, key: Value, value: Value) -> Option<Self> {
        Some(match name {
            "r" | "read" | "get" => Self::Read { key, value },
            "w" | "write" | "put" => Self::Write { key, value },
            "append" => Self::Append { key, value },
            _ => return None,
        })
    }

    /// Parses a micro-operation such as `[:w key value]`. A read may omit its value.
    pub(super) fn parse(item: &Value) -> Option<Self> {
        let Value::List(parts) = item else { return None };
        let [Value::Word(name) | Value::Text(name), key, value @ ..] = &**parts else { return None };
        let access =
            Self::new(name.trim_start_matches(':'), key.clone(), value.first().cloned().unwrap_or_default())?;
        (value.len() == 1 || (value.is_empty() && access.written().is_none())).then_some(access)
    }

    /// Whether this can be the completion of `request`.
    pub(super) fn completes(&self, request: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(request) && self.key() == request.key()
    }

    fn key(&self) -> &Value {
        let (Self::Read { key, .. } | Self::Append { key, .. } | Self::Write { key, .. }) = self;
        key
    }

    /// The key and value of a write or an append.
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
    /// Returns the name printed in reports, such as `G1a`.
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
            Self::NoSnapshotOrder => "no-snapshot-order",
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

/// For example, `G-single: T2 -rw(x)-> T5 -ww(y)-> T2`.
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

/// Creates an anomaly that is not a cycle.
fn contradiction(kind: AnomalyKind, transactions: Vec<usize>, detail: String) -> Anomaly {
    Anomaly { kind, transactions, edges: Vec::new(), proofs: Vec::new(), detail }
}

/// Adds an anomaly without a cycle, unless enough of its kind were reported.
fn report(anomalies: &mut Vec<Anomaly>, kind: AnomalyKind, transactions: Vec<usize>, detail: String) {
    if anomalies.iter().filter(|anomaly| anomaly.kind == kind).count() < REPORTED_MAX {
        anomalies.push(contradiction(kind, transactions, detail));
    }
}

/// The maximum number of reported anomalies of one kind, and of transactions in a lost update.
const REPORTED_MAX: usize = 16;
