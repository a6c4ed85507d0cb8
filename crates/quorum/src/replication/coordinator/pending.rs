//! The state of one operation.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use super::progress::{Updating, WriteOrder};
use super::round::{Entry, Round, State};
use crate::replication::context::Ctx;
use crate::types::error::{Error, Refusal};
use crate::types::keyspace::Manner;
use crate::types::level::{Level, Sloppy};
use crate::types::message::{Ask, Body, Epoch, Reply};
use crate::types::operation::{Action, Context, OperationId};
use crate::types::record::{Proposal, Record};
use crate::types::session::{Durability, Token};
use crate::types::tally::Tally;
use crate::types::version::{Ordinal, Seen};
use crate::types::view::Owners;

/// An operation in flight.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    /// Identifies the operation in its requests, and orders it among this node's operations.
    pub(super) number: u64,
    pub(super) origin: Origin,
    pub(super) key: Key,
    pub(super) manner: Manner,
    pub(super) action: Action,
    pub(super) began: Time,
    pub(super) deadline: Time,
    pub(super) session: Option<Token>,
    /// The level of the current round. A session or a preliminary read can make it differ from the action's.
    pub(super) level: Level,
    /// Set for a write with a sloppy quorum.
    pub(super) sloppy: Option<Sloppy>,
    /// Fallback nodes that have stored a hint.
    pub(super) fallbacks: BTreeSet<NodeId>,
    /// The key's replicas, in order of preference.
    pub(super) owners: Owners,
    /// The epoch in which the round is counted.
    pub(super) epoch: Epoch,
    /// The number of the current round.
    pub(super) attempt: u32,
    pub(super) phase: Phase,
    pub(super) round: Round,
    /// Whether it waits for a reservation of timestamps or ordinals.
    pub(super) awaits_reservation: bool,
    /// A change that was proposed, and may or may not have taken effect.
    pub(super) proposed: Option<Proposed>,
    /// Whether an earlier request may have stored the write, even if its replica refuses now.
    pub(super) maybe_written: bool,
    /// For a last-writer-wins write, the timestamps that it must exceed.
    pub(super) order: WriteOrder,
    /// For an update of a set, map or counter, the replicas that can apply it.
    pub(super) updating: Updating,
    /// Whether it is a read for a backup, which returns the whole record and changes nothing.
    pub(super) is_export: bool,
    /// How often it was preempted by a higher ballot.
    pub(super) outbid: u32,
    /// Its entry in the timer queue.
    pub(super) timer: Option<Time>,
}

/// The key of an operation, and how and where it is stored.
pub(super) struct Target {
    pub(super) key: Key,
    pub(super) manner: Manner,
    pub(super) owners: Owners,
}

/// An operation that the node starts itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Background {
    /// Confirms that all replicas hold the same tombstone, then purges it. A consensus register is settled
    /// for that.
    Purge,
    /// Has all acceptors accept a consensus register's chosen value under a new ballot.
    Settle,
    /// Fetches a damaged record from the other replicas. For a consensus register, that is phase 1 of Paxos.
    Rebuild,
    /// Drops an expired value, or compacts a set, map or counter.
    Cleanup,
}

/// The source of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Origin {
    /// The application, which gets a reply.
    Application(OperationId),
    /// The node itself.
    Background(Background),
}

/// A change of a consensus register that may have been accepted somewhere.
#[derive(Clone, Debug)]
pub(super) struct Proposed {
    /// The ballots under which it was proposed. Any of them can still be chosen until a quorum accepts a
    /// later proposal of this node.
    pub(super) ballots: Vec<Ordinal>,
    /// The value that the change produced.
    pub(super) value: Option<Bytes>,
}

/// The current phase of an operation.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// Waits for an earlier change of the key, or for a reservation of timestamps or ordinals.
    Waiting,
    /// Reads records and digests. `is_behind` is set while the replies are enough for the level, but not for
    /// the session.
    Read { replies: Vec<(NodeId, ReadResult)>, is_behind: bool },
    /// Updates stale replicas before the read returns.
    Repair { record: Box<Record>, digest: u128 },
    /// Waits for another read's repair of the same record.
    Joined { record: Box<Record> },
    /// Reads a register's tags, or asks for the tickets of an update.
    Tag,
    /// Reads the timestamps of a last-writer-wins key.
    Timestamps,
    /// Asks a replica to assign a dot, or to apply an update.
    Mint,
    /// Writes a record.
    Write { record: Bytes, context: Context },
    /// Paxos phase 1.
    Prepare { ballot: Ordinal, highest: Box<Proposal> },
    /// Paxos phase 2.
    Accept { proposal: Box<Proposal>, promise: Option<Ordinal>, applied: bool },
    /// Backs off after a preemption or refusal.
    Pause { until: Time },
}

