use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::check::history::{Operation, OperationId, Reply};
use crate::check::{self, Budget, Call, History, Model, Value, Verdict};
use crate::trace::{self, Blame, Trace};
use crate::violation::Violation;

/// A thread-safe, bounded recorder of client operations for the [checkers](crate::check).
///
/// Clones share the history. If a request times out or its node crashes, drop its [`Ticket`]. Its outcome is
/// then *unknown*: it may have taken effect, or may do so later.
///
/// ```
/// use quorate_sim::check::{Budget, Call, Register, Value};
/// use quorate_sim::clients::Recorder;
/// use quorate_sim::traces::Trace;
/// let recorder = Recorder::new();
/// let lost = recorder.invoke(1, Value::Nil, Call::Write(5.into()));
/// drop(lost); // It timed out, and may still have been done.
/// let read = recorder.invoke(2, Value::Nil, Call::Read);
/// recorder.returned(read, 5.into());
/// let trace = Trace::new(0);
/// recorder.demand_linearizable(&Register::default(), &Budget::default(), &trace)?;
/// assert_eq!(trace.undecided(), 0);
/// # Ok::<(), quorate_sim::Violation>(())
/// ```
#[derive(Debug)]
pub struct Recorder<I = Call, O = Value>(Arc<Mutex<Inner<I, O>>>);

/// A handle to a recorded operation in flight. Dropping it leaves the outcome unknown.
#[derive(Debug)]
#[must_use = "dropping a ticket leaves the request's outcome unknown"]
pub struct Ticket(Option<OperationId>);

#[derive(Debug)]
struct Inner<I, O> {
    history: History<I, O>,
    /// The trace's position at each operation's invocation and response.
    positions: Vec<[u64; 2]>,
    operations_max: usize,
    overflowed: u64,
}

impl<I, O> Recorder<I, O> {
    /// Creates a recorder for up to one million operations.
    pub fn new() -> Self {
        Self::with_operations_max(OPERATIONS_MAX)
    }

    /// Creates a recorder for up to `operations_max` operations. Further operations are dropped, which makes
    /// [`demand_linearizable`](Self::demand_linearizable) inconclusive.
    pub fn with_operations_max(operations_max: usize) -> Self {
        let inner = Inner { history: History::new(), positions: Vec::new(), operations_max, overflowed: 0 };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Records an invocation. Call this before sending the request.
    ///
    /// `process` identifies the client and `key` the object. Use [`Value::Nil`] if there is only one object.
    pub fn invoke(&self, process: u64, key: Value, call: I) -> Ticket {
        let mut inner = self.lock();
        if inner.history.operations().len() >= inner.operations_max {
            inner.overflowed += 1;
            return Ticket(None);
        }
        inner.positions.push([trace::position(); 2]);
        Ticket(Some(inner.history.invoke(process, key, call)))
    }

    /// Records a successful response. Call this after receiving it.
    pub fn returned(&self, ticket: Ticket, output: O) {
        if let Some(id) = ticket.0 {
            let mut inner = self.lock();
            inner.history.returned(id, output);
            if let Some([_, returned]) = inner.positions.get_mut(id) {
                *returned = trace::position();
            }
        }
    }

    /// Records that a request did not and will not take effect. After a timeout, drop the ticket instead.
    pub fn failed(&self, ticket: Ticket) {
        if let Some(id) = ticket.0 {
            self.lock().history.failed(id);
        }
    }

    /// Returns the number of operations dropped because the recorder was full.
    pub fn overflowed(&self) -> u64 {
        self.lock().overflowed
    }

    fn lock(&self) -> MutexGuard<'_, Inner<I, O>> {
        // Each update is a single call, so a poisoned lock still holds consistent data.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<I: Clone, O: Clone> Recorder<I, O> {
    /// Returns a copy of the history.
    pub fn history(&self) -> History<I, O> {
        self.lock().history.clone()
    }
}

impl<I: Display + Clone, O: Display + Clone> Recorder<I, O> {
    /// Checks that the history is linearizable.
    ///
    /// If the budget runs out, the recorder overflowed or no operation succeeded, the verdict is unknown.
    /// This then returns `Ok` and calls [`Trace::note_undecided`]. [`Seeds::check`](crate::Seeds::check)
    /// fails if [too many](crate::Seeds::with_undecided_max) runs are undecided.
    ///
    /// # Errors
    ///
    /// Returns the violation `history is linearizable`. It includes a minimized counterexample if the trace
    /// records events, as it does for a failure report.
    pub fn demand_linearizable<M>(&self, model: &M, budget: &Budget, trace: &Trace) -> Result<(), Violation>
    where
        M: Model<Input = I, Output = O>,
    {
        let inner = self.lock();
        if inner.overflowed > 0 {
            trace.note_undecided();
            return Ok(());
        }
        let history = &inner.history;
        if history.counts().ok == 0 {
            trace.note_vacuous();
            return Ok(());
        }
        match check::linearizable(model, history, budget) {
            Verdict::Holds(_) => Ok(()),
            Verdict::Unknown(_) => {
                trace.note_undecided();
                Ok(())
            }
            // Minimization is slow and only serves the report, so it waits until the failing run is replayed
            // with recording on.
            Verdict::Violated(found) if !trace.is_verbose() => {
                let detail = format!("no valid operation order for key {}", found.key);
                Err(Violation::new("history is linearizable", detail))
            }
            Verdict::Violated(found) => {
                let minimal = check::minimal(model, history, &found, MINIMAL_EFFORT);
                let told = |id: usize| told(&history.operations()[id]);
                let key = &found.key;
                let lines = minimal.lines(told).join("; ");
                let detail =
                    format!("no valid operation order for key {key} ({}): {lines}", history.counts());
                let violation = Violation::new("history is linearizable", detail);
                let blamed = minimal.operations.last().copied().unwrap_or(found.blocked);
                let [invoked, returned] = inner.positions[blamed];
                let operation = trace::cut(told(blamed));
                // An operation that was recorded on another thread has no position.
                if returned > 0 {
                    trace.blame(Blame { violation: violation.clone(), operation, invoked, returned });
                }
                Err(violation)
            }
        }
    }
}

impl<I, O> Default for Recorder<I, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<I, O> Clone for Recorder<I, O> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Describes an operation in one line.
fn told<I: Display, O: Display>(operation: &Operation<I, O>) -> String {
    let Operation { process, call, invoked, reply, .. } = operation;
    match reply {
        Reply::Returned { at, output } => format!("p{process} {call} -> {output} [{invoked}, {at}]"),
        Reply::Failed => format!("p{process} {call} failed [{invoked}]"),
        Reply::Unknown => format!("p{process} {call} -> ? [{invoked}, ...]"),
    }
}

const OPERATIONS_MAX: usize = 1_000_000;
/// About a second.
const MINIMAL_EFFORT: u64 = 10_000_000;
