//! Whether the peers could do without this node, and how many more nodes can fail.
//!
//! A check asks all peers anew. A peer counts once it has synced a write, so a stalled disk shows in an idle
//! cluster too. The questions are calls on the style's protocol ID.
//!
//! A node that wants a reservation counts for no peer from before it asks. Of two, at least one therefore
//! sees the other. The higher ID then gives up, so that they do not refuse each other for ever.

mod mailbox;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_transport::{Message, ProtocolId, Transport};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use self::mailbox::Input;
pub use self::mailbox::Mailbox;
use self::wire::{Purpose, Question};
use super::SyncedWrite;
use crate::StateName;

/// What a replication style needs of its nodes to keep working.
pub trait Redundancy {
    /// The nodes to ask.
    fn peers(&self) -> Vec<NodeId>;
    /// How long a peer may take to become [current](Self::is_current).
    fn catch_up_max(&self) -> Duration;
    /// A peer counts only if it has the same value.
    fn epoch(&self) -> [u64; 2];
    /// Whether this node has been able to stand in for `peer` at some time after `since`.
    fn is_current(&self, peer: NodeId, since: Time) -> bool;
    /// How many of the `working` nodes can fail, or what does not work with them alone.
    fn spare(&self, working: &BTreeSet<NodeId>) -> Result<usize, String>;
    /// Whether this node can answer calls while it reaches only these nodes, itself included.
    fn serves_with(&self, _reached: &BTreeSet<NodeId>) -> bool {
        true
    }

    /// Whether this node may stop beside the `working` peers.
    fn may_stop(&self, working: &BTreeSet<NodeId>) -> Result<(), String> {
        self.spare(working).map(drop)
    }
}

/// The part that runs on the node's task.
pub struct StopChecks {
    transport: Arc<dyn Transport>,
    protocol: ProtocolId,
    mailbox: Mailbox,
    inputs: mpsc::UnboundedReceiver<Input>,
    calls: JoinSet<()>,
    checks: BTreeMap<u64, Check>,
    asked: BTreeMap<u64, Asked>,
    last_id: u64,
    /// The latest question for which a sync has begun, and the latest for which it has finished.
    syncing: u64,
    synced: u64,
    reserved_until: Time,
    /// The peers whose latest answer was yes.
    working: BTreeSet<NodeId>,
    last_probe: Time,
    probes: usize,
}

/// A question of this node's caller.
struct Check {
    reservation: Duration,
    epoch: [u64; 2],
    awaited: BTreeSet<NodeId>,
    working: BTreeSet<NodeId>,
    problems: Vec<String>,
    reply: Reply,
}

/// A peer's question.
struct Asked {
    from: NodeId,
    question: Question,
    since: Time,
    /// This node, and the other peers that have answered it since.
    reached: BTreeSet<NodeId>,
    reply: Reply,
}

type Reply = oneshot::Sender<Result<(), String>>;

impl StopChecks {
    pub(super) fn new(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let (mailbox, inputs) = Mailbox::new(wake);
        Self {
            transport,
            protocol,
            mailbox,
            inputs,
            calls: JoinSet::new(),
            checks: BTreeMap::new(),
            asked: BTreeMap::new(),
            last_id: 0,
            syncing: 0,
            synced: 0,
            reserved_until: Time::ZERO,
            working: BTreeSet::new(),
            last_probe: Time::ZERO,
            probes: 0,
        }
    }

    pub fn mailbox(&self) -> &Mailbox {
        &self.mailbox
    }

    /// Whether the node has peers, and none of them is known to work.
    pub fn is_isolated(&self, core: &impl Redundancy) -> bool {
        self.working.is_empty() && !core.peers().is_empty()
    }

    /// The peers whose latest answer to the periodic question was yes.
    pub fn working(&self) -> &BTreeSet<NodeId> {
        &self.working
    }

