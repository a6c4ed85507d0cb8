//! Applies one write, read or replicated record to a key.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::NodeId;

use super::conflicts::live;
use super::context::Ctx;
use super::entry::{Entry, State};
use super::error::Error;
use super::index::Stored;
use super::io::{Event, Reply};
use super::origins::is_long;
use super::prune::{merge_seen, unpruned_context};
use super::pull::Puller;
use super::record::Record;
use super::rewrite::{Originals, is_marker};
use super::seen::{Context, Seen};
use super::serve::Server;
use super::stamp::{Clocks, lift, successor, time_of, tolerance};
use super::version::Version;

pub(crate) fn read(cx: &Ctx, key: &Bytes, record: &Record) -> Result<Reply, Error> {
    let latest = record.versions.iter().map(|version| version.stamp).max().unwrap_or_default();
    let values = live(&record.versions);
    let context = Context { versions: unpruned_context(cx, key, record), latest };
    let seen = |value| Box::new(Seen { value, values, context });
    match cx.config.policy().resolve(key, &record.versions) {
        Ok(value) => Ok(Reply::Read(seen(value))),
        Err(_) => Err(Error::Unsettled(seen(None))),
    }
}

/// Adds a local version that replaces those in `seen`, or all of them.
pub(crate) fn write(
    cx: &mut Ctx,
    puller: &Puller,
    key: &Bytes,
    entry: &mut Entry,
    value: Option<Bytes>,
    seen: Option<Context>,
) -> Result<Reply, Error> {
    let is_corrupt = entry.state == State::Corrupt;
    if is_corrupt {
        // The write replaces all versions that the unreadable record can have held.
        entry.stored.record.context = cx.known_of_key(key);
    }
    let record = &mut entry.stored.record;
    if value.as_ref().is_some_and(|value| value.len() > cx.config.value_bytes_max) {
        return Err(invalid("value", "exceeds `Config::value_bytes_max`"));
    }
    // Under last-writer-wins, even this delete must beat an earlier put that has not arrived.
    let keeps_siblings = cx.config.policy().keeps_siblings();
    if keeps_siblings && value.is_none() && seen.is_none() && record.is_removed() && !is_corrupt {
        return Ok(Reply::Written);
    }
    let mut context = record.context.clone();
    if !keeps_siblings && record.versions.is_empty() && may_have_wrong_clock(cx, puller) {
        // Another site may still hold a tombstone that is evicted here, and no timestamp is sure to beat it.
        let _ = context.merge(&cx.evicted.all.meet(&cx.known_of_key(key)));
    }
    let seen = seen.unwrap_or_else(|| Context { versions: context.clone(), latest: HybridStamp::default() });
    let dot = cx.next_dot().ok_or_else(|| invalid("site", "its write counter is exhausted"))?;
    let merged = merge_seen(cx, key, &mut context, &seen.versions)
        .and_then(|()| context.raise(dot.actor(), dot.counter()).ok());
    merged.ok_or_else(|| invalid("seen", "has more sites than a version vector holds"))?;
    let mut versions = record.versions.clone();
    versions.retain(|version| !seen.versions.contains(version.dot) && !is_marker(version));
    if keeps_siblings {
        let versions_max = cx.config.versions_max;
        let bytes_max = cx.config.record_bytes_max;
        if versions.len() >= versions_max {
            return Err(Error::Versions { limit: versions_max });
        }
        let values = versions.iter().map(|version| &version.value).chain([&value]).flatten();
        if values.map(Bytes::len).sum::<usize>() > bytes_max {
            return Err(Error::TooLong { limit: bytes_max });
        }
    }
    let stamp = next_stamp(cx, record, is_corrupt, seen.latest)?;
    cx.counts.writes = dot.counter();
    cx.counts.latest = cx.counts.latest.max(stamp.as_u64());
    versions.push(Version { dot, stamp, value });
    versions.sort_by_key(|version| version.dot);
    let lost = cx.config.policy().settle(&mut versions);
    cx.report_conflict(key, lost);
    *record = Record { context, versions };
    entry.state = State::Changed;
    Ok(Reply::Written)
}

/// Whether this site's clock is behind an evicted tombstone, far from that of a peer, or has stepped since it
/// was last compared with a peer's.
fn may_have_wrong_clock(cx: &Ctx, puller: &Puller) -> bool {
    let is_behind = cx.is_far_ahead(HybridStamp::from_u64(cx.counts.latest_evicted));
    let is_unchecked = |peer| cx.stepped_at.is_some_and(|at| !puller.has_answered(peer, at));
    is_behind || cx.config.links.keys().any(|peer| puller.skew(*peer) != 0 || is_unchecked(*peer))
}

