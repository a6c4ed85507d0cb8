//! One anti-entropy session. Work is split into short slices with pauses between them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::AT_ONCE;
use crate::error::Refusal;
use crate::io::Urgency;
use crate::key::Key;
use crate::leaderless::io::Event;
use crate::leaderless::message::{Body, Epoch, Say};
use crate::leaderless::node::Node;
use crate::reconcile::{Found, Initiator, ReconcileError, Responder, Step, Steps, Summary, Symbol};

#[derive(Clone, Debug)]
pub(super) struct Asking {
    peer: NodeId,
    set: Vec<NodeId>,
    session: u64,
    initiator: Initiator,
    pub(super) until: Time,
}

#[derive(Clone, Debug)]
pub(super) struct Asked {
    session: u64,
    set: Vec<NodeId>,
    say: Say,
    bytes: Bytes,
}

#[derive(Clone, Debug)]
pub(super) struct Answering {
    session: u64,
    set: Vec<NodeId>,
    responder: Responder,
    /// Whether the session is over, and the peer asks for what it lacks.
    is_over: bool,
}

/// What comparisons have found and is yet to be done, and how much a turn may still do.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub(super) steps: Steps,
    /// When there were new steps.
    pub(super) since: Time,
    owed: VecDeque<Owed>,
    lacking: Option<Lacking>,
}

/// Records that a peer lacks.
#[derive(Clone, Debug)]
struct Owed {
    to: NodeId,
    set: Vec<NodeId>,
    symbols: VecDeque<Symbol>,
}

/// What a peer is still to be asked for.
#[derive(Clone, Debug)]
struct Lacking {
    peer: NodeId,
    set: Vec<NodeId>,
    session: u64,
    found: Found,
}

impl Default for Work {
    fn default() -> Self {
        Self { steps: Steps::new(STEPS_MAX), since: Time::ZERO, owed: VecDeque::new(), lacking: None }
    }
}

impl Work {
    pub(super) fn is_done(&self) -> bool {
        self.owed.is_empty() && self.lacking.is_none()
    }
}

impl Node {
    /// When there is more to do for the comparisons under way.
    pub(super) fn compare_goes_on(&self) -> Option<Time> {
        let comparing = &self.comparing;
        let is_busy = comparing.asking.as_ref().is_some_and(|asking| asking.initiator.is_busy())
            || comparing.answering.values().any(|answering| answering.responder.is_busy())
            || comparing.work.lacking.is_some()
            || (!comparing.work.owed.is_empty() && self.sending.has_room());
        is_busy.then(|| comparing.work.since + PAUSE)
    }

    pub(super) fn go_on_comparing(&mut self) {
        if self.compare_goes_on().is_none_or(|next| next > self.now) {
            return;
        }
        self.renew_steps();
        let answering = self.comparing.answering.iter();
        let busy: Vec<NodeId> =
            answering.filter(|(_, answering)| answering.responder.is_busy()).map(|(peer, _)| *peer).collect();
        busy.into_iter().for_each(|peer| self.answer_peer(peer));
        if self.comparing.asking.as_ref().is_some_and(|asking| asking.initiator.is_busy()) {
            self.go_on_asking(|initiator, sum, steps| initiator.go_on(sum, steps));
        }
        self.ask_for_lacking();
        self.send_owed();
    }

    /// Whatever comes in at one moment shares its steps.
    fn renew_steps(&mut self) {
        let work = &mut self.comparing.work;
        if work.since + PAUSE <= self.now {
            (work.steps, work.since) = (Steps::new(STEPS_MAX), self.now);
        }
    }

    fn patience(&self) -> Duration {
        self.config.resend_after.saturating_mul(PATIENCE)
    }

    fn say(&mut self, to: NodeId, session: u64, set: Vec<NodeId>, say: Say, bytes: Vec<u8>) {
        self.send(to, Body::Compare { session, set, say, bytes: bytes.into() }, Urgency::Bulk);
    }

