//! Detects aborted reads (G1a).

use std::borrow::Cow;

use super::super::super::linear::intern::FastMap;
use super::super::super::value::Value;
use super::super::{Access, Anomaly, AnomalyKind, Status, Transaction, contradiction};
use super::{REPORTED_MAX, items};

/// Reports reads of aborted appends and removes those items from the reads. Such an item can stay or vanish,
/// so it says nothing about the version order.
pub(super) fn without_aborted(transactions: &[Transaction]) -> (Cow<'_, [Transaction]>, Vec<Anomaly>) {
    let aborted = aborted(transactions);
    let mut clean = Cow::Borrowed(transactions);
    let mut anomalies = Vec::new();
    for (id, transaction) in transactions.iter().enumerate().filter(|(_, one)| one.is_committed()) {
        for (place, access) in transaction.accesses.iter().enumerate() {
            let Access::Read { key, value } = access else { continue };
            let Some(writers) = aborted.get(key) else { continue };
            let Some(item) = items(value).iter().find(|item| writers.contains_key(item)) else { continue };
            if anomalies.len() < REPORTED_MAX {
                let detail = format!("T{id} read {item} in {key}, appended by an aborted transaction");
                anomalies.push(contradiction(AnomalyKind::G1a, vec![id, writers[item]], detail));
            }
            let value = Value::list(items(value).iter().filter(|item| !writers.contains_key(item)).cloned());
            clean.to_mut()[id].accesses[place] = Access::Read { key: key.clone(), value };
        }
    }
    (clean, anomalies)
}

/// For each list, the items that only aborted transactions appended, each with one such transaction.
fn aborted(transactions: &[Transaction]) -> FastMap<&Value, FastMap<&Value, usize>> {
    let appends = transactions.iter().enumerate().flat_map(|(id, transaction)| {
        transaction.accesses.iter().filter_map(Access::written).map(move |written| (id, written))
    });
    let is_aborted = |id: &usize| transactions[*id].status == Status::Aborted;
    let mut aborted: FastMap<&Value, FastMap<&Value, usize>> = FastMap::default();
    for (id, (key, item)) in appends.clone().filter(|(id, _)| is_aborted(id)) {
        aborted.entry(key).or_default().insert(item, id);
    }
    for (_, (key, item)) in appends.filter(|(id, _)| !is_aborted(id)) {
        aborted.get_mut(key).and_then(|writers| writers.remove(item));
    }
    aborted
}
