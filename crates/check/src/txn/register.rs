use super::super::linear::intern::FastMap;
use super::super::value::Value;
use super::graph::{Graph, Kind, process_pairs, real_time_pairs};
use super::{
    Access, Anomaly, AnomalyKind, Isolation, Ordering, REPORTED_MAX, Report, Status, Transaction, cycle,
    report,
};

/// Finds anomalies in transactions that write and read registers.
///
/// Registers start as [`Value::Nil`]. Values should be unique per register; see [`Report::repeated`].
///
/// The version order is only partly known: the initial version is first, a write follows the versions that
/// its transaction read, and writes respect `ordering`. See the [module example](super).
pub fn rw_register(transactions: &[Transaction], ordering: Ordering) -> Report {
    let mut registers = Registers { transactions, ..Registers::default() };
    let mut graph = Graph::new(transactions.len());
    registers.gather(&mut graph);
    registers.read(&mut graph);
    registers.order(ordering);
    let committed = registers.committed();
    registers.connect(&committed, &mut graph);
    graph.order(transactions, ordering);
    let found = cycle::cycles(&mut graph);
    let repeated = (0..).zip(&registers.registers).filter(|(_, register)| register.is_repeated);
    let repeated: Vec<Value> = repeated.map(|(number, _)| graph.key_value(number).clone()).collect();
    let hidden = if !repeated.is_empty() {
        Some(Isolation::ReadUncommitted)
    } else if registers.registers.iter().all(|register| register.is_ordered(&committed)) {
        None
    } else {
        // No version order can add a cycle without anti-dependencies.
        Some(Isolation::SnapshotIsolation)
    };
    let mut anomalies = registers.anomalies;
    anomalies.extend(found.anomalies);
    anomalies.sort_by_key(|anomaly| anomaly.kind);
    Report { anomalies, complete: found.complete, repeated, hidden }
}

#[derive(Default)]
struct Registers<'a> {
    transactions: &'a [Transaction],
    registers: Vec<Register<'a>>,
    anomalies: Vec<Anomaly>,
}

#[derive(Default)]
struct Register<'a> {
    /// The version of each value. Version 0 is the initial one.
    numbers: FastMap<&'a Value, usize>,
    versions: Vec<Version>,
    /// The known version order, as (earlier, later) pairs.
    order: Vec<(usize, usize)>,
    /// Whether a value was written more than once.
    is_repeated: bool,
}

#[derive(Clone, Default)]
struct Version {
    writer: Option<usize>,
    /// Whether the writer overwrote it in the same transaction.
    is_intermediate: bool,
    readers: Vec<usize>,
    /// The transactions that read this version and then wrote the register.
    updaters: Vec<usize>,
}

/// A transaction's view of a register.
#[derive(Clone, Copy)]
struct KnownValue<'a> {
    value: &'a Value,
    /// The version of the transaction's last external read.
    version: Option<usize>,
    /// Whether the transaction wrote the value itself.
    is_own: bool,
}

impl Register<'_> {
    /// Whether the version order is fully known: committed writes form one read-modify-write chain, or a
    /// cycle that is reported.
    fn is_ordered(&self, committed: &[bool]) -> bool {
        let is_last = |version: &&Version| {
            !version.is_intermediate && version.writer.is_some_and(|writer| committed[writer])
        };
        let writers = self.versions.iter().filter(is_last).count();
        let updaters: usize = self.versions.iter().map(|version| version.updaters.len()).sum();
        // A blind write can be first if no other write is.
        let first = self.versions[0].updaters.len() + writers.saturating_sub(updaters);
        first <= 1 && self.versions.iter().all(|version| version.updaters.len() <= 1)
    }
}

