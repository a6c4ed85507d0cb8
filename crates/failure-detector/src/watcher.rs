//! The sans-IO detector for many peers. This file receives and judges; `send` schedules the heartbeats.

mod send;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{BootId, Core, Fingerprint, Liveness, NodeId, Time};

use crate::event::{Input, Output};
use crate::heartbeat::Heartbeat;
use crate::monitor::{Heard, RUN_SHIFT};
use crate::traffic::Traffic;
use crate::wheel::{Entry, Wheel};
use crate::{Config, Error, Event, Monitor, Quality, Status, Trust};

/// A sans-IO failure detector for many peers: schedules heartbeats and reports status changes.
///
/// Drive it through [`Core`]. Deadlines share one timer wheel. Report application traffic with
/// [`Input::Traffic`] and [`Input::Sent`] to count it as liveness and suppress heartbeats.
///
/// # Local pauses
///
/// The driver must call [`Core::handle`] by [`Core::deadline`]. A call that is later than
/// [`Config::local_pause`] allows counts as a local pause, which restarts the wait for each peer
/// ([`Monitor::skip`]). Tests must therefore step through the deadlines instead of jumping ahead. Use a clock
/// that counts system suspend; `std::time::Instant` does not on Linux and macOS.
///
/// # Example
///
/// ```
/// use quorate_failure_detector::protocol::{Core, Input};
/// use quorate_failure_detector::{Config, NodeId, Status, Time, Watcher};
///
/// let peer = NodeId::new(2);
/// let mut watcher = Watcher::new(NodeId::new(1), Config::default(), Time::ZERO)?;
/// watcher.watch(Time::ZERO, peer)?;
/// while let Some(now) = watcher.deadline().filter(|at| *at <= Time::from_millis(11_000)) {
///     watcher.handle(now, Input::Deadline);
///     while let Some(output) = watcher.poll() {
///         println!("{output:?}"); // send heartbeats and report events here
///     }
/// }
/// // Silent for longer than `first_wait`.
/// assert_eq!(watcher.status(peer), Some(Status::Suspected));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Watcher {
    config: Config,
    local: NodeId,
    now: Time,
    /// Whether the clock has gone back, and hasn't caught up with `now`.
    is_behind: bool,
    /// No peer is suspected before this time, because the local process just stalled.
    deferred_until: Time,
    /// Each peer's index in `peers` and `timers`.
    indices: BTreeMap<NodeId, u32>,
    peers: Vec<Option<Peer>>,
    /// Parallel to `peers`. Stored separately because each is read once per interval and a peer spans many
    /// cache lines.
    timers: Vec<Timer>,
    /// The indices that forgotten peers have left.
    free: Vec<u32>,
    last_generation: u32,
    wheel: Wheel,
    /// A buffer for `check_deadlines`, kept for its allocation.
    due: Vec<Entry>,
    start: Time,
    next_send: Time,
    /// The peers whose last heartbeat was suppressed. At `next_traffic_check`, messages must still be going
    /// to them.
    suppressed: Vec<u32>,
    next_traffic_check: Time,
    /// The run number, shifted to its bits of a sequence number.
    run: u64,
    seq: u64,
    outputs: VecDeque<Output>,
}

#[derive(Clone, Debug)]
struct Peer {
    node: NodeId,
    monitor: Monitor,
    status: Status,
    /// The sequence number of the last heartbeat that was sent to it or suppressed.
    sent: u64,
    traffic: Traffic,
}

/// When a peer becomes overdue. The deadline is `Time::MAX` for a suspected peer and for a free index.
#[derive(Clone, Copy, Debug)]
struct Timer {
    deadline: Time,
    /// The peer's current wheel entry, which is due no later than `deadline`. Its other entries are stale.
    entry: Entry,
}

