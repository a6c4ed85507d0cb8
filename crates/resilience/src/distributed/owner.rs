//! A limiter's side as the owner of keys: it grants permits, and moves buckets to and from its peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, Time};

use super::bucket::Buckets;
use super::members::Members;
use super::peers::{Peers, Phase};
use super::quotas::Quotas;
use super::wire::hand_over::{Action, Page, Readiness, Report, Request, Response, Usage};
use super::wire::{Ask, Grant};
use super::{Cause, Config};
use crate::rate_limit::Quota;

pub(super) struct Owner {
    pub(super) peers: Peers,
    quota: Quota,
    buckets: Buckets,
}

/// The result of a request of version 2.
pub(super) enum Reply {
    Report(Report),
    /// The answer to a ping: the members that have handed over at their stops.
    Stopped(Vec<NodeId>),
    Failed(Failure),
}

/// Why a request has failed.
pub(super) struct Failure {
    pub(super) cause: Cause,
    /// Whether the peer gave no answer, not even a refusal.
    pub(super) is_silence: bool,
}

impl Failure {
    pub(super) fn refusal(cause: Cause) -> Self {
        Self { cause, is_silence: false }
    }

    pub(super) fn unavailable(reason: impl Into<String>) -> Self {
        Self::refusal(Cause::Unavailable(reason.into()))
    }
}

/// When a request was sent, and the peer's count of notices then.
#[derive(Clone, Copy, Default)]
pub(super) struct Sent {
    pub(super) at: Time,
    pub(super) notices: u64,
}

/// What an exchange has found out about a peer.
pub(super) enum Finding {
    Nothing,
    Serves,
    Problem(Cause),
}

/// A page of a stopping node's buckets.
pub(super) struct Shipment {
    /// By the nodes that will serve them.
    pub(super) usages: BTreeMap<NodeId, Vec<Usage>>,
    pub(super) next: Option<u64>,
}

impl Owner {
    pub(super) fn new(config: &Config, members: Arc<Members>) -> Self {
        Self {
            peers: Peers::new(members, config.answer_time()),
            quota: config.quota,
            buckets: Buckets::new(config.quota, config.keys),
        }
    }

    pub(super) fn quotas(&self) -> &Quotas {
        self.buckets.quotas()
    }

    pub(super) fn set_quota(&mut self, now: Time, key: u64, quota: Quota) {
        self.buckets.set_quota(now, key, quota);
    }

    /// Grants from this node's quota. It does so for any key, since the asking node may know more about the
    /// other nodes. The caller must have confirmed the majority.
    pub(super) fn grant(&mut self, now: Time, ask: Ask) -> Grant {
        let local = self.peers.members().local();
        self.buckets.grant(now, ask, |key| self.peers.route(now, key) == Some(local))
    }

    pub(super) fn is_exhausted(&mut self, now: Time, key: u64) -> bool {
        self.grant(now, Ask { key, waiting: 0, batch: 0 }).remaining == 0
    }

    pub(super) fn answer(&mut self, now: Time, from: NodeId, request: &Request) -> Response {
        if request.action == Action::Ping {
            return Response::Stopped(self.peers.majority.stopped());
        }
        if let Some(peer) = self.peers.find(from) {
            peer.quota = Some(request.quota);
            match request.action {
                Action::Fetch { has_started: true, .. } => {
                    peer.note_start();
                    self.peers.majority.note_answer(now, from);
                    self.peers.majority.set_stopped(from, false);
                }
                Action::Stopped => {
                    peer.note_stop(now);
                    self.peers.majority.set_stopped(from, true);
                }
                _ => {}
            }
        }
        let readiness = self.peers.readiness();
        let mut page = Page::default();
        match &request.action {
            Action::Fetch { members_digest, first, .. } => {
                page = self.buckets.page(now, *first);
                // With another list of members, only the sender knows which keys it may serve.
                let members = self.peers.members();
                if *members_digest == members.digest() {
                    page.usages.retain(|usage| members.precedes(usage.key, from, members.local()));
                }
            }
            Action::Probe if readiness == Readiness::Serving => self.peers.fetch_from_members(),
            Action::Store(usages) if readiness != Readiness::Stopping => {
                for usage in usages {
                    self.inherit(now, from, request.quota, *usage);
                }
            }
            _ => {}
        }
        let is_skipping = readiness == Readiness::Serving && self.peers.is_skipped(from);
        Response::Report(Report { quota: self.quota, readiness, is_skipping, page })
    }