/// A replica's reply to a read.
#[derive(Clone, Debug)]
pub(super) struct ReadResult {
    /// The digest of its record; zero if it has none.
    pub(super) digest: u128,
    /// The decoded and the encoded record. `None` if there is none, or if only the digest is known.
    pub(super) record: Option<Box<(Record, Bytes)>>,
}

impl ReadResult {
    /// Whether the replica's record, or its absence, is known.
    pub(super) fn is_whole(&self) -> bool {
        self.digest == 0 || self.record.is_some()
    }
}

impl Phase {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Read { .. } => "read",
            Self::Repair { .. } => "repair",
            Self::Joined { .. } => "joined",
            Self::Tag => "tag",
            Self::Timestamps => "timestamps",
            Self::Mint => "mint",
            Self::Write { .. } => "write",
            Self::Prepare { .. } => "prepare",
            Self::Accept { .. } => "accept",
            Self::Pause { .. } => "pause",
        }
    }
}

impl Pending {
    pub(super) fn is_rebuild(&self) -> bool {
        self.origin == Origin::Background(Background::Rebuild)
    }

    /// When the operation next needs its timer: for a resend, a hedge, the end of a pause or its deadline.
    pub(super) fn wake_at(&self) -> Time {
        match self.phase {
            Phase::Pause { until } => until.min(self.deadline),
            Phase::Waiting | Phase::Joined { .. } => self.deadline,
            _ => {
                let hedge = self.round.hedge.map_or(Time::MAX, |timer| timer.at);
                self.deadline.min(self.round.resend_at).min(hedge)
            }
        }
    }

    /// Makes the session's next write later than this unacknowledged one, which may still appear. A timestamp
    /// that a replica found too far ahead is skipped, because it would block the session.
    pub(super) fn remember_attempt(&mut self) {
        let (Phase::Write { context, .. }, Some(token)) = (&self.phase, &mut self.session) else { return };
        let has_drifted = |entry: &Entry| entry.state == State::Refused(Refusal::Drift);
        let Seen::Stamp(stamp) = &context.seen else { return };
        if !self.round.entries.iter().any(has_drifted) {
            token.dependencies.follow(stamp.hybrid);
        }
    }

    /// The same request for each replica, in order of preference.
    pub(super) fn ask_all(&self, cx: &Ctx, ask: Ask) -> Vec<Entry> {
        self.ask_those(cx, ask, |_| true)
    }

    /// The same request for each wanted replica, in order of preference: this node, its zone, the others,
    /// those that have stopped answering or are unwell, then suspects.
    pub(super) fn ask_those(&self, cx: &Ctx, ask: Ask, is_wanted: impl Fn(NodeId) -> bool) -> Vec<Entry> {
        let local = cx.zone();
        let mut owners = self.owners.all();
        owners.retain(|member| is_wanted(member.node));
        owners.sort_by_key(|member| {
            let node = member.node;
            let is_unwell =
                if node == cx.config.node { cx.is_storage_overdue() } else { cx.unconfirmed.contains(&node) };
            let doubts = (cx.is_suspected(node), is_unwell, cx.silence(node));
            (doubts, node != cx.config.node, member.zone != local)
        });
        let asks = std::iter::repeat_n(ask, owners.len());
        owners.iter().zip(asks).map(|(member, ask)| Entry::new(member.node, ask)).collect()
    }

    /// Sends the request of one entry, for the first time or again.
    pub(super) fn ask(&mut self, cx: &mut Ctx, at: usize) {
        let call = cx.call(self.number, self.attempt);
        let Some(entry) = self.round.entries.get_mut(at) else { return };
        if entry.state == State::Unsent {
            entry.asked = cx.now;
        }
        entry.state = State::Sent;
        let node = entry.node;
        let ask = entry.ask.clone();
        cx.send(
            node,
            Body::Request { call, key: self.key.clone(), manner: self.manner, ask },
            Urgency::Normal,
        );
    }

