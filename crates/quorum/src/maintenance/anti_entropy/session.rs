//! One anti-entropy session: the comparison of one replica set's summaries on two nodes.
//!
//! The initiator sends questions and the responder answers, until the initiator has decoded the differences.
//! The initiator then pushes the records that only it has, and requests those that only the responder has.
//!
//! Decoding can take long, and the node serves clients meanwhile. The work is therefore split into short
//! turns with pauses between them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::io::Urgency;
use quorate_storage::reconcile::{Found, Initiator, ReconcileError, Responder, Step, Steps, Summary, Symbol};

use super::{AntiEntropy, CHANGES_PER_TURN, PackedKey};
use crate::replication::context::Ctx;
use crate::types::io::Event;
use crate::types::message::{Body, Message, Say};

/// A session in which this node is the initiator.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    peer: NodeId,
    set: Vec<NodeId>,
    session: u64,
    initiator: Initiator,
    /// When to abandon the session, if the peer stays silent.
    pub(super) until: Time,
}

/// An initiator's message.
#[derive(Clone, Debug)]
pub(super) struct Question {
    session: u64,
    set: Vec<NodeId>,
    say: Say,
    bytes: Bytes,
}

/// A session in which this node is the responder.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    session: u64,
    set: Vec<NodeId>,
    responder: Responder,
    /// Whether the session is over, and the peer asks for what it lacks.
    is_over: bool,
}

/// The differences that remain to be exchanged, and the work budget of this turn.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub(super) steps: Steps,
    /// When the budget was renewed.
    pub(super) since: Time,
    to_send: VecDeque<ToSend>,
    to_request: Option<ToRequest>,
}

/// Records that a peer lacks.
#[derive(Clone, Debug)]
struct ToSend {
    to: NodeId,
    set: Vec<NodeId>,
    symbols: VecDeque<Symbol>,
}

/// Records still to be requested from a peer.
#[derive(Clone, Debug)]
struct ToRequest {
    peer: NodeId,
    set: Vec<NodeId>,
    session: u64,
    found: Found,
}

impl Default for Work {
    fn default() -> Self {
        Self { steps: Steps::new(STEPS_MAX), since: Time::ZERO, to_send: VecDeque::new(), to_request: None }
    }
}

impl Work {
    pub(super) fn is_done(&self) -> bool {
        self.to_send.is_empty() && self.to_request.is_none()
    }
}

impl AntiEntropy {
    /// When the sessions in progress have more work.
    pub(super) fn work_deadline(&self) -> Option<Time> {
        let is_busy = self.outgoing.as_ref().is_some_and(|outgoing| outgoing.initiator.is_busy())
            || self.incoming.values().any(|incoming| incoming.responder.is_busy())
            || self.work.to_request.is_some()
            || (!self.work.to_send.is_empty() && self.push.has_room());
        is_busy.then(|| self.work.since + PAUSE)
    }

    pub(super) fn continue_sessions(&mut self, cx: &mut Ctx) {
        if self.work_deadline().is_none_or(|next| next > cx.now) {
            return;
        }
        self.renew_steps(cx);
        let incoming = self.incoming.iter();
        let busy: Vec<NodeId> =
            incoming.filter(|(_, incoming)| incoming.responder.is_busy()).map(|(peer, _)| *peer).collect();
        for peer in busy {
            self.answer_peer(cx, peer);
        }
        if self.outgoing.as_ref().is_some_and(|outgoing| outgoing.initiator.is_busy()) {
            self.step_initiator(cx, |initiator, summary, steps| initiator.go_on(summary, steps));
        }
        self.request_records(cx);
        self.fill_push_queue();
    }

    /// Inputs of the same instant share one budget.
    fn renew_steps(&mut self, cx: &Ctx) {
        let work = &mut self.work;
        if work.since + PAUSE <= cx.now {
            work.steps = Steps::new(STEPS_MAX);
            work.since = cx.now;
        }
    }

    /// Starts a session with another replica of the set.
    pub(super) fn start_session(&mut self, cx: &mut Ctx, peer: NodeId, set: Vec<NodeId>) {
        let Some(summary) = self.summaries.get(&set) else { return };
        let (initiator, bytes) = Initiator::start(summary);
        self.sessions += 1;
        let session = self.sessions;
        let until = cx.now + session_timeout(cx);
        self.outgoing = Some(Outgoing { peer, set: set.clone(), session, initiator, until });
        send(cx, peer, session, set, Say::Question, bytes);
    }

