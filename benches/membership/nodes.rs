//! Both protocols with their LAN defaults: a probe every second, a 500 ms timeout, three helpers, gossip to
//! three members every 200 ms, a sync or announcement every 30 s, and at least `4 * log10(n)` seconds of
//! suspicion.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use foca::{Foca, NoCustomBroadcast, Notification, PostcardCodec};
use quorate_core::{Core, NodeId, Rng, Time};
use quorate_membership::swim::{Input, Output, Packet, Swim};
use quorate_membership::{Config, Event};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::cluster::{Effects, Node};

fn address_of(index: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(FIRST_ADDRESS + index as u32), 7946)
}

fn index_of(address: SocketAddrV4) -> usize {
    (address.ip().to_bits() - FIRST_ADDRESS) as usize
}

pub(crate) struct Ours {
    swim: Swim,
    /// The earliest timer that is pending.
    timer: Time,
    callers: VecDeque<usize>,
}

pub(crate) enum Way {
    Message,
    Request,
    Response,
}

impl Ours {
    /// Creates nodes that know only the address of node 0.
    pub(crate) fn strangers(size: usize, rng: &mut Rng) -> Vec<Self> {
        let config = Config::default().with_seeds([address_of(0)]);
        let node = |index| {
            let (id, address) = (NodeId::new(index as u64), address_of(index).to_string());
            let swim = Swim::new(id, &address, config.clone(), Time::ZERO, rng.fork()).expect("it is valid");
            Self { swim, timer: Time::MAX, callers: VecDeque::new() }
        };
        (0..size).map(node).collect()
    }

    fn handle(&mut self, input: Input, effects: &mut Effects<Self>) {
        self.swim.handle(effects.now, input);
        while let Some(output) = self.swim.poll() {
            let (to, way, packet) = match output {
                Output::Send { to, packet, .. } => (to.get() as usize, Way::Message, packet),
                // Node 0 is the seed.
                Output::Request { to, packet, .. } => {
                    (to.map_or(0, NodeId::get) as usize, Way::Request, packet)
                }
                Output::Response { packet } => {
                    (self.callers.pop_front().expect("a request"), Way::Response, packet)
                }
                Output::Event(Event::Failed(member)) => {
                    effects.removed.push(member.id().get() as usize);
                    continue;
                }
                _ => continue,
            };
            effects.sends.push((to, way, packet.encode()));
        }
        if let Some(deadline) = self.swim.deadline().filter(|deadline| *deadline < self.timer) {
            self.timer = deadline;
            effects.timers.push((deadline, deadline));
        }
    }
}

impl Node for Ours {
    type Timer = Time;
    type Header = Way;

    /// Shows the seed all join requests before it answers any.
    fn joined(size: usize, rng: &mut Rng) -> Vec<Self> {
        let mut nodes = Self::strangers(size, rng);
        let exchange = |node: &mut Self, input| {
            node.swim.handle(Time::ZERO, input);
            std::iter::from_fn(|| node.swim.poll()).reduce(|first, _| first)
        };
        let (seed, others) = nodes.split_first_mut().expect("there are nodes");
        let mut requests = Vec::new();
        for (from, node) in (1..).map(NodeId::new).zip(&mut *others) {
            let Some(Output::Request { address, packet, .. }) = exchange(node, Input::Timer) else {
                panic!("a new node asks its seed");
            };
            exchange(seed, Input::Request { from, packet: packet.clone() });
            requests.push((address, Input::Request { from, packet }));
        }
        for (node, (address, request)) in others.iter_mut().zip(requests) {
            let Some(Output::Response { packet }) = exchange(seed, request) else {
                panic!("the seed answers")
            };
            exchange(node, Input::Response { from: NodeId::new(0), address, packet });
        }
        nodes
    }

    fn start(&mut self, _: usize, effects: &mut Effects<Self>) {
        self.handle(Input::Timer, effects);
    }

    fn timer(&mut self, timer: Time, effects: &mut Effects<Self>) {
        if timer == self.timer {
            self.timer = Time::MAX;
            self.handle(Input::Timer, effects);
        }
    }

    fn receive(&mut self, sender: usize, way: Way, bytes: Bytes, effects: &mut Effects<Self>) {
        let (from, packet) = (NodeId::new(sender as u64), Packet::decode(&bytes).expect("it was encoded"));
        let input = match way {
            Way::Message => Input::Message { from, packet },
            Way::Request => {
                self.callers.push_back(sender);
                Input::Request { from, packet }
            }
            Way::Response => Input::Response { from, address: address_of(sender).to_string().into(), packet },
        };
        self.handle(input, effects);
    }

    fn members(&self) -> usize {
        self.swim.members().len()
    }
}

pub(crate) struct Peer(Foca<Identity, PostcardCodec, SmallRng, NoCustomBroadcast>);

/// An identity that can be renewed, so that a node that was declared down rejoins at once.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Identity {
    address: SocketAddrV4,
    renewals: u32,
}

fn identity(index: usize) -> Identity {
    Identity { address: address_of(index), renewals: 0 }
}

impl foca::Identity for Identity {
    type Addr = SocketAddrV4;

    fn renew(&self) -> Option<Self> {
        Some(Self { renewals: self.renewals + 1, ..*self })
    }

    fn addr(&self) -> SocketAddrV4 {
        self.address
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.renewals > other.renewals
    }
}

impl foca::Runtime<Identity> for Effects<Peer> {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        if let Notification::MemberDown(member) = notification {
            self.removed.push(index_of(member.address));
        }
    }

    fn send_to(&mut self, to: Identity, bytes: &[u8]) {
        self.sends.push((index_of(to.address), (), Bytes::copy_from_slice(bytes)));
    }

    fn submit_after(&mut self, timer: foca::Timer<Identity>, after: Duration) {
        self.timers.push((self.now + after, timer));
    }
}

impl Node for Peer {
    type Timer = foca::Timer<Identity>;
    type Header = ();

    fn joined(size: usize, rng: &mut Rng) -> Vec<Self> {
        let config = foca::Config::new_lan(NonZeroU32::new(size as u32).expect("there are nodes"));
        let mut rng = || SmallRng::seed_from_u64(rng.next_u64());
        (0..size)
            .map(|index| Self(Foca::new(identity(index), config.clone(), rng(), PostcardCodec)))
            .collect()
    }

    /// foca starts its timers when it learns of members.
    fn start(&mut self, size: usize, effects: &mut Effects<Self>) {
        let members = (0..size).map(|index| foca::Member::alive(identity(index)));
        self.0.apply_many(members, false, effects).expect("the members are valid");
    }

    // foca returns an error for a stale message or timer, and carries on.
    fn timer(&mut self, timer: Self::Timer, effects: &mut Effects<Self>) {
        let _ = self.0.handle_timer(timer, effects);
    }

    fn receive(&mut self, _: usize, (): (), bytes: Bytes, effects: &mut Effects<Self>) {
        let _ = self.0.handle_data(&bytes, effects);
    }

    fn members(&self) -> usize {
        self.0.num_members() + 1
    }
}

const FIRST_ADDRESS: u32 = 0x0a00_0001;
