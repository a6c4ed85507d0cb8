//! One limiter on one node. It takes the time as an argument and performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_core::{NodeId, Time};
use tokio::sync::oneshot;

use super::config::RETRY_INTERVAL;
use super::lease::{Decision, Lease, Terms, too_many_keys};
use super::members::Members;
use super::owner::{Failure, Finding, Owner, Sent};
use super::peers::Phase;
use super::quotas::Quotas;
use super::scale::Scale;
use super::table::Table;
use super::wire::hand_over::Readiness;
use super::wire::{ASKS_MAX, Ask, Request, Response};
use super::{Cause, Config};
use crate::rate_limit::Quota;

pub(super) struct State {
    /// After a change to it, call [`reroute`](Self::reroute).
    pub(super) owner: Owner,
    config: Config,
    /// For the keys with the default quota.
    terms: Terms,
    /// The keys that this node checks.
    leases: Table<Lease>,
    queues: BTreeMap<NodeId, Queue>,
    /// The keys whose checks wait until this node has started, or has confirmed its majority.
    parked: Vec<u64>,
    /// The work that the caller must start.
    jobs: Vec<Job>,
    is_stopped: bool,
}

/// A series of requests to one node. There is at most one job of each kind for a node.
#[derive(Clone, Copy)]
pub(super) enum Job {
    /// Send each [`State::next_request`].
    Lease(NodeId),
    /// Run each `Peers::next_step`.
    Exchange(NodeId),
}

/// The keys for the next requests to one node. It exists while its [`Job::Lease`] runs, or that node counts
/// as slow.
#[derive(Default)]
struct Queue {
    /// Each is in `leases`, so that table's capacity bounds them.
    keys: VecDeque<u64>,
    has_job: bool,
    /// The request in flight.
    sent: Sent,
    /// When a check last reached its deadline.
    missed_deadline_at: Option<Time>,
}

impl Queue {
    fn is_slow(&self, now: Time) -> bool {
        self.missed_deadline_at.is_some_and(|at| now.since(at) < RETRY_INTERVAL)
    }
}

pub(crate) enum Check {
    Decided(Decision),
    Waiting(Waiter),
}

/// A check that waits for its key's owner. Without a decision, it uses this node's share.
pub(crate) struct Waiter {
    pub(super) key: u64,
    pub(super) decision: oneshot::Receiver<Decision>,
}

impl State {
    pub(super) fn new(config: Config, members: Arc<Members>) -> Self {
        Self {
            terms: terms(&config, config.quota, members.count()),
            owner: Owner::new(&config, members),
            leases: Table::new(config.keys),
            queues: BTreeMap::new(),
            parked: Vec::new(),
            jobs: Vec::new(),
            is_stopped: false,
            config,
        }
    }

    pub(super) fn batch_max(&self) -> u32 {
        self.terms.batch_max
    }

    pub(super) fn is_settled(&self) -> bool {
        self.is_stopped || self.owner.peers.is_settled()
    }

    pub(super) fn has_rechecked(&self) -> bool {
        self.is_stopped || !self.owner.peers.is_rechecking()
    }

