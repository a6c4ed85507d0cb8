//! Eventual consistency checks: replica convergence and lost writes.

use std::collections::BTreeMap;

use super::history::{History, Reply};
use super::models::Call;
use super::value::Value;

/// Two replicas that hold different values for a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Divergence<R> {
    /// The key.
    pub key: Value,
    /// One replica and its value.
    pub first: (R, Value),
    /// The other replica and its value.
    pub second: (R, Value),
}

/// Checks that all replicas hold the same data. Call it once replication has settled.
///
/// `states` gives each replica's name and contents. A missing key equals [`Value::Nil`].
///
/// ```
/// use std::collections::BTreeMap;
/// use quorate_check::convergence::converged;
/// use quorate_check::Value;
/// let holds = |x: i64| BTreeMap::from([(Value::from("x"), Value::from(x))]);
/// assert!(converged([("a", holds(1)), ("b", holds(1))]).is_ok());
/// assert_eq!(converged([("a", holds(1)), ("b", holds(2))]).unwrap_err().second, ("b", Value::Int(2)));
/// ```
///
/// # Errors
///
/// Returns the first difference.
#[doc(alias = "eventual consistency")]
pub fn converged<R: Clone>(
    states: impl IntoIterator<Item = (R, BTreeMap<Value, Value>)>,
) -> Result<(), Divergence<R>> {
    let mut states = states.into_iter();
    let Some((first, held)) = states.next() else { return Ok(()) };
    for (second, other) in states {
        for key in held.keys().chain(other.keys()) {
            let at = |state: &BTreeMap<Value, Value>| state.get(key).cloned().unwrap_or_default();
            if at(&held) != at(&other) {
                let first = (first, at(&held));
                let second = (second, at(&other));
                return Err(Divergence { key: key.clone(), first, second });
            }
        }
    }
    Ok(())
}

/// The result of [`additions`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Additions {
    /// Items that were acknowledged but are missing.
    pub lost: Vec<Value>,
    /// Items that are present but were never added, or were added only by failed calls.
    pub unexpected: Vec<Value>,
    /// Items that are present and whose addition had an unknown outcome. These are not errors.
    pub recovered: Vec<Value>,
}

/// Detects lost writes by comparing the final read of one set with the [`Call::Add`] operations in its
/// history.
///
/// Keys and earlier reads are ignored. An item that may have been removed can be present or absent.
#[doc(alias = "lost writes")]
pub fn additions(history: &History, finally: &Value) -> Additions {
    let mut known: BTreeMap<&Value, Known> = BTreeMap::new();
    for operation in history.operations() {
        match (&operation.call, &operation.reply) {
            (Call::Remove(item), Reply::Returned { .. } | Reply::Unknown) => {
                known.entry(item).or_default().removed = true;
            }
            (Call::Add(item), Reply::Returned { .. }) => known.entry(item).or_default().added = true,
            (Call::Add(item), Reply::Unknown) => known.entry(item).or_default().maybe_added = true,
            _ => {}
        }
    }
    let mut present: Vec<&Value> = finally.items().unwrap_or_default().iter().collect();
    present.sort();
    present.dedup();
    let mut report = Additions::default();
    for item in &present {
        match known.get(item) {
            None | Some(Known { added: false, maybe_added: false, .. }) => {
                report.unexpected.push((*item).clone())
            }
            Some(Known { added: false, maybe_added: true, .. }) => report.recovered.push((*item).clone()),
            Some(Known { added: true, .. }) => {}
        }
    }
    for (item, known) in known {
        if known.added && !known.removed && present.binary_search(&item).is_err() {
            report.lost.push(item.clone());
        }
    }
    report
}

#[derive(Default)]
struct Known {
    added: bool,
    maybe_added: bool,
    removed: bool,
}

impl Additions {
    /// Returns whether no item is lost or unexpected.
    pub fn is_sound(&self) -> bool {
        self.lost.is_empty() && self.unexpected.is_empty()
    }
}