    /// Notes the sending of a request to `node`.
    pub(super) fn send(&mut self, now: Time, node: NodeId) -> Sent {
        Sent { at: now, notices: self.peers.find(node).map_or(0, |peer| peer.notices()) }
    }

    /// Takes the reply to a fetch, a probe or a ping.
    pub(super) fn complete(
        &mut self,
        now: Time,
        node: NodeId,
        action: &Action,
        sent: Sent,
        reply: Reply,
    ) -> Finding {
        let is_probe = *action == Action::Probe;
        let mut next_page = None;
        if let Reply::Report(report) = &reply {
            next_page = report.page.next;
            self.take_report(now, node, report);
        }
        let Some(peer) = self.peers.find(node) else { return Finding::Nothing };
        match action {
            Action::Fetch { .. } => peer.advance_fetch(next_page),
            Action::Ping => peer.end_ping(),
            _ => {}
        }
        if peer.notices() != sent.notices {
            return Finding::Nothing;
        }
        let report = match reply {
            Reply::Report(report) => report,
            Reply::Stopped(nodes) => {
                self.peers.majority.note_answer(now, node);
                self.peers.majority.adopt_stopped(&nodes);
                return Finding::Nothing;
            }
            Reply::Failed(failure) => return self.fail(now, node, sent, failure),
        };
        peer.quota = Some(report.quota);
        let problem = match report.readiness {
            Readiness::Starting if is_probe => Some("it is starting, or reaches no majority"),
            Readiness::Stopping => Some("it is stopping"),
            Readiness::Starting | Readiness::Serving => None,
        };
        if is_probe && problem.is_none() {
            peer.recover();
        }
        let was_lost = self.peers.majority.is_lost();
        self.peers.majority.note_answer(now, node);
        if was_lost && !self.peers.majority.is_lost() && report.readiness == Readiness::Serving {
            self.peers.start_again();
        }
        if report.readiness != Readiness::Stopping {
            self.peers.majority.set_stopped(node, false);
        }
        if let Some(problem) = problem {
            return self.fail(now, node, sent, Failure::unavailable(problem));
        }
        if is_probe { Finding::Serves } else { Finding::Nothing }
    }

    /// Skips a node whose request has failed, unless it has started or stopped since the request was sent.
    pub(super) fn fail(&mut self, now: Time, node: NodeId, sent: Sent, failure: Failure) -> Finding {
        let Some(peer) = self.peers.find(node).filter(|peer| peer.notices() == sent.notices) else {
            return Finding::Nothing;
        };
        peer.skip(sent.at);
        if failure.is_silence {
            self.peers.majority.note_silence(node);
        } else {
            self.peers.majority.note_answer(now, node);
        }
        Finding::Problem(failure.cause)
    }

    /// The page of buckets that begins at the key `first`, for the nodes that serve them after this one.
    pub(super) fn shipment(&self, now: Time, first: u64) -> Shipment {
        let local = self.peers.members().local();
        let page = self.buckets.page(now, first);
        let mut usages = BTreeMap::<NodeId, Vec<Usage>>::new();
        for usage in page.usages {
            if let Some(successor) = self.peers.successors(usage.key).find(|node| *node != local) {
                usages.entry(successor).or_default().push(usage);
            }
        }
        Shipment { usages, next: page.next }
    }

    fn take_report(&mut self, now: Time, from: NodeId, report: &Report) {
        if report.is_skipping && matches!(self.peers.phase(), Phase::Starting { .. }) {
            self.peers.set_phase(Phase::Starting { has_stand_in: true });
        }
        let local = self.peers.members().local();
        for usage in &report.page.usages {
            if self.peers.members().contains(from) {
                if self.peers.members().precedes(usage.key, local, from) {
                    self.buckets.merge(now, report.quota, *usage);
                }
                continue;
            }
            // The first successor may be a new member that has never heard of the removed one.
            if self.peers.successors(usage.key).take(2).any(|node| node == local) {
                self.inherit(now, from, report.quota, *usage);
            }
        }
    }

    /// Takes a bucket of a node that leaves. If a third node serves the key, this node asks it to fetch the
    /// bucket.
    fn inherit(&mut self, now: Time, leaving: NodeId, quota: Quota, usage: Usage) {
        self.buckets.merge(now, quota, usage);
        let successor = self.peers.successors(usage.key).find(|node| *node != leaving);
        if let Some(peer) = successor.and_then(|node| self.peers.find(node)) {
            peer.probe();
        }
    }
}
