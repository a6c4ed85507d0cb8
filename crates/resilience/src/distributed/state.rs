//! One limiter on one node. It takes the time as an argument and performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_core::{NodeId, Time};
use tokio::sync::oneshot;

use super::bucket::{Bucket, Scale};
use super::config::{LEASE_TIME, RETRY_INTERVAL};
use super::lease::{Decision, Lease, Terms, too_many_keys};
use super::members::Members;
use super::table::Table;
use super::wire::{ASKS_MAX, Ask, Grant, Request, Response};
use super::{Cause, Config};

pub(super) struct State {
    config: Config,
    members: Arc<Members>,
    terms: Terms,
    /// The keys that this node checks.
    leases: Table<Lease>,
    /// The keys for which this node grants permits.
    buckets: Table<Bucket>,
    owners: BTreeMap<NodeId, Owner>,
    is_stopped: bool,
}

/// This node's dealings with another.
#[derive(Default)]
struct Owner {
    /// The keys for the next request. Each is in `leases`, so that table's capacity bounds them.
    queue: VecDeque<u64>,
    /// Whether a request is in flight or about to be sent. There is one at a time.
    is_called: bool,
    /// Set while the owner's keys use this node's share: when it may be asked again.
    retry_at: Option<Time>,
    /// When a check last reached its deadline although no request had failed.
    missed_deadline_at: Option<Time>,
}

impl Owner {
    /// Forgets a failure after which no check has needed the owner for a lease time. The owner has probably recovered, and
    /// the share would reject a burst that is within the quota.
    fn forget_old_failure(&mut self, now: Time) {
        if !self.is_called && self.retry_at.is_some_and(|retry_at| now.since(retry_at) > LEASE_TIME) {
            self.retry_at = None;
        }
    }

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

pub(super) struct Checked {
    pub(super) check: Check,
    /// An owner that must now be sent each [`State::next_request`].
    pub(super) call: Option<NodeId>,
}

impl State {
    pub(super) fn new(config: Config, members: Arc<Members>) -> Self {
        Self {
            terms: terms(&config, &members),
            leases: Table::new(config.keys),
            buckets: Table::new(config.keys),
            owners: BTreeMap::new(),
            is_stopped: false,
            config,
            members,
        }
    }

    pub(super) fn batch_max(&self) -> u32 {
        self.terms.batch_max
    }

    pub(super) fn owner(&self, key: u64) -> NodeId {
        self.members.owner(key)
    }

    /// Leases stay valid, and a queued key goes to its previous owner once more.
    pub(super) fn set_members(&mut self, members: Arc<Members>) {
        self.terms = terms(&self.config, &members);
        self.owners.retain(|node, owner| owner.is_called || members.nodes().contains(node));
        self.members = members;
    }

    pub(super) fn check(&mut self, now: Time, key: u64) -> Checked {
        let terms = self.terms;
        let node = self.members.owner(key);
        // Any permit for an untracked key would be in addition to its quota on the other nodes.
        let Some(lease) = self.leases.find_or_add(key, |lease| lease.is_unused(terms, now)) else {
            return Checked { check: Check::Decided(Err(too_many_keys())), call: None };
        };
        lease.count_check(now);
        let decision = lease.decide(terms, now);
        if self.is_stopped {
            let decision = decision.unwrap_or_else(|| lease.decide_by_share(terms, now));
            return Checked { check: Check::Decided(decision), call: None };
        }
        if node == self.members.local() {
            return Checked { check: Check::Decided(self.check_own_key(now, key, decision)), call: None };
        }

        let owner = self.owners.entry(node).or_default();
        owner.forget_old_failure(now);
        let needs_permits = decision.is_none() || lease.next_batch(terms, now) > 0;
        let check = match decision {
            Some(decision) => Check::Decided(decision),
            None if owner.retry_at.is_some() => Check::Decided(lease.decide_by_share(terms, now)),
            None => match lease.wait() {
                Ok(decision) => Check::Waiting(Waiter { key, decision }),
                Err(rejected) => Check::Decided(Err(rejected)),
            },
        };
        let may_ask = owner.retry_at.is_none_or(|retry_at| now >= retry_at && !owner.is_called);
        let mut call = None;
        if needs_permits && may_ask && !lease.is_requested {
            lease.is_requested = true;
            owner.queue.push_back(key);
            if !owner.is_called {
                owner.is_called = true;
                call = Some(node);
            }
        }
        Checked { check, call }
    }

    /// Notes that a check of `key` has reached its deadline. Its request can still succeed, if it waited behind another.
    pub(super) fn note_missed_deadline(&mut self, now: Time, key: u64) {
        let Some(owner) = self.owners.get_mut(&self.members.owner(key)) else { return };
        if owner.retry_at.is_none() {
            owner.missed_deadline_at = Some(now);
        }
    }

