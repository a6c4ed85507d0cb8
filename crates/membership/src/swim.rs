//! The protocol as a sans-IO state machine, for simulators and other runtimes.
//!
//! [`Swim`] implements SWIM (Das, Gupta and Motivala, 2002) with Lifeguard (Dadgar, Phillips and Currey,
//! 2018). [`Membership`](crate::Membership) runs it on Tokio.
//!
//! ```
//! use quorate_core::{Core, NodeId, Rng, Time};
//! use quorate_membership::swim::{Input, Output, Swim};
//! use quorate_membership::Config;
//!
//! let (a, b, now) = (NodeId::new(1), NodeId::new(2), Time::ZERO);
//! let mut seed = Swim::new(a, "a", Config::default(), now, Rng::from_seed(1))?;
//! let mut node = Swim::new(b, "b", Config::default().with_seeds(["a"]), now, Rng::from_seed(2))?;
//!
//! node.handle(now, Input::Timer);
//! let Some(Output::Request { address, packet, .. }) = node.poll() else { panic!() };
//! seed.handle(now, Input::Request { from: b, packet });
//! let Some(Output::Response { packet }) = seed.poll() else { panic!() };
//! node.handle(now, Input::Response { from: a, address, packet });
//! assert_eq!(node.members(), seed.members());
//! # Ok::<(), quorate_membership::Error>(())
//! ```

mod broadcasts;
mod confirmations;
mod io;
mod local;
mod packet;
mod probes;
mod suspicions;
mod sync;
mod table;

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Core, Fingerprint, Liveness, NodeId, Rng, Time};

use self::broadcasts::Broadcasts;
use self::confirmations::{Confirmation, Confirmations};
pub use self::io::{Input, Output};
use self::local::{Local, Reaction, Role};
use self::packet::{Claim, Digest, Kind, Update, Version};
pub use self::packet::{DecodeError, Packet};
use self::probes::{Prober, Relays, Step};
use self::sync::Schedule;
use self::table::{State, Table};
use crate::config::{check_address, check_metadata};
use crate::{Config, Error, Event, Member, Members};

/// One node's SWIM state machine. The [module page](self) has an example.
#[derive(Clone, Debug)]
pub struct Swim {
    config: Config,
    local: Local,
    table: Table,
    broadcasts: Broadcasts,
    prober: Prober,
    relays: Relays,
    schedule: Schedule,
    leave: Option<Leave>,
    confirmations: Confirmations,
    /// The number of the last ping.
    sequence: u64,
    next_gossip: Time,
    /// Set after a local pause: no timer runs before this time.
    resume_at: Option<Time>,
    /// The time of the last input.
    now: Time,
    rng: Rng,
    outputs: VecDeque<Output>,
}

/// A leave that no member has acknowledged yet.
#[derive(Clone, Copy, Debug)]
struct Leave {
    sequence: u64,
    deadline: Time,
}

impl Swim {
    /// Creates a node that others reach at `address`. Seed `rng` differently for each node and each restart.
    ///
    /// # Errors
    ///
    /// As for [`Config::validate`], and [`Error::Config`] for an invalid address.
    pub fn new(id: NodeId, address: &str, config: Config, now: Time, mut rng: Rng) -> Result<Self, Error> {
        config.validate()?;
        check_address("address", address)?;
        let member = Member::new(id, address.into(), config.metadata.clone());
        let local = Local::new(member, rng.next_u64() as u32);
        let mut broadcasts = Broadcasts::default();
        broadcasts.push(local.update());
        Ok(Self {
            local,
            table: Table::default(),
            broadcasts,
            prober: Prober::new(now + rng.duration(Duration::ZERO..config.probe_interval)),
            relays: Relays::default(),
            schedule: Schedule::new(now, address, &config, rng.fork()),
            leave: None,
            confirmations: Confirmations::default(),
            sequence: 0,
            next_gossip: now,
            resume_at: None,
            now,
            rng,
            outputs: VecDeque::new(),
            config,
        })
    }

    /// Builds a snapshot of the members, in O(n) time.
    pub fn members(&self) -> Members {
        let live = self.table.entries().filter(|entry| entry.is_live()).map(|entry| &entry.member);
        Members::new(live.chain([&self.local.member]).cloned().collect())
    }

    /// Whether another running process holds this node's ID.
    pub(crate) fn is_passive(&self) -> bool {
        self.local.role == Role::Passive
    }

    /// The seeds, without this node's own address.
    pub(crate) fn seeds(&self) -> impl Iterator<Item = &Arc<str>> {
        self.schedule.seeds()
    }

