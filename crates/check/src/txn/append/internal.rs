//! Checks that reads are consistent with a transaction's own operations.

use super::super::super::linear::intern::FastMap;
use super::super::super::value::Value;
use super::super::report;
use super::super::{Access, AnomalyKind, Status};
use super::{Lists, Writer, items};

/// A transaction's view of a list.
#[derive(Default)]
struct Known<'a> {
    /// The transaction's own appends, in order.
    own: Vec<&'a Value>,
    /// The transaction's last read, and how many appends it had made by then.
    base: Option<(&'a [Value], usize)>,
}

impl<'a> Known<'a> {
    /// Whether `read` contains all of the transaction's appends, in order.
    fn has_own(&self, read: &[Value]) -> bool {
        let mut rest = read.iter();
        self.own.iter().all(|own| rest.any(|item| item == *own))
    }

    /// Whether `read` is the last read followed by the transaction's appends since. Without an earlier read,
    /// it must end in those appends.
    fn agrees(&self, read: &[Value]) -> bool {
        let (base, appended) = match self.base {
            Some((base, appended)) => (base, &self.own[appended..]),
            None => (&read[..read.len().saturating_sub(self.own.len())], &self.own[..]),
        };
        read.len() == base.len() + appended.len()
            && read.starts_with(base)
            && read[base.len()..].iter().eq(appended.iter().copied())
    }

    fn record_read(&mut self, read: &'a [Value]) {
        self.base = Some((read, self.own.len()));
    }
}

impl Lists<'_> {
    /// Checks that each read equals the transaction's previous read plus its appends since.
    pub(super) fn check_internal(&mut self, id: usize) {
        let transaction = &self.transactions[id];
        if !transaction.is_committed() || transaction.accesses.len() < 2 {
            return;
        }
        let mut known: FastMap<&Value, Known<'_>> = FastMap::default();
        for access in &transaction.accesses {
            match access {
                Access::Append { key, value } | Access::Write { key, value } => {
                    known.entry(key).or_default().own.push(value);
                }
                Access::Read { key, value } => {
                    let read = items(value);
                    let known = known.entry(key).or_default();
                    let (kind, what) = if !known.has_own(read) {
                        (AnomalyKind::Internal, "appends")
                    } else if !known.agrees(read) {
                        (AnomalyKind::NonRepeatableRead, "read")
                    } else {
                        known.record_read(read);
                        continue;
                    };
                    known.record_read(read);
                    let detail = format!("T{id} read a version of {key} that contradicts its earlier {what}");
                    report(&mut self.anomalies, kind, vec![id], detail);
                }
            }
        }
    }

    /// Checks that the version order puts each append after the transaction's earlier reads and appends.
    pub(super) fn check_order(&mut self, id: usize, numbers: &FastMap<&Value, u32>) {
        let transaction = &self.transactions[id];
        if transaction.status == Status::Aborted || transaction.accesses.len() < 2 {
            return;
        }
        // For each list, the transaction's later append that is earliest in the version order.
        let mut first: FastMap<u32, (usize, &Value)> = FastMap::default();
        for access in transaction.accesses.iter().rev() {
            let number = numbers[access.key()];
            let list = &self.lists[number as usize];
            if list.is_unordered {
                continue;
            }
            let later = first.get(&number).copied();
            match access {
                Access::Append { key, value } | Access::Write { key, value } => {
                    let Some(Writer { place, .. }) = list.writers.get(value).copied() else { continue };
                    match later {
                        Some((earliest, item)) if earliest < place => {
                            let detail = format!(
                                "T{id} appended {value} to {key} before {item}, which was there first"
                            );
                            report(&mut self.anomalies, AnomalyKind::IncompatibleOrder, vec![id], detail);
                        }
                        _ => {
                            first.insert(number, (place, value));
                        }
                    }
                }
                Access::Read { key, value } if transaction.is_committed() => {
                    if let Some((_, item)) = later.filter(|(place, _)| *place < items(value).len()) {
                        let detail = format!("T{id} read {item} in {key} before it appended it");
                        report(&mut self.anomalies, AnomalyKind::Internal, vec![id], detail);
                    }
                }
                Access::Read { .. } => {}
            }
        }
    }
}
