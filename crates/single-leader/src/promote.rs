//! Promotion to leader.
//!
//! A lossless promotion polls the peers first, and starts a new epoch only if it can succeed. If it then stalls, the
//! old leader, the failed candidate and the other nodes each try a lossless promotion, in that order.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::io::Urgency;

use super::entry::{Mark, NUMBER_MAX};
use super::error::Error;
use super::io::{Promotion, Reply, RequestId};
use super::message::Body;
use super::node::{Node, Promise, Role};
use super::standing::Standing;

/// A promotion that has changed nothing yet.
#[derive(Clone, Debug)]
pub(crate) struct Canvass {
    /// Nobody's, if the node offers itself.
    pub(crate) request: Option<RequestId>,
    deadline: Time,
    /// The rest of the time is for the promotion itself.
    until: Time,
    call: u64,
    ask_at: Time,
    heard: BTreeMap<NodeId, Standpoint>,
}

/// How another node stands.
#[derive(Clone, Copy, Debug)]
struct Standpoint {
    at: Time,
    last: Mark,
    witness: Option<Mark>,
}

/// A promotion that has begun an epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Candidacy {
    request: Option<RequestId>,
    deadline: Time,
    /// How many of the others must have heard of the epoch.
    needed: usize,
    /// A rebuild waits until then, or until all peers follow, so that it can yield to a concurrent one.
    not_before: Time,
    /// Who has more than this node.
    pub(crate) donor: Option<NodeId>,
}

impl Node {
    pub(crate) fn promote(&mut self, id: RequestId, promotion: Promotion, deadline: Time) {
        if self.role == Role::Leader {
            return self.reply(id, Ok(Reply::Leads(self.epoch)));
        }
        if !self.can_lead() {
            return self.reply(id, Err(Error::Filling));
        }
        if self.epoch.number >= NUMBER_MAX {
            return self
                .reply(id, Err(Error::Invalid { field: "epoch", reason: "the counter is exhausted" }));
        }
        let needed = match (promotion, self.group.settings.mismatch(&self.config)) {
            (Promotion::Lossless, Some(field)) => return self.reply(id, Err(Error::Mismatch { field })),
            (Promotion::Lossless, None) => self.fence_size(),
            (Promotion::Forced, _) => 0,
        };
        self.outbid();
        if let Role::Candidate(candidacy) = &mut self.role {
            // The epoch that has begun serves this one too.
            (candidacy.request, candidacy.deadline, candidacy.needed) = (Some(id), deadline, needed);
        } else if needed == 0 {
            self.begin_epoch(Some(id), deadline, needed);
        } else {
            self.begin_canvass(Some(id), deadline);
        }
    }

    /// Whether the records match the log. A restored node may lack entries, which a lossless promotion fetches.
    fn can_lead(&self) -> bool {
        let is_restored = matches!(self.standing, Standing::New { .. }) && self.group.restore.is_some();
        let is_exact = self.standing == Standing::Full || is_restored && self.last() != Mark::ZERO;
        is_exact && self.pulling.rewind.is_none()
    }

    /// How many peers a lossless promotion must fence: one more if this node cannot vouch for its own log.
    fn fence_size(&self) -> usize {
        let others = self.config.others();
        others.min(self.config.acknowledge.fenced(others) + usize::from(self.witness().is_none()))
    }

    /// Another promotion has taken the place of the one that was asked for.
    pub(crate) fn outbid(&mut self) {
        let canvass = self.canvass.take().and_then(|canvass| canvass.request);
        let candidacy = match &mut self.role {
            Role::Candidate(candidacy) => candidacy.request.take(),
            _ => None,
        };
        canvass.into_iter().chain(candidacy).for_each(|id| self.reply(id, Err(Error::Outbid)));
    }

    fn begin_canvass(&mut self, request: Option<RequestId>, deadline: Time) {
        self.canvasses += 1;
        self.canvass = Some(Canvass {
            request,
            deadline,
            until: self.now + (deadline - self.now) / 2,
            call: self.canvasses,
            ask_at: self.now,
            heard: BTreeMap::new(),
        });
    }