    /// Handles a [`Body::Compare`].
    pub(crate) fn receive(&mut self, cx: &mut Ctx, from: NodeId, message: Message) {
        let Body::Compare { session, set, say, bytes } = message.body else { return };
        // In different epochs, two nodes may assign keys to different replica sets.
        if !cx.accepts_epoch(from, message.epoch) || !self.can_compare(cx) {
            return;
        }
        match say {
            Say::Answer => {
                let outgoing = self.outgoing.as_ref();
                if outgoing.is_some_and(|outgoing| outgoing.peer == from && outgoing.session == session) {
                    self.renew_steps(cx);
                    self.step_initiator(cx, |initiator, summary, steps| {
                        initiator.handle(summary, &bytes, steps)
                    });
                }
            }
            Say::Question | Say::Request => {
                let is_set = set.windows(2).all(|pair| pair[0] < pair[1])
                    && set.len() <= usize::from(cx.view.replicas)
                    && [from, cx.config.node].iter().all(|node| set.binary_search(node).is_ok())
                    && set.iter().all(|node| cx.view.is_member(*node));
                if !is_set {
                    return cx.refuse(from, "anti-entropy message for an unknown replica set");
                }
                let asked = Question { session, set, say, bytes };
                // Changes made since a session began are left to the next one.
                let incoming = self.incoming.get(&from);
                let goes_on = incoming.is_some_and(|incoming| incoming.session == session);
                if goes_on || self.apply_changes(cx, CHANGES_PER_TURN) {
                    self.question_received(cx, from, asked);
                } else {
                    self.asked.insert(from, asked);
                }
            }
        }
    }

    /// Answers an initiator's question, or its final request for records.
    pub(super) fn question_received(&mut self, cx: &mut Ctx, from: NodeId, asked: Question) {
        let Question { session, set, say, bytes } = asked;
        let incoming = self.incoming.get(&from).filter(|incoming| incoming.session == session);
        let is_over = incoming.is_some_and(|incoming| incoming.is_over);
        // Records that are already in flight would be reported as differences again.
        if (self.is_sending_to(from) && !is_over) || self.summary(cx, set.clone()).is_none() {
            return;
        }
        self.renew_steps(cx);
        let Some(summary) = self.summaries.get(&set) else { return };
        let new = || Incoming { session, set: set.clone(), responder: Responder::new(), is_over: false };
        let incoming = self.incoming.entry(from).or_insert_with(new);
        if incoming.session != session {
            *incoming = new();
        }
        if say == Say::Request {
            incoming.responder = Responder::new();
            incoming.is_over = true;
            let Ok(symbols) = Responder::requested(summary, &bytes) else {
                return cx.refuse(from, "malformed anti-entropy record request");
            };
            self.work.steps.take(Steps::ITEM * symbols.len());
            self.queue_to_send(from, set, symbols);
            return self.fill_push_queue();
        }
        incoming.is_over = false;
        if incoming.responder.handle(summary, &bytes).is_err() {
            self.incoming.remove(&from);
            return cx.refuse(from, "invalid anti-entropy request");
        }
        self.answer_peer(cx, from);
    }

    /// Replies as far as the budget allows.
    fn answer_peer(&mut self, cx: &mut Ctx, peer: NodeId) {
        let Some(incoming) = self.incoming.get_mut(&peer) else { return };
        let Some(summary) = self.summaries.get(&incoming.set) else { return };
        while let Some(bytes) = incoming.responder.reply(summary, &mut self.work.steps) {
            send(cx, peer, incoming.session, Vec::new(), Say::Answer, bytes);
        }
    }

