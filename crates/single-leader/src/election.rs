//! Promotion to leader.
//!
//! A lossless promotion begins with a pre-vote, and starts a new epoch only if it can succeed. The group
//! takes no writes while a candidate fetches entries, so the node first catches up with a leader that still
//! serves it. If the promotion then stalls, the old leader, the failed candidate and the other nodes each try
//! a lossless promotion, in that order.

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId, Time};

use super::context::Ctx;
use super::entry::{Epoch, Mark, NUMBER_MAX};
use super::error::Error;
use super::followers::Followers;
use super::io::{Promotion, RequestId};
use super::message::{Payload, Position, first_call};
use super::metadata::Restore;
use super::moment::Moment;
use super::pull::Puller;
use super::restart::Restart;
use super::role::{Candidacy, Role};
use super::sync_state::SyncState;

#[derive(Clone, Debug)]
pub(crate) struct Election {
    pre_vote: Option<PreVote>,
    last_call: u64,
    /// When this node starts a pre-vote on its own, unless it hears from a leader.
    timeout: Option<Time>,
    claim_at: Time,
    /// Whether this node has joined a rebuild since it started.
    has_joined_rebuild: bool,
}

/// A promotion that has changed nothing yet.
#[derive(Clone, Debug)]
pub(crate) struct PreVote {
    /// `None` if the election timeout started it.
    request: Option<RequestId>,
    deadline: Time,
    /// The end of the pre-vote. The remaining time is for the candidacy.
    until: Time,
    call: u64,
    ask_at: Time,
    replies: BTreeMap<NodeId, (Time, Position)>,
    began: Moment,
    /// The end of the leader's log at its first reply.
    target: Option<Mark>,
}

impl Election {
    pub(crate) fn new(cx: &Ctx) -> Self {
        let last_call = first_call(cx.boot);
        Self { pre_vote: None, last_call, timeout: None, claim_at: cx.now, has_joined_rebuild: false }
    }

    /// Starts a requested promotion. Returns the candidacy if it needs no pre-vote.
    pub(crate) fn promote(
        &mut self,
        cx: &mut Ctx,
        restart: &Restart,
        id: RequestId,
        promotion: Promotion,
        deadline: Time,
    ) -> Option<Candidacy> {
        let needed = peers_needed(cx, restart, promotion).map_err(|error| cx.reply(id, Err(error))).ok()?;
        self.supersede(cx);
        if let Role::Candidate(candidacy) = &mut cx.role {
            // The epoch that has begun serves this request too.
            candidacy.request = Some(id);
            candidacy.deadline = deadline;
            candidacy.needed = needed;
        } else if needed == 0 {
            return Some(self.candidacy(cx, Some(id), deadline, needed));
        } else {
            self.begin_pre_vote(cx, Some(id), deadline);
        }
        None
    }

    /// Fails the promotion in progress.
    fn supersede(&mut self, cx: &mut Ctx) {
        let pre_vote = self.pre_vote.take().and_then(|pre_vote| pre_vote.request);
        let candidacy = match &mut cx.role {
            Role::Candidate(candidacy) => candidacy.request.take(),
            _ => None,
        };
        pre_vote.into_iter().chain(candidacy).for_each(|id| cx.reply(id, Err(Error::Outbid)));
    }

    /// Call this before the node leaves its epoch for `next`.
    pub(crate) fn leave_epoch(&mut self, cx: &mut Ctx, next: Epoch) {
        // A restarted leader renews its epoch, which is no rival promotion.
        let kept =
            self.pre_vote.take_if(|pre_vote| pre_vote.request.is_some() && next.is_related(cx.state.epoch));
        self.supersede(cx);
        self.pre_vote = kept;
        self.time_out_after(cx, if cx.is_leader() { 1 } else { rank(cx) });
    }

    /// Exchanges the pre-vote, to carry it over a change that would end it.
    pub(crate) fn replace_pre_vote(&mut self, pre_vote: Option<PreVote>) -> Option<PreVote> {
        std::mem::replace(&mut self.pre_vote, pre_vote)
    }

    /// Sets the timeout of a node that starts or was found to be restored.
    pub(crate) fn await_leader(&mut self, cx: &Ctx, is_led: bool) {
        if cx.is_restored_leader() {
            self.time_out_after(cx, 0);
        } else if !is_led {
            self.time_out_after(cx, rank(cx));
        }
    }

    fn time_out_after(&mut self, cx: &Ctx, timeouts: u32) {
        self.timeout = Some(cx.now + timeouts * cx.config.election_timeout());
    }

