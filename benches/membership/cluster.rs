//! A discrete-event network that runs either protocol.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Rng, Time};

/// One node of either protocol.
pub(crate) trait Node: Sized {
    type Timer;
    /// What a transport would carry beside the payload.
    type Header;

    /// Creates nodes that know each other.
    fn joined(size: usize, rng: &mut Rng) -> Vec<Self>;
    /// Starts the node's timers.
    fn start(&mut self, size: usize, effects: &mut Effects<Self>);
    fn timer(&mut self, timer: Self::Timer, effects: &mut Effects<Self>);
    fn receive(&mut self, from: usize, header: Self::Header, bytes: Bytes, effects: &mut Effects<Self>);
    /// The number of members, including this node.
    fn members(&self) -> usize;
}

pub(crate) struct Effects<N: Node> {
    pub(crate) now: Time,
    pub(crate) sends: Vec<(usize, N::Header, Bytes)>,
    pub(crate) timers: Vec<(Time, N::Timer)>,
    /// The members that the node declared dead.
    pub(crate) removed: Vec<usize>,
}

/// How a slow node misbehaves during an episode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slowness {
    /// Its messages wait in both directions while its timers run, as with a starved network thread.
    Blocked,
    /// Its timers wait too, as in a garbage collection or VM pause.
    Paused,
}

pub(crate) struct Removal {
    pub(crate) at: Time,
    pub(crate) observer: usize,
    pub(crate) member: usize,
    pub(crate) is_crashed: bool,
}

enum Event<N: Node> {
    Timer(N::Timer),
    Message(usize, N::Header, Bytes),
}

pub(crate) struct SimulatedNetwork<N: Node> {
    pub(crate) now: Time,
    pub(crate) removals: Vec<Removal>,
    pub(crate) bytes_sent: u64,
    pub(crate) crashed: BTreeSet<usize>,
    nodes: Vec<N>,
    queue: BTreeMap<(Time, u64), (usize, Event<N>)>,
    queued: u64,
    slow: BTreeMap<usize, Episodes>,
    rng: Rng,
}

impl<N: Node> SimulatedNetwork<N> {
    /// Starts the nodes within one second.
    pub(crate) fn start(nodes: Vec<N>, rng: Rng) -> Self {
        let size = nodes.len();
        let mut cluster = Self {
            now: Time::ZERO,
            removals: Vec::new(),
            bytes_sent: 0,
            crashed: (0..size).collect(),
            nodes,
            queue: BTreeMap::new(),
            queued: 0,
            slow: BTreeMap::new(),
            rng,
        };
        for index in 0..size {
            let mut effects = cluster.effects();
            cluster.crashed.remove(&index);
            cluster.nodes[index].start(size, &mut effects);
            cluster.execute(index, effects);
            cluster.run(Duration::from_secs(1) / size as u32);
        }
        cluster
    }

    /// Starts nodes that know each other, and runs until they are idle.
    pub(crate) fn idle(size: usize, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed);
        let mut cluster = Self::start(N::joined(size, &mut rng), rng);
        cluster.run(Duration::from_secs(60));
        assert!(cluster.is_complete() && cluster.removals.is_empty(), "{} lost a member", type_name::<N>());
        cluster.bytes_sent = 0;
        cluster
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.nodes.iter().all(|node| node.members() == self.nodes.len())
    }

    /// Gives a node slow episodes from now on. They depend only on the seed, so both protocols get the same.
    pub(crate) fn slow_down(&mut self, node: usize, slowness: Slowness, seed: u64) {
        let rng = Rng::from_seed(seed << 32 | node as u64);
        self.slow.insert(node, Episodes { slowness, start: self.now, end: self.now, rng });
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), (node, event)) = next.remove_entry();
            self.now = at;
            if self.crashed.contains(&node) {
                continue;
            }
            let (mut effects, episode) = (self.effects(), self.episode(node));
            match (event, episode) {
                (event @ Event::Message(..), Some((_, end))) | (event, Some((Slowness::Paused, end))) => {
                    self.push(end, node, event);
                }
                (Event::Timer(timer), _) => self.nodes[node].timer(timer, &mut effects),
                (Event::Message(from, header, bytes), None) => {
                    self.nodes[node].receive(from, header, bytes, &mut effects);
                }
            }
            self.execute(node, effects);
        }
        self.now = end;
    }

    fn effects(&self) -> Effects<N> {
        Effects { now: self.now, sends: Vec::new(), timers: Vec::new(), removed: Vec::new() }
    }

    fn execute(&mut self, node: usize, effects: Effects<N>) {
        let departure = self.episode(node).map_or(self.now, |(_, end)| end);
        for (to, header, bytes) in effects.sends {
            self.bytes_sent += bytes.len() as u64;
            let latency = self.rng.duration(Duration::from_micros(200)..Duration::from_millis(2));
            self.push(departure + latency, to, Event::Message(node, header, bytes));
        }
        for (at, timer) in effects.timers {
            self.push(at.max(self.now), node, Event::Timer(timer));
        }
        let removal = |member| Removal {
            at: self.now,
            observer: node,
            member,
            is_crashed: self.crashed.contains(&member),
        };
        self.removals.extend(effects.removed.into_iter().map(removal));
    }

    fn push(&mut self, at: Time, node: usize, event: Event<N>) {
        self.queued += 1;
        self.queue.insert((at, self.queued), (node, event));
    }

    /// The kind and end of the episode that the node is in.
    fn episode(&mut self, node: usize) -> Option<(Slowness, Time)> {
        let episodes = self.slow.get_mut(&node)?;
        while episodes.end <= self.now {
            let mut pick = |millis: &[u64]| Duration::from_millis(millis[episodes.rng.index(millis.len())]);
            episodes.start = episodes.end + pick(&[4, 16, 64, 256, 1024, 4096, 16_384]);
            episodes.end = episodes.start + pick(&[128, 512, 2048, 8192, 16_384, 32_768]);
        }
        (episodes.start <= self.now).then_some((episodes.slowness, episodes.end))
    }
}

struct Episodes {
    slowness: Slowness,
    start: Time,
    end: Time,
    rng: Rng,
}
