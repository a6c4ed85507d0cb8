mod blame;
mod picture;
mod record;
mod shiviz;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::hash::Hasher;
use std::rc::Rc;

use quorate_core::{Fingerprint, NodeId, Time};

pub(crate) use self::blame::{Blame, Excerpt, position};
pub use self::record::{Loss, Record, What};

use crate::reduction::FaultId;
use crate::violation::Violation;

/// A run's event trace: a running hash and, optionally, records of the latest events.
///
/// Records cost far more than the hash, so [`Seeds`](crate::Seeds) enables them only when it replays a seed
/// for a report. Clones share the trace.
///
/// ```
/// use quorate_sim::traces::Trace;
///
/// let trace = Trace::new(10);
/// trace.line(|| "n1 installed a snapshot".into());
/// assert!(trace.lines()[0].ends_with("installed a snapshot"));
/// ```
#[derive(Clone)]
pub struct Trace(Rc<RefCell<Inner>>);

struct Inner {
    hash: Fingerprint,
    events: u64,
    now: Time,
    records: VecDeque<Record>,
    /// The number of records so far, including dropped ones, and the number after which no more are kept.
    recorded: u64,
    recorded_max: u64,
    blame: Option<Blame>,
    lines_max: usize,
    // The injected faults and the number of submitted tasks, which shrinking can remove.
    faults: Vec<FaultId>,
    tasks: u64,
    undecided: u64,
    /// The inconclusive checks of histories in which nothing succeeded.
    vacuous: u64,
    // Whether fault injection started, and whether a liveness check followed.
    unleashed: bool,
    demanded: bool,
    // An enabled fault that the nodes do not support.
    ignored: Option<String>,
    events_max: u64,
}

impl Trace {
    /// Creates a trace that can print its last `lines_max` events. 0 disables recording.
    pub fn new(lines_max: usize) -> Self {
        if lines_max > 0 {
            blame::set_position(0);
        }
        let inner = Inner {
            hash: Fingerprint::default(),
            events: 0,
            now: Time::ZERO,
            records: VecDeque::new(),
            recorded: 0,
            recorded_max: u64::MAX,
            blame: None,
            lines_max,
            faults: Vec::new(),
            tasks: 0,
            undecided: 0,
            vacuous: 0,
            unleashed: false,
            demanded: false,
            ignored: None,
            events_max: EVENTS_MAX,
        };
        Self(Rc::new(RefCell::new(inner)))
    }

    /// Counts an event at `now` and mixes it into the hash.
    pub(crate) fn event(&self, now: Time, what: u64, who: u64) {
        let mut inner = self.0.borrow_mut();
        inner.events += 1;
        inner.now = now;
        inner.hash.write_u64(now.as_nanos());
        inner.hash.write_u64(what);
        inner.hash.write_u64(who);
    }

    /// Mixes a value into the hash, so that determinism checks cover it.
    pub fn mix(&self, number: u64) {
        self.0.borrow_mut().hash.write_u64(number);
    }

    /// Adds a note. `line` is called only if recording is enabled.
    ///
    /// A note that starts with a node name, such as `n3`, is attributed to that node. Diagrams omit notes.
    pub fn line(&self, line: impl FnOnce() -> String) {
        self.record(|| What::Note(cut(line())));
    }

    /// Counts an inconclusive check. [`Seeds::check`](crate::Seeds::check) fails if [too
    /// many](crate::Seeds::with_undecided_max) runs have one.
    pub fn note_undecided(&self) {
        self.0.borrow_mut().undecided += 1;
    }

    /// Counts a check that is inconclusive because no operation succeeded.
    pub(crate) fn note_vacuous(&self) {
        self.note_undecided();
        self.0.borrow_mut().vacuous += 1;
    }

    /// Whether there were inconclusive checks, and only because no operation succeeded.
    pub(crate) fn is_vacuous(&self) -> bool {
        let inner = self.0.borrow();
        inner.vacuous > 0 && inner.vacuous == inner.undecided
    }

