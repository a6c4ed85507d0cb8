//! The constraints that reads and time put on the order of transactions.

use super::super::super::linear::intern::{FastMap, Interner};
use super::super::super::value::Value;
use super::super::graph::{process_pairs, real_time_pairs};
use super::super::{Access, Ordering, Status, Transaction, Workload};
use super::{Hint, Rules};

pub(super) struct Problem {
    /// Events per transaction: a commit, or a start and a commit.
    width: usize,
    pub(super) keys: usize,
    /// The initial version of each key, then the final write of each transaction to each key.
    pub(super) versions: Vec<Version>,
    /// The versions that each transaction wrote, and those that it read of other keys.
    pub(super) writes: Vec<Vec<usize>>,
    pub(super) reads: Vec<Vec<usize>>,
    /// The events that precede each event in any order of writes.
    pub(super) before: Vec<Vec<usize>>,
    /// The commit events of acknowledged transactions, in time order. One with an unknown outcome happens
    /// only if another depends on it.
    pub(super) commits: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Version {
    pub(super) key: usize,
    /// `None` for the initial version.
    pub(super) writer: Option<usize>,
    /// The transaction that is known to have written the next version.
    pub(super) updater: Option<usize>,
    /// Other transactions that read it.
    pub(super) readers: Vec<usize>,
}

/// The version that each written value of a key belongs to.
type Written<'a> = FastMap<(usize, &'a Value), usize>;

impl Problem {
    pub(super) fn new(transactions: &[Transaction], workload: Workload, rules: Rules) -> Self {
        let mut keys = Interner::new();
        for access in transactions.iter().flat_map(|transaction| &transaction.accesses) {
            keys.number(access.key());
        }
        let count = transactions.len();
        let width = if rules.has_snapshots { 2 } else { 1 };
        let mut this = Self {
            width,
            keys: keys.len(),
            versions: (0..keys.len()).map(|key| Version { key, ..Version::default() }).collect(),
            writes: vec![Vec::new(); count],
            reads: vec![Vec::new(); count],
            before: vec![Vec::new(); count * width],
            commits: Vec::new(),
        };
        let mut pairs =
            if rules.ordering == Ordering::Process { process_pairs(transactions) } else { Vec::new() };
        if rules.ordering == Ordering::RealTime || rules.hint == Some(Hint::RealTime) {
            pairs.extend(real_time_pairs(transactions, &Vec::from_iter(0..count)));
        }
        for (earlier, later) in pairs {
            this.order(earlier, later);
        }
        let written = this.add_writes(transactions, &mut keys);
        if rules.hint == Some(Hint::RealTimeWrites) {
            let writers: Vec<usize> = (0..count).filter(|id| !this.writes[*id].is_empty()).collect();
            for (earlier, later) in real_time_pairs(transactions, &writers) {
                let earlier = this.commit(earlier);
                let later = this.commit(later);
                this.before[later].push(earlier);
            }
        }
        this.add_reads(transactions, workload, &mut keys, &written);
        for id in (0..count).filter(|_| width == 2) {
            this.before[2 * id + 1].push(2 * id);
        }
        let mut committed: Vec<usize> = (0..count).filter(|id| transactions[*id].is_committed()).collect();
        committed.sort_by_key(|id| transactions[*id].committed_at());
        this.commits = committed.into_iter().map(|id| this.commit(id)).collect();
        this
    }

    pub(super) const fn start(&self, id: usize) -> usize {
        id * self.width
    }

    pub(super) const fn commit(&self, id: usize) -> usize {
        (id + 1) * self.width - 1
    }

    pub(super) const fn transaction(&self, event: usize) -> usize {
        event / self.width
    }

    fn order(&mut self, earlier: usize, later: usize) {
        let commit = self.commit(earlier);
        let start = self.start(later);
        self.before[start].push(commit);
    }

    fn add_writes<'a>(
        &mut self,
        transactions: &'a [Transaction],
        keys: &mut Interner<&'a Value>,
    ) -> Written<'a> {
        let mut written = Written::default();
        for (id, transaction) in
            transactions.iter().enumerate().filter(|(_, one)| one.status != Status::Aborted)
        {
            let mut own: FastMap<usize, usize> = FastMap::default();
            for (key, value) in transaction.accesses.iter().filter_map(Access::written) {
                let key = keys.number(key) as usize;
                let version = *own.entry(key).or_insert_with(|| {
                    self.writes[id].push(self.versions.len());
                    self.versions.push(Version { key, writer: Some(id), ..Version::default() });
                    self.versions.len() - 1
                });
                written.insert((key, value), version);
            }
        }
        written
    }

    fn add_reads<'a>(
        &mut self,
        transactions: &'a [Transaction],
        workload: Workload,
        keys: &mut Interner<&'a Value>,
        written: &Written<'a>,
    ) {
        let mut longest: Vec<&[Value]> = vec![&[]; self.keys];
        for (id, transaction) in transactions.iter().enumerate().filter(|(_, one)| one.is_committed()) {
            let own: FastMap<usize, ()> =
                self.writes[id].iter().map(|own| (self.versions[*own].key, ())).collect();
            let mut touched: FastMap<usize, ()> = FastMap::default();
            for access in &transaction.accesses {
                let key = keys.number(access.key()) as usize;
                let is_first = touched.insert(key, ()).is_none();
                let Access::Read { value, .. } = access else { continue };
                let last = if workload == Workload::ListAppend {
                    let items = value.items().unwrap_or_default();
                    longest[key] = std::cmp::max_by_key(longest[key], items, |items| items.len());
                    items.last()
                } else {
                    Some(value)
                };
                if is_first {
                    let version = last.and_then(|last| written.get(&(key, last))).map_or(key, |found| *found);
                    self.add_read(id, version, own.contains_key(&key));
                }
            }
        }
        // A list shows the order of its versions.
        let mut latest: Vec<usize> = (0..self.keys).collect();
        for (key, items) in longest.into_iter().enumerate() {
            let before = &mut latest[key];
            for &version in items.iter().filter_map(|item| written.get(&(key, item))) {
                if let Some(writer) = self.versions[version].writer.filter(|_| version != *before) {
                    self.add_read(writer, *before, true);
                    *before = version;
                }
            }
        }
        // Unread appends come after the others.
        for version in self.keys..self.versions.len() {
            let Version { key, writer, updater, .. } = self.versions[version];
            if let (Some(last), Some(writer), None) = (self.versions[latest[key]].writer, writer, updater) {
                if version != latest[key] {
                    self.order(last, writer);
                }
            }
        }
    }

    fn add_read(&mut self, id: usize, version: usize, is_update: bool) {
        if let Some(writer) = self.versions[version].writer {
            self.order(writer, id);
        }
        if is_update {
            self.versions[version].updater = Some(id);
        } else {
            self.versions[version].readers.push(id);
            self.reads[id].push(version);
        }
    }
}