    /// Asks the others how they stand, and begins an epoch once it can succeed.
    pub(crate) fn canvass(&mut self) {
        self.offer();
        let Some(canvass) = &mut self.canvass else { return };
        // Who was there a while ago may be gone.
        let patience = self.config.idle + self.config.resend_after;
        canvass.heard.retain(|_, standpoint| self.now <= standpoint.at + patience);
        let Canvass { request, deadline, until, call, ask_at, .. } = *canvass;
        // Alone, a node that offers itself can't know that there is no leader.
        let needed = self.fence_size().max(usize::from(request.is_none())).min(self.config.others());
        let outlook = self.outlook(needed);
        if outlook.is_ok() {
            self.canvass = None;
            return self.begin_epoch(request, deadline, needed);
        }
        if self.now >= until {
            self.canvass = None;
            if let (Some(id), Err(error)) = (request, outlook) {
                self.reply(id, Err(error));
            }
            return;
        }
        if self.speaks && self.now >= ask_at {
            self.canvass.iter_mut().for_each(|canvass| canvass.ask_at = self.now + self.config.idle);
            for node in self.others() {
                self.send(node, Body::Canvass { call }, Urgency::Normal);
            }
        }
    }

    /// Whether a promotion would succeed with those that have answered.
    fn outlook(&self, needed: usize) -> Result<(), Error> {
        let Some(Canvass { heard, .. }) = &self.canvass else { return Ok(()) };
        if !self.can_lead() {
            return Err(Error::Filling);
        }
        let fenced = heard.values().filter(|other| other.witness.is_some()).count();
        if fenced < needed {
            return Err(Error::Unfenced { fenced, needed });
        }
        let newest = heard.values().map(|other| other.last).fold(self.last(), Ord::max);
        let is_missing = heard.values().any(|other| other.witness > Some(newest));
        if is_missing { Err(Error::Missing) } else { Ok(()) }
    }

    /// Whether it is known here that somebody has led in this epoch: the first thing that a leader does is to add an entry.
    pub(crate) fn is_led(&self) -> bool {
        self.pulling.is_led || self.last().epoch == self.epoch
    }

    pub(crate) fn canvassed(
        &mut self,
        from: NodeId,
        call: u64,
        (last, witness): (Mark, Option<Mark>),
        is_led: bool,
    ) {
        let is_led = is_led && !self.is_restored_leader();
        let Some(canvass) = self.canvass.as_mut().filter(|canvass| canvass.call == call) else { return };
        if is_led && canvass.request.is_none() {
            // The group has found its leader.
            (self.canvass, self.offer_at) = (None, None);
            return;
        }
        canvass.heard.insert(from, Standpoint { at: self.now, last, witness });
    }

    /// Begins an epoch of this node: whoever hears of it follows nobody else any more.
    fn begin_epoch(&mut self, request: Option<RequestId>, deadline: Time, needed: usize) {
        let patience = (self.config.idle + self.config.resend_after).min(deadline.since(self.now) / 2);
        let not_before = if self.would_rebuild(needed) { self.now + patience } else { self.now };
        let epoch = self.next_epoch(needed);
        self.reign(epoch, Some(self.config.node));
        (self.claim_at, self.offer_at) = (self.now, None);
        self.role = Role::Candidate(Candidacy { request, deadline, needed, not_before, donor: None });
    }

    /// How many of the others follow this epoch, and know what they have acknowledged.
    fn fenced(&self) -> usize {
        self.peers.values().filter(|peer| peer.witness.is_some()).count()
    }

