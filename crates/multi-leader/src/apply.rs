//! Applies one write, read or replicated record to a key.

use bytes::Bytes;
use quorate_clocks::{Dot, HybridStamp, VersionVector};
use quorate_core::NodeId;

use super::conflicts::live;
use super::error::Error;
use super::index::Stored;
use super::io::{Context, Event, Reply, Seen};
use super::node::Node;
use super::record::{Record, Version};
use super::stamp::{Clocks, lift, successor, time_of, tolerance};
use super::turn::{Entry, Fate};

impl Node {
    pub(crate) fn write(
        &mut self,
        key: &Bytes,
        entry: &mut Entry,
        value: Option<Bytes>,
        seen: Option<Context>,
    ) -> Result<Reply, Error> {
        let is_damaged = entry.fate == Fate::Damaged;
        if is_damaged {
            // It replaces all that was known here of the key.
            entry.stored.record.context = self.known_of_key(key);
        }
        let record = &mut entry.stored.record;
        let invalid = |field, reason| Error::Invalid { field, reason };
        if value.as_ref().is_some_and(|value| value.len() > self.config.value_bytes_max) {
            return Err(invalid("value", "exceeds `Config::value_bytes_max`"));
        }
        // Under last-writer-wins, even this delete must beat an earlier put that has not arrived.
        let keeps_siblings = self.config.conflicts.keeps_siblings();
        if keeps_siblings && value.is_none() && seen.is_none() && record.is_removed() && !is_damaged {
            return Ok(Reply::Written);
        }
        let mut context = record.context.clone();
        let seen =
            seen.unwrap_or_else(|| Context { versions: context.clone(), latest: HybridStamp::default() });
        let (replaced, latest) = (seen.versions, seen.latest);
        let dot = Dot::new(self.identity.epochs.current, self.counts.writes + 1);
        let dot = dot.ok_or_else(|| invalid("site", "its write counter is exhausted"))?;
        let merged = context.merge(&replaced).and_then(|()| context.raise(dot.actor(), dot.counter()));
        merged.map_err(|_| invalid("seen", "has more sites than a version vector holds"))?;
        let mut versions = record.versions.clone();
        // Whatever the clocks say, a write is later than what it replaces: a site that knows only that, and one that knows only the
        // write, must come to the same end of a conflict with a third. What can't be looked at any more is any of these.
        let unseen = if is_damaged {
            self.counts.latest
        } else if versions.is_empty() && !self.is_far_ahead(HybridStamp::from_u64(self.counts.buried)) {
            self.counts.buried
        } else {
            0
        };
        let latest = versions.iter().map(|version| version.stamp).fold(latest, Ord::max);
        let latest = latest.max(HybridStamp::from_u64(unseen));
        versions.retain(|version| !replaced.contains(version.dot));
        if keeps_siblings {
            let (versions_max, bytes_max) = (self.config.versions_max, self.config.record_bytes_max);
            if versions.len() >= versions_max {
                return Err(Error::Versions { limit: versions_max });
            }
            let values = versions.iter().map(|version| &version.value).chain([&value]).flatten();
            if values.map(Bytes::len).sum::<usize>() > bytes_max {
                return Err(Error::TooLong { limit: bytes_max });
            }
        }
        let _ = self.clock.observe(self.now, time_of(latest));
        let now = self.clock.next(self.now, HybridStamp::default());
        let now = now.map_err(|_| invalid("clock", "not set; send `Input::Wall` first"))?;
        let stamp = if keeps_siblings {
            latest.next().map(|next| next.max(now))
        } else {
            successor(latest, now, tolerance(self.config.drift_max))
        };
        let stamp = stamp.ok_or_else(|| invalid("seen", "its timestamp is out of range"))?;
        self.counts.writes = dot.counter();
        self.counts.latest = self.counts.latest.max(stamp.as_u64());
        versions.push(Version { dot, stamp, value });
        versions.sort_by_key(|version| version.dot);
        self.conflict(key, |conflicts| conflicts.settle(&mut versions));
        *record = Record { context, versions };
        entry.fate = Fate::Changed;
        if is_damaged {
            // The record may have held writes that the version vector does not cover yet.
            self.restart_links();
        }
        Ok(Reply::Written)
    }