    /// The epoch's candidate is alive.
    pub(crate) fn postpone_timeout(&mut self, cx: &Ctx) {
        self.timeout = self.timeout.map(|at| at.max(cx.now + cx.config.election_timeout()));
    }

    pub(crate) fn cancel_timeout(&mut self) {
        self.timeout = None;
    }

    fn begin_pre_vote(&mut self, cx: &Ctx, request: Option<RequestId>, deadline: Time) {
        self.last_call += 1;
        let until = cx.now + (deadline - cx.now) / 2;
        let call = self.last_call;
        let began = cx.moment();
        let replies = BTreeMap::new();
        self.pre_vote =
            Some(PreVote { request, deadline, until, call, ask_at: cx.now, replies, began, target: None });
    }

    /// Starts a pre-vote if the last promotion seems to have failed.
    fn check_timeout(&mut self, cx: &Ctx) {
        if self.timeout.is_none_or(|at| cx.now < at) {
            return;
        }
        self.time_out_after(cx, 1);
        let is_idle = cx.role == Role::Follower && self.pre_vote.is_none();
        let agrees = cx.group.settings.mismatch(&cx.config).is_none();
        if is_idle && agrees && can_lead(cx) && cx.state.epoch.number < NUMBER_MAX {
            self.begin_pre_vote(cx, None, cx.now + 2 * cx.config.election_timeout());
        }
    }

    /// Probes the peers, and returns the candidacy once it can succeed.
    pub(crate) fn advance_pre_vote(
        &mut self,
        cx: &mut Ctx,
        restart: &Restart,
        puller: &Puller,
    ) -> Option<Candidacy> {
        self.check_timeout(cx);
        let pre_vote = self.pre_vote.as_mut()?;
        // The sender of an old reply may have failed since.
        pre_vote.replies.retain(|_, (at, _)| cx.now <= *at + cx.config.backoff(0));
        let caught_up = pre_vote.await_catch_up(cx, puller);
        let PreVote { request, deadline, until, call, ask_at, .. } = *pre_vote;
        // Without a request, the node needs a peer to confirm that there is no leader.
        let needed = fence_size(cx, restart).max(usize::from(request.is_none())).min(cx.config.others());
        let Err(error) = pre_vote.tally(cx, needed).and(caught_up) else {
            self.pre_vote = None;
            return Some(self.candidacy(cx, request, deadline, needed));
        };
        if cx.now >= until {
            self.pre_vote = None;
            cx.reply(request?, Err(error));
        } else if cx.is_epoch_durable && cx.now >= ask_at {
            pre_vote.ask_at = cx.now + cx.config.idle;
            cx.peers().into_iter().for_each(|node| cx.send(node, Payload::Probe { call }));
        }
        None
    }

    pub(crate) fn on_position(&mut self, cx: &Ctx, from: NodeId, call: u64, position: Position) {
        let Some(pre_vote) = self.pre_vote.as_mut().filter(|pre_vote| pre_vote.call == call) else { return };
        if position.is_led && !cx.is_restored_leader() && pre_vote.request.is_none() {
            self.pre_vote = None;
            self.timeout = None;
        } else {
            pre_vote.replies.insert(from, (cx.now, position));
            if position.is_led && cx.other_leader() == Some(from) {
                pre_vote.target.get_or_insert(position.last);
            }
        }
    }

    fn candidacy(&self, cx: &Ctx, request: Option<RequestId>, deadline: Time, needed: usize) -> Candidacy {
        let wait = cx.config.backoff(0).min(deadline.since(cx.now) / 2);
        let not_before = if self.is_rebuild(cx, needed) { cx.now + wait } else { cx.now };
        Candidacy { request, deadline, needed, not_before, donor: None }
    }

    /// Returns the epoch for a candidacy. The boot ID keeps a restored node from choosing one that it has
    /// used.
    ///
    /// A backup that takes over alone starts a new cluster instance. Survivors of the old one then keep their
    /// data, also when the backup was restored into a staging group.
    pub(crate) fn next_epoch(&self, cx: &mut Ctx, candidacy: &Candidacy) -> Epoch {
        let store = StoreId::new(cx.store.get() ^ u128::from(cx.boot.get()) << 64);
        if !self.is_rebuild(cx, candidacy.needed) {
            return Epoch { number: cx.state.epoch.number + 1, store };
        }
        cx.state.history = StoreId::new(cx.state.history.get() ^ u128::from(cx.boot.get() | 1) << 64);
        Epoch { number: cx.state.epoch.number + REBUILD_EPOCHS, store }
    }

