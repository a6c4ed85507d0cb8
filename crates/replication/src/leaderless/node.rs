//! The leaderless state machine: replica, coordinator and background repair.

mod completing;
mod epoch;
mod states;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};

use quorate_core::{BootId, Core, Fingerprint, NodeId, Rng, StoreId, Time};

use self::completing::Completing;
use self::epoch::Known;
use self::states::States;
use crate::clock::StampClock;
use crate::error::ConfigError;
use crate::io::{Recovered, Urgency};
use crate::leaderless::anti_entropy::Comparing;
use crate::leaderless::config::{Config, Start};
use crate::leaderless::coordinator::Coordinator;
use crate::leaderless::damage::Damage;
use crate::leaderless::hinted_handoff::Handing;
use crate::leaderless::io::{Event, Input, Output, STATE_CLOCK, STATE_ORDINALS};
use crate::leaderless::layout::Layout;
use crate::leaderless::message::{Body, Epoch, Message, Roster};
use crate::leaderless::outbox::{Outbox, Promise};
use crate::leaderless::peers::{Marks, Peers, Transfer};
use crate::leaderless::scan::Lists;
use crate::leaderless::state_transfer::{Filling, Progress, Scans};

use crate::leaderless::record::Record;
use crate::leaderless::replica::Replica;
use crate::leaderless::send::Sending;
use crate::leaderless::staleness::AnswerTimes;
use crate::leaderless::survey::{Leftovers, Survey};
use crate::leaderless::tail::Tail;
use crate::leaderless::tombstone_purge::Tombstones;
use crate::leaderless::version::Ordinals;
use crate::leaderless::view::{View, Zone};
use crate::storage::restored;

/// One leaderless node as a sans-IO state machine. Most applications use `Store`, which runs it on Tokio.
///
/// The node stores the keys that it replicates and coordinates operations on any key. In addition to the [`Core`]
/// contract, a driver must:
///
/// - execute [`Output::Persist`], [`Output::Load`] and [`Output::Scan`] in order, and stop the node if one fails;
/// - send [`Input::Persisted`] only after the write is durable;
/// - send [`Input::Wall`] at startup and about once a second.
#[doc(alias("sans-IO", "coordinator"))]
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) config: Config,
    pub(crate) boot: BootId,
    pub(crate) store: StoreId,
    pub(crate) now: Time,
    pub(crate) rng: Rng,
    pub(crate) view: View,
    pub(crate) roster: Roster,
    /// The hash of the roster, and the epoch of the view.
    pub(crate) epoch: Epoch,
    pub(crate) standing: Standing,
    pub(crate) ordinals: Ordinals,
    /// No ballot up to this counter is taken for a register that has no record: it may have been removed since. Nor does
    /// any tag up to it follow that of a removed register.
    pub(crate) floor: u64,
    /// Changes whenever this store may have lost dots that live on elsewhere.
    pub(crate) incarnation: u32,
    /// The greatest counter of its dots whose records were removed.
    pub(crate) dots: u64,
    pub(crate) clock: StampClock,
    pub(crate) outbox: Outbox,
    /// Messages of this node to itself.
    pub(crate) local: VecDeque<Message>,
    pub(crate) replica: Replica,
    pub(crate) coordinator: Coordinator,
    pub(crate) filling: Option<Filling>,
    /// How far a filling was when the node was stopped.
    pub(crate) filled_before: Option<Progress>,
    /// Nodes without which this one is to be filled.
    pub(crate) forsaken: BTreeSet<NodeId>,
    /// How far others have been filled, as they say.
    filled_by: BTreeMap<NodeId, u64>,
    /// At most two: the very next view, and the latest that was told of.
    completing: Vec<Completing>,
    /// The write that makes the view and a pending one durable.
    view_written: u64,
    pub(crate) layout: Layout,
    pub(crate) peers: Peers,
    pub(crate) marks: Marks,
    pub(crate) lists: Lists,
    pub(crate) counts: crate::Progress,
    /// Counts fillings.
    pub(crate) fillings: u64,
    pub(crate) scans: Scans,
    pub(crate) handing: Handing,
    pub(crate) survey: Survey,
    pub(crate) tombstones: Tombstones,
    pub(crate) damage: Damage,
    pub(crate) comparing: Comparing,
    pub(crate) sending: Sending,
    pub(crate) tail: Tail,
    /// The write that makes the epoch durable.
    pub(crate) fence: u64,
    pub(crate) suspected: BTreeSet<NodeId>,
    /// Something was handled since the last flush.
    dirty: bool,
    /// When it was last seen what is due.
    woken: Time,
}

