//! Finds the origins of earlier starts in a record's context, which [pruning](super::prune) drops.

use std::collections::BTreeMap;

use quorate_core::StoreId;

use super::epochs::store_tag;
use super::record::Record;

/// Whether the context is long enough to be pruned at the record's next change.
pub(crate) fn is_candidate(record: &Record) -> bool {
    record.context.len() > OLD_ORIGINS_MIN
}

/// Whether the context is long enough to be pruned without a further change.
pub(crate) fn is_long(record: &Record) -> bool {
    record.context.len() > OLD_ORIGINS_MAX && old_origins(record).len() >= OLD_ORIGINS_MAX
}

/// The entries of the context that belong neither to a version nor to the last start of a store.
pub(crate) fn old_origins(record: &Record) -> BTreeMap<StoreId, u64> {
    let newest = newest_counts(record);
    let is_old = |&(origin, count): &(StoreId, u64)| {
        count < newest[&store_tag(origin)] && !has_version(record, origin)
    };
    record.context.iter().filter(is_old).collect()
}

/// The highest count of each store in the context. A store's write counter continues across its starts.
pub(crate) fn newest_counts(record: &Record) -> BTreeMap<u64, u64> {
    let mut newest = BTreeMap::new();
    for (origin, count) in record.context.iter() {
        newest.entry(store_tag(origin)).and_modify(|newest| *newest = count.max(*newest)).or_insert(count);
    }
    newest
}

pub(crate) fn has_version(record: &Record, origin: StoreId) -> bool {
    record.versions.iter().any(|version| version.dot.actor() == origin)
}

/// This many old origins are dropped if no peer has to resynchronize for it.
pub(crate) const OLD_ORIGINS_MIN: usize = 4;
/// This many are dropped even if an inactive peer has to.
pub(crate) const OLD_ORIGINS_MAX: usize = 16;