    /// Whether a promotion that fences this many peers starts a new cluster instance. A node that has joined
    /// another's rebuild takes over within that instance.
    fn is_rebuild(&self, cx: &Ctx, fenced: usize) -> bool {
        fenced == 0 && cx.group.restore == Some(Restore::Backup) && !self.has_joined_rebuild
    }

    /// Adopts another cluster instance, if this node has none, or if it is empty or a restored backup and
    /// `history` is a later rebuild of its group. Returns whether it did.
    pub(crate) fn join_instance(&mut self, cx: &mut Ctx, history: StoreId, epoch: Epoch) -> bool {
        let is_rebuild = history.get() as u64 == cx.state.history.get() as u64 && epoch > cx.state.epoch;
        let is_empty = !cx.state.is_trusted && cx.log.last() == Mark::ZERO;
        let may_join = !cx.has_log() || is_rebuild && (is_empty || cx.group.restore == Some(Restore::Backup));
        if may_join {
            self.has_joined_rebuild = cx.has_log();
            cx.state.history = history;
            cx.write_epoch_state();
        }
        may_join
    }

    /// Becomes the candidate of the epoch that has just begun.
    pub(crate) fn stand(&mut self, cx: &mut Ctx, candidacy: Candidacy) {
        self.claim_at = cx.now;
        self.timeout = None;
        cx.role = Role::Candidate(candidacy);
    }

    /// Ends a candidacy at its deadline.
    pub(crate) fn expire(&mut self, cx: &mut Ctx, followers: &Followers) {
        let Role::Candidate(Candidacy { request, deadline, needed, .. }) = cx.role else { return };
        if deadline <= cx.now {
            cx.role = Role::Follower;
            self.time_out_after(cx, rank(cx));
            let fenced = followers.fenced(None);
            request.into_iter().for_each(|id| cx.reply(id, Err(Error::Leaderless { fenced, needed })));
        }
    }

    /// Announces the epoch. A leader tells silent peers. A candidate tells all, which postpones their
    /// timeouts.
    pub(crate) fn claim(&mut self, cx: &mut Ctx, followers: &Followers) {
        if cx.role == Role::Follower || !cx.is_epoch_durable || cx.now < self.claim_at {
            return;
        }
        self.claim_at = cx.now + cx.config.idle;
        for node in cx.peers() {
            if !cx.is_leader() || followers.is_silent(cx, node) {
                cx.send(node, Payload::Claim { by: cx.config.node });
            }
        }
    }

    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        let candidacy = match &cx.role {
            Role::Candidate(Candidacy { not_before, deadline, .. }) if cx.now < *not_before => {
                Some(*not_before.min(deadline))
            }
            Role::Candidate(candidacy) => Some(candidacy.deadline),
            _ => None,
        };
        let ask_at = |pre_vote: &PreVote| if cx.is_epoch_durable { pre_vote.ask_at } else { pre_vote.until };
        let pre_vote = self.pre_vote.as_ref().map(|pre_vote| pre_vote.until.min(ask_at(pre_vote)));
        let claims = cx.role != Role::Follower && cx.is_epoch_durable && cx.config.others() > 0;
        [candidacy, pre_vote, self.timeout, claims.then_some(self.claim_at)].into_iter().flatten().min()
    }

    /// Whether a pre-vote and the timeout are pending.
    pub(crate) fn fingerprint(&self) -> (bool, bool) {
        (self.pre_vote.is_some(), self.timeout.is_some())
    }
}

impl PreVote {
    /// Fails while this node is more than one batch behind a leader that may be working. Extends the pre-vote
    /// if the leader does send entries.
    fn await_catch_up(&mut self, cx: &Ctx, puller: &Puller) -> Result<(), Error> {
        let bytes = puller.lag_bytes(cx);
        let is_far = bytes > cx.config.batch_bytes_max as u64 || cx.is_resyncing() || cx.sync.is_installing();
        // The leader's last report may be from before a partition.
        let target = self.target.or_else(|| self.replies.values().map(|(_, peer)| peer.last).max());
        let is_outdated =
            target.is_some_and(|target| target > cx.log.last() && target.index > puller.leader_at().0);
        if self.request.is_none() || cx.other_leader().is_none() || !(is_far || is_outdated) {
            return Ok(());
        }
        let began = self.began.time;
        let timeout = cx.config.election_timeout();
        let silent_at = match puller.reported() {
            Some(reported) if reported >= self.began => {
                self.until =
                    self.until.max(Time::ZERO + self.deadline.since(Time::ZERO + cx.config.backoff(1)));
                reported.time + timeout
            }
            // The leader answers probes, so the next resend of the pull should reach it.
            _ if self.target.is_some() => self.until.min(began + timeout),
            // A batch in flight can delay the answer to a probe.
            reported => {
                let in_flight = reported.filter(|_| is_far).map_or(began, |reported| reported.time + timeout);
                self.until.min(in_flight.max(began + cx.config.backoff(0)))
            }
        };
        if cx.now < silent_at { Err(Error::Behind { bytes }) } else { Ok(()) }
    }

