mod send;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{BootId, Core, Fingerprint, Liveness, NodeId, Time};

use crate::monitor::RUN_SHIFT;
use crate::traffic::Traffic;
use crate::wheel::{Entry, Wheel};
use crate::{Config, Error, Event, Heard, Heartbeat, Input, Monitor, Output, Quality, Status, Trust};

/// A sans-IO failure detector for many peers: schedules heartbeats and reports status changes.
///
/// Drive it through [`Core`]. Deadlines share one timer wheel. Report application traffic with [`Input::Traffic`] and
/// [`Input::Sent`] to count it as liveness and suppress heartbeats.
///
/// # Local pauses
///
/// The driver must call [`Core::handle`] by [`Core::deadline`]. A call that is later than [`Config::local_pause`]
/// allows counts as a local pause, which restarts the wait for each peer ([`Monitor::skip`]). Tests must therefore step
/// through the deadlines instead of jumping ahead. Use a clock that counts system suspend; `std::time::Instant` does
/// not on Linux and macOS.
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
    unsure_until: Time,
    places: BTreeMap<NodeId, u32>,
    peers: Vec<Option<Peer>>,
    /// Parallel to `peers`. Stored separately because each is read once per interval and a peer spans many cache lines.
    timers: Vec<Timer>,
    free: Vec<u32>,
    stamps: u32,
    wheel: Wheel,
    /// Kept to be filled again.
    due: Vec<Entry>,
    start: Time,
    next_send: Time,
    /// Peers to whom the last heartbeat was spared, and when to see whether messages still go to them.
    spared: Vec<u32>,
    next_look: Time,
    /// Which run of the watcher in this boot, in its place in the numbers.
    run: u64,
    seq: u64,
    outputs: VecDeque<Output>,
}

#[derive(Clone, Debug)]
struct Peer {
    node: NodeId,
    monitor: Monitor,
    status: Status,
    /// The last number sent to it.
    sent: u64,
    traffic: Traffic,
}