    /// Returns the number of inconclusive checks.
    pub fn undecided(&self) -> u64 {
        self.0.borrow().undecided
    }

    /// Records that the scenario made its own liveness check, which excludes the run from
    /// [`Summary::undemanding`](crate::seeds::Summary::undemanding).
    pub fn note_demanded(&self) {
        self.0.borrow_mut().demanded = true;
    }

    /// Records the start of fault injection, and any enabled fault that is unsupported.
    pub(crate) fn note_unleashed(&self, ignored: Option<String>) {
        let mut inner = self.0.borrow_mut();
        inner.unleashed = true;
        inner.demanded = false;
        inner.ignored = inner.ignored.take().or(ignored);
    }

    /// An enabled but unsupported fault, which the run would otherwise appear to have tested.
    pub(crate) fn ignored(&self) -> Option<String> {
        self.0.borrow().ignored.clone()
    }

    /// Whether no liveness check followed the start of fault injection.
    pub(crate) fn is_undemanding(&self) -> bool {
        let inner = self.0.borrow();
        inner.unleashed && !inner.demanded
    }

    /// Sets the number of events after which a [`World`](crate::World) fails as `a run ends`. Default: 100
    /// million.
    pub fn set_events_max(&self, events_max: u64) {
        self.0.borrow_mut().events_max = events_max;
    }

    pub(crate) fn events_max(&self) -> u64 {
        self.0.borrow().events_max
    }

    /// Records a violation, unless it is already the last record.
    pub(crate) fn violated(&self, node: Option<NodeId>, violation: &Violation) {
        let has_line = self.0.borrow().records.back().is_some_and(|last| {
            matches!(&last.what, What::Violated { invariant, .. } if *invariant == violation.invariant)
        });
        if !has_line {
            let Violation { invariant, detail } = violation.clone();
            self.record(|| What::Violated { node, invariant, detail });
        }
    }

    /// Returns whether recording is enabled.
    pub fn is_verbose(&self) -> bool {
        self.0.borrow().lines_max > 0
    }

    /// Returns the hash of the run so far. Deterministic runs of one seed have equal hashes.
    pub fn hash(&self) -> u64 {
        self.0.borrow().hash.finish()
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.0.borrow().events
    }

    /// Formats the last `lines_max` events, oldest first.
    pub fn lines(&self) -> Vec<String> {
        let inner = self.0.borrow();
        let told = inner.records.iter().rev().filter(|record| record.has_line());
        let mut lines: Vec<_> = told.take(inner.lines_max).map(ToString::to_string).collect();
        lines.reverse();
        lines
    }

    /// Returns up to the last 100,000 records, oldest first. Empty if recording is disabled.
    pub fn records(&self) -> Vec<Record> {
        self.0.borrow().records.iter().cloned().collect()
    }

    /// Formats the first kept records that differ between two traces, or returns `None` if they are equal.
    pub(crate) fn first_difference(&self, other: &Self) -> Option<[String; 2]> {
        let ours = &self.0.borrow().records;
        let theirs = &other.0.borrow().records;
        let at = (0..ours.len().max(theirs.len())).find(|at| ours.get(*at) != theirs.get(*at))?;
        Some(
            [ours, theirs]
                .map(|records| records.get(at).map_or("(the run ends)".to_owned(), Record::to_string)),
        )
    }

    /// Renders the last `events_max` events as an SVG space-time diagram.
    ///
    /// It shows a lifeline per node, roles as bands, messages as arrows (dashed if lost), faults and the
    /// violation. Time runs downward, and idle periods are compressed.
    ///
    /// Below, a Raft leader is partitioned from three of its four peers, accepts a command and crashes.
    /// Another node is elected, and the unacknowledged command is lost. The workspace's `spacetime` example
    /// draws this diagram.
    ///
    #[doc = include_str!("../docs/spacetime.svg")]
    pub fn picture(&self, title: &str, events_max: usize) -> String {
        picture(&self.records(), title, events_max)
    }

