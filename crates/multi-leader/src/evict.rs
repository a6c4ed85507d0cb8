//! Evicts the oldest tombstones when there are more than `removed_max`.

use bytes::Bytes;
use quorate_storage::Scanned;
use quorate_storage::internal::outbox::number_key;

use super::context::Ctx;
use super::entry::{Entry, State};
use super::index::{IndexCorrupt, read_entry};
use super::io::REMOVED;
use super::jobs::{Job, Jobs};
use super::pull::Puller;
use super::purpose::Purpose;
use super::serve::Server;
use super::stability::Stability;
use super::stamp::time_of;

/// Chooses the tombstones to evict.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evictor {
    stability: Stability,
    /// A lower bound on the change of the next tombstone to consider.
    oldest: u64,
    /// The tombstones up to this change must stay until the site's version vector grows.
    blocked: u64,
}

impl Evictor {
    /// Reads the oldest tombstones, if some can be evicted.
    pub(crate) fn start(&mut self, cx: &mut Ctx, puller: &Puller, server: &Server) {
        let spare = cx.config.removed_max / 8;
        let has_surplus = cx.counts.tombstones > cx.config.removed_max.saturating_add(spare);
        if has_surplus
            && self.blocked < cx.counts.changes
            && self.evictable(cx, puller, server) >= self.oldest
        {
            cx.scan(Purpose::Evict, REMOVED, number_key(self.blocked + 1), PAGE_BYTES);
        }
    }

    /// Queues the evictions.
    pub(crate) fn on_tombstones(
        &mut self,
        cx: &Ctx,
        puller: &Puller,
        server: &Server,
        jobs: &mut Jobs,
        scanned: &Scanned,
    ) -> Result<(), IndexCorrupt> {
        let surplus = cx.counts.tombstones.saturating_sub(cx.config.removed_max) as usize;
        let evictable = self.evictable(cx, puller, server);
        for (at, entry) in scanned.records.iter().take(surplus).enumerate() {
            let (change, key) = read_entry(REMOVED, entry).ok_or(IndexCorrupt)?;
            if at == 0 {
                self.oldest = change;
            }
            if change > evictable {
                break;
            }
            jobs.push(Job::Evict { key, change });
        }
        Ok(())
    }

    /// Evicts the tombstone of this change, unless the key has changed since.
    pub(crate) fn evict(&mut self, cx: &mut Ctx, key: &Bytes, entry: &mut Entry, change: u64) {
        let Entry { stored, state, .. } = entry;
        if stored.change != change || !matches!(state, State::Unchanged | State::Corrupt) {
            return;
        }
        let known = cx.known_of_key(key);
        let is_corrupt = *state == State::Corrupt;
        // Only the tombstone shows that a version still in flight is deleted. A corrupt one is repaired
        // first.
        if !known.descends(&stored.record.context) || is_corrupt && !cx.config.links.is_empty() {
            self.blocked = self.blocked.max(change);
            return;
        }
        let _ = cx.evicted.all.merge(if is_corrupt { &known } else { &stored.record.context });
        cx.evicted.is_dirty = true;
        let stamps = stored.record.versions.iter().map(|version| time_of(version.stamp).as_u64());
        cx.counts.latest_evicted = stamps.fold(cx.counts.latest_evicted, Ord::max);
        *state = State::Evicted;
    }

    /// Considers the blocked tombstones again, after the site's version vector has grown.
    pub(crate) fn reconsider(&mut self) {
        if std::mem::take(&mut self.blocked) > 0 {
            self.oldest = 0;
        }
    }

    /// Returns the last change whose tombstone may be evicted.
    fn evictable(&mut self, cx: &Ctx, puller: &Puller, server: &Server) -> u64 {
        self.stability.last_stable(cx, puller).min(server.tombstones_needed_after(cx))
    }
}

const PAGE_BYTES: usize = 16 << 10;
