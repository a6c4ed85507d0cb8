//! One state transfer: its position at each source, and the pages that it receives.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use super::lost::Lost;
use super::set_aside::{SetAside, are_all_new_replicas, copy};
use crate::replication::context::{Asker, Ctx, Role};
use crate::replication::peers::Peers;
use crate::replication::replica::Job;
use crate::types::message::Body;
use crate::types::message::exchange::{Exchange, Page, Pull, Scope};
use crate::types::view::Zone;

/// What a transfer is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// The node fetches and stores the keys that it lacks.
    Pull,
    /// Nothing is stored: a pull only shows that its source has caught up, before this node erases its
    /// records.
    Probe,
    /// This node has caught up already, and merges the records of other replicas into its own.
    Merge,
}

#[derive(Clone, Debug)]
pub(super) struct Transfer {
    pub(super) id: u64,
    pub(super) mode: Mode,
    /// There is nothing to pull: the others only confirm that they know this node by no other store.
    pub(super) is_bootstrap: bool,
    /// It is only for the keys that the change in progress moves to this node.
    pub(super) is_change: bool,
    /// It is the merge after a restore, which is only for sets, maps and counters.
    pub(super) is_after_restore: bool,
    pub(super) sources: BTreeMap<NodeId, Cursor>,
    /// How many silent sources may be skipped.
    pub(super) spare: usize,
    /// The same for the sources in this node's zone, if the zone has quorums of its own.
    pub(super) local: Option<(Zone, usize)>,
    /// The source of the last pull, and whether it has yet to answer. The first source is the one from this
    /// node's ID on, so that the members do not all begin at one.
    pub(super) source: NodeId,
    pub(super) is_pulling: bool,
    /// The work for the replica that the node has yet to take, and the number of unfinished jobs.
    pub(super) jobs: Vec<(Key, Job)>,
    pub(super) storing: usize,
    pub(super) pull_at: Time,
    pub(super) checkpoint_at: Time,
    pub(super) set_aside: SetAside,
    pub(super) is_done: bool,
}

/// The position reached at one source.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    /// An index into the configured keyspaces.
    pub(super) keyspace: usize,
    pub(super) from: Bytes,
    /// The number of consecutive unanswered pulls.
    pub(super) silences: u32,
    pub(super) is_at_end: bool,
    /// Keys before the position whose records must still be fetched.
    pub(super) lacking: BTreeSet<Key>,
}

impl Cursor {
    pub(super) fn is_done(&self) -> bool {
        self.is_at_end && self.lacking.is_empty()
    }

    /// Moves past the keyspaces that have no data type.
    pub(super) fn skip_to_data_type(&mut self, cx: &Ctx) {
        let rest = cx.config.keyspaces.values().skip(self.keyspace);
        self.keyspace += rest.take_while(|keyspace| keyspace.data_type().is_none()).count();
        self.is_at_end = self.keyspace >= cx.config.keyspaces.len();
    }

    /// The first key of the next page.
    fn position(&self, cx: &Ctx) -> Option<Key> {
        if let Some(key) = self.lacking.first() {
            return Some(key.clone());
        }
        if self.is_at_end {
            return None;
        }
        let keyspace = cx.config.keyspaces.keys().nth(self.keyspace)?;
        Some(Key::new(*keyspace, self.from.clone()))
    }

    /// Whether this source has listed the keys with which the other's next page begins.
    fn is_ahead_of(&self, other: &Self) -> bool {
        self.is_at_end || (self.keyspace, &self.from) > (other.keyspace, &other.from)
    }

    /// The lacking keys that one pull asks for: the first ones, of one keyspace and up to [`BATCH_BYTES`].
    fn batch(&self) -> impl Iterator<Item = &Key> {
        let keyspace = self.lacking.first().map(|first| first.keyspace);
        let mut bytes = 0;
        self.lacking.iter().take_while(move |key| {
            bytes += key.bytes.len() + 4;
            Some(key.keyspace) == keyspace && bytes <= BATCH_BYTES
        })
    }

    /// Moves past a received page. `next` is the first key after it; `None` at the end of the keyspace.
    fn advance(&mut self, cx: &Ctx, next: Option<Bytes>) {
        if self.lacking.is_empty() {
            self.keyspace += usize::from(next.is_none());
            self.from = next.unwrap_or_default();
            self.is_at_end = self.keyspace >= cx.config.keyspaces.len();
        } else {
            let is_covered = |key: &&Key| next.as_ref().is_none_or(|next| key.bytes < next);
            let covered = self.batch().take_while(is_covered).count();
            for _ in 0..covered {
                self.lacking.pop_first();
            }
        }
    }
}

