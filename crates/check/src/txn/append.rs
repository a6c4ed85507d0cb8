mod aborted;
mod internal;

use super::super::linear::intern::FastMap;
use super::super::value::Value;
use super::graph::{Graph, Kind};
use super::{
    Access, Anomaly, AnomalyKind, Edge, Isolation, Ordering, REPORTED_MAX, Report, Status, Transaction,
    cycle, report,
};

/// Finds anomalies in transactions that append to and read lists.
///
/// A read reveals a list's version order, so all dependencies between observed versions are known. Items
/// should be unique per list; see [`Report::repeated`]. Get `ordering` from [`Isolation::ordering`].
pub fn list_append(transactions: &[Transaction], ordering: Ordering) -> Report {
    let (transactions, anomalies) = aborted::without_aborted(transactions);
    let transactions = &*transactions;
    let mut lists = Lists { transactions, anomalies, ..Lists::default() };
    let mut graph = Graph::new(transactions.len());
    lists.gather(&mut graph);
    let numbers = lists.order_versions(&graph);
    for id in 0..transactions.len() {
        lists.check_internal(id);
        lists.check_order(id, &numbers);
    }
    lists.connect(&mut graph);
    graph.order(transactions, ordering);
    let mut found = cycle::cycles(&mut graph);
    for Anomaly { transactions, edges, proofs, .. } in &mut found.anomalies {
        let pairs = transactions.iter().zip(transactions.iter().cycle().skip(1));
        for ((first, second), edge) in pairs.zip(edges) {
            if let Edge::WriteWrite(key) = edge {
                proofs.extend(lists.proof(graph.key(key), key, *first, *second));
            }
        }
    }
    let repeated = (0..).zip(&lists.lists).filter(|(_, list)| list.is_repeated);
    let repeated: Vec<Value> = repeated.map(|(number, _)| graph.key_value(number).clone()).collect();
    let hidden = if !repeated.is_empty() {
        Some(Isolation::ReadUncommitted)
    } else if lists.may_hide_conflicts(&found.components) {
        Some(Isolation::SnapshotIsolation)
    } else {
        None
    };
    let mut anomalies = lists.anomalies;
    anomalies.extend(found.anomalies);
    anomalies.sort_by_key(|anomaly| anomaly.kind);
    Report { anomalies, complete: found.complete, repeated, hidden }
}

#[derive(Default)]
struct Lists<'a> {
    transactions: &'a [Transaction],
    lists: Vec<List<'a>>,
    anomalies: Vec<Anomaly>,
    /// For each list with several, the transactions whose appends were never read.
    unseen: Vec<Vec<usize>>,
}

#[derive(Default)]
struct List<'a> {
    /// The writer of each item.
    writers: FastMap<&'a Value, Writer>,
    /// The longest read of the list: its transaction and its items.
    longest: Option<(usize, &'a [Value])>,
    /// The external reads of committed transactions: the reader, and the length without its own trailing
    /// appends.
    reads: Vec<(usize, usize)>,
    /// Whether the list has no reliable version order.
    is_unordered: bool,
    /// Whether an item was appended more than once.
    is_repeated: bool,
}

#[derive(Clone, Copy)]
struct Writer {
    transaction: usize,
    is_last: bool,
    /// The item's index in the longest read, or `usize::MAX` if it was not read.
    place: usize,
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::List(items) => items,
        _ => &[],
    }
}

impl<'a> Lists<'a> {
    fn gather(&mut self, graph: &mut Graph) {
        for (id, transaction) in self.transactions.iter().enumerate() {
            let mut last: FastMap<u32, &Value> = FastMap::default();
            for access in &transaction.accesses {
                let (Access::Append { key, .. } | Access::Read { key, .. } | Access::Write { key, .. }) =
                    access;
                let number = graph.key(key);
                if number as usize == self.lists.len() {
                    self.lists.push(List::default());
                }
                let list = &mut self.lists[number as usize];
                match access {
                    Access::Append { value, .. } | Access::Write { value, .. } => {
                        let writer = Writer { transaction: id, is_last: true, place: usize::MAX };
                        if list.writers.insert(value, writer).is_some() {
                            list.is_unordered = true;
                            list.is_repeated = true;
                        } else if let Some(before) = last.insert(number, value) {
                            if let Some(writer) = list.writers.get_mut(before) {
                                writer.is_last = false;
                            }
                        }
                    }
                    Access::Read { value, .. } if transaction.is_committed() => {
                        let read = items(value);
                        if list.longest.is_none_or(|(_, longest)| longest.len() < read.len()) {
                            list.longest = Some((id, read));
                        }
                    }
                    Access::Read { .. } => {}
                }
            }
        }
    }