    pub(super) fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs)
    }

    /// Leases stay valid, and a queued key goes to its previous owner once more.
    pub(super) fn set_members(&mut self, now: Time, members: Arc<Members>) {
        self.terms = terms(&self.config, self.config.quota, members.count());
        self.queues.retain(|node, queue| queue.has_job || members.contains(*node));
        self.owner.peers.set_members(now, members);
    }

    /// Changes the quota of one key. The caller has checked that there is room for it.
    pub(super) fn set_quota(&mut self, now: Time, key: u64, quota: Quota) {
        let before = self.owner.quotas().of(key);
        if quota == before {
            return;
        }
        self.owner.set_quota(now, key, quota);
        let terms = self.terms_of(key);
        if let Some(lease) = self.leases.find(key) {
            lease.change_quota(Scale(before), terms, now);
        }
    }

    pub(super) fn check(&mut self, now: Time, key: u64) -> Check {
        let terms = self.terms_of(key);
        // Any permit for an untracked key would be in addition to its quota on the other nodes.
        let Some(lease) = find_or_add_lease(&mut self.leases, self.owner.quotas(), now, key) else {
            return Check::Decided(Err(too_many_keys()));
        };
        lease.count_check(now);
        let decision = lease.decide(now);
        if self.is_stopped {
            return Check::Decided(decision.unwrap_or_else(|| lease.decide_by_share(terms, now)));
        }
        let peers = &self.owner.peers;
        let is_starting = matches!(peers.phase(), Phase::Starting { .. });
        let is_local = !is_starting && peers.route(now, key) == Some(peers.members().local());
        if let Some(decision) = decision.filter(|_| is_local) {
            return Check::Decided(decision);
        }
        // A rejection needs no majority.
        if is_local && (self.confirm_majority(now) || self.owner.is_exhausted(now, key)) {
            let lease = self.leases.entry(key);
            let ask = Ask { key, waiting: lease.count_wanted().saturating_add(1), batch: 0 };
            lease.add(terms, now, ask, self.owner.grant(now, ask));
            return Check::Decided(lease.decide(now).expect("a grant has a permit, or the time of the next"));
        }

        let lease = self.leases.entry(key);
        let needs_permits = decision.is_none() || lease.next_batch(terms, now) > 0;
        let check = match decision {
            Some(decision) => Check::Decided(decision),
            None => match lease.wait() {
                Ok(decision) => Check::Waiting(Waiter { key, decision }),
                Err(rejected) => Check::Decided(Err(rejected)),
            },
        };
        if needs_permits && !lease.is_requested {
            self.request(now, key);
        }
        check
    }

    /// Returns whether a majority has answered recently enough for a grant, and pings the members to keep it
    /// so.
    pub(super) fn confirm_majority(&mut self, now: Time) -> bool {
        if self.owner.peers.renew_majority(now) {
            self.start_exchanges();
        }
        self.owner.peers.majority.is_confirmed(now)
    }

    /// Whether this node serves, but must hear from more members before it grants.
    pub(super) fn awaits_majority(&mut self, now: Time) -> bool {
        !self.is_stopped && self.owner.peers.readiness() == Readiness::Serving && !self.confirm_majority(now)
    }

    /// Notes that a check of `key` has reached its deadline. Its request can still succeed.
    pub(super) fn note_missed_deadline(&mut self, now: Time, key: u64) {
        let node = self.owner.peers.route(now, key);
        if let Some(queue) = node.and_then(|node| self.queues.get_mut(&node)) {
            queue.missed_deadline_at = Some(now);
        }
    }

    /// Decides a check whose owner has not answered in time, or whose key no node serves.
    pub(super) fn check_share(&mut self, now: Time, key: u64) -> Decision {
        let terms = self.terms_of(key);
        let lease =
            find_or_add_lease(&mut self.leases, self.owner.quotas(), now, key).ok_or_else(too_many_keys)?;
        // The answer may have arrived just now.
        if let Some(decision) = lease.decide(now) {
            return decision;
        }
        let mut decision = if lease.is_requested {
            lease.decide_on_credit(terms, now)
        } else {
            lease.decide_by_share(terms, now)
        };
        // The share can take hours to refill, but the owner or the next node will soon answer.
        if let Err(rejected) = &mut decision {
            rejected.retry_after = rejected.retry_after.map(|wait| wait.min(RETRY_INTERVAL));
        }
        decision
    }

    /// The next request to a node, whose result must be passed to [`complete`](Self::complete). `None` ends
    /// the job.
    pub(super) fn next_request(&mut self, now: Time, node: NodeId) -> Option<Request> {
        let queue = self.queues.get_mut(&node)?;
        if queue.keys.is_empty() {
            queue.has_job = false;
            if !queue.is_slow(now) {
                self.queues.remove(&node);
            }
            return None;
        }
        let mut request = Request { quota: self.config.quota, asks: Vec::new() };
        queue.sent = self.owner.send(now, node);
        let keys = Vec::from_iter(queue.keys.drain(..queue.keys.len().min(ASKS_MAX)));
        for key in keys {
            let terms = self.terms_of(key);
            let lease = self.leases.entry(key);
            let batch = lease.next_batch(terms, now);
            request.asks.push(Ask { key, waiting: lease.count_wanted(), batch });
        }
        Some(request)
    }

    /// Takes the response to a request, however late it is.
    pub(super) fn complete(
        &mut self,
        now: Time,
        node: NodeId,
        request: &Request,
        response: Result<Response, Failure>,
    ) -> Finding {
        let finding = match response {
            Ok(Response::Granted { members_digest, grants }) if grants.len() == request.asks.len() => {
                for (ask, grant) in request.asks.iter().zip(grants) {
                    let terms = self.terms_of(ask.key);
                    let lease = self.leases.entry(ask.key);
                    lease.add(terms, now, *ask, grant);
                    lease.serve_waiters(terms, now);
                }
                self.note_contact(now, node);
                self.assess(now, node, members_digest)
            }
            Ok(Response::Granted { .. }) => {
                self.fail(now, node, Failure::unavailable("its response is for another request"))
            }
            Ok(Response::UnknownLimiter) => self.fail(now, node, Failure::refusal(Cause::UnknownLimiter)),
            Err(failure) => self.fail(now, node, failure),
        };
        // Checks still wait if the request has failed, or if they arrived after it was sent.
        for ask in &request.asks {
            self.request_for_waiters(now, ask.key);
        }
        finding
    }

    /// Notes a peer's request for permits.
    pub(super) fn note_request(&mut self, now: Time, from: NodeId, request: &Request) {
        let peers = &mut self.owner.peers;
        let local = peers.members().local();
        if request.asks.iter().any(|ask| peers.route(now, ask.key) != Some(local)) {
            peers.majority.note_takeover_request(now);
        }
        self.note_contact(now, from);
    }

    /// Counts a grant or a request for permits towards the majority. Both show a link that works in both
    /// directions, because a node sends no further request after one has failed.
    fn note_contact(&mut self, now: Time, node: NodeId) {
        if !self.owner.peers.is_skipped(node) {
            self.owner.peers.majority.note_answer(now, node);
        }
    }

    /// Acts on a change of the peers or of this node's phase: waiting checks go to the nodes that now serve
    /// their keys.
    pub(super) fn reroute(&mut self, now: Time) {
        if self.is_stopped {
            return;
        }
        self.owner.peers.finish_start();
        self.start_exchanges();
        let mut keys = std::mem::take(&mut self.parked);
        for (node, queue) in &mut self.queues {
            if self.owner.peers.is_skipped(*node) {
                keys.extend(queue.keys.drain(..));
            }
        }
        for key in keys {
            self.request_for_waiters(now, key);
        }
    }

    /// Notes that a peer has started. It may have a higher quota than the node that has named the time of a
    /// key's next permit.
    pub(super) fn forget_exhaustion(&mut self) {
        for lease in self.leases.entries() {
            lease.forget_exhaustion();
        }
    }

    /// From now on, all keys use this node's share.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        for lease in self.leases.entries() {
            lease.is_requested = false;
            lease.release_waiters();
        }
    }

    fn terms_of(&self, key: u64) -> Terms {
        let quota = self.owner.quotas().of(key);
        if quota == self.config.quota { self.terms } else { terms(&self.config, quota, self.terms.members) }
    }

    fn start_exchanges(&mut self) {
        self.jobs.extend(self.owner.peers.take_new_tasks().into_iter().map(Job::Exchange));
    }

    fn request_for_waiters(&mut self, now: Time, key: u64) {
        let lease = self.leases.entry(key);
        lease.is_requested = false;
        if lease.needs_permits() {
            self.request(now, key);
        }
    }

    /// Gets permits for `key` from the node that serves it.
    fn request(&mut self, now: Time, key: u64) {
        let route = self.owner.peers.route(now, key);
        let local = self.owner.peers.members().local();
        let is_starting = matches!(self.owner.peers.phase(), Phase::Starting { .. });
        let must_wait = is_starting || (route == Some(local) && !self.confirm_majority(now));
        let terms = self.terms_of(key);
        let lease = self.leases.entry(key);
        match route {
            Some(node) if node != local => {
                lease.is_requested = true;
                let queue = self.queues.entry(node).or_default();
                queue.keys.push_back(key);
                if !queue.has_job {
                    queue.has_job = true;
                    self.jobs.push(Job::Lease(node));
                }
            }
            _ if must_wait => {
                lease.is_requested = true;
                self.parked.push(key);
            }
            Some(_) => {
                let ask = Ask { key, waiting: lease.count_wanted(), batch: 0 };
                lease.add(terms, now, ask, self.owner.grant(now, ask));
                lease.serve_waiters(terms, now);
            }
            None => {
                lease.forgive_debt();
                lease.release_waiters();
            }
        }
    }

    /// What is wrong with a node that has granted a request.
    fn assess(&mut self, now: Time, node: NodeId, members_digest: u64) -> Finding {
        // A late grant must not clear the problem for which the node is skipped.
        if self.owner.peers.is_skipped(node) {
            return Finding::Nothing;
        }
        if members_digest != self.owner.peers.members().digest() {
            return Finding::Problem(Cause::OtherMembers);
        }
        let quota = self.owner.peers.find(node).and_then(|peer| peer.quota);
        if let Some(quota) = quota.filter(|quota| *quota != self.config.quota) {
            return Finding::Problem(Cause::OtherQuota(quota));
        }
        if self.queues.get(&node).is_some_and(|queue| queue.is_slow(now)) {
            return Finding::Problem(Cause::Slow);
        }
        Finding::Serves
    }

    fn fail(&mut self, now: Time, node: NodeId, failure: Failure) -> Finding {
        let queue = self.queues.entry(node).or_default();
        queue.missed_deadline_at = None;
        let finding = self.owner.fail(now, node, queue.sent, failure);
        self.reroute(now);
        finding
    }
}

/// A key that is forgotten can borrow again, so a debt is dropped only if the table is full.
fn find_or_add_lease<'a>(
    leases: &'a mut Table<Lease>,
    quotas: &Quotas,
    now: Time,
    key: u64,
) -> Option<&'a mut Lease> {
    if !leases.has_room_for(key) {
        leases.sweep(|key, lease| lease.is_unused(quotas.scale_of(key), now));
    }
    leases.find_or_add(key, |key, lease| lease.is_unused(quotas.scale_of(key), now) && !lease.has_debt())
}

fn terms(config: &Config, quota: Quota, members: u32) -> Terms {
    Terms { scale: Scale(quota), members, batch_max: config.batch_max_for(quota, members) }
}
