//! Session guarantees, with the pair of operations that breaks one.

mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::history::{History, Reply};
use super::linear::intern::QuickMap;
use super::models::Call;
use super::value::Value;
use order::{Demand, Order};

/// What a session, that is a process, may rely on (Terry et al., "Session Guarantees for Weakly Consistent
/// Replicated Data", PDIS 1994, section 4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Guarantee {
    /// A read sees what the session wrote before, or something later.
    ReadYourWrites,
    /// A read sees what the session read before, or something later.
    MonotonicReads,
    /// A write comes after what the session wrote before.
    MonotonicWrites,
    /// A write comes after what the session read before.
    WritesFollowReads,
    /// A read sees what somebody wrote, or the initial value: what the four of the paper take for granted. The read alone
    /// breaks it, and is both operations of the [`BrokenGuarantee`].
    NoThinAir,
}

/// Two operations of one session, the later of which breaks a guarantee that the earlier gave.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokenGuarantee {
    /// Which.
    pub guarantee: Guarantee,
    /// The earlier operation.
    pub first: usize,
    /// The later one.
    pub second: usize,
    /// Two reads of another session that show it, where the pair alone does not: of what `second` wrote, and then
    /// of another object, on which `first` is not seen.
    pub seen: Option<(usize, usize)>,
}

/// What tells which of two versions of an object is the later one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionOrder {
    /// The values themselves, which are integers that the system assigned in its order of versions, such as
    /// timestamps or log positions. [`Value::Nil`] comes before all. A write that did not return yet has none.
    /// Equal values are one version, so a session may write what it has read, as a request that is sent again does.
    Values,
    /// Nothing but the sessions: the guarantees hold if for each session there is an order of all writes that its reads
    /// follow, and in which every write comes after what its own session had read and written. Two sessions may see
    /// concurrent writes in different orders. All values of an object must be different.
    Sessions,
}

/// Why the sessions' own orders can't be found out.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SessionError {
    /// These two write the same value to the same object, or one writes the initial value [`Value::Nil`], so that
    /// reads don't tell which write they saw.
    NotDifferentiated(usize, usize),
}

/// The breaches of the guarantees in a history of reads and writes, in the order of their last operation; of
/// an operation and a guarantee only one, and of the reads of a session that miss the same of another only the first.
///
/// Each read and write is held against the last read and the last write of its session. Across objects, who reads what a
/// session wrote must from then on see, on every object, what that session had written (monotonic writes) or read (writes
/// follow reads) before it. Other calls than [`Call::Read`] and [`Call::Write`], and what failed or is unknown, are passed
/// over. What must be seen is handed on from a writer to its readers and no further: longer chains are followed by
/// [`causal`](super::causal::causal).
///
/// By [`VersionOrder::Sessions`] a read of what nobody wrote is a breach too; an unknown write counts where it was read,
/// and comes after what its session did before it; an object that other calls may have changed is passed over as a whole;
/// and of the breaches that lie in the order of writes the first 64 are told.
///
/// Takes O(n · s · log n) time for n operations of s sessions, and about O(n) memory. An unknown write that was read takes
/// as much more as its session has read since its last known write.
pub fn sessions(history: &History, order: VersionOrder) -> Result<Vec<BrokenGuarantee>, SessionError> {
    let log = Log::gather(history, order);
    let writers = log.writers();
    let demands = (0..log.sessions.len()).map(|own| [log.within(own), log.across(own, &writers)].concat());
    let mut broken = match order {
        VersionOrder::Values => demands
            .flatten()
            .filter(|demand| demand.newer.value < demand.older.value)
            .map(|demand| demand.breach())
            .collect(),
        VersionOrder::Sessions => Order::new(&log)?.breaches(demands),
    };
    let place = |breach: &BrokenGuarantee| {
        let last = breach.seen.map_or(breach.second, |(_, last)| last);
        (history.operations()[last].invoked, last, breach.guarantee)
    };
    broken.sort_by_key(place);
    broken.dedup_by_key(|breach| place(breach));
    Ok(broken)
}

/// A read or a write.
struct Step<'a> {
    id: usize,
    object: usize,
    is_write: bool,
    /// An unknown write may happen after what its session did next, so nothing is held against it.
    is_known: bool,
    value: &'a Value,
}

struct Log<'a> {
    /// The steps of each session, in order.
    sessions: Vec<Vec<Step<'a>>>,
    /// For each session and object the places of its reads and of its known writes.
    places: Vec<QuickMap<usize, [Vec<usize>; 2]>>,
}

/// Who wrote a value: the session and the place, unless several did.
type Writers<'a> = QuickMap<(usize, &'a Value), Option<(usize, usize)>>;