    /// Checks each read against the longest read of its list. Returns each key's list number.
    fn order_versions<'g>(&mut self, graph: &'g Graph) -> FastMap<&'g Value, u32> {
        let mut numbers: FastMap<&Value, u32> = FastMap::default();
        for number in 0..self.lists.len() as u32 {
            numbers.insert(graph.key_value(number), number);
            self.check_longest(number, graph);
        }
        for (id, transaction) in self.transactions.iter().enumerate() {
            if !transaction.is_committed() {
                continue;
            }
            // The length of each list at the transaction's last read, without its own trailing appends.
            let mut seen: FastMap<u32, usize> = FastMap::default();
            for access in &transaction.accesses {
                match access {
                    Access::Read { key, value } => {
                        let number = numbers[key];
                        let read = items(value);
                        self.check_read(number, id, read, key);
                        let list = &mut self.lists[number as usize];
                        let by_others = |item| list.writers.get(item).is_none_or(|by| by.transaction != id);
                        let length = read.iter().rposition(by_others).map_or(0, |last| last + 1);
                        if seen.insert(number, length) != Some(length) {
                            list.reads.push((id, length));
                        }
                    }
                    Access::Append { .. } | Access::Write { .. } => {}
                }
            }
        }
        numbers
    }

    fn check_longest(&mut self, number: u32, graph: &Graph) {
        let list = &mut self.lists[number as usize];
        let Some((reader, longest)) = list.longest.filter(|_| !list.is_repeated) else { return };
        let mut items_seen: FastMap<&Value, ()> = FastMap::default();
        for (place, item) in longest.iter().enumerate() {
            if let Some(writer) = list.writers.get_mut(item) {
                writer.place = place;
            }
            if items_seen.insert(item, ()).is_some() {
                self.lists[number as usize].is_unordered = true;
                let detail = format!("T{reader} read {item} in {} more than once", graph.key_value(number));
                report(&mut self.anomalies, AnomalyKind::Duplicate, vec![reader], detail);
                return;
            }
        }
    }

    fn check_read(&mut self, number: u32, id: usize, read: &[Value], key: &Value) {
        let list = &self.lists[number as usize];
        if let Some((other, longest)) = list.longest {
            if !longest.starts_with(read) {
                let detail = format!(
                    "T{id} and T{other} read versions of {key} where neither is a prefix of the other"
                );
                self.lists[number as usize].is_unordered = true;
                report(&mut self.anomalies, AnomalyKind::IncompatibleOrder, vec![id, other], detail);
                return;
            }
        }
        let Some(last) = read.last() else { return };
        let list = &self.lists[number as usize];
        let own = |writer: &Writer| writer.transaction == id;
        if let Some(writer) = list.writers.get(last).copied() {
            if !writer.is_last && !own(&writer) && !list.is_repeated {
                let by = writer.transaction;
                let detail = format!("T{id} read {last} in {key}, after which T{by} appended more");
                report(&mut self.anomalies, AnomalyKind::G1b, vec![id, by], detail);
            }
        }
        // Only the longest reads are checked item by item. A shorter read is a prefix of them.
        let list = &self.lists[number as usize];
        let is_longest = list.longest.is_some_and(|(_, longest)| longest.len() == read.len());
        let checked: &[Value] = if is_longest { read } else { std::slice::from_ref(last) };
        if let Some(item) = checked.iter().find(|item| !list.writers.contains_key(item)) {
            let detail = format!("T{id} read {item} in {key}, which was never appended");
            report(&mut self.anomalies, AnomalyKind::ThinAirRead, vec![id], detail);
        }
    }

    fn connect(&mut self, graph: &mut Graph) {
        let committed = self.committed();
        for number in 0..self.lists.len() {
            if !self.lists[number].is_unordered {
                self.connect_list(number, &committed, graph);
            }
        }
    }

    /// Whether each transaction is known to have committed: it was acknowledged, or its write was read.
    fn committed(&self) -> Vec<bool> {
        let mut committed: Vec<bool> = self.transactions.iter().map(Transaction::is_committed).collect();
        for list in self.lists.iter().filter(|list| !list.is_unordered) {
            let read = list.longest.map_or(&[][..], |(_, longest)| longest);
            for writer in read.iter().filter_map(|item| list.writers.get(item)) {
                committed[writer.transaction] |=
                    self.transactions[writer.transaction].status == Status::Unknown;
            }
        }
        committed
    }

    /// Whether two transactions on one cycle made unread appends to one list. That may be a write conflict,
    /// which snapshot isolation forbids. Other pairs can be ordered without adding a cycle.
    fn may_hide_conflicts(&self, components: &[u32]) -> bool {
        self.unseen.iter().any(|writers| {
            let mut seen_components: FastMap<u32, ()> = FastMap::default();
            writers.iter().any(|writer| seen_components.insert(components[*writer], ()).is_some())
        })
    }

    fn connect_list(&mut self, number: usize, committed: &[bool], graph: &mut Graph) {
        let list = &self.lists[number];
        let key = number as u32;
        let versions = list.longest.map_or(&[][..], |(_, longest)| longest);
        let writer = |item: &Value| list.writers.get(item).map(|writer| writer.transaction);
        let writers: Vec<Option<usize>> = versions.iter().map(writer).collect();
        for pair in writers.windows(2) {
            if let [Some(before), Some(after)] = pair {
                graph.add(*before, *after, Kind::WriteWrite, key);
            }
        }
        let shown: FastMap<&Value, ()> = versions.iter().map(|item| (item, ())).collect();
        let mut unseen: Vec<usize> = list
            .writers
            .iter()
            .filter(|(item, writer)| !shown.contains_key(*item) && committed[writer.transaction])
            .map(|(_, writer)| writer.transaction)
            .collect();
        unseen.sort_unstable();
        unseen.dedup();
        let mut latest: Vec<(usize, Kind)> = Vec::new();
        latest.extend(writers.last().copied().flatten().map(|writer| (writer, Kind::WriteWrite)));
        let mut updates: Vec<(usize, usize)> = Vec::new();
        for (reader, length) in &list.reads {
            let length = (*length).min(versions.len());
            if let Some(Some(before)) = length.checked_sub(1).map(|index| writers[index]) {
                graph.add(before, *reader, Kind::WriteRead, key);
            }
            match writers.get(length) {
                Some(Some(after)) => self.read_write(graph, *reader, *after, &writers[length..], key),
                Some(None) => {}
                // The reader saw the last observed version, so it precedes all unobserved appends.
                None => latest.push((*reader, Kind::ReadWrite)),
            }
            if appends(&self.transactions[*reader], graph.key_value(key)) {
                updates.push((length, *reader));
            }
        }
        graph.fan(&latest, &unseen, key);
        if unseen.len() > 1 {
            self.unseen.push(unseen);
        }
        updates.sort_unstable();
        let lost: Vec<Vec<usize>> = updates
            .chunk_by(|a, b| a.0 == b.0)
            .filter(|group| group.len() > 1)
            .take(REPORTED_MAX)
            .map(|group| group.iter().map(|(_, reader)| *reader).take(REPORTED_MAX).collect())
            .collect();
        for readers in lost {
            let detail = format!(
                "{} read the same version of {} and all appended to it",
                readers.iter().map(|id| format!("T{id}")).collect::<Vec<_>>().join(", "),
                graph.key_value(key)
            );
            report(&mut self.anomalies, AnomalyKind::LostUpdate, readers, detail);
        }
    }

    /// Finds the read that shows that `first` appended to a list before `second`. Returns its transaction and
    /// a description.
    fn proof(&self, number: u32, key: &Value, first: usize, second: usize) -> Option<(usize, String)> {
        let list = &self.lists[number as usize];
        let (reader, longest) = list.longest?;
        let appended = |id: usize| {
            let all = self.transactions[id].accesses.iter().filter_map(Access::written);
            all.filter(|(other, _)| *other == key).map(|(_, item)| (list.writers[item].place, item))
        };
        let (_, earlier) = appended(first).min()?;
        let (place, later) = appended(second).max()?;
        let how = if place < longest.len() { "before" } else { "and not yet" };
        Some((reader, format!("read {earlier} {how} {later} in {key}")))
    }

    /// Orders the reader before the next writer other than itself.
    fn read_write(&self, graph: &mut Graph, reader: usize, after: usize, later: &[Option<usize>], key: u32) {
        if reader != after {
            graph.add(reader, after, Kind::ReadWrite, key);
        } else if let Some(Some(next)) = later.iter().find(|writer| **writer != Some(reader)) {
            graph.add(reader, *next, Kind::WriteWrite, key);
        }
    }
}

fn appends(transaction: &Transaction, list: &Value) -> bool {
    transaction.accesses.iter().filter_map(Access::written).any(|(key, _)| key == list)
}