impl Watcher {
    /// Creates a watcher for the node `local`, with no peers.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range.
    pub fn new(local: NodeId, config: Config, now: Time) -> Result<Self, Error> {
        config.validate()?;
        Ok(Self {
            local,
            now,
            is_behind: false,
            deferred_until: Time::ZERO,
            indices: BTreeMap::new(),
            peers: Vec::new(),
            timers: Vec::new(),
            free: Vec::new(),
            last_generation: 0,
            wheel: Wheel::new(now, config.interval / SLOTS_PER_INTERVAL),
            due: Vec::new(),
            start: now,
            next_send: now,
            suppressed: Vec::new(),
            next_traffic_check: Time::MAX,
            run: 0,
            seq: 0,
            outputs: VecDeque::new(),
            config,
        })
    }

    /// Starts monitoring `node` and sending it heartbeats. Has no effect if it is already watched.
    ///
    /// # Errors
    ///
    /// [`Error::Oneself`] or [`Error::TooManyPeers`].
    pub fn watch(&mut self, now: Time, node: NodeId) -> Result<(), Error> {
        self.advance_time(now);
        if node == self.local {
            return Err(Error::Oneself(node));
        }
        if self.indices.contains_key(&node) {
            return Ok(());
        }
        if self.indices.len() >= self.config.peers_max {
            return Err(Error::TooManyPeers { node, max: self.config.peers_max });
        }
        let monitor = Monitor::validated(&self.config, self.now);
        let index = self.free.pop().unwrap_or(self.peers.len() as u32);
        if index as usize == self.peers.len() {
            self.peers.push(None);
            self.timers.push(Timer::none(index));
        }
        self.set_timer(index, monitor.deadline());
        let status = Status::Awaited;
        let traffic = Traffic::default();
        self.peers[index as usize] = Some(Peer { node, monitor, status, sent: 0, traffic });
        self.indices.insert(node, index);
        Ok(())
    }

    /// Stops watching `node`. Returns whether it was watched.
    pub fn forget(&mut self, node: NodeId) -> bool {
        let Some(index) = self.indices.remove(&node) else { return false };
        self.peers[index as usize] = None;
        // The wheel entry stays for the next peer at this index.
        self.timers[index as usize].deadline = Time::MAX;
        self.free.push(index);
        true
    }

    /// The peer's status, or `None` if it is not watched.
    pub fn status(&self, node: NodeId) -> Option<Status> {
        self.peer(node).map(|peer| peer.status)
    }