impl Transfer {
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&NodeId, &Cursor)> {
        self.sources.iter().filter(|(_, cursor)| !cursor.is_done())
    }

    /// Whether it has pulled from all sources that answer, and may do without the others.
    pub(super) fn has_enough(&self, cx: &Ctx, peers: &Peers) -> bool {
        let forsaken = cx.forsaken_for(cx.config.node);
        let has_answered = answers(cx, peers, &self.sources);
        let missing = || {
            self.sources.keys().filter(|node| !has_answered(**node)).filter_map(|node| cx.view.member(*node))
        };
        let has_local = |(zone, spare)| missing().filter(|member| member.zone == zone).count() <= spare;
        let is_accepted = (missing().count() <= self.spare && self.local.is_none_or(has_local))
            || self.unfinished().all(|(node, _)| forsaken.contains(node));
        // Silent sources are asked in turn, so this measures the time since any of them answered.
        let rounds = self.unfinished().map(|(_, cursor)| cursor.silences).min().unwrap_or(0);
        let silences = u64::from(rounds) * self.unfinished().count() as u64;
        // A source that may have the only intact copy of a write is given up only if it leaves and seems
        // dead.
        let may_skip = |(node, cursor): (&NodeId, &Cursor)| {
            let leaves = cx.view.next.as_ref().is_some_and(|next| next.iter().all(|it| it.node != *node));
            cursor.silences >= SILENCES_MAX
                && (forsaken.contains(node)
                    || (leaves && silences >= SILENCES_OF_DEAD && !self.set_aside.depends_on(cx, *node))
                    || !self.set_aside.needs(cx, *node, &has_answered))
        };
        is_accepted && (self.is_bootstrap || self.mode == Mode::Probe || self.unfinished().all(may_skip))
    }

    /// Decides the records that were set aside. Returns `false` if some of them must first be fetched or
    /// stored.
    pub(super) fn resolve_set_aside(&mut self, cx: &mut Ctx, peers: &Peers, lost: &mut Lost) -> bool {
        let trusted = self.set_aside.trust(cx, answers(cx, peers, &self.sources));
        if !trusted.is_empty() {
            for (source, key) in trusted {
                self.lacks(source, &key);
            }
            return false;
        }
        for (key, record) in self.set_aside.take_replacements(cx) {
            self.submit(key, Job::Transferred { transfer: self.id, record, replaces: true });
        }
        if self.storing > 0 {
            return false;
        }
        for source in BTreeSet::from_iter(self.set_aside.distrusted().map(|(_, source)| source)) {
            cx.refuse(
                source,
                "state transfer skipped a record from the far future; check the sender's clock",
            );
        }
        let at_risk = self.set_aside.at_risk(cx, answers(cx, peers, &self.sources));
        lost.add(cx, at_risk.into_iter().chain(self.set_aside.disputed()).collect());
        true
    }

    /// Pulls from the same source until it is finished or has missed [`TRIES`] pulls, and then from the next.
    pub(super) fn pull(&mut self, cx: &mut Ctx, peers: &Peers, silent: Option<NodeId>) {
        let next = self.unfinished().find(|(node, cursor)| {
            **node >= self.source && (Some(**node) != silent || cursor.silences < TRIES)
        });
        let Some((&node, cursor)) = next.or_else(|| self.unfinished().next()) else { return };
        if silent.is_some() {
            register(cx);
        }
        let scope = if cursor.lacking.is_empty() {
            let holders = self.sources.iter().filter(|(_, it)| it.is_ahead_of(cursor)).map(|(node, _)| *node);
            let holders = holders.chain(cx.standing.is_caught_up.then_some(cx.config.node)).collect();
            // After an accepted loss, a replica that stays may be among the few that lack a write.
            let is_whole = cx.forsaken_for(cx.config.node).is_empty()
                && !self.sources.keys().any(|node| peers.is_forsaken(*node));
            Scope::Range { is_change: self.is_change && is_whole, holders }
        } else {
            Scope::Keys(cursor.batch().map(|key| key.bytes.clone()).collect())
        };
        if let Some(from) = cursor.position(cx) {
            cx.send(
                node,
                Exchange::Pull(Pull { fill: self.id, from, bytes_max: cx.config.fill_bytes_max, scope }),
                Urgency::Bulk,
            );
        }
        self.source = node;
        self.is_pulling = true;
        self.pull_at = cx.now + cx.config.resend_after.saturating_mul(PULL_TIMEOUT);
    }

    /// Takes the page that a source's cursor expects, and gives its records and digests to the replica.
    pub(super) fn accept_page(&mut self, cx: &mut Ctx, source: NodeId, page: Page) {
        let Page { fill, from, records, digests, damaged, next } = page;
        if fill != self.id {
            return;
        }
        let Some(cursor) = self.sources.get_mut(&source) else { return };
        // A copy of the page that showed the lacking keys does not bring their records.
        let is_expected =
            cursor.position(cx).as_ref() == Some(&from) && (cursor.lacking.is_empty() || digests.is_empty());
        if !is_expected || next.as_ref().is_some_and(|next| *next <= from.bytes) {
            return;
        }
        let key = |bytes: &Bytes| Key::new(from.keyspace, bytes.clone());
        let mut keys = records.iter().map(|(key, _)| key).chain(digests.iter().map(|(key, _)| key));
        if !keys.all(|bytes| cx.role(&key(bytes)) != Role::Outsider) {
            return cx
                .refuse(source, "state transfer is blocked: the sender has a different `Config::strategy`");
        }
        self.is_pulling = false;
        cursor.silences = 0;
        if self.mode == Mode::Probe {
            cursor.is_at_end = true;
            self.pull_at = cx.now;
            return;
        }
        cursor.advance(cx, next);
        if self.is_after_restore {
            cursor.skip_to_data_type(cx);
        }
        let sizes = records.iter().map(|(key, record)| key.len() + record.len());
        self.pull_at =
            cx.throttle(sizes.chain(digests.iter().map(|(key, _)| key.len() + size_of::<u128>())).sum());
        cx.counts.transferred += records.len() as u64;
        cx.pages += 1;
        for (bytes, record) in records {
            if !self.set_aside.doubts(cx, &key(&bytes), &record, source) {
                self.submit(key(&bytes), Job::Transferred { transfer: fill, record, replaces: false });
            }
        }
        for (bytes, digest) in digests {
            self.submit(key(&bytes), Job::Compare { asker: Asker::Transfer { id: fill, source }, digest });
        }
        for bytes in damaged {
            self.set_aside.damage(cx, &key(&bytes), source, None);
        }
    }

    /// This node's record differs from a source's.
    pub(super) fn lacks(&mut self, source: NodeId, key: &Key) {
        if let Some(cursor) = self.sources.get_mut(&source) {
            cursor.lacking.insert(copy(key));
        }
    }

    /// A received record was not stored, because this node's own is corrupt.
    pub(super) fn refused(&mut self, cx: &mut Ctx, key: Key, record: Bytes) {
        let this = cx.config.node;
        let is_noted = self.set_aside.damage(cx, &key, this, Some(&record));
        if !is_noted && are_all_new_replicas(cx, &key, &[this]) {
            self.submit(key, Job::Transferred { transfer: self.id, record, replaces: true });
        }
    }

    fn submit(&mut self, key: Key, job: Job) {
        assert_ne!(
            self.mode,
            Mode::Probe,
            "a probe stores nothing, because the node is about to erase its records"
        );
        assert!(!self.is_done, "a finished transfer takes no further record");
        self.storing += 1;
        self.jobs.push((key, job));
    }
}