    pub(crate) fn seen(&self, key: &Bytes, record: &Record) -> Result<Reply, Error> {
        let latest = record.versions.iter().map(|version| version.stamp).max().unwrap_or_default();
        let (values, context) =
            (live(&record.versions), Context { versions: record.context.clone(), latest });
        let seen = |value| Box::new(Seen { value, values, context });
        match self.config.conflicts.resolve(key, &record.versions) {
            Ok(value) => Ok(Reply::Read(seen(value))),
            Err(_) => Err(Error::Unsettled(seen(None))),
        }
    }

    pub(crate) fn join(&mut self, from: NodeId, key: &Bytes, entry: &mut Entry, theirs: &Record) {
        let origin = self.identity.epochs.current;
        let compared = || self.upstreams.values().filter_map(|link| link.compared(key));
        let is_known = |Version { dot, .. }: &Version| {
            dot.actor() == origin
                || self.knowledge.contains(key, *dot)
                || compared().any(|known| known.contains(*dot))
        };
        // The vector can be long, and is not needed for a new value.
        let mut known = VersionVector::new();
        if theirs.is_removed() || theirs.versions.iter().any(is_known) {
            known = self.known_of_key(key);
            // Otherwise a third site could bring back a deleted version behind a resynchronization's cursor.
            compared().for_each(|more| _ = known.merge(more));
        }
        let Entry { stored: Stored { change, record }, .. } = entry;
        if *record == Record::default() && theirs.is_removed() && known.descends(&theirs.context) {
            // It was removed here too, and is forgotten: to remember it again would send it round for ever.
            return;
        }
        let before = record.clone();
        let lost = record.join(theirs, &known, self.config.conflicts);
        let Some(mut lost) = lost.ok().filter(|_| record.versions.len() <= VERSIONS_MAX) else {
            *record = before;
            self.hold(from);
            return self.event(Event::Refused { from, reason: "a record with too many sites or versions" });
        };
        if !lost.is_empty() {
            self.prefer_latest(from, record, &mut lost);
            self.conflict(key, |_| lost);
        }
        // The other has had this record, and has come to another since: it must hear of this one again.
        let has_had = self.downstreams.get(&from).is_some_and(|there| *change <= there.position);
        if *record != before || (record != theirs && has_had) {
            entry.fate = if record == theirs { Fate::Copied(from) } else { Fate::Changed };
        }
    }

    /// Rewrites the latest version of a conflict if it has lost to a wrong clock.
    fn prefer_latest(&mut self, from: NodeId, record: &mut Record, lost: &mut Vec<Version>) -> Option<()> {
        let (wall, skew) = (self.wall()?, self.upstreams.get(&from)?.skew);
        let clocks = Clocks { wall, skew, tolerance: tolerance(self.config.drift_max) };
        let winner = record.versions.first_mut()?;
        // Two sites may have rewritten the same version.
        let is_rewrite = |one: &Version| one.stamp != time_of(one.stamp);
        lost.retain(|one| !(is_rewrite(one) && (one.stamp, &one.value) == (winner.stamp, &winner.value)));
        let latest = lost.iter_mut().max_by_key(|version| clocks.rank(version))?;
        if clocks.rank(latest) > clocks.rank(winner) {
            let stamp = lift(latest.stamp, winner.stamp)?;
            self.reissue(latest, &mut record.context)?;
            latest.stamp = stamp;
            self.counts.latest = self.counts.latest.max(stamp.as_u64());
            std::mem::swap(latest, winner);
        }
        Some(())
    }

    /// Makes `version` a new write of this site. Returns `None`, changing nothing, if `context` has no room for it.
    pub(crate) fn reissue(&mut self, version: &mut Version, context: &mut VersionVector) -> Option<()> {
        let dot = Dot::new(self.identity.epochs.current, self.counts.writes + 1)?;
        context.raise(dot.actor(), dot.counter()).ok()?;
        (self.counts.writes, version.dot) = (dot.counter(), dot);
        Some(())
    }
}

/// How many versions a record can have.
const VERSIONS_MAX: usize = u16::MAX as usize;