    /// The watched peers and their statuses, in node ID order.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, Status)> + '_ {
        self.indices.keys().filter_map(|node| Some((*node, self.status(*node)?)))
    }

    /// Sets the run number (default 0), which distinguishes successive watchers in one process incarnation.
    ///
    /// Increment it for each new watcher, wrapping after 65,535. Otherwise peers discard the restarted
    /// sequence numbers as duplicates and suspect this node. The run occupies the top 16 bits of a sequence
    /// number; the other 48 last for thousands of years.
    #[must_use]
    pub const fn numbered_in_run(mut self, run: u16) -> Self {
        self.run = (run as u64) << RUN_SHIFT;
        self
    }

    /// Stops watching all peers and frees their memory.
    #[cfg(feature = "tokio")]
    pub(crate) fn forget_all(&mut self) {
        self.indices.clear();
        self.peers = Vec::new();
        self.timers = Vec::new();
        self.free = Vec::new();
        // Both hold indices into `peers`.
        self.suppressed.clear();
        self.wheel = Wheel::new(self.now, self.config.interval / SLOTS_PER_INTERVAL);
    }

    /// The peer's [`Monitor`], or `None` if it is not watched.
    pub fn monitor(&self, node: NodeId) -> Option<&Monitor> {
        self.peer(node).map(|peer| &peer.monitor)
    }

    /// The peer's observed detection time and false positives, or `None` if it is not watched.
    pub fn quality(&self, node: NodeId) -> Option<Quality> {
        self.monitor(node).map(Monitor::quality)
    }

    pub(crate) fn monitor_mut(&mut self, node: NodeId) -> Option<&mut Monitor> {
        let index = *self.indices.get(&node)?;
        self.peers[index as usize].as_mut().map(|peer| &mut peer.monitor)
    }

    fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.indices.get(&node).and_then(|index| self.peers[*index as usize].as_ref())
    }

    /// Sets a peer's deadline. A later deadline, which is the usual case, leaves the wheel alone: the entry
    /// is set again when it fires.
    fn set_timer(&mut self, index: u32, deadline: Time) {
        let timer = &mut self.timers[index as usize];
        timer.deadline = deadline;
        if deadline < timer.entry.at {
            self.last_generation = self.last_generation.wrapping_add(1);
            timer.entry = Entry { at: deadline, index, generation: self.last_generation };
            self.wheel.set(timer.entry);
        }
    }

    /// Advances time and compensates for local pauses.
    fn advance_time(&mut self, now: Time) {
        // The lateness counts from the last call at the earliest, so that no pause is counted twice.
        let due = Core::deadline(self).map_or(now, |due| due.max(self.now));
        let late = now.since(due);
        self.is_behind = now + LATENESS < self.now;
        self.now = self.now.max(now);
        let pause = self.config.local_pause_max();
        if late > LATENESS {
            self.deferred_until = now + late.min(pause);
        }
        if late > pause {
            self.skip(late);
        }
    }

    /// Reports a pause of length `by` during which the caller's clock also stopped, such as a VM pause. It is
    /// discounted however short it was. Add `by` to all times passed afterwards.
    #[doc(alias("VM pause"))]
    pub fn report_pause(&mut self, now: Time, by: Duration) {
        self.advance_time(now);
        self.now += by;
        self.skip(by);
    }

    /// Returns a heartbeat to attach to a message that you send to `to` immediately. It replaces the next
    /// scheduled one.
    ///
    /// Returns `None` unless one is due within a quarter of an interval, and within half the margin between
    /// the interval and the maximum wait. [`Heartbeat::early`] keeps the peer's next deadline unaffected.
    pub fn piggyback(&mut self, now: Time, to: NodeId) -> Option<Heartbeat> {
        let due_in = self.next_send.since(now);
        // After a local pause the heartbeat is overdue, and takes the sequence number of the current
        // interval.
        let seq = self.intervals(self.next_send.max(now)) + 1;
        let index = *self.indices.get(&to)?;
        let peer = self.peers[index as usize].as_mut()?;
        if due_in > self.config.early_max() || peer.sent >= seq {
            return None;
        }
        peer.sent = seq;
        let counts = peer.counts(now, &self.config);
        Some(Heartbeat { early: due_in, ..peer.heartbeat(self.run | seq, counts) })
    }

    fn skip(&mut self, by: Duration) {
        for (peer, timer) in self.peers.iter_mut().zip(&mut self.timers) {
            let Some(peer) = peer else { continue };
            peer.monitor.skip(self.now, by);
            if peer.status != Status::Suspected {
                timer.deadline = peer.monitor.deadline();
            }
        }
    }

    fn heartbeat(&mut self, from: NodeId, boot: BootId, heartbeat: Heartbeat) {
        let Some(index) = self.indices.get(&from).copied() else { return };
        let Some(peer) = self.peers[index as usize].as_mut() else { return };
        peer.forgive_unreported_delay(self.now);
        let is_first = peer.monitor.boot().is_none();
        let heartbeat = if self.is_behind { heartbeat.unsampled() } else { heartbeat };
        let why = match peer.monitor.hear(self.now, boot, heartbeat) {
            Heard::Counted if is_first => Trust::First,
            Heard::Counted => Trust::Again,
            Heard::Restarted => Trust::Restarted,
            Heard::Repeated | Heard::Stale => return,
        };
        if why == Trust::Restarted {
            peer.traffic.reset();
        }
        peer.traffic.set_peer_counts(heartbeat.counts);
        self.trust(index, why);
    }

    fn traffic(&mut self, from: NodeId, boot: Option<BootId>, at: Time) {
        let Some(index) = self.indices.get(&from).copied() else { return };
        let Some(peer) = self.peers[index as usize].as_mut() else { return };
        peer.forgive_unreported_delay(self.now);
        if peer.monitor.sign_of_life_at(self.now, at, boot) == Heard::Counted {
            peer.traffic.record_received(at.min(self.now));
            self.trust(index, Trust::Again);
        }
    }

    fn sent(&mut self, to: NodeId, at: Time) {
        let at = at.min(self.now);
        if let Some(peer) = self.indices.get(&to).and_then(|index| self.peers[*index as usize].as_mut()) {
            peer.traffic.record_sent(at);
        }
    }

    /// Trusts a peer after a sign of life, and reports that if it is a change.
    fn trust(&mut self, index: u32, why: Trust) {
        let Some(peer) = self.peers[index as usize].as_mut() else { return };
        let node = peer.node;
        let deadline = peer.monitor.deadline();
        if peer.status == Status::Suspected && deadline <= self.now {
            // The sign of life was reported so late that its own deadline has passed.
            return;
        }
        if peer.status == Status::Suspected && why == Trust::Again {
            peer.traffic.back_off(self.now, self.config.interval);
        }
        let is_unchanged = peer.status == Status::Trusted && why != Trust::Restarted;
        peer.status = Status::Trusted;
        self.set_timer(index, deadline);
        if !is_unchanged {
            self.outputs.push_back(Output::Event(Event::Trusted { node, why }));
        }
    }

    fn check_deadlines(&mut self) {
        let mut due = std::mem::take(&mut self.due);
        self.wheel.advance(self.now, &mut due);
        for old in due.drain(..) {
            let timer = self.timers[old.index as usize];
            if timer.entry != old {
                continue;
            }
            let at =
                if timer.deadline > self.now { timer.deadline } else { self.suspect_if_overdue(old.index) };
            let entry = Entry { at, ..old };
            self.timers[old.index as usize] = Timer { deadline: at, entry };
            if at < Time::MAX {
                self.wheel.set(entry);
            }
        }
        self.due = due;
    }

    /// Suspects an overdue peer unless a local stall defers that. Returns its next deadline.
    fn suspect_if_overdue(&mut self, index: u32) -> Time {
        let Some(peer) = self.peers[index as usize].as_mut() else { return Time::MAX };
        if self.now < self.deferred_until {
            peer.monitor.defer(self.deferred_until);
        }
        if peer.monitor.deadline() > self.now {
            return peer.monitor.deadline();
        }
        peer.status = Status::Suspected;
        // The peer's last advertisement may be out of date, so it gets all heartbeats again.
        peer.traffic.set_peer_counts(false);
        let silence = peer.monitor.last_heard().map(|last| self.now.since(last));
        let suspicion = peer.monitor.suspicion(self.now);
        self.outputs.push_back(Output::Event(Event::Suspected { node: peer.node, silence, suspicion }));
        // It needs no timer; its next sign of life sets one.
        Time::MAX
    }
}

