//! The follower's side of replication: pulls one batch at a time and reports its position with each request.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::io::ReadId;
use quorate_storage::{KeyspaceId, Scanned};

use super::context::Ctx;
use super::entry::{Mark, decode};
use super::followers::Followers;
use super::io::Event;
use super::log::{Base, Log};
use super::message::{Entries, Fetched, Payload, Pull, first_call};
use super::metadata::Restore;
use super::moment::Moment;
use super::records::Records;
use super::restart::Restart;
use super::resync::Resync;
use super::role::Role;
use super::sync_state::SyncState;

#[derive(Clone, Debug, Default)]
pub(crate) struct Puller {
    /// The ID of the last pull. It increases across epochs.
    call: u64,
    /// The ID of the last pull that was answered.
    heard: u64,
    /// Replies up to this ID are ignored. Any later one is accepted: on a slow disk, each may arrive after a
    /// resend.
    settled: u64,
    open: Option<OpenPull>,
    resync: Resync,
    /// Indexes that the leader reported and this log has not reached, each with the time at which it was
    /// current.
    reports: VecDeque<(u64, Moment)>,
    /// The ID and sending of the first pull after each waiting read, until the leader is confirmed after that
    /// pull.
    unconfirmed: VecDeque<(u64, Moment)>,
    /// This node holds all writes that were acknowledged before this time.
    fresh: Option<Moment>,
    /// Whether this epoch's leader has replied.
    has_leader: bool,
    /// The leader's last reported index and byte offset.
    leader_at: (u64, u64),
    /// When the leader last reported them.
    reported: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
struct OpenPull {
    sent: Moment,
    first_sent: Moment,
    hold: bool,
    /// The index that it acknowledged.
    durable: u64,
    resends: u32,
}

impl Puller {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { call: first_call(boot), settled: first_call(boot), ..Self::default() }
    }

    /// Forgets the previous leader.
    pub(crate) fn reset(&mut self, cx: &mut Ctx) {
        self.resync.reset(cx);
        *self = Self { call: self.call, settled: self.call, ..Self::default() };
    }

    /// Ignores the replies to all earlier pulls.
    pub(crate) fn discard_open(&mut self) {
        self.open = None;
        self.settled = self.call;
    }

    /// Repeats the open pull, because its acknowledgement counts now.
    pub(crate) fn acknowledge_again(&mut self) {
        self.open.iter_mut().for_each(|open| open.durable = 0);
    }

    /// The leader is reachable but has not heard from this node.
    pub(crate) fn reset_backoff(&mut self) {
        self.open.iter_mut().for_each(|open| open.resends = 0);
    }

    /// Whether the epoch is known to have had a leader, whose first action is to append an entry.
    pub(crate) fn is_led(&self, cx: &Ctx) -> bool {
        self.has_leader || cx.log.last().epoch == cx.state.epoch
    }

    /// Whether the leader of this epoch has shown that this log is a prefix of its own.
    pub(crate) fn is_matched(&self) -> bool {
        self.has_leader && self.leader_at.0 > 0
    }

    pub(crate) fn fresh(&self) -> Option<Moment> {
        self.fresh
    }

    pub(crate) fn leader_at(&self) -> (u64, u64) {
        self.leader_at
    }

    pub(crate) fn reported(&self) -> Option<Moment> {
        self.reported
    }

    /// The size of the entries that the leader has reported and this log lacks.
    pub(crate) fn lag_bytes(&self, cx: &Ctx) -> u64 {
        self.leader_at.1.saturating_sub(cx.log.offset_at(cx.log.last().index))
    }

    /// Whether the leader has reported no position from `since` or later.
    pub(crate) fn lacks_report(&self, since: Moment) -> bool {
        self.reports.iter().map(|(_, at)| *at).chain(self.fresh).all(|at| at < since)
    }

    /// Whether a reply answers the open pull. If so, notes whether it came from the leader.
    pub(crate) fn accept(&mut self, cx: &Ctx, from: NodeId, call: u64, after: Option<Mark>) -> bool {
        let is_open = self.open.is_some() && self.settled < call && call <= self.call;
        let continues = after.is_none_or(|after| after == self.resync.position(cx));
        let is_expected = is_open && continues && cx.upstream() == Some(from) && !cx.is_rolling_back;
        self.has_leader |= is_expected && cx.role == Role::Follower;
        is_expected
    }