    /// Whether `node` is a member or has a tombstone.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.table.entry(node).is_some()
    }

    /// Whether `node` is another node that is alive or suspected.
    pub(crate) fn is_peer(&self, node: NodeId) -> bool {
        self.table.entry(node).is_some_and(|entry| entry.is_live())
    }

    fn on_message(&mut self, from: NodeId, packet: &Packet) {
        self.merge(&packet.updates);
        if let Kind::Ack { sequence } = packet.kind {
            let confirmed = self.confirmations.ack(sequence);
            self.outputs.extend(confirmed.map(|id| Output::Confirmed { id, acknowledged: true }));
        }
        match packet.kind {
            Kind::Ack { sequence } if self.leave.is_some_and(|leave| leave.sequence == sequence) => {
                self.finish_leave(true);
            }
            _ if self.local.role != Role::Active => {}
            Kind::Ping { sequence, version, ref address } => self.on_ping(from, sequence, version, address),
            Kind::PingRequest { sequence, target } => {
                let relayed = self.ping(target);
                self.relays.start(self.now, relayed, (from, sequence), &self.config);
            }
            Kind::Ack { sequence } => match self.relays.ack(sequence) {
                Some((requester, sequence)) => self.send(requester, Kind::Ack { sequence }),
                None => self.prober.ack(sequence),
            },
            Kind::Nack { sequence } => self.prober.nack(sequence),
            Kind::Gossip | Kind::SyncRequest { .. } | Kind::SyncResponse { .. } => {}
        }
    }

    fn on_ping(&mut self, from: NodeId, sequence: u64, version: Version, address: &Arc<str>) {
        let known = self.table.entry(from).map(|entry| entry.version);
        if known.is_some_and(|known| known > version && known.process != version.process) {
            // The sender's ID leads to another process. Without acks it will sync, and find out.
            return;
        }
        self.send_to(from, address.clone(), Kind::Ack { sequence });
        if known < Some(version) && self.schedule.allow_unscheduled(self.now, &self.config) {
            self.request_sync((Some(from), address.clone()));
        }
    }

    fn on_request(&mut self, from: NodeId, packet: &Packet) {
        // Answer before merging, so that a restarted node sees its predecessor's record.
        let digest = match &packet.kind {
            Kind::SyncRequest { digest } => digest,
            _ => &Digest::default(),
        };
        let response = sync::response(&self.local, &self.table, from, digest, &mut self.rng);
        self.outputs.push_back(Output::Response { packet: response });
        self.merge(&packet.updates);
    }

    fn on_response(&mut self, from: NodeId, address: &str, packet: &Packet) {
        let Kind::SyncResponse { buckets } = packet.kind else { return };
        self.schedule.answered(address, from);
        let peers = self.table.peers();
        let own = packet.updates.iter().find(|update| update.node == self.local.member.id);
        if self.local.role == Role::Passive && own.is_none_or(|own| own.version <= self.local.version) {
            self.local.role = Role::Active;
        }
        if let Some(own) = own.filter(|own| peers == 0 && own.version < self.local.version) {
            self.local.note_predecessor(own.version);
        }
        self.merge(&packet.updates);
        if peers == 0 {
            // What a joining node learns is no news to the cluster.
            self.broadcasts = Broadcasts::default();
            self.broadcasts.push(self.local.update());
        }
        if self.table.peers() > peers {
            self.schedule.hurry(self.now);
        }
        let Some(address) = self.address(from).filter(|_| self.local.role == Role::Active) else { return };
        if let Some(packet) = sync::push(&self.local, &self.table, buckets, &packet.updates) {
            self.outputs.push_back(Output::Send { to: from, address, packet });
        }
    }

    fn merge(&mut self, updates: &[Update]) {
        for update in updates {
            if update.node == self.local.member.id {
                self.merge_own(update);
            } else if let Some(news) = self.table.merge(self.now, update, &self.config) {
                self.broadcasts.push(news);
            }
        }
        self.take_changes();
    }

    fn merge_own(&mut self, update: &Update) {
        match self.local.react(update) {
            Reaction::None => return,
            Reaction::Repeat | Reaction::Supersede => {}
            Reaction::Refute => self.prober.degrade(1, &self.config),
            Reaction::Yield(other) => {
                self.prober.cancel();
                self.schedule.hurry(self.now);
                let address = Some(other.address().to_owned());
                self.outputs.push_back(Output::Event(Event::Conflict { address }));
            }
        }
        self.broadcasts.push(self.local.update());
    }

    fn take_changes(&mut self) {
        self.outputs.extend(self.table.events.drain(..).map(Output::Event));
        self.table.forgotten.drain(..).for_each(|node| self.broadcasts.remove(node));
    }

    /// `is_late` means that the process was paused, so replies may be waiting unread.
    fn on_timer(&mut self, is_late: bool) {
        let now = self.now;
        self.continue_confirmations();
        if self.local.role == Role::Left {
            return self.continue_leave();
        }
        if self.resume_at.is_some_and(|at| now < at) {
            return;
        }
        // Wait only once, so that a process that is always late still makes progress.
        if self.resume_at.take().is_none() && is_late {
            self.resume_at = Some(now + self.config.probe_timeout);
            return;
        }
        while let Some(verdict) = self.table.expire_suspect(now) {
            self.broadcasts.push(verdict);
        }
        if now >= self.schedule.deadline() {
            self.table.expire_tombstones(now, &self.config);
            let targets = self.schedule.round(now, &self.table, &self.config, &mut self.rng);
            targets.into_iter().for_each(|target| self.request_sync(target));
        }
        self.take_changes();
        if self.local.role == Role::Active {
            while let Some((requester, sequence)) = self.relays.expire(now) {
                self.send(requester, Kind::Nack { sequence });
            }
            while let Some(step) = self.prober.step(now, &self.config) {
                self.probe(step);
            }
            self.gossip();
        }
    }

    fn start_confirmation(&mut self, id: u64, about: NodeId) {
        self.sequence += 1;
        let sequence = self.sequence;
        let next = self.now;
        let deadline = self.now + self.config.leave_timeout;
        if !self.confirmations.start(Confirmation { id, about, sequence, next, deadline }) {
            self.outputs.push_back(Output::Confirmed { id, acknowledged: false });
        }
    }

    fn continue_confirmations(&mut self) {
        for Confirmation { id, about, sequence, deadline, .. } in
            self.confirmations.due(self.now, &self.config)
        {
            let is_alone = self.table.peers() == 0;
            if is_alone || deadline <= self.now || self.local.role != Role::Active {
                self.confirmations.ack(sequence);
                // A member that has failed may only be cut off, and still hold this node's old record.
                let is_own = self.table.entry(about).is_none();
                let acknowledged =
                    is_alone && !(is_own && self.table.entries().any(|entry| entry.state == State::Dead));
                self.outputs.push_back(Output::Confirmed { id, acknowledged });
                continue;
            }
            let update = self.table.entry(about).map_or_else(|| self.local.update(), |entry| entry.record());
            for to in self.table.sample(self.transmissions_max(), Some(about), &mut self.rng) {
                let packet = Packet { kind: self.ping_kind(sequence), updates: vec![update.clone()] };
                self.outputs.extend(self.address(to).map(|address| Output::Send { to, address, packet }));
            }
        }
    }

    fn remove(&mut self, node: NodeId) {
        if let Some(version) = self.table.entry(node).map(|entry| entry.version) {
            self.merge(&[Update { node, version, claim: Claim::Left }]);
        }
    }

    fn probe(&mut self, step: Step) {
        match step {
            Step::Start => {
                let Some(entry) = self.table.next_target(&mut self.rng) else { return };
                let target = (entry.member.id, entry.version);
                let sequence = self.ping(target.0);
                self.prober.start(self.now, target, sequence, &self.config);
            }
            Step::AskHelpers(probe) => {
                let helpers =
                    self.table.sample(self.config.indirect_probes, Some(probe.target), &mut self.rng);
                self.prober.expect_nacks(helpers.len() as u32);
                for helper in helpers {
                    self.send(helper, Kind::PingRequest { sequence: probe.sequence, target: probe.target });
                }
            }
            Step::Failed(probe) => {
                let claim = Claim::Suspect { accuser: Some(self.local.member.id) };
                self.merge(&[Update { node: probe.target, version: probe.version, claim }]);
                // The suspect hears at once, instead of when the gossip reaches it.
                self.ping(probe.target);
                if probe.nacks == 0 {
                    self.schedule.hurry(self.now);
                }
            }
        }
    }

    fn gossip(&mut self) {
        if self.gossip_deadline().is_some_and(|deadline| deadline <= self.now) {
            self.next_gossip = self.now + self.config.gossip_interval;
            for peer in self.table.sample(self.config.gossip_fanout, None, &mut self.rng) {
                if !self.broadcasts.is_empty() {
                    self.send(peer, Kind::Gossip);
                }
            }
        }
    }

    fn gossip_deadline(&self) -> Option<Time> {
        (!self.broadcasts.is_empty() && self.table.peers() > 0).then_some(self.next_gossip.max(self.now))
    }

    fn start_leave(&mut self) {
        match self.local.role {
            Role::Left => return,
            // The node ID is another process's, so there is nothing to announce.
            Role::Passive => self.finish_leave(true),
            Role::Active => {
                self.sequence += 1;
                let deadline = self.now + self.config.leave_timeout;
                self.leave = Some(Leave { sequence: self.sequence, deadline });
                self.next_gossip = self.now;
            }
        }
        self.local.leave();
        self.continue_leave();
    }

    fn continue_leave(&mut self) {
        let Some(Leave { sequence, deadline }) = self.leave else { return };
        if self.table.peers() == 0 || self.now >= deadline {
            self.finish_leave(self.table.peers() == 0);
        } else if self.now >= self.next_gossip {
            self.next_gossip = self.now + self.config.gossip_interval;
            for peer in self.table.sample(self.transmissions_max(), None, &mut self.rng) {
                self.broadcasts.push(self.local.update());
                self.send(peer, self.ping_kind(sequence));
            }
        }
    }

    fn finish_leave(&mut self, acknowledged: bool) {
        self.leave = None;
        self.outputs.push_back(Output::Left { acknowledged });
    }

    fn request_sync(&mut self, (to, address): sync::Target) {
        self.outputs.push_back(Output::Request { to, address, packet: self.sync_request() });
    }

    pub(crate) fn sync_request(&self) -> Packet {
        sync::request(&self.local, &self.table)
    }

    /// Returns the ping's sequence number.
    fn ping(&mut self, to: NodeId) -> u64 {
        self.sequence += 1;
        self.send(to, self.ping_kind(self.sequence));
        self.sequence
    }

    fn ping_kind(&self, sequence: u64) -> Kind {
        Kind::Ping { sequence, version: self.local.version, address: self.local.member.address.clone() }
    }

    fn send(&mut self, to: NodeId, kind: Kind) {
        if let Some(address) = self.address(to) {
            self.send_to(to, address, kind);
        }
    }

    fn send_to(&mut self, to: NodeId, address: Arc<str>, kind: Kind) {
        let mut updates = self.broadcasts.take(self.transmissions_max());
        // Lifeguard's buddy system: each packet tells its receiver what it has to refute.
        let accused = self.table.entry(to).filter(|entry| entry.state != State::Alive);
        updates.extend(accused.map(|entry| entry.update()));
        self.outputs.push_back(Output::Send { to, address, packet: Packet { kind, updates } });
    }

    fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.table.entry(node).map(|entry| entry.member.address.clone())
    }

    fn transmissions_max(&self) -> u32 {
        let scale = libm::log10((self.table.peers() + 2) as f64);
        (f64::from(self.config.retransmit_multiplier) * scale).ceil() as u32
    }
}