/// Whether a node's word counts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Standing {
    /// Whether it has everything that it owns by the members of this view.
    pub(crate) is_full: bool,
    /// Whether it founds the cluster, which the other founders have yet to confirm.
    pub(crate) is_founding: bool,
    /// The epoch of the last change for which it was filled.
    pub(crate) filled: u64,
    /// Which store this is of the node's, counted from the founding.
    pub(crate) generation: u32,
    /// What is stored that must be removed first.
    pub(crate) leftovers: Leftovers,
}

/// A snapshot of a node's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node ID.
    pub node: NodeId,
    /// The store ID.
    pub store: StoreId,
    /// The current view epoch and roster hash.
    pub epoch: Epoch,
    /// Whether the node has caught up; `false` while it waits for its initial state transfer.
    #[doc(alias = "caught up")]
    pub is_full: bool,
    /// The latest view epoch for which state transfer finished.
    pub filled: u64,
    /// The number of operations in flight.
    pub operations: usize,
    /// Nodes from which state transfer is unfinished. If one of them also lost its storage, see [`Input::Forsake`].
    pub lacks: Vec<NodeId>,
    /// The number of requests waiting for a storage read or sync.
    pub requests: usize,
    /// The number of tombstones awaiting purge, among keys whose first replica is this node.
    pub tombstones: usize,
}

impl Node {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new on each start. `seed` drives retry jitter and should differ between nodes.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or contradicts the recovered state, or that state cannot be decoded.
    pub fn new(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let source = restored::source(&recovered.states).map_err(|_| ConfigError {
            field: "recovered",
            reason: "a restore did not finish; restore the backup again into empty storage",
        })?;
        let mut states = States::read(&recovered).map_err(|_| ConfigError {
            field: "recovered",
            reason: "stored metadata is corrupt or from a newer version",
        })?;
        states.check(&config, source.unwrap_or(recovered.store))?;
        if source.is_some() {
            (states.marks, states.filling) = (None, None);
            if config.start == Start::Found {
                // The backups seed a new cluster.
                (states.standing, states.roster) = (None, None);
            }
        }
        let has_run_before = states.standing.is_some();
        let standing = states.standing.unwrap_or(Standing {
            is_full: false,
            is_founding: config.start == Start::Found,
            filled: 0,
            generation: u32::from(config.start == Start::Join),
            leftovers: if source.is_some() { Leftovers::Unowned } else { Leftovers::Nothing },
        });
        let mut roster = states.roster.unwrap_or_default();
        roster.note(config.node, standing.generation, recovered.store);
        let first = config.view.clone();
        let mut node = Self {
            boot,
            store: recovered.store,
            now,
            rng: Rng::from_seed(seed),
            epoch: Epoch { view: 0, roster: roster.hash() },
            view: View { epoch: 0, ..first.clone() },
            roster,
            standing,
            ordinals: Ordinals::new(recovered.store, states.ordinals),
            floor: states.floor,
            incarnation: states.dots.0,
            dots: states.dots.1,
            clock: StampClock::new(states.clock, config.drift_max),
            outbox: Outbox::new(boot),
            local: VecDeque::new(),
            replica: Replica::new(recovered.store, now),
            coordinator: Coordinator::default(),
            filling: None,
            filled_before: states.filling,
            forsaken: BTreeSet::new(),
            filled_by: BTreeMap::new(),
            completing: Vec::new(),
            view_written: 0,
            layout: Layout::default(),
            peers: Peers::new(now, config.handshake_wait()),
            marks: states.marks.unwrap_or_default().start(boot, states.dots.2, has_run_before),
            lists: Lists::default(),
            counts: crate::Progress::default(),
            // So that no answer to a pull of an earlier run is taken for one of this.
            fillings: boot.get(),
            scans: Scans::default(),
            handing: Handing::default(),
            survey: Survey::default(),
            tombstones: Tombstones::default(),
            damage: Damage::default(),
            comparing: Comparing::new(recovered.store),
            sending: Sending::default(),
            tail: Tail::new(),
            fence: 0,
            suspected: BTreeSet::new(),
            dirty: true,
            woken: Time::ZERO,
            config,
        };
        let this = node.config.node;
        if let Some(stored) = states.views {
            node.adopt(stored.current, Known::Stored, this);
            node.layout.check(&stored.layout)?;
            stored.pending.into_iter().for_each(|view| node.follow(view, this));
        }
        node.follow(first, this);
        node.write_all_states(states.ordinals, states.clock);
        if source.is_some() {
            node.outbox.write(restored::handled());
            if has_run_before {
                node.rejoin(0);
            }
        }
        node.start_survey();
        node.reserve();
        Ok(node)
    }