    /// Decides a check whose owner has not answered in time.
    pub(super) fn check_share(&mut self, now: Time, key: u64) -> Decision {
        let terms = self.terms;
        match self.leases.find_or_add(key, |lease| lease.is_unused(terms, now)) {
            Some(lease) => lease.decide_by_share(terms, now),
            None => Err(too_many_keys()),
        }
    }

    /// The owner leases as the other nodes do. Otherwise their reservations would leave it no permits under overload.
    fn check_own_key(&mut self, now: Time, key: u64, decision: Option<Decision>) -> Decision {
        let terms = self.terms;
        let lease = self.leases.entry(key);
        let ask = Ask { key, waiting: decision.is_none().into(), batch: lease.next_batch(terms, now) };
        if ask.waiting > 0 || ask.batch > 0 {
            lease.add(terms, now, ask, grant(&mut self.buckets, terms.scale, now, ask));
        }
        decision.or_else(|| lease.decide(terms, now)).expect("a grant has a permit, or the time of the next")
    }

    /// Answers another node. It grants also for keys that it does not own, since the other may have newer members.
    pub(super) fn answer(&mut self, now: Time, request: &Request) -> Response {
        if request.quota != self.config.quota {
            return Response::OtherQuota(self.config.quota);
        }
        let scale = self.terms.scale;
        let grants = request.asks.iter().map(|ask| grant(&mut self.buckets, scale, now, *ask)).collect();
        Response::Granted { members_digest: self.members.digest(), grants }
    }

    /// The next request to an owner, whose result must be passed to [`complete`](Self::complete). `None` ends the calls.
    pub(super) fn next_request(&mut self, now: Time, node: NodeId) -> Option<Request> {
        let owner = self.owners.get_mut(&node)?;
        if owner.queue.is_empty() {
            owner.is_called = false;
            return None;
        }
        let mut asks = Vec::new();
        for key in owner.queue.drain(..owner.queue.len().min(ASKS_MAX)) {
            let lease = self.leases.entry(key);
            asks.push(Ask { key, waiting: lease.count_waiters(), batch: lease.next_batch(self.terms, now) });
        }
        Some(Request { quota: self.config.quota, asks })
    }

    /// Takes the response to a request, or the text of its error. Returns what is wrong with the owner, if anything.
    pub(super) fn complete(
        &mut self,
        now: Time,
        node: NodeId,
        request: &Request,
        response: Result<Response, String>,
    ) -> Option<Cause> {
        let cause = match response {
            Ok(Response::Granted { members_digest, grants }) if grants.len() == request.asks.len() => {
                self.add_grants(now, node, &request.asks, &grants);
                if members_digest != self.members.digest() {
                    return Some(Cause::OtherMembers);
                }
                let is_slow = self.owners.get(&node).is_some_and(|owner| owner.is_slow(now));
                return is_slow.then_some(Cause::Slow);
            }
            Ok(Response::Granted { .. }) => Cause::Unavailable("its response is for other keys".to_owned()),
            Ok(Response::UnknownLimiter) => Cause::UnknownLimiter,
            Ok(Response::OtherQuota(quota)) => Cause::OtherQuota(quota),
            Err(error) => Cause::Unavailable(error),
        };
        let owner = self.owners.entry(node).or_default();
        owner.retry_at = Some(now + RETRY_INTERVAL);
        for key in request.asks.iter().map(|ask| ask.key).chain(owner.queue.drain(..)) {
            let lease = self.leases.entry(key);
            lease.is_requested = false;
            lease.release_waiters();
        }
        Some(cause)
    }

    /// From now on, all keys use this node's share.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        for lease in self.leases.entries() {
            lease.is_requested = false;
            lease.release_waiters();
        }
    }

    fn add_grants(&mut self, now: Time, node: NodeId, asks: &[Ask], grants: &[Grant]) {
        let owner = self.owners.entry(node).or_default();
        owner.retry_at = None;
        for (ask, grant) in asks.iter().zip(grants) {
            let lease = self.leases.entry(ask.key);
            lease.add(self.terms, now, *ask, *grant);
            lease.serve_waiters(self.terms, now);
            // Checks that arrived after the request was sent may still wait. If the key has moved, they use this node's
            // share. Otherwise a steady load would keep the key at its previous owner, which would grant a second quota.
            if self.members.owner(ask.key) != node {
                lease.release_waiters();
            }
            lease.is_requested = lease.count_waiters() > 0;
            if lease.is_requested {
                owner.queue.push_back(ask.key);
            }
        }
    }
}

fn terms(config: &Config, members: &Members) -> Terms {
    Terms {
        scale: Scale(config.quota),
        members: members.count(),
        batch_max: config.batch_max_for(members.count()),
    }
}

fn grant(buckets: &mut Table<Bucket>, scale: Scale, now: Time, ask: Ask) -> Grant {
    match buckets.find_or_add(ask.key, |bucket| bucket.is_full(scale, now)) {
        Some(bucket) => bucket.grant(scale, now, ask),
        None => Grant::TABLE_FULL,
    }
}