/// When a peer is to be judged: the end of time if it is suspected, or not there.
#[derive(Clone, Copy, Debug)]
struct Timer {
    deadline: Time,
    /// The one wheel entry that counts, due no later: others are stale.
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
            unsure_until: Time::ZERO,
            places: BTreeMap::new(),
            peers: Vec::new(),
            timers: Vec::new(),
            free: Vec::new(),
            stamps: 0,
            wheel: Wheel::new(now, config.interval / SLOTS_PER_INTERVAL),
            due: Vec::new(),
            start: now,
            next_send: now,
            spared: Vec::new(),
            next_look: Time::MAX,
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
        self.pass_time(now);
        if node == self.local {
            return Err(Error::Oneself(node));
        }
        if self.places.contains_key(&node) {
            return Ok(());
        }
        if self.places.len() >= self.config.peers_max {
            return Err(Error::TooManyPeers { node, max: self.config.peers_max });
        }
        let monitor = Monitor::validated(&self.config, self.now);
        let place = self.free.pop().unwrap_or(self.peers.len() as u32);
        if place as usize == self.peers.len() {
            self.peers.push(None);
            self.timers.push(Timer::none(place));
        }
        self.set_timer(place, monitor.deadline());
        let status = Status::Awaited;
        let traffic = Traffic::default();
        self.peers[place as usize] = Some(Peer { node, monitor, status, sent: 0, traffic });
        self.places.insert(node, place);
        Ok(())
    }

    /// Stops watching `node`. Returns whether it was watched.
    pub fn forget(&mut self, node: NodeId) -> bool {
        let Some(place) = self.places.remove(&node) else { return false };
        self.peers[place as usize] = None;
        // The wheel entry stays for the next peer at this index.
        self.timers[place as usize].deadline = Time::MAX;
        self.free.push(place);
        true
    }

    /// The peer's status, or `None` if it is not watched.
    pub fn status(&self, node: NodeId) -> Option<Status> {
        self.peer(node).map(|peer| peer.status)
    }

    /// The watched peers and their statuses, in node ID order.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, Status)> + '_ {
        self.places.keys().filter_map(|node| Some((*node, self.status(*node)?)))
    }

    /// Sets the run number (default 0), which distinguishes successive watchers in one process incarnation.
    ///
    /// Increment it for each new watcher, wrapping after 65,535. Otherwise peers discard the restarted sequence numbers
    /// as duplicates and suspect this node. The run occupies the top 16 bits of a sequence number; the other 48 last
    /// for thousands of years.
    #[must_use]
    pub const fn numbered_in_run(mut self, run: u16) -> Self {
        self.run = (run as u64) << RUN_SHIFT;
        self
    }

    /// Stops watching all peers and frees their memory.
    #[cfg(feature = "tokio")]
    pub(crate) fn forget_all(&mut self) {
        self.places.clear();
        self.peers = Vec::new();
        self.timers = Vec::new();
        self.free = Vec::new();
        // Both hold indices into `peers`.
        self.spared.clear();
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

    #[cfg(feature = "trace")]
    pub(crate) fn monitor_mut(&mut self, node: NodeId) -> Option<&mut Monitor> {
        let place = *self.places.get(&node)?;
        self.peers[place as usize].as_mut().map(|peer| &mut peer.monitor)
    }

    fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.places.get(&node).and_then(|place| self.peers[*place as usize].as_ref())
    }

    /// Notes until when a peer is waited for. The usual case, a deadline that moved on, leaves its wheel entry where it is.
    fn set_timer(&mut self, place: u32, deadline: Time) {
        let timer = &mut self.timers[place as usize];
        timer.deadline = deadline;
        if deadline < timer.entry.at {
            self.stamps = self.stamps.wrapping_add(1);
            timer.entry = Entry { at: deadline, place, stamp: self.stamps };
            self.wheel.set(timer.entry);
        }
    }

    /// Advances time and compensates for local pauses.
    fn pass_time(&mut self, now: Time) {
        // Since the last call it was not paused, or that call has been counted.
        let due = Core::deadline(self).map_or(now, |due| due.max(self.now));
        let late = now.since(due);
        self.is_behind = now + LATENESS < self.now;
        self.now = self.now.max(now);
        let pause = self.config.local_pause_max();
        if late > LATENESS {
            self.unsure_until = now + late.min(pause);
        }
        if late > pause {
            self.skip(late);
        }
    }

    /// Reports a pause of length `by` during which the caller's clock also stopped, such as a VM pause. It is
    /// discounted however short it was. Add `by` to all times passed afterwards.
    pub fn stood_still(&mut self, now: Time, by: Duration) {
        self.pass_time(now);
        self.now += by;
        self.skip(by);
    }

    /// Returns a heartbeat to attach to a message that you send to `to` immediately. It replaces the next scheduled
    /// one.
    ///
    /// Returns `None` unless one is due within a quarter of an interval, and within half the margin between the
    /// interval and the maximum wait. [`Heartbeat::early`] keeps the peer's next deadline unaffected.
    pub fn piggyback(&mut self, now: Time, to: NodeId) -> Option<Heartbeat> {
        let due_in = self.next_send.since(now);
        // One that is overdue, because the process was paused, has the number of its place in the schedule.
        let seq = self.intervals(self.next_send.max(now)) + 1;
        let place = *self.places.get(&to)?;
        let peer = self.peers[place as usize].as_mut()?;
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
        let Some(place) = self.places.get(&from).copied() else { return };
        let Some(peer) = self.peers[place as usize].as_mut() else { return };
        peer.excuse(self.now);
        let is_first = peer.monitor.boot().is_none();
        let heartbeat = if self.is_behind { heartbeat.out_of_time() } else { heartbeat };
        let why = match peer.monitor.hear(self.now, boot, heartbeat) {
            Heard::Counted if is_first => Trust::First,
            Heard::Counted => Trust::Again,
            Heard::Restarted => Trust::Restarted,
            Heard::Repeated | Heard::Stale => return,
        };
        if why == Trust::Restarted {
            peer.traffic.begin_anew();
        }
        peer.traffic.learn(heartbeat.counts);
        self.trust(place, why);
    }

    fn traffic(&mut self, from: NodeId, boot: Option<BootId>, at: Time) {
        let Some(place) = self.places.get(&from).copied() else { return };
        let Some(peer) = self.peers[place as usize].as_mut() else { return };
        peer.excuse(self.now);
        if peer.monitor.sign_of_life_at(self.now, at, boot) == Heard::Counted {
            peer.traffic.hear(at.min(self.now));
            self.trust(place, Trust::Again);
        }
    }

    fn sent(&mut self, to: NodeId, at: Time) {
        let at = at.min(self.now);
        if let Some(peer) = self.places.get(&to).and_then(|place| self.peers[*place as usize].as_mut()) {
            peer.traffic.send(at);
        }
    }

    /// The peer has given a sign of life, for which it is trusted if it wasn't.
    fn trust(&mut self, place: u32, why: Trust) {
        let Some(peer) = self.peers[place as usize].as_mut() else { return };
        let node = peer.node;
        let deadline = peer.monitor.deadline();
        if peer.status == Status::Suspected && deadline <= self.now {
            // It came long ago and was noticed only now.
            return;
        }
        if peer.status == Status::Suspected && why == Trust::Again {
            peer.traffic.doubt(self.now, self.config.interval);
        }
        let is_told = peer.status == Status::Trusted && why != Trust::Restarted;
        peer.status = Status::Trusted;
        self.set_timer(place, deadline);
        if !is_told {
            self.outputs.push_back(Output::Event(Event::Trusted { node, why }));
        }
    }

    fn check(&mut self) {
        let mut due = std::mem::take(&mut self.due);
        self.wheel.advance(self.now, &mut due);
        for old in due.drain(..) {
            let timer = self.timers[old.place as usize];
            if timer.entry != old {
                continue;
            }
            let at = if timer.deadline > self.now { timer.deadline } else { self.judge(old.place) };
            let entry = Entry { at, ..old };
            self.timers[old.place as usize] = Timer { deadline: at, entry };
            if at < Time::MAX {
                self.wheel.set(entry);
            }
        }
        self.due = due;
    }

    /// Suspects an overdue peer unless a local stall defers that. Returns its next deadline.
    fn judge(&mut self, place: u32) -> Time {
        let Some(peer) = self.peers[place as usize].as_mut() else { return Time::MAX };
        if self.now < self.unsure_until {
            peer.monitor.defer(self.unsure_until);
        }
        if peer.monitor.deadline() > self.now {
            return peer.monitor.deadline();
        }
        peer.status = Status::Suspected;
        // It may have forgotten us, or what it said of our messages may hold no more.
        peer.traffic.learn(false);
        let silence = peer.monitor.last_heard().map(|last| self.now.since(last));
        let suspicion = peer.monitor.suspicion(self.now);
        self.outputs.push_back(Output::Event(Event::Suspected { node: peer.node, silence, suspicion }));
        // It needs no timer; its next sign of life sets one.
        Time::MAX
    }
}

impl Peer {
    /// To be called before a sign of life is taken in: it proves a suspicion wrong only if there was one.
    fn excuse(&mut self, now: Time) {
        if self.status != Status::Suspected {
            self.monitor.excuse(now);
        }
    }
}

impl Timer {
    const fn none(place: u32) -> Self {
        Self { deadline: Time::MAX, entry: Entry { at: Time::MAX, place, stamp: 0 } }
    }
}

impl Core for Watcher {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.pass_time(now);
        match input {
            Input::Heartbeat { from, boot, heartbeat } => self.heartbeat(from, boot, heartbeat),
            Input::Traffic { from, boot, at } => self.traffic(from, boot, at),
            Input::Sent { to, at } => self.sent(to, at),
            Input::Deadline => {
                self.check();
                self.send();
                self.look();
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.next_send.min(self.next_look).min(self.wheel.next()))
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