    /// Begins to compare a set with another of its owners.
    pub(super) fn ask_peer(&mut self, peer: NodeId, set: Vec<NodeId>) {
        let Some(sum) = self.comparing.sums.get(&set) else { return };
        let (initiator, bytes) = Initiator::start(sum);
        self.comparing.sessions += 1;
        let (session, until) = (self.comparing.sessions, self.now + self.patience());
        self.comparing.asking = Some(Asking { peer, set: set.clone(), session, initiator, until });
        self.say(peer, session, set, Say::Question, bytes);
    }

    /// Another owner says something of a comparison.
    pub(crate) fn compare(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        session: u64,
        set: Vec<NodeId>,
        say: Say,
        bytes: &Bytes,
    ) {
        if epoch != self.epoch {
            if self.refuse_epoch(from, epoch) == Refusal::OwnerBehind {
                let view = self.view.clone();
                self.send(from, Body::View(view), Urgency::Normal);
            }
            return;
        }
        if !self.can_compare() {
            return;
        }
        match say {
            Say::Answer => {
                let asking = self.comparing.asking.as_ref();
                if asking.is_some_and(|asking| (asking.peer, asking.session) == (from, session)) {
                    self.renew_steps();
                    self.go_on_asking(|initiator, sum, steps| initiator.handle(sum, bytes, steps));
                }
            }
            Say::Question | Say::Request => {
                let is_set = set.windows(2).all(|pair| pair[0] < pair[1])
                    && set.len() <= usize::from(self.view.replicas)
                    && [from, self.config.node].iter().all(|node| set.binary_search(node).is_ok())
                    && set.iter().all(|node| self.view.is_member(*node));
                if !is_set {
                    return self.refuse(from, "anti-entropy message for an unknown replica set");
                }
                let asked = Asked { session, set, say, bytes: bytes.clone() };
                // What has changed since a session began is a matter for the next.
                let answering = self.comparing.answering.get(&from);
                let goes_on = answering.is_some_and(|answering| answering.session == session);
                if goes_on || self.sum_changes(AT_ONCE) {
                    self.compare_asked(from, asked);
                } else {
                    self.comparing.asked.insert(from, asked);
                }
            }
        }
    }

    pub(super) fn compare_asked(&mut self, from: NodeId, asked: Asked) {
        let Asked { session, set, say, bytes } = asked;
        let answering = self.comparing.answering.get(&from).filter(|answering| answering.session == session);
        let is_over = answering.is_some_and(|answering| answering.is_over);
        // What is on its way already would be found again.
        if (self.is_sending_to(from) && !is_over) || self.sum(set.clone()).is_none() {
            return;
        }
        self.renew_steps();
        let comparing = &mut self.comparing;
        let Some(sum) = comparing.sums.get(&set) else { return };
        let new = || Answering { session, set: set.clone(), responder: Responder::new(), is_over: false };
        let answering = comparing.answering.entry(from).or_insert_with(new);
        if answering.session != session {
            *answering = new();
        }
        if say == Say::Request {
            (answering.responder, answering.is_over) = (Responder::new(), true);
            let Ok(symbols) = Responder::requested(sum, &bytes) else {
                return self.refuse(from, "malformed anti-entropy record request");
            };
            comparing.work.steps.take(Steps::ITEM * symbols.len());
            self.owe(from, set, symbols);
            return self.send_owed();
        }
        answering.is_over = false;
        if answering.responder.handle(sum, &bytes).is_err() {
            comparing.answering.remove(&from);
            return self.refuse(from, "invalid anti-entropy request");
        }
        self.answer_peer(from);
    }

    /// Replies as much as can be done now.
    fn answer_peer(&mut self, peer: NodeId) {
        let comparing = &mut self.comparing;
        let Some(answering) = comparing.answering.get_mut(&peer) else { return };
        let Some(sum) = comparing.sums.get(&answering.set) else { return };
        let session = answering.session;
        let reply = || answering.responder.reply(sum, &mut comparing.work.steps);
        let replies: Vec<Vec<u8>> = std::iter::from_fn(reply).collect();
        for bytes in replies {
            self.say(peer, session, Vec::new(), Say::Answer, bytes);
        }
    }