    /// Counts an acknowledgement of the current round. Returns whether the level is met.
    pub(super) fn acknowledge(&mut self, reply: Reply) -> bool {
        self.round.tally.acknowledge(reply.from, reply.store, self.epoch, self.attempt);
        self.round.tally.is_met()
    }

    /// Records in the operation's session that it has read or written a version.
    ///
    /// A tombstone counts as seen when it was `deleted`, because its purge is timed from then.
    pub(super) fn remember(&mut self, cx: &Ctx, seen: &Seen, settled: Durability, deleted: Option<u32>) {
        if let Some(token) = &mut self.session {
            // An entry with an unknown time never expires.
            let now = cx.seconds().unwrap_or(u32::MAX);
            let when = deleted.filter(|deleted| *deleted > 0).map_or(now, |deleted| deleted.min(now));
            token.dependencies.add(&self.key, seen, settled, when);
        }
    }

    /// Whether the session saw the key so long ago that no hint or message can still carry that version.
    pub(super) fn has_old_session_entry(&self, cx: &Ctx) -> bool {
        let age = (cx.config.hints.life + cx.config.operation_max).as_secs();
        let before = cx.seconds().map_or(0, |now| u64::from(now).saturating_sub(age) as u32);
        self.session.as_ref().is_some_and(|token| token.dependencies.is_before(&self.key, before))
    }

    /// Whether the token has no room for another under-replicated key, and this read can make room by
    /// repairing.
    pub(super) fn token_is_full(&self) -> bool {
        !self.level.is_local() && self.session.as_ref().is_some_and(|token| token.dependencies.is_full())
    }

    /// How far this node's clock is ahead of the replicas that have rejected the timestamp, if that explains
    /// the rejections.
    pub(super) fn drift(&self, cx: &Ctx) -> Option<Duration> {
        let rejecting =
            self.round.entries.iter().filter(|entry| entry.state == State::Refused(Refusal::Drift));
        rejecting
            .filter_map(|entry| cx.clock_lead(entry.node))
            .filter(|lead| *lead > cx.config.drift_max)
            .min()
    }

    /// The error to return if the operation ends now.
    ///
    /// It is `Indeterminate` whenever a replica may have stored the write. The other errors promise that
    /// there was no effect.
    pub(super) fn failure(&self) -> Error {
        let Round { tally, catching_up, .. } = &self.round;
        let short = tally.shortfall(|node| tally.has(node) && !catching_up.contains(&node));
        let short = short.unwrap_or_else(|| tally.standing());
        let unanswered = Error::Unanswered { answered: short.have, needed: short.needed };
        let indeterminate = Error::Indeterminate { acked: short.have, needed: short.needed };
        let refusal = self.round.refusal();
        if self.proposed.is_some() || self.updating.unconfirmed.is_some() {
            // The acknowledgements of this round are not those of the proposal or the update.
            return Error::Indeterminate { acked: 0, needed: short.needed };
        }
        let is_restored = |entry: &Entry| entry.state == State::Refused(Refusal::Restored);
        match (&self.phase, refusal) {
            // The replica that the others wait for may be silent.
            (Phase::Tag, _) if self.round.entries.iter().any(is_restored) => {
                Error::Refused(Refusal::Restored)
            }
            (Phase::Read { is_behind: true, .. }, _) => Error::Behind,
            (Phase::Pause { .. }, Some(refusal)) if !self.maybe_written => Error::Refused(refusal),
            (Phase::Waiting | Phase::Pause { .. }, _) if self.maybe_written => indeterminate,
            (Phase::Waiting | Phase::Pause { .. } | Phase::Joined { .. }, _) => unanswered,
            (Phase::Mint | Phase::Write { .. }, _) if self.maybe_written => indeterminate,
            (_, Some(refusal)) if self.round.tally.acknowledged() == 0 => Error::Refused(refusal),
            (Phase::Read { .. } | Phase::Repair { .. } | Phase::Prepare { .. }, _) => unanswered,
            (Phase::Tag | Phase::Timestamps, _) => unanswered,
            (Phase::Accept { applied: false, .. }, _) => unanswered,
            (Phase::Mint | Phase::Write { .. } | Phase::Accept { .. }, _) => indeterminate,
        }
    }
}

pub(super) fn empty_tally(cx: &Ctx, owners: &Owners, level: Level) -> Tally {
    Tally::new(owners, level, cx.zone(), Epoch::default(), 0).sized_for(&cx.view, cx.next_replicas())
}
