//! Checks that reads are consistent with a transaction's own operations.

use super::super::super::linear::intern::QuickMap;
use super::super::super::value::Value;
use super::super::report;
use super::super::{Access, AnomalyKind, Status};
use super::{Lists, Writer, items};

/// What a transaction knows of a list.
#[derive(Default)]
struct Known<'a> {
    /// What it appended, in order.
    own: Vec<&'a Value>,
    /// What it read last, and how much it had appended by then.
    base: Option<(&'a [Value], usize)>,
}

impl<'a> Known<'a> {
    /// Whether all that it appended is there, in order.
    fn has_own(&self, read: &[Value]) -> bool {
        let mut rest = read.iter();
        self.own.iter().all(|own| rest.any(|item| item == *own))
    }

    /// Whether others did nothing since it looked, nor among what it did itself.
    fn agrees(&self, read: &[Value]) -> bool {
        let (base, appended) = match self.base {
            Some((base, appended)) => (base, &self.own[appended..]),
            None => (&read[..read.len().saturating_sub(self.own.len())], &self.own[..]),
        };
        read.len() == base.len() + appended.len()
            && read.starts_with(base)
            && read[base.len()..].iter().eq(appended.iter().copied())
    }

    fn see(&mut self, read: &'a [Value]) {
        self.base = Some((read, self.own.len()));
    }
}

impl Lists<'_> {
    /// What a transaction reads must be what it read before with what it appended since.
    pub(super) fn check_internal(&mut self, id: usize) {
        let transaction = &self.transactions[id];
        if !transaction.is_committed() || transaction.accesses.len() < 2 {
            return;
        }
        let mut known: QuickMap<&Value, Known<'_>> = QuickMap::default();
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
                        known.see(read);
                        continue;
                    };
                    known.see(read);
                    let detail = format!("T{id} read a version of {key} that contradicts its earlier {what}");
                    report(&mut self.anomalies, kind, vec![id], detail);
                }
            }
        }
    }

    /// What a transaction appends comes after what it read and appended before.
    pub(super) fn check_order(&mut self, id: usize, numbers: &QuickMap<&Value, u32>) {
        let transaction = &self.transactions[id];
        if transaction.status == Status::Aborted || transaction.accesses.len() < 2 {
            return;
        }
        // Of what it appends later the item that stands first in each list.
        let mut first: QuickMap<u32, (usize, &Value)> = QuickMap::default();
        for access in transaction.accesses.iter().rev() {
            let number = numbers[access.key()];
            let list = &self.lists[number as usize];
            if list.is_broken {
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