/// Tells whether this node has all records of a member. A forsaken one may have sent incomplete records, so
/// it does not count even if it has answered.
fn answers<'a>(
    cx: &Ctx,
    peers: &'a Peers,
    sources: &'a BTreeMap<NodeId, Cursor>,
) -> impl Fn(NodeId) -> bool + use<'a> {
    let forsaken = cx.forsaken_for(cx.config.node);
    let full = cx.standing.is_caught_up.then_some(cx.config.node);
    move |node| {
        let is_done = sources.get(&node).is_some_and(Cursor::is_done);
        full == Some(node) || (is_done && !forsaken.contains(&node) && !peers.is_forsaken(node))
    }
}

/// How many resend intervals a pull may take before it counts as unanswered.
const PULL_TIMEOUT: u32 = 5;
/// How many consecutive pulls a source must leave unanswered before another is tried, and before it may be
/// skipped.
const TRIES: u32 = 2;
const SILENCES_MAX: u32 = TRIES + 2;
/// How many pulls the silent sources together must leave unanswered before they count as dead.
const SILENCES_OF_DEAD: u64 = 40;
/// The most bytes of keys in one pull.
const BATCH_BYTES: usize = 64 << 10;

/// Tells the peers this node's store ID.
pub(super) fn register(cx: &mut Ctx) {
    for peer in cx.peers() {
        cx.send(peer, Body::Register { generation: cx.standing.generation }, Urgency::Normal);
    }
}