    /// Returns the node's current status.
    pub fn status(&self) -> Status {
        Status {
            node: self.config.node,
            store: self.store,
            epoch: self.epoch,
            is_full: self.standing.is_full,
            filled: self.standing.filled,
            operations: self.coordinator.len(),
            lacks: self.filling.as_ref().map_or(Vec::new(), Filling::lacks),
            requests: self.replica.waiting() + self.outbox.promised(),
            tombstones: self.tombstones.len(),
        }
    }

    /// Recent replica response times measured by this node.
    pub fn answer_times(&self) -> &AnswerTimes {
        &self.tail.times
    }

    /// The current membership view.
    pub fn view(&self) -> &View {
        &self.view
    }

    pub(crate) fn zone(&self) -> Zone {
        self.view.member(self.config.node).map_or(Zone::default(), |member| member.zone)
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.view.nodes().into_iter().filter(|node| *node != self.config.node).collect()
    }

    pub(crate) fn send(&mut self, to: NodeId, body: Body, urgency: Urgency) {
        let message = Message { store: self.store, epoch: self.epoch, body };
        if to == self.config.node {
            return self.local.push_back(message);
        }
        let transfer = Transfer::of(&message.body, urgency);
        if self.before_send(to, transfer) {
            self.emit(to, message, urgency);
        }
        if transfer.is_some() {
            self.probe(to, urgency);
        }
    }

    pub(crate) fn emit(&mut self, to: NodeId, message: Message, urgency: Urgency) {
        self.outbox.push(Output::Send { to, message, urgency });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.counts.count(&event);
        self.outbox.push(Output::Event(event));
    }

    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    pub(crate) fn promise(&mut self, sequence: u64, promise: Promise) {
        if let Some(promise) = self.outbox.promise(sequence, promise) {
            self.keep(promise);
        }
    }

    /// Carries out what was promised: its write is durable.
    fn keep(&mut self, promise: Promise) {
        match promise {
            Promise::Answer { to, call, answer } => {
                if self.fence > self.outbox.persisted_sequence() {
                    // It will say that it holds in the present epoch, which must survive a crash first.
                    return self.promise(self.fence, Promise::Answer { to, call, answer });
                }
                self.replica.answered();
                self.send(to, Body::Reply { call, answer }, Urgency::Normal);
            }
            Promise::Ordinals(reserved) => {
                self.ordinals.reserved(reserved);
                self.resume_waiting();
            }
            Promise::Clock(reserved) => {
                self.clock.reserved(reserved);
                self.resume_waiting();
            }
            Promise::Mark(mark) => self.mark_is_durable(mark),
            Promise::Roster(to) => self.roster_is_durable(to),
            Promise::Filled { epoch } => self.filled(epoch),
            Promise::Send { to, epoch, body } => {
                if epoch == self.epoch {
                    self.send(to, *body, Urgency::Bulk);
                }
            }
            Promise::FillStored { fill } => self.fill_stored(fill),
        }
    }

    /// Reserves ordinals and stamps before they are used up.
    fn reserve(&mut self) {
        if let Some(reserved) = self.ordinals.reserve_next() {
            let sequence = self.write_state(STATE_ORDINALS, &reserved.to_le_bytes());
            self.promise(sequence, Promise::Ordinals(reserved));
        }
        if let Some(reserved) = self.clock.reserve_next(self.now) {
            let sequence = self.write_state(STATE_CLOCK, &reserved.to_le_bytes());
            self.promise(sequence, Promise::Clock(reserved));
        }
    }

    /// If the wall clock was wrong and is right again, looks for records that were stamped meanwhile.
    pub(crate) fn correct_clock(&mut self) {
        if self.clock.set_back(self.now) {
            self.start_survey();
        }
    }