impl<'a> Registers<'a> {
    fn gather(&mut self, graph: &mut Graph) {
        for (id, transaction) in self.transactions.iter().enumerate() {
            let mut last: FastMap<u32, usize> = FastMap::default();
            for access in &transaction.accesses {
                let (Access::Append { key, .. } | Access::Read { key, .. } | Access::Write { key, .. }) =
                    access;
                let number = graph.key(key);
                if number as usize == self.registers.len() {
                    self.registers.push(Register::default());
                    let register = &mut self.registers[number as usize];
                    register.versions.push(Version::default());
                    register.numbers.insert(&Value::Nil, 0);
                }
                let (Access::Write { value, .. } | Access::Append { value, .. }) = access else { continue };
                let register = &mut self.registers[number as usize];
                let version = register.versions.len();
                if register.numbers.insert(value, version).is_some() {
                    register.is_repeated = true;
                    register.versions.push(Version::default());
                    continue;
                }
                register.versions.push(Version { writer: Some(id), ..Version::default() });
                if let Some(before) = last.insert(number, version) {
                    register.versions[before].is_intermediate = true;
                    register.order.push((before, version));
                }
            }
        }
    }

    fn read(&mut self, graph: &mut Graph) {
        for (id, transaction) in self.transactions.iter().enumerate() {
            if !transaction.is_committed() {
                continue;
            }
            // What the transaction knows each register to hold, and the version that it read from others.
            let mut known: FastMap<u32, KnownValue<'_>> = FastMap::default();
            // The versions of earlier external reads, if the reads were not repeatable.
            let mut earlier: FastMap<u32, Vec<usize>> = FastMap::default();
            for access in &transaction.accesses {
                match access {
                    Access::Read { key, value } => {
                        let number = graph.key(key);
                        let before = known.get(&number).copied();
                        if before.is_some_and(|held| held.value == value) {
                            continue;
                        }
                        if let Some(KnownValue { value: held, is_own, version }) = before {
                            earlier.entry(number).or_default().extend(version);
                            let (kind, why) = if is_own {
                                (AnomalyKind::Internal, "wrote")
                            } else {
                                (AnomalyKind::NonRepeatableRead, "read")
                            };
                            let detail =
                                format!("T{id} read {value} from {key}, where it {why} {held} before");
                            report(&mut self.anomalies, kind, vec![id], detail);
                        }
                        let version = self.read_from_others(number, id, key, value);
                        if before.is_none_or(|held| !held.is_own) {
                            known.insert(number, KnownValue { value, version, is_own: false });
                        }
                    }
                    Access::Write { key, value } | Access::Append { key, value } => {
                        let number = graph.key(key);
                        let before = known.get(&number).and_then(|held| held.version);
                        let register = &mut self.registers[number as usize];
                        if let (Some(before), Some(after)) = (before, register.numbers.get(value)) {
                            let read = earlier.remove(&number).into_iter().flatten().chain([before]);
                            register.order.extend(read.map(|before| (before, *after)));
                            if register.versions[before].updaters.last() != Some(&id) {
                                register.versions[before].updaters.push(id);
                            }
                        }
                        known.insert(number, KnownValue { value, version: before, is_own: true });
                    }
                }
            }
        }
    }

    fn read_from_others(&mut self, number: u32, id: usize, key: &Value, value: &Value) -> Option<usize> {
        let register = &mut self.registers[number as usize];
        let Some(version) = register.numbers.get(value).copied() else {
            let detail = format!("T{id} read {value} from {key}, which was never written");
            report(&mut self.anomalies, AnomalyKind::ThinAirRead, vec![id], detail);
            return None;
        };
        if register.is_repeated {
            return None;
        }
        register.versions[version].readers.push(id);
        let Version { writer, is_intermediate, .. } = register.versions[version];
        let Some(writer) = writer else { return Some(version) };
        if self.transactions[writer].status == Status::Aborted {
            let detail = format!("T{id} read {value} from {key}, written by aborted transaction T{writer}");
            report(&mut self.anomalies, AnomalyKind::G1a, vec![id, writer], detail);
        } else if writer == id {
            let detail = format!("T{id} read {value} from {key} before it wrote it");
            report(&mut self.anomalies, AnomalyKind::Internal, vec![id], detail);
        } else if is_intermediate {
            let detail = format!("T{id} read {value} from {key}, an intermediate write of T{writer}");
            report(&mut self.anomalies, AnomalyKind::G1b, vec![id, writer], detail);
        }
        Some(version)
    }

