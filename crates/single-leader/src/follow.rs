//! The follower: pulls one batch at a time and reports its position with each request.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::io::{ReadId, Urgency};

use super::entry::{Change, Epoch, Mark, decode};
use super::fill::{Fetching, Rewind};
use super::io::Event;
use super::log::{Base, Log};
use super::message::Body;
use super::node::{Node, Promise, Role};
use super::restart::Restore;
use super::staging::Staging;
use super::standing::Standing;

#[derive(Clone, Debug, Default)]
pub(crate) struct Pulling {
    /// The last question. It rises over all epochs of a boot, and each boot begins elsewhere.
    call: u64,
    /// The last question that was answered.
    heard: u64,
    /// Questions up to this one need no answer any more. An answer to any later one will do: on a slow disk, each may
    /// come only after the next was asked.
    settled: u64,
    /// The last question for records.
    pub(crate) fetches: u64,
    /// Unanswered.
    asked: Option<Asked>,
    pub(crate) fetching: Option<Fetching>,
    /// The end of the log that is being taken back.
    pub(crate) rewind: Option<Rewind>,
    pub(crate) staging: Option<Staging>,
    /// What is to be removed is being read.
    pub(crate) clearing: Option<ReadId>,
    /// How far the leader was at these moments, or later.
    known: VecDeque<(u64, Time)>,
    /// Everything that the leader had acknowledged by then is here.
    pub(crate) fresh: Option<Time>,
    /// The leader of this epoch has answered.
    pub(crate) is_led: bool,
    /// How far the leader was when last heard of, in entries and bytes.
    pub(crate) leader_at: (u64, u64),
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    at: Time,
    /// When the first of the questions that aren't settled was asked.
    since: Time,
    hold: bool,
    /// What it said to be durable.
    durable: u64,
    resends: u32,
}

impl Pulling {
    pub(crate) fn new(boot: BootId) -> Self {
        // No late answer to an earlier boot is taken for one to this.
        let first = boot.get() >> 1;
        Self { call: first, settled: first, fetches: first, ..Self::default() }
    }

    /// Another leader: what is known of the last one says nothing.
    pub(crate) fn reset(&mut self) {
        *self = Self { call: self.call, settled: self.call, fetches: self.fetches, ..Self::default() };
    }

    /// Whether the log is known not to continue in the upstream's.
    pub(crate) const fn is_replacing(&self) -> bool {
        self.rewind.is_some() || self.staging.is_some()
    }

    /// Ignores the answers to all earlier pulls.
    pub(crate) fn ask_again(&mut self) {
        (self.asked, self.settled) = (None, self.call);
    }

    /// Repeats the open pull, because its acknowledgement counts now.
    pub(crate) fn tell_again(&mut self) {
        self.asked.iter_mut().for_each(|asked| asked.durable = 0);
    }

    /// The leader is reachable but has not heard from this node.
    pub(crate) fn reset_backoff(&mut self) {
        self.asked.iter_mut().for_each(|asked| asked.resends = 0);
    }

    /// Whether the leader of this epoch has shown that this log is a prefix of its own.
    pub(crate) fn is_matched(&self) -> bool {
        self.is_led && self.leader_at.0 > 0
    }

    /// When the leader was last known to have come so far that it is here, or will be.
    pub(crate) fn newest(&self) -> Option<Time> {
        self.known.iter().map(|(_, at)| *at).chain(self.fresh).max()
    }
}

