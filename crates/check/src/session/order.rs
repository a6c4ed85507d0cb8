use std::collections::{BTreeMap, BTreeSet};

use super::super::history::OperationId;
use super::super::linear::intern::QuickMap;
use super::super::value::Value;
use super::{BrokenGuarantee, Guarantee, Log, SessionError, Step};

/// What a guarantee asks for: that the version of one step is not older than that of another.
#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    pub(super) older: &'a Step<'a>,
    pub(super) newer: &'a Step<'a>,
    /// Where they are of two sessions: a write that followed the older one, and the read of it that the newer one followed.
    pub(super) through: Option<(OperationId, OperationId)>,
}

impl Demand<'_> {
    pub(super) fn breach(&self) -> BrokenGuarantee {
        let guarantee = match (self.older.is_write, self.newer.is_write || self.through.is_some()) {
            (true, false) => Guarantee::ReadYourWrites,
            (false, false) => Guarantee::MonotonicReads,
            (true, true) => Guarantee::MonotonicWrites,
            (false, true) => Guarantee::WritesFollowReads,
        };
        let second = self.through.map_or(self.newer.id, |(write, _)| write);
        let seen = self.through.map(|(_, read)| (read, self.newer.id));
        BrokenGuarantee { guarantee, first: self.older.id, second, seen }
    }
}

/// What is demanded of the order of writes. There is such an order unless the demands have a cycle.
pub(super) struct Order<'a> {
    /// The number of each version, and who wrote it.
    versions: QuickMap<(usize, &'a Value), (usize, OperationId)>,
    /// From a version to a later one.
    edges: Vec<(usize, usize, Demand<'a>)>,
    broken: Vec<BrokenGuarantee>,
    cycles: usize,
}

impl<'a> Order<'a> {
    /// What holds for all sessions: each write comes after what its own had read and written.
    pub(super) fn new(log: &'a Log<'a>) -> Result<Self, SessionError> {
        let mut this =
            Self { versions: QuickMap::default(), edges: Vec::new(), broken: Vec::new(), cycles: 0 };
        let steps = log.sessions.iter().flatten();
        for (number, write) in steps.clone().filter(|step| step.is_write).enumerate() {
            let other = this.versions.insert((write.object, write.value), (number, write.id));
            if other.is_some() || *write.value == Value::Nil {
                return Err(SessionError::NotDifferentiated(other.map_or(write.id, |(_, id)| id), write.id));
            }
        }
        let mut happened = BTreeSet::new();
        for step in steps.filter(|step| step.is_known && *step.value != Value::Nil) {
            if let Some(version) = this.version(step) {
                happened.insert(version);
            } else {
                let (first, second) = (step.id, step.id);
                this.broken.push(BrokenGuarantee {
                    guarantee: Guarantee::NoThinAir,
                    first,
                    second,
                    seen: None,
                });
            }
        }
        for steps in &log.sessions {
            // The last known write and what was read since; all before is implied by that write.
            let mut before: BTreeMap<usize, &Step<'a>> = BTreeMap::new();
            for newer in steps {
                let Some(to) = this.version(newer).filter(|to| happened.contains(to)) else { continue };
                if newer.is_write {
                    this.edges.extend(
                        before
                            .iter()
                            .map(|(from, older)| (*from, to, Demand { older, newer, through: None })),
                    );
                }
                match (newer.is_known, newer.is_write) {
                    (true, true) => before = BTreeMap::from([(to, newer)]),
                    (true, false) => _ = before.entry(to).or_insert(newer),
                    (false, _) => {}
                }
            }
        }
        this.break_cycles(0);
        Ok(this)
    }

    /// All that is broken, given what is demanded of each session.
    pub(super) fn breaches(
        mut self,
        sessions: impl Iterator<Item = Vec<Demand<'a>>>,
    ) -> Vec<BrokenGuarantee> {
        let common = self.edges.len();
        for demands in sessions {
            for demand in demands.into_iter().filter(|demand| !demand.newer.is_write) {
                match (self.version(demand.older), self.version(demand.newer)) {
                    (Some(from), Some(to)) if from != to => self.edges.push((from, to, demand)),
                    (Some(_), None) if *demand.newer.value == Value::Nil => self.broken.push(demand.breach()),
                    _ => {}
                }
            }
            self.break_cycles(common);
            self.edges.truncate(common);
        }
        self.broken
    }

    fn version(&self, step: &Step<'_>) -> Option<usize> {
        self.versions.get(&(step.object, step.value)).map(|(number, _)| *number)
    }

    /// Blames and takes away each edge after the `sound` ones that closes a cycle with those of earlier operations.
    fn break_cycles(&mut self, mut sound: usize) {
        self.edges[sound..].sort_by_key(|(_, _, demand)| demand.newer.id);
        while self.cycles < CYCLES_MAX && sound < self.edges.len() && self.has_cycle(self.edges.len()) {
            let suspects: Vec<usize> = (sound..self.edges.len()).collect();
            sound += suspects.partition_point(|last| !self.has_cycle(last + 1));
            let (_, _, guilty) = self.edges.remove(sound);
            // The same operation may break the same guarantee by many more.
            let told = |demand: &Demand<'_>| (demand.newer.id, demand.breach().guarantee);
            let later = self.edges.split_off(sound);
            self.edges.extend(later.into_iter().filter(|(_, _, demand)| told(demand) != told(&guilty)));
            self.broken.push(guilty.breach());
            self.cycles += 1;
        }
    }

    /// Whether the first `count` edges have a cycle: then some are left when those are taken away that nothing leads to.
    fn has_cycle(&self, mut count: usize) -> bool {
        let mut incoming = vec![0u32; self.versions.len()];
        // The edges out of each version are a linked list.
        let mut first = vec![None; self.versions.len()];
        let mut links = Vec::with_capacity(count);
        for (edge, (from, to, _)) in self.edges[..count].iter().enumerate() {
            incoming[*to] += 1;
            links.push((*to, first[*from].replace(edge)));
        }
        let mut ready: Vec<usize> = (0..incoming.len()).filter(|version| incoming[*version] == 0).collect();
        while let Some(from) = ready.pop() {
            while let Some((to, next)) = first[from].map(|edge| links[edge]) {
                first[from] = next;
                count -= 1;
                incoming[to] -= 1;
                ready.extend((incoming[to] == 0).then_some(to));
            }
        }
        count > 0
    }
}

/// The maximum number of cycles to report.
const CYCLES_MAX: usize = 64;