    /// Whether this node has stamped a record while its clock was wrong: other owners have refused it, and it must not win
    /// over what they have admitted.
    pub(crate) fn is_void(&self, record: &[u8]) -> bool {
        let stamp = Record::stamp(record).filter(|stamp| stamp.store == self.store);
        stamp.is_some_and(|stamp| self.clock.is_void(stamp.hybrid))
    }

    pub(crate) fn message(&mut self, from: NodeId, message: Message) {
        let Message { store, epoch, body } = message;
        if from != self.config.node && !self.recognise(from, store, &body) {
            return;
        }
        match body {
            Body::Request { call, key, manner, ask } => self.requested(from, epoch, call, key, manner, ask),
            Body::Reply { call, answer } => self.answered(from, store, epoch, call, answer),
            Body::View(view) => self.view_received(from, view),
            Body::Roster(roster) => self.roster_received(from, &roster),
            Body::Register { generation } => self.registered(from, generation, store),
            Body::Pull { fill, keyspace, from: first, bytes_max } => {
                self.pull_requested(from, epoch, fill, keyspace, first, bytes_max);
            }
            Body::Pulled { fill, keyspace, from: first, records, next } => {
                self.pulled(from, epoch, fill, keyspace, first, records, next);
            }
            Body::Standing { filled, asks } => self.standing_told(from, epoch, filled, asks),
            Body::Compare { session, set, say, bytes } => {
                self.compare(from, epoch, session, set, say, &bytes);
            }
        }
    }

    /// What this node says to itself, and what was promised until now, until there is no more.
    fn settle(&mut self) {
        loop {
            let local = if self.peers.is_starting() { None } else { self.local.pop_front() };
            if let Some(message) = local {
                self.message(self.config.node, message);
            } else if let Some(promise) = self.outbox.kept() {
                self.keep(promise);
            } else {
                return;
            }
        }
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        self.dirty = true;
        // What comes in at the same moment is handled together: what falls due with it can wait for the deadline.
        let is_due = matches!(input, Input::Deadline) || self.now > self.woken;
        match input {
            Input::Message { from, message } => {
                if from == self.config.node {
                    self.refuse(from, "a message from this node to itself");
                } else {
                    self.receive(from, message);
                }
            }
            Input::Deadline => {}
            Input::Wall(wall) => {
                self.clock.tell(self.now, wall);
                self.ordinals.tell(wall);
                self.correct_clock();
            }
            Input::Operate { id, operation } => self.operate(id, operation),
            Input::Loaded { key, record } => self.loaded(key, record),
            Input::Scanned { id, scanned } => self.scanned(id, scanned),
            Input::Persisted(id) => {
                if self.outbox.persisted(id) {
                    self.replica.persisted(self.outbox.persisted_sequence());
                }
            }
            Input::HintKept { id, kept } => self.hint_kept(id, kept),
            Input::Replay { id, owner, key, record } => self.replay(id, owner, key, record),
            Input::View(view) => self.follow(view, self.config.node),
            Input::Forsake(node) => self.forsake(node),
            Input::Suspicion { node, suspected } => {
                if suspected && self.view.member(node).is_some() {
                    self.suspected.insert(node);
                } else {
                    self.suspected.remove(&node);
                }
            }
        }
        self.settle();
        if is_due {
            self.woken = self.now;
            self.wake_peers();
            self.wake_operations();
            self.wake_filling();
            self.wake_completing();
            self.wake_handing();
            self.wake_survey();
            self.wake_tombstones();
            self.wake_damage();
            self.wake_comparing();
            self.wake_sending();
            self.wake_marks();
            self.wake_lists();
            self.settle();
        }
        self.reserve();
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.dirty) {
            self.outbox.seal();
        }
        self.outbox.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let filling = self.filling.as_ref().and_then(Filling::wake);
        let wakes = [
            self.coordinator.wake(),
            filling.filter(|_| self.may_pull()),
            self.completing_next(),
            self.damage.wake(),
            self.handing.wake(),
            self.survey.wake(),
            self.tombstones.wake(),
            self.compare_next(),
            self.sending.wake(),
            self.peers.wake(),
            self.marks.wake(),
            self.lists.wake(),
        ];
        wakes.into_iter().flatten().min()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        (self.store, self.view.epoch, self.epoch, self.standing, &self.suspected).hash(&mut hasher);
        self.ordinals.last().hash(&mut hasher);
        self.replica.hash(&mut hasher);
        self.coordinator.hash(&mut hasher);
        hasher.finish()
    }
}