    /// Orders the versions by the process or real-time order of their writers.
    fn order(&mut self, ordering: Ordering) {
        if ordering == Ordering::Free {
            return;
        }
        for register in &mut self.registers {
            let last: Vec<(usize, usize)> = register
                .versions
                .iter()
                .enumerate()
                .filter(|(_, version)| !version.is_intermediate)
                .filter_map(|(number, version)| Some((version.writer?, number)))
                .collect();
            let version: FastMap<usize, usize> = last.iter().copied().collect();
            let writers: Vec<usize> = last.iter().map(|(writer, _)| *writer).collect();
            let pairs = match ordering {
                Ordering::RealTime => real_time_pairs(self.transactions, &writers),
                _ => {
                    let own: Vec<Transaction> = writers
                        .iter()
                        .map(|id| Transaction { accesses: Vec::new(), ..self.transactions[*id].clone() })
                        .collect();
                    process_pairs(&own).into_iter().map(|(a, b)| (writers[a], writers[b])).collect()
                }
            };
            register.order.extend(pairs.iter().map(|(before, after)| (version[before], version[after])));
        }
    }

    /// Whether each transaction is known to have committed: it was acknowledged, or its write was read.
    fn committed(&self) -> Vec<bool> {
        let mut committed: Vec<bool> = self.transactions.iter().map(Transaction::is_committed).collect();
        for version in self.registers.iter().flat_map(|register| &register.versions) {
            if let Some(writer) = version.writer.filter(|_| !version.readers.is_empty()) {
                committed[writer] |= self.transactions[writer].status == Status::Unknown;
            }
        }
        committed
    }

    fn connect(&mut self, committed: &[bool], graph: &mut Graph) {
        for number in 0..self.registers.len() {
            if !self.registers[number].is_repeated {
                self.connect_register(number, committed, graph);
            }
        }
    }

    fn connect_register(&mut self, number: usize, committed: &[bool], graph: &mut Graph) {
        let key = number as u32;
        let register = &mut self.registers[number];
        let writer = |version: &Version| {
            version.writer.filter(|writer| self.transactions[*writer].status != Status::Aborted)
        };
        // Every committed write follows the initial version.
        let written = register.versions[1..].iter().filter_map(|version| version.writer);
        let all: Vec<usize> = written.filter(|writer| committed[*writer]).collect();
        let initial: Vec<(usize, Kind)> =
            register.versions[0].readers.iter().map(|reader| (*reader, Kind::ReadWrite)).collect();
        graph.fan(&initial, &all, key);
        register.order.sort_unstable();
        register.order.dedup();
        for pairs in register.order.chunk_by(|a, b| a.0 == b.0) {
            let version = &register.versions[pairs[0].0];
            let mut before: Vec<(usize, Kind)> =
                writer(version).map(|writer| (writer, Kind::WriteWrite)).into_iter().collect();
            before.extend(version.readers.iter().map(|reader| (*reader, Kind::ReadWrite)));
            let after: Vec<usize> =
                pairs.iter().filter_map(|(_, after)| writer(&register.versions[*after])).collect();
            graph.fan(&before, &after, key);
        }
        let mut lost = Vec::new();
        for version in &register.versions {
            if let Some(writer) = writer(version) {
                for reader in &version.readers {
                    graph.add(writer, *reader, Kind::WriteRead, key);
                }
            }
            if version.updaters.len() > 1 && lost.len() < REPORTED_MAX {
                lost.push(version.updaters.iter().copied().take(REPORTED_MAX).collect::<Vec<_>>());
            }
        }
        for updaters in lost {
            let detail = format!(
                "{} read the same version of {} and all wrote it",
                updaters.iter().map(|id| format!("T{id}")).collect::<Vec<_>>().join(", "),
                graph.key_value(key)
            );
            report(&mut self.anomalies, AnomalyKind::LostUpdate, updaters, detail);
        }
    }
}