    /// Returns a log with vector clocks for [ShiViz](https://bestchai.bitbucket.io/shiviz/). Use ShiViz's
    /// default parser expression.
    pub fn shiviz(&self) -> String {
        shiviz(&self.records())
    }

    pub(crate) fn record(&self, what: impl FnOnce() -> What) {
        let (lines_max, now) = {
            let inner = self.0.borrow();
            (inner.lines_max, inner.now)
        };
        if lines_max == 0 {
            return;
        }
        // Called outside the borrow, because the closure may read the trace.
        let what = what();
        let mut inner = self.0.borrow_mut();
        if inner.recorded == inner.recorded_max {
            return;
        }
        inner.recorded += 1;
        blame::set_position(inner.recorded);
        if inner.records.len() == RECORDS_MAX {
            inner.records.pop_front();
        }
        inner.records.push_back(Record { at: now, what });
    }

    pub(crate) fn blame(&self, blame: Blame) {
        self.0.borrow_mut().blame = Some(blame);
    }

    /// Stops recording after this many records.
    pub(crate) fn set_recorded_max(&self, records: u64) {
        self.0.borrow_mut().recorded_max = records;
    }

    /// The operation that is blamed for `violation`, if any.
    pub(crate) fn blamed(&self, violation: &Violation) -> Option<Blame> {
        self.0.borrow().blame.clone().filter(|blame| blame.violation.invariant == violation.invariant)
    }

    /// The events around a blamed operation. `None` if they were dropped to make room for later ones.
    pub(crate) fn around(&self, blame: &Blame) -> Option<Excerpt> {
        let inner = self.0.borrow();
        let dropped = inner.recorded - inner.records.len() as u64;
        let is_kept = dropped == 0 || dropped + MARGIN <= blame.returned;
        is_kept.then(|| blame.excerpt(self.records(), dropped, inner.lines_max))
    }

    pub(crate) fn advance(&self, now: Time) {
        self.0.borrow_mut().now = now;
    }

    pub(crate) fn record_fault(&self, fault: FaultId) {
        self.0.borrow_mut().faults.push(fault);
    }

    pub(crate) fn faults(&self) -> Vec<FaultId> {
        self.0.borrow().faults.clone()
    }

    /// The sequence number of the next submitted task.
    pub(crate) fn next_task(&self) -> u64 {
        let mut inner = self.0.borrow_mut();
        inner.tasks += 1;
        inner.tasks - 1
    }

    pub(crate) fn tasks(&self) -> u64 {
        self.0.borrow().tasks
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.0.borrow();
        f.debug_struct("Trace")
            .field("events", &inner.events)
            .field("now", &inner.now)
            .finish_non_exhaustive()
    }
}

/// A diagram of the last of these events.
pub(crate) fn picture(records: &[Record], title: &str, events_max: usize) -> String {
    picture::draw(records, title, events_max)
}

/// A log of these events.
pub(crate) fn shiviz(records: &[Record]) -> String {
    shiviz::log(records)
}

/// A label of bounded length.
pub(crate) fn cut(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(LABEL_CHARS_MAX) {
        text.truncate(at);
        text.push('…');
    }
    text
}

/// The node whose name starts a remark.
pub(crate) fn subject(note: &str) -> Option<(NodeId, &str)> {
    let rest = note.strip_prefix('n')?;
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let node = rest[..digits].parse().ok()?;
    Some((NodeId::new(node), rest[digits..].trim_start()))
}

const LABEL_CHARS_MAX: usize = 140;
const RECORDS_MAX: usize = 100_000;
/// The records to keep on each side of a blamed operation's response.
pub(crate) const MARGIN: u64 = RECORDS_MAX as u64 / 10;
/// A minute or two of work. Longer runs are assumed not to terminate.
const EVENTS_MAX: u64 = 100_000_000;