    fn go_on_asking(
        &mut self,
        work: impl FnOnce(&mut Initiator, &Summary<Key>, &mut Steps) -> Result<Step, ReconcileError>,
    ) {
        let until = self.now + self.patience();
        let comparing = &mut self.comparing;
        let Some(asking) = &mut comparing.asking else { return };
        let Some(sum) = comparing.sums.get(&asking.set) else { return };
        asking.until = until;
        match work(&mut asking.initiator, sum, &mut comparing.work.steps) {
            Ok(Step::Wait) => {}
            Ok(Step::Send(bytes)) => {
                let (peer, session, set) = (asking.peer, asking.session, asking.set.clone());
                self.say(peer, session, set, Say::Question, bytes);
            }
            Ok(Step::Found(found)) => self.compared(found),
            Err(_) => {
                let peer = asking.peer;
                comparing.asking = None;
                self.refuse(peer, "invalid anti-entropy reply");
            }
        }
    }

    /// The differences are known.
    fn compared(&mut self, mut found: Found) {
        let Some(Asking { peer, set, session, .. }) = self.comparing.asking.take() else { return };
        self.counts.comparisons += 1;
        if found == Found::default() {
            return;
        }
        let (ours, theirs) = (found.ours.len(), found.theirs.len());
        self.event(Event::Compared { peer, ours, theirs });
        if self.is_sending_to(peer) {
            // It has found the same at the same time, and asks for what it lacks.
            return;
        }
        self.owe(peer, set.clone(), std::mem::take(&mut found.ours));
        self.comparing.work.lacking = Some(Lacking { peer, set, session, found });
        // There may be more, or something that this will not have mended: soon again.
        self.comparing.next = self.comparing.next.min(self.now + self.patience());
        self.ask_for_lacking();
        self.send_owed();
    }

    /// Asks for what only the other side has: each request costs that one as much as it costs here.
    fn ask_for_lacking(&mut self) {
        while self.comparing.work.steps.are_left() {
            let Some(Lacking { peer, set, session, found }) = &mut self.comparing.work.lacking else {
                return;
            };
            let before = found.theirs.len();
            let Some(request) = found.next_request() else { return self.comparing.work.lacking = None };
            let (peer, set, session) = (*peer, set.clone(), *session);
            let asked = before - found.theirs.len();
            self.comparing.work.steps.take(Steps::ITEM * asked);
            self.say(peer, session, set, Say::Request, request);
        }
    }

    fn is_sending_to(&self, peer: NodeId) -> bool {
        self.sending.is_busy_with(peer) || self.comparing.work.owed.iter().any(|owed| owed.to == peer)
    }

    /// Has a peer get the records of these items.
    fn owe(&mut self, to: NodeId, set: Vec<NodeId>, symbols: Vec<Symbol>) {
        let Some(sum) = self.comparing.sums.get(&set) else { return };
        let owed = &mut self.comparing.work.owed;
        match owed.iter_mut().find(|owed| owed.to == to && owed.set == set) {
            // A peer that asks for more than there is asks for the same again.
            Some(owed) if owed.symbols.len() >= sum.len() => {}
            Some(owed) => owed.symbols.extend(symbols),
            None if symbols.is_empty() => {}
            None => owed.push_back(Owed { to, set, symbols: symbols.into() }),
        }
    }

    /// Hands over what can be sent next.
    fn send_owed(&mut self) {
        let comparing = &mut self.comparing;
        while self.sending.has_room() && comparing.work.steps.are_left() {
            let Some(owed) = comparing.work.owed.front_mut() else { return };
            comparing.work.steps.take(Steps::ITEM);
            let sum = comparing.sums.get(&owed.set);
            let symbol = owed.symbols.pop_front();
            if let Some(key) = symbol.zip(sum).and_then(|(symbol, sum)| sum.get(symbol)) {
                self.sending.add(owed.to, key.clone());
            }
            if owed.symbols.is_empty() {
                comparing.work.owed.pop_front();
            }
        }
    }
}

/// How many resend pauses a peer may be silent before a comparison is given up.
const PATIENCE: u32 = 10;
/// How much a turn may work on comparisons: about a millisecond.
pub(super) const STEPS_MAX: usize = 40_000;
/// How long all else has its turn before it goes on.
const PAUSE: Duration = Duration::from_millis(2);