/// Returns a timestamp above those of all versions that a write replaces, whatever the clocks say.
///
/// Otherwise a site with the old version and a site with the new one could resolve a conflict with a third
/// differently.
fn next_stamp(
    cx: &mut Ctx,
    record: &Record,
    is_corrupt: bool,
    seen: HybridStamp,
) -> Result<HybridStamp, Error> {
    // An upper bound for the versions that can no longer be read.
    let unreadable = if is_corrupt {
        cx.counts.latest
    } else if record.versions.is_empty() && !cx.is_far_ahead(HybridStamp::from_u64(cx.counts.latest_evicted))
    {
        cx.counts.latest_evicted
    } else {
        0
    };
    let latest = record.versions.iter().map(|version| version.stamp).fold(seen, Ord::max);
    let latest = latest.max(HybridStamp::from_u64(unreadable));
    let _ = cx.clock.observe(cx.now, time_of(latest));
    let now = cx.clock.next(cx.now, HybridStamp::default());
    let now = now.map_err(|_| invalid("clock", "not set; send `Input::Wall` first"))?;
    let stamp = if cx.config.policy().keeps_siblings() {
        latest.next().map(|next| next.max(now))
    } else {
        successor(latest, now, tolerance(cx.config.drift_max))
    };
    stamp.ok_or_else(|| invalid("seen", "its timestamp is out of range"))
}

/// Merges a peer's record into the local one.
pub(crate) fn merge(
    cx: &mut Ctx,
    puller: &mut Puller,
    server: &Server,
    from: NodeId,
    key: &Bytes,
    entry: &mut Entry,
    theirs: &Record,
) {
    let mut originals = Originals::default();
    originals.take_from(&mut entry.stored.record);
    let theirs = originals.unmark(theirs);
    merge_unmarked(cx, puller, server, from, key, (entry, &theirs), &mut originals);
    originals.mark(&mut entry.stored.record);
}

fn merge_unmarked(
    cx: &mut Ctx,
    puller: &mut Puller,
    server: &Server,
    from: NodeId,
    key: &Bytes,
    (entry, theirs): (&mut Entry, &Record),
    originals: &mut Originals,
) {
    let is_known = |Version { dot, .. }: &Version| {
        dot.actor() == cx.identity.epochs.current
            || cx.knowledge.contains(key, *dot)
            || puller.resynchronized(key).any(|known| known.contains(*dot))
    };
    // The vector can be long, and is not needed for a new value.
    let mut known = VersionVector::new();
    if theirs.is_removed() || theirs.versions.iter().any(is_known) {
        known = cx.known_of_key(key);
        // Otherwise a third site could bring back a deleted version behind a resynchronization's cursor.
        puller.resynchronized(key).for_each(|more| _ = known.merge(more));
    }
    let Entry { stored: Stored { change, record }, .. } = entry;
    if *record == Record::default() && theirs.is_removed() && known.descends(&theirs.context) {
        // This site has evicted the tombstone. Storing it again would make it circulate forever.
        return;
    }
    if is_long(theirs) && record.versions == theirs.versions && cx.known_of_key(key).descends(&theirs.context)
    {
        // It adds only entries that this site would prune. Storing them again could make them circulate
        // forever.
        return;
    }
    let before = record.clone();
    let lost = record.join(theirs, &known, cx.config.policy());
    let Some(mut lost) = lost.ok().filter(|_| record.versions.len() <= VERSIONS_MAX) else {
        *record = before;
        puller.skip(from, key);
        return cx.event(Event::Refused { from, reason: "a record with too many sites or versions" });
    };
    if !lost.is_empty() {
        let seen_by_both = before.context.meet(&theirs.context);
        prefer_latest(cx, puller.skew(from), &seen_by_both, originals, record, &mut lost);
        cx.report_conflict(key, lost);
    }
    // A peer that has received this record and still sends a different one must get it again.
    if *record != before || (record != theirs && server.has_received(from, key, *change)) {
        entry.state = if record == theirs { State::Copied(from) } else { State::Changed };
    }
}

/// Rewrites the latest version of a conflict if it has lost to a wrong clock, or to the copy of a write that it
/// has replaced.
fn prefer_latest(
    cx: &mut Ctx,
    skew: i64,
    seen_by_both: &VersionVector,
    originals: &mut Originals,
    record: &mut Record,
    lost: &mut Vec<Version>,
) -> Option<()> {
    let clocks = Clocks { wall: cx.wall()?, skew, tolerance: tolerance(cx.config.drift_max) };
    let winner = record.versions.first_mut()?;
    // Two sites may have rewritten the same version.
    let is_rewrite = |one: &Version| one.stamp != time_of(one.stamp);
    lost.retain(|one| !(is_rewrite(one) && (one.stamp, &one.value) == (winner.stamp, &winner.value)));
    lost.retain(|one| originals.of(one) != originals.of(winner));
    let rank = |version: &Version| (!seen_by_both.contains(originals.of(version)), clocks.rank(version));
    let latest = lost.iter_mut().max_by_key(|version| rank(version))?;
    if rank(latest) > rank(winner) {
        let stamp = lift(latest.stamp, winner.stamp)?;
        let original = originals.of(latest);
        cx.reissue(latest, &mut record.context)?;
        originals.insert(latest.dot, original);
        latest.stamp = stamp;
        cx.counts.latest = cx.counts.latest.max(stamp.as_u64());
        std::mem::swap(latest, winner);
    }
    Some(())
}

const fn invalid(field: &'static str, reason: &'static str) -> Error {
    Error::Invalid { field, reason }
}

/// The record format stores the number of versions in 16 bits.
const VERSIONS_MAX: usize = u16::MAX as usize;