    /// Lets the initiator work within this turn's budget, and acts on the result.
    fn step_initiator(
        &mut self,
        cx: &mut Ctx,
        work: impl FnOnce(&mut Initiator, &Summary<PackedKey>, &mut Steps) -> Result<Step, ReconcileError>,
    ) {
        let Some(outgoing) = &mut self.outgoing else { return };
        let Some(summary) = self.summaries.get(&outgoing.set) else { return };
        outgoing.until = cx.now + session_timeout(cx);
        match work(&mut outgoing.initiator, summary, &mut self.work.steps) {
            Ok(Step::Wait) => {}
            Ok(Step::Send(bytes)) => {
                send(cx, outgoing.peer, outgoing.session, outgoing.set.clone(), Say::Question, bytes);
            }
            Ok(Step::Found(found)) => self.compared(cx, found),
            Err(_) => {
                cx.refuse(outgoing.peer, "invalid anti-entropy reply");
                self.outgoing = None;
            }
        }
    }

    /// Starts to exchange the differences that a session has found.
    fn compared(&mut self, cx: &mut Ctx, mut found: Found) {
        let Some(Outgoing { peer, set, session, .. }) = self.outgoing.take() else { return };
        cx.counts.comparisons += 1;
        if found == Found::default() {
            return;
        }
        let ours = found.ours.len();
        let theirs = found.theirs.len();
        cx.event(Event::Compared { peer, ours, theirs });
        if self.is_sending_to(peer) {
            // The peer has found the same differences concurrently, and requests what it lacks.
            return;
        }
        self.queue_to_send(peer, set.clone(), std::mem::take(&mut found.ours));
        self.work.to_request = Some(ToRequest { peer, set, session, found });
        // There may be more differences, so compare again soon.
        self.next = self.next.min(cx.now + session_timeout(cx));
        self.request_records(cx);
        self.fill_push_queue();
    }

    /// Requests the records that only the peer has. Each request is charged with the work that it causes
    /// there.
    fn request_records(&mut self, cx: &mut Ctx) {
        while self.work.steps.are_left() {
            let Some(ToRequest { peer, set, session, found }) = &mut self.work.to_request else {
                return;
            };
            let before = found.theirs.len();
            let Some(request) = found.next_request() else {
                self.work.to_request = None;
                return;
            };
            self.work.steps.take(Steps::ITEM * (before - found.theirs.len()));
            send(cx, *peer, *session, set.clone(), Say::Request, request);
        }
    }

    fn is_sending_to(&self, peer: NodeId) -> bool {
        self.push.is_busy_with(peer) || self.work.to_send.iter().any(|to_send| to_send.to == peer)
    }

    /// Queues the records of these items for a peer.
    fn queue_to_send(&mut self, to: NodeId, set: Vec<NodeId>, symbols: Vec<Symbol>) {
        let Some(summary) = self.summaries.get(&set) else { return };
        let to_send = &mut self.work.to_send;
        match to_send.iter_mut().find(|to_send| to_send.to == to && to_send.set == set) {
            // A peer that requests more records than exist is repeating itself.
            Some(to_send) if to_send.symbols.len() >= summary.len() => {}
            Some(to_send) => to_send.symbols.extend(symbols),
            None if symbols.is_empty() => {}
            None => to_send.push_back(ToSend { to, set, symbols: symbols.into() }),
        }
    }

    /// Moves the records that peers lack to the push queue, as far as it has room.
    fn fill_push_queue(&mut self) {
        while self.push.has_room() && self.work.steps.are_left() {
            let Some(to_send) = self.work.to_send.front_mut() else { return };
            self.work.steps.take(Steps::ITEM);
            let summary = self.summaries.get(&to_send.set);
            let symbol = to_send.symbols.pop_front();
            if let Some(key) = symbol.zip(summary).and_then(|(symbol, summary)| summary.get(symbol)) {
                self.push.add(to_send.to, key.unpack());
            }
            if to_send.symbols.is_empty() {
                self.work.to_send.pop_front();
            }
        }
    }
}

fn session_timeout(cx: &Ctx) -> Duration {
    cx.config.resend_after.saturating_mul(TIMEOUT_INTERVALS)
}

fn send(cx: &mut Ctx, to: NodeId, session: u64, set: Vec<NodeId>, say: Say, bytes: Vec<u8>) {
    cx.send(to, Body::Compare { session, set, say, bytes: bytes.into() }, Urgency::Bulk);
}

/// How many resend intervals a peer may be silent before a session is abandoned.
const TIMEOUT_INTERVALS: u32 = 10;
/// The work budget of a turn: about a millisecond.
pub(super) const STEPS_MAX: usize = 40_000;
/// The pause between turns.
const PAUSE: Duration = Duration::from_millis(2);