    /// Goes on with a promotion: gets what others have acknowledged and this node lacks, and then leads.
    pub(crate) fn campaign(&mut self) {
        let Role::Candidate(Candidacy { request, needed, not_before, .. }) = self.role else { return };
        let may_have_rival = self.now < not_before && self.peers.len() < self.config.others();
        if !self.speaks || self.fenced() < needed || may_have_rival {
            return;
        }
        let last = self.last();
        let ahead = |is_full: bool| {
            let ahead = self.peers.iter().filter(|(_, peer)| peer.is_full == is_full && peer.after > last);
            ahead.max_by_key(|(_, peer)| peer.after).map(|(node, _)| *node)
        };
        // A forced one takes what it has.
        let has_all = needed == 0 || self.peers.values().all(|peer| peer.witness <= Some(last));
        // One that lacks records may still have the entries, and be the last that has them.
        let donor = (needed > 0).then(|| ahead(true).or_else(|| ahead(false).filter(|_| !has_all)));
        let donor = donor.flatten();
        // What it has got from others is durable first: whatever it says to be the end of the log includes all that was
        // acknowledged.
        if has_all && donor.is_none() && self.can_lead() && self.durable == last.index {
            self.lead();
            let epoch = self.epoch;
            request.into_iter().for_each(|id| self.stage.promise(Promise::Leads { id, epoch }));
            return;
        }
        if let (Role::Candidate(candidacy), Some(_)) = (&mut self.role, donor) {
            candidacy.donor = donor;
        }
    }

    /// Gives up a promotion that has taken too long.
    pub(crate) fn expire_candidacy(&mut self) {
        let Role::Candidate(Candidacy { request, deadline, needed, .. }) = self.role else { return };
        if deadline <= self.now {
            self.role = Role::Replica;
            self.offer_after(self.turn_to_offer());
            let fenced = self.fenced();
            request.into_iter().for_each(|id| self.reply(id, Err(Error::Leaderless { fenced, needed })));
        }
    }

    /// How many silences a node waits before it offers itself, unless it has just led.
    pub(crate) fn turn_to_offer(&self) -> u32 {
        let before = self.config.members.range(..self.config.node).count() as u32;
        if self.leader == Some(self.config.node) { 2 } else { 3 + before }
    }

    pub(crate) fn offer_after(&mut self, silences: u32) {
        self.offer_at = Some(self.now + silences * self.silence());
    }

    /// For how long nothing is heard of a leader to be before others offer themselves.
    pub(crate) fn silence(&self) -> Duration {
        SILENCE * (self.config.idle + self.config.resend_after)
    }

    /// Offers to lead, if the last promotion seems to have come to nothing.
    fn offer(&mut self) {
        if self.offer_at.is_none_or(|at| self.now < at) {
            return;
        }
        let pause = self.silence();
        self.offer_at = Some(self.now + pause);
        let is_free = self.role == Role::Replica && self.canvass.is_none();
        let agrees = self.group.settings.mismatch(&self.config).is_none();
        if is_free && agrees && self.can_lead() && self.epoch.number < NUMBER_MAX {
            self.begin_canvass(None, self.now + 2 * pause);
        }
    }

    /// Tells everybody whose epoch it is who hasn't been heard in it for a while. Who doesn't lead yet tells all, so that
    /// they go on waiting.
    pub(crate) fn claim(&mut self) {
        if self.role == Role::Replica || !self.speaks || self.now < self.claim_at {
            return;
        }
        self.claim_at = self.now + self.config.idle;
        let silence = self.config.idle + self.config.resend_after;
        let by = self.config.node;
        for node in self.others() {
            let is_silent = self.peers.get(&node).is_none_or(|peer| self.now > peer.heard + silence);
            if is_silent || self.role != Role::Leader {
                self.send(node, Body::Claim { by }, Urgency::Normal);
            }
        }
    }

    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.config.members.iter().copied().filter(|node| *node != self.config.node).collect()
    }

    pub(crate) fn claims_deadline(&self) -> Option<Time> {
        let others = self.config.others() > 0;
        (self.role != Role::Replica && self.speaks && others).then_some(self.claim_at)
    }

    pub(crate) fn promotion_deadline(&self) -> Option<Time> {
        let candidacy = match &self.role {
            Role::Candidate(candidacy) if self.now < candidacy.not_before => {
                Some(candidacy.not_before.min(candidacy.deadline))
            }
            Role::Candidate(candidacy) => Some(candidacy.deadline),
            _ => None,
        };
        let ask_at = |canvass: &Canvass| if self.speaks { canvass.ask_at } else { canvass.until };
        let canvass = self.canvass.as_ref().map(|canvass| canvass.until.min(ask_at(canvass)));
        candidacy.into_iter().chain(canvass).chain(self.offer_at).min()
    }
}

/// How many times a leader to be can fail to answer before others offer themselves.
const SILENCE: u32 = 5;