    /// Updates the fault tolerance, for which it asks the peers in turn.
    pub fn tick(&mut self, core: &impl Redundancy, now: Time, is_healthy: bool) {
        while self.calls.try_join_next().is_some() {}
        if now.since(self.last_probe) >= PROBE_INTERVAL {
            self.last_probe = now;
            let peers = core.peers();
            for _ in 0..peers.len().div_ceil(PROBE_INTERVALS_MAX) {
                self.probes = (self.probes + 1) % peers.len();
                self.ask(core, peers[self.probes], Purpose::Probe, None);
            }
            self.working = &self.working & &BTreeSet::from_iter(peers);
        }
        let mut working = self.working.clone();
        working.extend((is_healthy && now >= self.reserved_until).then(|| self.transport.local().node));
        self.mailbox.fault_tolerance.store(core.spare(&working).unwrap_or(0), Relaxed);
    }

    /// Call it at the end of each turn, and submit the job.
    pub fn turn(
        &mut self,
        core: &impl Redundancy,
        now: Time,
        is_healthy: impl Fn() -> bool,
    ) -> Option<SyncedWrite> {
        while let Ok(input) = self.inputs.try_recv() {
            self.handle(core, now, input);
        }
        let is_reserving = self.checks.values().any(|check| !check.reservation.is_zero());
        self.mailbox.may_stop.store(is_reserving || now < self.reserved_until, Relaxed);
        if self.checks.is_empty() && self.asked.is_empty() {
            return None;
        }
        for (id, check) in std::mem::take(&mut self.checks) {
            match check.result(core) {
                _ if check.reply.is_closed() => {}
                Some(result) => {
                    if result.is_ok() {
                        self.reserved_until = self.reserved_until.max(now + check.reservation);
                    }
                    let _ = check.reply.send(result);
                }
                None => drop(self.checks.insert(id, check)),
            }
        }
        for (id, asked) in std::mem::take(&mut self.asked) {
            match if is_healthy() { self.answer(core, now, id, &asked) } else { Some(Err("is not healthy")) }
            {
                Some(answer) => drop(asked.reply.send(answer.map_err(str::to_owned))),
                None => drop(self.asked.insert(id, asked)),
            }
        }
        let id =
            *self.asked.keys().next_back().filter(|id| **id > self.synced && self.syncing == self.synced)?;
        self.syncing = id;
        let mailbox = self.mailbox.clone();
        Some(SyncedWrite::new(STATE_PROBE, bytes::Bytes::new(), move || mailbox.send(Input::Synced(id))))
    }

    /// Ends the calls in flight, which hold the transport.
    pub fn close(&mut self) -> impl Future<Output = ()> + Send + use<> {
        self.mailbox.fault_tolerance.store(0, Relaxed);
        let mut calls = std::mem::take(&mut self.calls);
        async move { calls.shutdown().await }
    }

    fn handle(&mut self, core: &impl Redundancy, now: Time, input: Input) {
        self.last_id += 1;
        match input {
            Input::Check(_, reply) if self.checks.len() >= CHECKS_MAX => {
                let _ = reply.send(Err(format!("{CHECKS_MAX} checks are already in flight")));
            }
            Input::Check(reservation, reply) => {
                let epoch = core.epoch();
                let awaited = BTreeSet::from_iter(core.peers());
                let check = Check {
                    reservation,
                    epoch,
                    awaited,
                    working: BTreeSet::new(),
                    problems: Vec::new(),
                    reply,
                };
                if check.result(core).is_none() {
                    let purpose = if reservation.is_zero() { Purpose::Check } else { Purpose::Reserve };
                    check.awaited.iter().for_each(|peer| self.ask(core, *peer, purpose, Some(self.last_id)));
                }
                self.checks.insert(self.last_id, check);
            }
            Input::Asked(from, question, reply) => {
                let reached = BTreeSet::from([self.transport.local().node]);
                if question.purpose != Purpose::Probe && !core.serves_with(&reached) {
                    for peer in core.peers().into_iter().filter(|peer| *peer != from) {
                        self.ask(core, peer, Purpose::Probe, Some(self.last_id));
                    }
                }
                self.asked.insert(self.last_id, Asked { from, question, since: now, reached, reply });
            }
            Input::Answered(peer, None, Ok(())) => drop(self.working.insert(peer)),
            Input::Answered(peer, None, Err(_)) => drop(self.working.remove(&peer)),
            Input::Answered(peer, Some(id), answer) => {
                if let (Some(asked), Ok(())) = (self.asked.get_mut(&id), &answer) {
                    asked.reached.insert(peer);
                }
                let Some(check) = self.checks.get_mut(&id) else { return };
                check.awaited.remove(&peer);
                match answer {
                    Ok(()) => drop(check.working.insert(peer)),
                    Err(problem) => check.problems.push(format!("node {peer} {problem}")),
                }
            }
            Input::Synced(id) => self.synced = id,
        }
    }

