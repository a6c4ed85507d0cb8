//! A `Swim` as a simulated process, with addresses that can change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_membership::swim::{Input, Output, Packet, Swim};
use quorate_membership::{Config, Event as Change, Member};
use quorate_sim::node::{Core, Start};
use quorate_sim::{Action, Event, Node, NodeId, Rng, Time, Violation};

/// A bug that the simulation must catch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    KeepsOldAddresses,
    ContactsSeedsOnlyOnce,
    IgnoresSyncResponses,
    RestartLooksLikeTheOldProcess,
    LosesFailedEvents,
}

pub(super) struct Process {
    pub(super) id: NodeId,
    pub(super) core: Swim,
    /// The other members, according to the events.
    pub(super) view: BTreeMap<NodeId, Member>,
    pub(super) events: u64,
    pub(super) has_left: bool,
    /// `HOST:PORT`, where the host is the simulator's node.
    address: Arc<str>,
    first_addresses: BTreeMap<NodeId, Arc<str>>,
    callers: VecDeque<NodeId>,
    has_joined: bool,
    bug: Option<Bug>,
}

#[derive(Clone, Debug)]
pub(super) struct Envelope {
    from: NodeId,
    to: Option<NodeId>,
    address: Arc<str>,
    kind: Kind,
    bytes: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Message,
    Request,
    Response,
}

impl Process {
    /// Host 1 is the seed and keeps its address. Other hosts may restart on another port.
    pub(super) fn new(mut start: Start<Self>, id: NodeId, config: Config, bug: Option<Bug>) -> Self {
        let port = if start.node.get() == 1 { 0 } else { start.rng.range(0..3) };
        let address = format!("{}:{port}", start.node);
        let config = config.with_metadata(format!("life {}", start.life));
        let rng = match bug {
            Some(Bug::RestartLooksLikeTheOldProcess) => Rng::from_seed(start.node.get()),
            _ => start.rng,
        };
        Self {
            id,
            core: Swim::new(id, &address, config, start.now, rng).expect("the config is valid"),
            view: BTreeMap::new(),
            events: 0,
            has_left: false,
            address: address.into(),
            first_addresses: BTreeMap::new(),
            callers: VecDeque::new(),
            has_joined: false,
            bug,
        }
    }

    fn receive(&mut self, host: NodeId, envelope: Envelope) -> Option<Input> {
        let Envelope { from, to, address, kind, bytes } = envelope;
        // A transport's handshake refuses these.
        let is_misdirected = address != self.address || to.is_some_and(|to| to != self.id) || from == self.id;
        if self.has_left || (kind != Kind::Response && is_misdirected) {
            return None;
        }
        let packet = Packet::decode(&bytes).expect("an encoded packet decodes");
        Some(match kind {
            Kind::Message => Input::Message { from, packet },
            Kind::Request => {
                self.callers.push_back(host);
                Input::Request { from, packet }
            }
            Kind::Response if self.has_joined && self.bug == Some(Bug::IgnoresSyncResponses) => return None,
            Kind::Response => {
                self.has_joined = true;
                Input::Response { from, address, packet }
            }
        })
    }

    fn send(
        &mut self,
        kind: Kind,
        to: Option<NodeId>,
        mut address: Arc<str>,
        packet: &Packet,
    ) -> Action<Self> {
        if let (Some(Bug::KeepsOldAddresses), Some(to)) = (self.bug, to) {
            address = self.first_addresses.entry(to).or_insert(address).clone();
        }
        let host = match kind {
            Kind::Response => self.callers.pop_front().expect("each response has a request"),
            _ => address.split(':').next().and_then(|host| host.parse::<u64>().ok()).expect("a host").into(),
        };
        Action::Send {
            to: host,
            message: Envelope { from: self.id, to, address, kind, bytes: packet.encode() },
        }
    }

    /// Returns whether the event is possible after the earlier ones.
    fn follow(&mut self, event: &Change) -> bool {
        self.events += 1;
        match event {
            Change::Joined(member) => self.view.insert(member.id(), member.clone()).is_none(),
            Change::Updated(member) => self.view.insert(member.id(), member.clone()).is_some(),
            Change::Suspected(member) | Change::Recovered(member) => {
                self.view.get(&member.id()) == Some(member)
            }
            Change::Failed(_) if self.bug == Some(Bug::LosesFailedEvents) => true,
            Change::Failed(member) | Change::Left(member) => self.view.remove(&member.id()).is_some(),
            Change::Conflict { address, .. } => address.is_some(),
            _ => false,
        }
    }
}

impl Node for Process {
    type Message = Envelope;
    type Task = Input;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        let input = match event {
            Event::Message { from, message } => self.receive(from, message),
            Event::Task(input) => Some(input),
            Event::Deadline => Some(Input::Timer),
        };
        input.into_iter().for_each(|input| self.core.handle(now, input));
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        loop {
            match self.core.poll()? {
                Output::Send { to, address, packet, .. } => {
                    return Some(self.send(Kind::Message, Some(to), address, &packet));
                }
                Output::Request { to: None, .. }
                    if self.has_joined && self.bug == Some(Bug::ContactsSeedsOnlyOnce) => {}
                Output::Request { to, address, packet, .. } => {
                    return Some(self.send(Kind::Request, to, address, &packet));
                }
                Output::Response { packet } => {
                    return Some(self.send(Kind::Response, None, self.address.clone(), &packet));
                }
                Output::Event(event) if !self.follow(&event) => {
                    return Some(Action::Fail(Violation::new("events are consistent", format!("{event:?}"))));
                }
                Output::Left { .. } => self.has_left = true,
                _ => {}
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.core.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.core.fingerprint()
    }

    fn digest(message: &Envelope) -> Option<u64> {
        Some(message.bytes.iter().fold(0, |hash: u64, byte| hash.rotate_left(5) ^ u64::from(*byte)))
    }
}