    /// Continues a rollback or state transfer, and sends the requests that are due.
    ///
    /// `awaited` is the latest time for which a read needs the leader's position.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        followers: &mut Followers,
        restart: &Restart,
        awaited: Option<Moment>,
    ) {
        if let Some(source) = self.resync.source().filter(|source| cx.upstream() != Some(*source)) {
            self.abandon_staging(cx, source);
        } else if self.resync.begin_switch(cx) {
            self.discard_open();
        }
        self.resync.install(cx, records);
        if !cx.is_epoch_durable || self.resync.discard(cx, records, followers) {
            return;
        }
        let Some(upstream) = cx.upstream().filter(|_| self.resync.is_open()) else { return };
        let hold = cx.is_staging || awaited.is_none_or(|since| !self.lacks_report(since));
        let is_due = match self.open {
            None => self.has_room(cx),
            Some(open) => cx.now >= open.resend_at(cx) || open.hold && !hold,
        };
        // Staged entries do not survive a crash.
        let durable = if cx.is_staging { 0 } else { cx.log.durable() };
        if is_due {
            self.call += 1;
            let is_first = self.unconfirmed.back().map(|(_, sent)| *sent) < awaited;
            if !hold && is_first && self.unconfirmed.len() < REPORTS_MAX {
                self.unconfirmed.push_back((self.call, cx.moment()));
            }
            let first_sent = self.open.map_or(cx.moment(), |open| open.first_sent);
            let resends =
                self.open.filter(|open| open.hold == hold).map_or(0, |open| open.resends.saturating_add(1));
            self.send(
                cx,
                restart,
                upstream,
                OpenPull { sent: cx.moment(), first_sent, hold, durable, resends },
            );
        } else if let Some(open) = self.open.filter(|open| open.durable < durable) {
            self.send(cx, restart, upstream, OpenPull { durable, ..open });
        }
        self.resync.fetch(cx, upstream);
    }

    /// Whether the disk keeps up: at most two batches wait for it.
    fn has_room(&self, cx: &Ctx) -> bool {
        let unsynced = cx.log.offset_at(cx.log.last().index) - cx.log.offset_at(cx.log.durable());
        unsynced <= 2 * cx.config.batch_bytes_max as u64 && self.resync.has_room(cx)
    }

    fn send(&mut self, cx: &mut Ctx, restart: &Restart, to: NodeId, open: OpenPull) {
        self.open = Some(open);
        let pull = Pull {
            call: self.call,
            after: self.resync.position(cx),
            durable: open.durable,
            is_caught_up: restart.counts(cx),
            witness: restart.witness(cx),
            hold: open.hold,
            heard: self.heard,
        };
        cx.send(to, Payload::Pull(pull));
    }

    /// Applies an [accepted](Self::accept) batch.
    pub(crate) fn on_entries(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        restart: &mut Restart,
        from: NodeId,
        batch: Entries,
    ) {
        let (Entries { call, entries, last, offset, age, confirmed_call, .. }, Some(open)) =
            (batch, self.open)
        else {
            return;
        };
        let sent = if call == self.call { open.sent } else { open.first_sent };
        for entry in entries {
            // A slice would keep the whole message alive.
            let entry = Bytes::copy_from_slice(&entry);
            match decode(&entry) {
                Ok((epoch, changes))
                    if epoch >= self.resync.position(cx).epoch && epoch <= cx.state.epoch =>
                {
                    self.resync.append(cx, records, epoch, entry, &changes);
                }
                // The pull stays open and is resent.
                _ => return cx.refuse(from, "invalid log entry"),
            }
        }
        self.discard_open();
        self.heard = call;
        self.leader_at = (last, offset);
        self.reported = Some(cx.moment());
        restart.extend_probation(cx, last);
        if cx.is_staging {
            return;
        }
        // The log up to `last` holds all that any leader had acknowledged at this time.
        let confirmed_call = if age == 0 { Some(call) } else { confirmed_call };
        let count = self.unconfirmed.partition_point(|(call, _)| Some(*call) <= confirmed_call);
        let earlier = self.unconfirmed.drain(..count).next_back().map(|(_, sent)| sent);
        let confirmed = sent.checked_sub(Duration::from_nanos(age)).max(earlier);
        if cx.sync == (SyncState::New { through: None })
            && restart.trusts_leader(cx, confirmed.map(|at| at.time))
        {
            cx.set_sync_state(SyncState::New { through: Some(last) });
        }
        if self.reports.len() < REPORTS_MAX {
            self.reports.extend(confirmed.map(|at| (last, at)));
        }
        while let Some((_, at)) =
            self.reports.front().copied().filter(|(index, _)| *index <= cx.log.last().index)
        {
            self.reports.pop_front();
            self.fresh = self.fresh.max(Some(at));
        }
    }

    /// Starts a rollback or state transfer after an [accepted](Self::accept) [`Payload::NoMatch`].
    pub(crate) fn on_no_match(
        &mut self,
        cx: &mut Ctx,
        followers: &mut Followers,
        from: NodeId,
        first: u64,
        base: Base,
    ) {
        if cx.sync.is_installing() {
            // The pull is repeated until the installation has ended.
            return;
        }
        let open = self.open;
        self.abandon_staging(cx, from);
        self.discard_open();
        self.resync.cancel_fetch();
        if cx.log.last() == Mark::ZERO && matches!(cx.sync, SyncState::New { .. }) {
            // An empty node has nothing to protect, so it writes the records in place.
            let through = base.mark.index;
            cx.log.restart_at(&mut cx.out, base, through);
            followers.log_replaced(&cx.log);
            return cx.set_sync_state(SyncState::Transferring { cursor: Bytes::new(), through });
        }
        let common = cx.log.common(&base);
        let own = cx.log.base().index;
        let is_intact = matches!(cx.sync, SyncState::CaughtUp | SyncState::New { .. });
        let is_usable =
            common.index >= first.max(own) && (is_intact || matches!(cx.sync, SyncState::Refetching { .. }));
        if common == cx.log.last() && is_usable {
            self.open = open;
            return cx.refuse(from, "the sender reports divergence, but the logs match");
        }
        // The leader holds all acknowledged entries, so none after the last common one was acknowledged.
        let theirs = Log::new(base.clone());
        let is_known = common != Mark::ZERO || cx.log.is_known() && theirs.is_known();
        if is_known && is_forked(cx, common, &theirs) {
            self.open = open;
            return cx.event(Event::Diverged { from, after: common });
        }
        let acknowledged = if is_known { common } else { cx.log.last() };
        self.resync.roll_back(cx, common.index.max(own), acknowledged, is_usable, is_intact.then_some(base));
    }

    pub(crate) fn on_fetched(&mut self, cx: &mut Ctx, records: &mut Records, from: NodeId, page: Fetched) {
        if cx.upstream() == Some(from) && !cx.is_discarding() {
            self.resync.on_fetched(cx, records, page);
        }
    }

    pub(crate) fn copies_read(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        id: ReadId,
        copies: &[Option<Bytes>],
    ) {
        if !cx.is_discarding() {
            self.resync.copies_read(cx, records, id, copies);
        }
    }

    pub(crate) fn rollback_read(&mut self, cx: &mut Ctx, id: ReadId, page: &Scanned) {
        self.resync.rollback_read(cx, id, page);
    }

    pub(crate) fn clear_read(
        &mut self,
        cx: &mut Ctx,
        followers: &mut Followers,
        id: ReadId,
        keyspace: KeyspaceId,
        page: Scanned,
    ) {
        self.resync.clear_read(cx, followers, id, keyspace, page);
    }

    /// Abandons the transfer from `source`, if there is one.
    pub(crate) fn abandon_staging(&mut self, cx: &mut Ctx, source: NodeId) {
        if self.resync.source() == Some(source) {
            self.resync.abandon(cx);
            self.leader_at = (0, 0);
            self.discard_open();
        }
    }

    /// When to resend the pull or the request for records.
    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        cx.upstream().filter(|_| cx.is_epoch_durable)?;
        self.open.map(|open| open.resend_at(cx)).into_iter().chain(self.resync.deadline()).min()
    }
}

impl OpenPull {
    fn resend_at(self, cx: &Ctx) -> Time {
        self.sent.time + cx.config.backoff(self.resends)
    }
}

/// Whether the entries after `common` were dropped by their own leader, which only a restore can cause. Both
/// branches may hold acknowledged writes. A backup is exempt: it can hold entries that were never synced.
fn is_forked(cx: &Ctx, common: Mark, theirs: &Log) -> bool {
    let next = |log: &Log| log.epoch_at(common.index + 1).filter(|_| log.last().index > common.index);
    let other = next(theirs).unwrap_or(cx.state.epoch);
    next(&cx.log).is_some_and(|own| own.is_related(other)) && cx.group.restore != Some(Restore::Backup)
}

const REPORTS_MAX: usize = 64;