impl Node {
    /// Whom to get entries from.
    pub(crate) fn upstream(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader => None,
            Role::Candidate(candidacy) => candidacy.donor,
            Role::Replica => self.leader.filter(|leader| *leader != self.config.node),
        }
    }

    /// Asks for what is lacking, unless that was done.
    pub(crate) fn follow(&mut self) {
        if !self.speaks || self.clear() || self.take_back() {
            return;
        }
        let is_open = self.pulling.staging.as_ref().is_none_or(|staging| staging.is_open);
        let Some(upstream) = self.upstream().filter(|_| is_open) else { return };
        match self.pulling.asked {
            None if self.has_room() => self.pull(upstream),
            Some(asked) if self.now >= asked.at + self.config.backoff(asked.resends) => self.pull(upstream),
            // Somebody wants to know how far the leader is just now.
            Some(asked) if asked.hold && self.wanted_news().is_some() => self.pull(upstream),
            Some(asked) if asked.durable < self.reported() => self.tell(upstream, asked),
            _ => {}
        }
        self.fetch(upstream);
    }

    /// Whether the disk keeps up: no more than two batches wait for it.
    fn has_room(&self) -> bool {
        let waiting = self.log.offset_at(self.last().index) - self.log.offset_at(self.durable);
        let touched = self.pulling.fetching.as_ref().map_or(0, |fetching| fetching.touched.len());
        waiting <= 2 * self.config.batch_bytes_max as u64 && touched < TOUCHED_MAX && self.can_stage()
    }

    /// The index that pulls acknowledge. Staged entries do not survive a crash.
    fn reported(&self) -> u64 {
        if self.pulling.staging.is_some() { 0 } else { self.durable }
    }

    fn pull(&mut self, upstream: NodeId) {
        self.pulling.call += 1;
        let hold = self.wanted_news().is_none();
        let since = self.pulling.asked.map_or(self.now, |asked| asked.since);
        let resent = self.pulling.asked.filter(|asked| asked.hold == hold);
        let resends = resent.map_or(0, |asked| asked.resends.saturating_add(1));
        self.tell(upstream, Asked { at: self.now, since, hold, durable: 0, resends });
    }

    /// Says how far this node is, with a question that is new or was asked before.
    fn tell(&mut self, upstream: NodeId, asked: Asked) {
        let durable = self.reported();
        self.pulling.asked = Some(Asked { durable, ..asked });
        let (call, after, is_full) = (self.pulling.call, self.position(), self.counts());
        let (hold, heard) = (asked.hold, self.pulling.heard);
        let witness = self.witness();
        let body = Body::Pull { call, after, durable, is_full, witness, hold, heard };
        self.send(upstream, body, Urgency::Normal);
    }

    /// The last entry that this node can have acknowledged, if it knows.
    pub(crate) fn witness(&self) -> Option<Mark> {
        let is_here = self.standing == Standing::Full || self.standing.is_installing();
        let acknowledged = if is_here { self.floor.max(self.last()) } else { self.floor };
        (self.is_trusted && !self.is_on_probation()).then_some(acknowledged)
    }

    /// There is a leader: it has answered.
    fn led(&mut self) {
        if self.role == Role::Replica {
            (self.pulling.is_led, self.offer_at) = (true, None);
        }
    }

    pub(crate) fn entries(
        &mut self,
        from: NodeId,
        call: u64,
        after: Mark,
        entries: Vec<Bytes>,
        (last, offset, age): (u64, u64, u64),
    ) {
        let Some(asked) = self.expected(from, call).filter(|_| after == self.position()) else { return };
        self.led();
        let asked_at = if call == self.pulling.call { asked.at } else { asked.since };
        for entry in entries {
            // Its own memory: the message is a slice of something larger.
            let entry = Bytes::copy_from_slice(&entry);
            match decode(&entry) {
                Ok((epoch, changes)) if epoch >= self.position().epoch && epoch <= self.epoch => {
                    self.take(epoch, entry, &changes);
                }
                // It is asked for again, after a while.
                _ => return self.refuse(from, "invalid log entry"),
            }
        }
        (self.pulling.asked, self.pulling.heard, self.pulling.settled) = (None, call, self.pulling.call);
        self.pulling.leader_at = (last, offset);
        self.extend_probation(last);
        if self.pulling.staging.is_some() {
            return;
        }
        // What any leader had acknowledged by then is in the log up to `last`.
        let as_of = asked_at.as_nanos().checked_sub(age).map(Time::from_nanos);
        self.trust(as_of, last);
        let known = &mut self.pulling.known;
        if known.len() < KNOWN_MAX {
            known.extend(as_of.map(|as_of| (last, as_of)));
        }
        let here = self.log.last().index;
        while let Some((_, at)) = known.front().copied().filter(|(index, _)| *index <= here) {
            known.pop_front();
            self.pulling.fresh = self.pulling.fresh.max(Some(at));
        }
    }

    /// A new storage may follow another that has acknowledged more than it knows of. That is in the log up to `last`,
    /// if the leader is the right one: which it was, if it was since this storage came.
    fn trust(&mut self, as_of: Option<Time>, last: u64) {
        let is_trusted =
            self.is_trusted || self.is_bootstrapping() || as_of.is_some_and(|as_of| as_of >= self.started);
        let Standing::New { through: through @ None } = &mut self.standing else { return };
        if is_trusted {
            *through = Some(last);
            self.write_standing();
        }
    }

    /// The last question, if this answers it or one before it that asked the same.
    fn expected(&self, from: NodeId, call: u64) -> Option<Asked> {
        let is_open = self.pulling.settled < call && call <= self.pulling.call;
        let is_expected = is_open && self.upstream() == Some(from) && self.pulling.rewind.is_none();
        self.pulling.asked.filter(|_| is_expected)
    }

    /// Appends an entry and does what it says.
    pub(crate) fn take(&mut self, epoch: Epoch, entry: Bytes, changes: &[Change]) {
        if let Some(fetching) = &mut self.pulling.fetching {
            fetching.touched.extend(changes.iter().map(|change| change.key.clone()));
        }
        if self.pulling.staging.is_some() {
            return self.stage_entry(epoch, entry, changes);
        }
        self.apply(epoch, entry, changes);
    }

    /// The leader's log can't be followed from where this one ends.
    pub(crate) fn off(&mut self, from: NodeId, call: u64, first: u64, base: Base) {
        let Some(asked) = self.expected(from, call) else { return };
        self.led();
        if self.standing.is_installing() {
            // The pull is repeated until the installation has ended.
            return;
        }
        self.abandon_staging(from);
        (self.pulling.asked, self.pulling.fetching, self.pulling.settled) = (None, None, self.pulling.call);
        let own = self.log.base().index;
        if self.last() == Mark::ZERO && matches!(self.standing, Standing::New { .. }) {
            // Nothing is here yet, and the records are to be fetched.
            self.standing = Standing::Filling { cursor: Bytes::new(), through: base.mark.index };
            self.log = Log::new(base);
            self.log_replaced();
            self.durable = self.last().index;
            self.write_base();
            self.write_standing();
            return;
        }
        let common = self.log.common(&base);
        let is_exact =
            matches!(self.standing, Standing::Full | Standing::New { .. } | Standing::Mending { .. });
        let usable = common.index >= first.max(own) && is_exact;
        if common == self.last() && usable {
            // It is asked again, after a while.
            self.pulling.asked = Some(asked);
            return self.refuse(from, "the sender reports divergence, but the logs match");
        }
        // The leader has all that was acknowledged. So nothing behind their last common entry was, if that is known.
        let theirs = Log::new(base.clone());
        let is_known = common != Mark::ZERO || self.log.is_known() && theirs.is_known();
        if is_known && self.is_forked(common, &theirs) {
            self.pulling.asked = Some(asked);
            return self.event(Event::Diverged { from, after: common });
        }
        let acknowledged = if is_known { common } else { self.last() };
        let is_intact = matches!(self.standing, Standing::Full | Standing::New { .. });
        let rewind = Rewind::new(common.index.max(own), acknowledged, usable, is_intact.then_some(base));
        self.pulling.rewind = Some(rewind);
    }

    /// Whether the entries after `common` were dropped by their own leader, which only a restore can cause. Both
    /// branches may hold acknowledged writes. A backup is exempt: it can hold entries that were never synced.
    fn is_forked(&self, common: Mark, theirs: &Log) -> bool {
        let next = |log: &Log| log.epoch_at(common.index + 1).filter(|_| log.last().index > common.index);
        let other = next(theirs).unwrap_or(self.epoch);
        next(&self.log).is_some_and(|own| own.is_related(other))
            && self.group.restore != Some(Restore::Backup)
    }

    /// When to ask again, or to ask for records again.
    pub(crate) fn pull_deadline(&self) -> Option<Time> {
        self.upstream().filter(|_| self.speaks)?;
        let asked = self.pulling.asked.map(|asked| asked.at + self.config.backoff(asked.resends));
        asked.into_iter().chain(self.pulling.fetching.as_ref().map(|fetching| fetching.resend_at)).min()
    }

    /// How long ago everything that the leader had acknowledged was here.
    pub(crate) fn staleness(&self) -> Duration {
        self.pulling.fresh.map_or(Duration::MAX, |fresh| self.now.since(fresh))
    }

    /// Has all that it lacked, if its log has come so far.
    pub(crate) fn settle(&mut self) {
        if self.pulling.is_replacing() || self.standing.through().is_none_or(|through| self.durable < through)
        {
            return;
        }
        if !matches!(self.standing, Standing::New { .. }) && !self.is_trusted {
            self.standing = Standing::New { through: None };
            return self.write_standing();
        }
        self.standing = Standing::Full;
        self.write_standing();
        if !std::mem::replace(&mut self.is_trusted, true) {
            self.group.restore = None;
            self.end_probation();
            self.write_reign();
            self.write_group();
        }
        self.restart.caught_up = self.stage.newest();
        self.stage.promise(Promise::Full);
    }
}

/// How many answers of the leader are remembered until the log has come so far.
const KNOWN_MAX: usize = 64;
/// How many keys may change while records are fetched before no more entries are asked for.
const TOUCHED_MAX: usize = 65_536;