impl Core for Swim {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        let is_late = self.deadline().is_some_and(|deadline| now.since(deadline) > self.config.probe_timeout);
        self.now = now;
        match input {
            Input::Timer => self.on_timer(is_late),
            Input::Message { from, packet } => self.on_message(from, &packet),
            Input::Request { from, packet } => self.on_request(from, &packet),
            Input::Response { from, address, packet } => self.on_response(from, &address, &packet),
            Input::SetMetadata(metadata) => {
                if check_metadata(&metadata).is_ok() && self.local.set_metadata(metadata) {
                    self.broadcasts.push(self.local.update());
                }
            }
            Input::Leave => self.start_leave(),
            Input::Join(address) => self.request_sync((None, address)),
            Input::Remove(node) => self.remove(node),
            Input::Confirm { id, about } => self.start_confirmation(id, about),
        }
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        let probing = [Some(self.prober.deadline()), self.relays.deadline(), self.gossip_deadline()];
        let probing = probing.into_iter().flatten().filter(|_| self.local.role == Role::Active);
        let deadline = match self.local.role {
            Role::Left => self.leave.map(|leave| leave.deadline.min(self.next_gossip)),
            _ if self.resume_at.is_some() => self.resume_at,
            _ => probing.chain(self.table.deadline()).chain([self.schedule.deadline()]).min(),
        };
        deadline.into_iter().chain(self.confirmations.deadline()).min()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        (self.local.version, self.local.role, self.sequence, self.broadcasts.is_empty()).hash(&mut hasher);
        self.table
            .entries()
            .for_each(|entry| (entry.member.id, entry.version, entry.state).hash(&mut hasher));
        hasher.finish()
    }
}

/// A node is suspected from its first missed probe until it refutes or returns, or its tombstone expires.
impl Liveness for Swim {
    fn is_suspected(&self, node: NodeId) -> bool {
        self.table.entry(node).is_some_and(|entry| entry.state != State::Alive)
    }
}