    fn ask(&mut self, core: &impl Redundancy, peer: NodeId, purpose: Purpose, check: Option<u64>) {
        let limit = check.map_or(Duration::ZERO, |_| wait_max(core)).saturating_add(ROUND_TRIP_MAX);
        let message =
            Message::new(self.protocol, Question { purpose, epoch: core.epoch() }.encode()).within(limit);
        let transport = Arc::clone(&self.transport);
        let mailbox = self.mailbox.clone();
        self.calls.spawn(async move {
            mailbox.send(Input::Answered(
                peer,
                check,
                wire::decode_answer(transport.call(peer, message).await),
            ));
        });
    }

    /// A healthy node's answer, once it has one.
    fn answer(
        &mut self,
        core: &impl Redundancy,
        now: Time,
        id: u64,
        asked: &Asked,
    ) -> Option<Result<(), &'static str>> {
        let Asked { from, question: Question { purpose, epoch }, since, .. } = *asked;
        if now < self.reserved_until {
            return Some(Err(STOPPING));
        } else if epoch != core.epoch() {
            return Some(Err("has another leader or member list than this node"));
        } else if purpose == Purpose::Probe {
            let recently = Time::ZERO + now.since(Time::ZERO).saturating_sub(wait_max(core));
            return Some(core.is_current(from, recently).then_some(()).ok_or(BEHIND));
        } else if id > self.synced || !core.is_current(from, since) {
            let problem = if id > self.synced { "has a stalled disk" } else { BEHIND };
            return (now.since(since) >= wait_max(core)).then_some(Err(problem));
        } else if !core.serves_with(&asked.reached) {
            return (now.since(since) >= wait_max(core)).then_some(Err("reaches too few of the other nodes"));
        }
        let rivals =
            Vec::from_iter(self.checks.iter().filter(|(_, it)| !it.reservation.is_zero()).map(|(id, _)| *id));
        if !rivals.is_empty() && (purpose != Purpose::Reserve || from > self.transport.local().node) {
            return Some(Err(STOPPING));
        }
        for check in rivals.iter().filter_map(|id| self.checks.remove(id)) {
            let _ = check.reply.send(Err(format!("node {from} {STOPPING}")));
        }
        Some(Ok(()))
    }
}

impl Check {
    /// The result, once the awaited answers cannot change it.
    fn result(&self, core: &impl Redundancy) -> Option<Result<(), String>> {
        if self.epoch != core.epoch() {
            return Some(Err("the leader or the member list has just changed".to_owned()));
        }
        match core.may_stop(&(&self.working | &self.awaited)) {
            Ok(()) => core.may_stop(&self.working).ok().map(Ok),
            Err(risk) => Some(Err([&[risk], &self.problems[..]].concat().join("; "))),
        }
    }
}

/// How long a node holds a question before it says no.
fn wait_max(core: &impl Redundancy) -> Duration {
    core.catch_up_max().saturating_add(SYNC_MAX)
}

/// An empty entry that is never read. Without a write, a sync need not touch the disk.
const STATE_PROBE: StateName = StateName(0xff06);
const STOPPING: &str = "is about to stop";
const BEHIND: &str = "has not caught up, or rejects this node";
const SYNC_MAX: Duration = Duration::from_secs(2);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Each peer is asked within this many intervals.
const PROBE_INTERVALS_MAX: usize = 10;
const CHECKS_MAX: usize = 64;
