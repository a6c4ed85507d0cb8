//! The workloads of sets, maps and counters, and the invariants of counters. Sets and maps have those of
//! [carts](super::carts).

use bytes::Bytes;
use quorate_core::Rng;
use quorate_quorum::crdt::{Fields, Members, Update, count_from_bytes};
use quorate_quorum::{KeyspaceId, Level};
use quorate_sim::Violation;

use super::carts::Cover;
use super::options::{COUNTERS, SETS};

/// An update of a set or map that adds `value`, or removes some of `state` without one. Also returns the
/// values that it removes.
pub(crate) fn update(
    keyspace: KeyspaceId,
    state: Option<Bytes>,
    value: Option<i64>,
    rng: &mut Rng,
) -> (Update, Cover) {
    let removes_all = rng.chance(500_000);
    if keyspace == SETS {
        let mut members = state.map_or(Ok(Members::default()), Members::from_bytes).expect("a set was read");
        if let Some(value) = value {
            return (Update::add(value.to_string()), Cover::new());
        }
        members.retain(|_| removes_all || rng.chance(500_000));
        return (Update::remove_members(&members), members.iter().map(parse).collect());
    }
    let mut fields = state.map_or(Ok(Fields::default()), Fields::from_bytes).expect("a map was read");
    let field = rng.range(0..3).to_string();
    fields.retain(|other| *other == field || (removes_all && value.is_none()));
    let cover = values_of(&fields).into_iter().collect();
    match value {
        Some(value) => (Update::insert(field, value.to_string(), &fields), cover),
        None => (Update::remove_fields(&fields), cover),
    }
}

/// The members of a set, the values of a map, or the one value of a counter.
pub(crate) fn values(keyspace: KeyspaceId, state: Option<Bytes>) -> Vec<i64> {
    match (keyspace, state) {
        (COUNTERS, state) => vec![state.map_or(Ok(0), count_from_bytes).expect("a counter was read")],
        (_, None) => Vec::new(),
        (SETS, Some(state)) => {
            Members::from_bytes(state).expect("a set was read").iter().map(parse).collect()
        }
        (_, Some(state)) => values_of(&Fields::from_bytes(state).expect("a map was read")),
    }
}

fn values_of(fields: &Fields) -> Vec<i64> {
    fields.iter().flat_map(|(field, _)| fields.get_all(field)).map(|value| parse(&value)).collect()
}

fn parse(text: &Bytes) -> i64 {
    String::from_utf8_lossy(text).parse().expect("a number was written")
}

/// All increments and reads of counters. Times are the moments of the carts' history.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) increments: Vec<Increment>,
    pub(crate) reads: Vec<Count>,
}

#[derive(Debug)]
pub(crate) struct Increment {
    pub(crate) key: u64,
    pub(crate) amount: i64,
    pub(crate) level: Level,
    pub(crate) begun: usize,
    pub(crate) acked: Option<usize>,
    pub(crate) has_failed: bool,
}

#[derive(Debug)]
pub(crate) struct Count {
    pub(crate) key: u64,
    pub(crate) count: i64,
    pub(crate) level: Level,
    pub(crate) begun: usize,
    pub(crate) ended: usize,
}

impl Counters {
    /// Checks that each read has counted the settled increments once, those that are in doubt at most once,
    /// and no others.
    pub(crate) fn check(&self, converged: Option<usize>) -> Result<(), Violation> {
        for read in &self.reads {
            let is_converged = converged.is_some_and(|converged| converged < read.begun);
            let mut lowest = 0;
            let mut highest = 0;
            for increment in &self.increments {
                if increment.key != read.key || increment.has_failed || increment.begun > read.ended {
                    continue;
                }
                let is_settled = read.level == Level::QUORUM
                    && (increment.level == Level::QUORUM || is_converged)
                    && increment.acked.is_some_and(|acked| acked < read.begun);
                lowest += if is_settled { increment.amount } else { increment.amount.min(0) };
                highest += if is_settled { increment.amount } else { increment.amount.max(0) };
            }
            if !(lowest..=highest).contains(&read.count) {
                let detail = format!("{read:?} is not between {lowest} and {highest}");
                return Err(Violation::new("an acknowledged increment counts exactly once", detail));
            }
        }
        Ok(())
    }
}
