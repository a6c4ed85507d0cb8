//! Drops the origins of earlier starts from a record's context, which would otherwise grow with each restart.
//!
//! A pruned record is like one that was deleted, evicted and written again, so pruning counts as the eviction of the
//! record's previous change. A peer that has missed that change resynchronizes, and so drops the versions that the
//! context no longer covers.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::StoreId;

use super::context::Ctx;
use super::epochs::store_tag;
use super::index::Stored;
use super::record::Record;
use super::serve::Server;

/// Whether the context is long enough to be pruned at the record's next change.
pub(crate) fn is_candidate(record: &Record) -> bool {
    record.context.len() > OLD_ORIGINS_MIN
}

/// Prunes a record that has changed from `before` and is not stored yet.
pub(crate) fn prune(cx: &mut Ctx, server: &Server, key: &Bytes, before: &Record, stored: &mut Stored) {
    let Stored { change, record } = stored;
    // Otherwise two sites could prune and restore each other's entries forever.
    if record.versions == before.versions {
        return;
    }
    // A store's write counter continues across its starts.
    let mut newest = BTreeMap::new();
    for (origin, count) in record.context.iter() {
        newest.entry(store_tag(origin)).and_modify(|newest| *newest = count.max(*newest)).or_insert(count);
    }
    let is_old = |&(origin, count): &(StoreId, u64)| {
        count < newest[&store_tag(origin)]
            && count == before.context.get(origin)
            && before.versions.iter().chain(&record.versions).all(|version| version.dot.actor() != origin)
    };
    let old = record.context.iter().filter(is_old).count();
    let is_due = old >= OLD_ORIGINS_MIN && server.have_all_pulled(cx, *change)
        || old >= OLD_ORIGINS_MAX && *change <= server.tombstones_needed_after(cx);
    // Only the context shows that a version still in flight is replaced.
    if !is_due || !cx.known_of_key(key).descends(&before.context) {
        return;
    }
    let Ok(kept) = VersionVector::from_counts(record.context.iter().filter(|entry| !is_old(entry))) else {
        return;
    };
    record.context = kept;
    // It is a subset of a vector that fits.
    let _ = cx.evicted.all.merge(&before.context);
    cx.evicted.is_dirty = true;
    cx.counts.last_evicted = cx.counts.last_evicted.max(*change);
}

/// This many old origins are dropped if no peer has to resynchronize for it.
const OLD_ORIGINS_MIN: usize = 4;
/// This many are dropped even if an inactive peer has to.
const OLD_ORIGINS_MAX: usize = 16;
