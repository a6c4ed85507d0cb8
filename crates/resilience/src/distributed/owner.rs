//! A limiter's side as the owner of keys: it grants permits, and moves buckets to and from its peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, Time};

use super::bucket::Buckets;
use super::members::Members;
use super::peers::{Peers, Phase};
use super::wire::hand_over::{Action, Page, Readiness, Report, Request, Usage};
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
    /// The peer has the limiter, but speaks only version 1.
    Legacy,
    Failed(Cause),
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
            peers: Peers::new(members),
            quota: config.quota,
            buckets: Buckets::new(config.quota, config.keys),
        }
    }

    /// Grants from this node's quota. It does so for any key, since the asking node may know more about the
    /// other nodes.
    pub(super) fn grant(&mut self, now: Time, ask: Ask) -> Grant {
        let local = self.peers.members().local();
        self.buckets.grant(now, ask, |key| self.peers.route(now, key) == Some(local))
    }

    pub(super) fn answer(&mut self, now: Time, from: NodeId, request: &Request) -> Report {
        let readiness = self.peers.readiness();
        if let Some(peer) = self.peers.find(from) {
            peer.quota = Some(request.quota);
            peer.is_legacy = false;
            match request.action {
                Action::Fetch { has_started: true, .. } => peer.note_start(),
                Action::Stopped => peer.note_stop(now),
                _ => {}
            }
        }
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
        Report { quota: self.quota, readiness, is_skipping, page }
    }

    /// Takes the reply to a fetch or a probe. `notices` is the peer's count from when the request was sent.
    pub(super) fn complete(
        &mut self,
        now: Time,
        node: NodeId,
        action: &Action,
        notices: u64,
        reply: Reply,
    ) -> Finding {
        let is_probe = *action == Action::Probe;
        let mut next_page = None;
        if let Reply::Report(report) = &reply {
            next_page = report.page.next;
            self.take_report(now, node, report);
        }
        let Some(peer) = self.peers.find(node) else { return Finding::Nothing };
        if !is_probe {
            peer.advance_fetch(next_page);
        }
        if peer.notices() != notices {
            return Finding::Nothing;
        }
        let problem = match reply {
            Reply::Report(report) => {
                peer.quota = Some(report.quota);
                peer.is_legacy = false;
                match report.readiness {
                    Readiness::Starting if is_probe => Some(Cause::Unavailable("it is starting".to_owned())),
                    Readiness::Stopping => Some(Cause::Unavailable("it is stopping".to_owned())),
                    Readiness::Starting | Readiness::Serving => None,
                }
            }
            Reply::Legacy => {
                peer.is_legacy = true;
                None
            }
            Reply::Failed(cause) => Some(cause),
        };
        if let Some(cause) = problem {
            peer.skip(now);
            return Finding::Problem(cause);
        }
        if !is_probe {
            return Finding::Nothing;
        }
        peer.recover();
        Finding::Serves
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