impl Peer {
    /// Call it before recording a sign of life. A missed deadline is a false positive only if the suspicion
    /// was reported.
    fn forgive_unreported_delay(&mut self, now: Time) {
        if self.status != Status::Suspected {
            self.monitor.extend_deadline_to(now);
        }
    }
}

impl Timer {
    const fn none(index: u32) -> Self {
        Self { deadline: Time::MAX, entry: Entry { at: Time::MAX, index, generation: 0 } }
    }
}

impl Core for Watcher {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.advance_time(now);
        match input {
            Input::Heartbeat { from, boot, heartbeat } => self.heartbeat(from, boot, heartbeat),
            Input::Traffic { from, boot, at } => self.traffic(from, boot, at),
            Input::Sent { to, at } => self.sent(to, at),
            Input::Deadline => {
                self.check_deadlines();
                self.send();
                self.check_traffic();
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.next_send.min(self.next_traffic_check).min(self.wheel.next()))
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        self.seq.hash(&mut hasher);
        for peer in self.peers.iter().flatten() {
            (peer.node, peer.status, peer.sent, peer.monitor.boot()).hash(&mut hasher);
        }
        hasher.finish()
    }
}

impl Liveness for Watcher {
    fn is_suspected(&self, node: NodeId) -> bool {
        self.status(node) == Some(Status::Suspected)
    }
}

const SLOTS_PER_INTERVAL: u32 = 256;
/// No healthy machine's timers are later than this.
const LATENESS: Duration = Duration::from_millis(2);