impl<'a> Log<'a> {
    fn gather(history: &'a History, order: VersionOrder) -> Self {
        let operations = history.operations();
        let mut objects: QuickMap<&Value, usize> = QuickMap::default();
        let mut sessions: BTreeMap<u64, Vec<Step<'a>>> = BTreeMap::new();
        let mut ids: Vec<usize> = (0..operations.len()).collect();
        if order == VersionOrder::Sessions {
            // Nobody knows here what other calls leave: it may be a value that was there before.
            let others = operations.iter().filter(|operation| {
                operation.reply != Reply::Failed && !matches!(operation.call, Call::Read | Call::Write(_))
            });
            let unclear: BTreeSet<&Value> = others.map(|operation| &operation.key).collect();
            ids.retain(|id| !unclear.contains(&operations[*id].key));
        }
        ids.sort_by_key(|id| (operations[*id].invoked, *id));
        for id in ids {
            let operation = &operations[id];
            let (is_write, value) = match (&operation.call, &operation.reply) {
                (Call::Read, Reply::Returned { output, .. }) => (false, output),
                (Call::Write(value), Reply::Returned { .. }) => (true, value),
                (Call::Write(value), Reply::Unknown) if order == VersionOrder::Sessions => (true, value),
                _ => continue,
            };
            let next = objects.len();
            let object = *objects.entry(&operation.key).or_insert(next);
            let step = Step { id, object, is_write, is_known: operation.output().is_some(), value };
            sessions.entry(operation.process).or_default().push(step);
        }
        let sessions: Vec<Vec<Step<'a>>> = sessions.into_values().collect();
        let mut places: Vec<QuickMap<usize, [Vec<usize>; 2]>> = Vec::new();
        for steps in &sessions {
            let mut own: QuickMap<usize, [Vec<usize>; 2]> = QuickMap::default();
            for (place, step) in steps.iter().enumerate().filter(|(_, step)| step.is_known) {
                own.entry(step.object).or_default()[usize::from(step.is_write)].push(place);
            }
            places.push(own);
        }
        Self { sessions, places }
    }

    fn writers(&self) -> Writers<'a> {
        let mut writers: Writers<'a> = QuickMap::default();
        for (session, steps) in self.sessions.iter().enumerate() {
            for (place, step) in steps.iter().enumerate().filter(|(_, step)| step.is_write) {
                let own = Some((session, place));
                writers.entry((step.object, step.value)).and_modify(|writer| *writer = None).or_insert(own);
            }
        }
        writers
    }

    /// Holds each step against the last that the session wrote and read before of the same object.
    fn within(&self, session: usize) -> Vec<Demand<'_>> {
        let mut demands = Vec::new();
        let mut last: QuickMap<usize, [Option<&Step<'a>>; 2]> = QuickMap::default();
        for newer in self.sessions[session].iter().filter(|step| step.is_known) {
            let last = last.entry(newer.object).or_default();
            demands.extend(last.iter().flatten().map(|older| Demand { older, newer, through: None }));
            last[usize::from(newer.is_write)] = Some(newer);
        }
        demands
    }

    /// Holds each read against what the writers of what was read before had written and read by then.
    fn across(&self, session: usize, writers: &Writers<'a>) -> Vec<Demand<'_>> {
        let mut demands = Vec::new();
        // Of each other session and object, how many reads and writes an earlier read was held against. Later
        // reads must not fall behind that one, so each is demanded once.
        let mut passed: QuickMap<(usize, usize), [usize; 2]> = QuickMap::default();
        // Of each other session the two latest writes of different objects that were seen, and by which read.
        let mut learnt: BTreeMap<usize, Vec<(usize, usize)>> = BTreeMap::new();
        for read in self.sessions[session].iter().filter(|step| !step.is_write) {
            for (other, seen) in &learnt {
                let steps = &self.sessions[*other];
                let latest = seen.iter().find(|(place, _)| steps[*place].object != read.object);
                let (Some((write, by)), Some(places)) = (latest, self.places[*other].get(&read.object))
                else {
                    continue;
                };
                let through = Some((steps[*write].id, *by));
                for (places, passed) in places.iter().zip(passed.entry((*other, read.object)).or_default()) {
                    let before = places.partition_point(|place| place < write);
                    let news = places[*passed..before].iter().rev();
                    demands.extend(news.map(|place| Demand { older: &steps[*place], newer: read, through }));
                    *passed = before;
                }
            }
            if let Some(Some((other, place))) = writers.get(&(read.object, read.value)) {
                if *other != session {
                    self.learn(*other, *place, read.id, learnt.entry(*other).or_default());
                }
            }
        }
        demands
    }

    fn learn(&self, other: usize, place: usize, by: usize, seen: &mut Vec<(usize, usize)>) {
        let object = |place: usize| self.sessions[other][place].object;
        if let Some(known) = seen.iter_mut().find(|(known, _)| object(*known) == object(place)) {
            if known.0 < place {
                *known = (place, by);
            }
        } else {
            seen.push((place, by));
        }
        seen.sort_unstable_by_key(|(place, _)| std::cmp::Reverse(*place));
        seen.truncate(2);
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
                write!(f, "operations {first} and {second} can't be told apart by what they write")
            }
        }
    }
}

impl std::error::Error for SessionError {}