    /// Checks that a promotion would succeed with the peers that have replied.
    fn tally(&self, cx: &Ctx, needed: usize) -> Result<(), Error> {
        if !can_lead(cx) {
            return Err(Error::Filling);
        }
        let positions = || self.replies.values().map(|(_, position)| position);
        let fenced = positions().filter(|peer| peer.witness.is_some()).count();
        if fenced < needed {
            return Err(Error::Unfenced { fenced, needed });
        }
        let newest = positions().map(|peer| peer.last).fold(cx.log.last(), Ord::max);
        if positions().any(|peer| peer.witness > Some(newest)) { Err(Error::Missing) } else { Ok(()) }
    }
}

/// Picks the peer from which a candidate catches up. Returns the candidacy once the node may lead.
pub(crate) fn campaign(cx: &mut Ctx, followers: &Followers) -> Option<Candidacy> {
    let Role::Candidate(Candidacy { needed, not_before, .. }) = cx.role else { return None };
    let may_have_rival = cx.now < not_before && followers.iter().count() < cx.config.others();
    if !cx.is_epoch_durable || followers.fenced(None) < needed || may_have_rival {
        return None;
    }
    let last = cx.log.last();
    let ahead = |is_caught_up: bool| {
        let ahead =
            followers.iter().filter(|(_, peer)| peer.is_caught_up == is_caught_up && peer.after > last);
        ahead.max_by_key(|(_, peer)| peer.after).map(|(node, _)| node)
    };
    // A forced promotion fetches nothing.
    let has_all = needed == 0 || followers.iter().all(|(_, peer)| peer.witness <= Some(last));
    // A peer that lacks records may still be the only one with the entries.
    let donor = ahead(true).or_else(|| ahead(false).filter(|_| !has_all)).filter(|_| needed > 0);
    // Fetched entries must be durable, so that the log's reported end covers all acknowledged writes.
    let has_won = has_all && donor.is_none() && can_lead(cx) && cx.log.durable() == last.index;
    let Role::Candidate(candidacy) = &mut cx.role else { return None };
    candidacy.donor = donor.or(candidacy.donor);
    has_won.then(|| candidacy.clone())
}

/// Checks that a promotion can start, and returns how many peers it must fence.
fn peers_needed(cx: &Ctx, restart: &Restart, promotion: Promotion) -> Result<usize, Error> {
    if !can_lead(cx) {
        return Err(Error::Filling);
    }
    if cx.state.epoch.number >= NUMBER_MAX {
        return Err(Error::Invalid { field: "epoch", reason: "the counter is exhausted" });
    }
    match (promotion, cx.group.settings.mismatch(&cx.config)) {
        (Promotion::Lossless, Some(field)) => Err(Error::Mismatch { field }),
        (Promotion::Lossless, None) => Ok(fence_size(cx, restart)),
        (Promotion::Forced, _) => Ok(0),
    }
}

/// Whether the records match the log. A restored node may lack entries, which a lossless promotion fetches.
fn can_lead(cx: &Ctx) -> bool {
    let is_restored = matches!(cx.sync, SyncState::New { .. }) && cx.group.restore.is_some();
    (cx.sync == SyncState::CaughtUp || is_restored && cx.log.last() != Mark::ZERO) && !cx.is_rolling_back
}

/// How many peers a lossless promotion must fence: one more if this node cannot vouch for its own log.
fn fence_size(cx: &Ctx, restart: &Restart) -> usize {
    let others = cx.config.others();
    others.min(cx.config.acknowledge.fenced(others) + usize::from(restart.witness(cx).is_none()))
}

/// How many election timeouts this node waits. The old leader waits one.
fn rank(cx: &Ctx) -> u32 {
    if cx.owns_epoch() { 2 } else { 3 + cx.config.members.range(..cx.config.node).count() as u32 }
}

/// A rebuild skips the epochs that the lost group may have used, so that their log positions are reported as
/// lost.
const REBUILD_EPOCHS: u64 = 1 << 32;
