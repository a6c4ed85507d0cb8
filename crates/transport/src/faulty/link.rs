//! A sans-IO model of the link to one peer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_core::Rng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::faults::{Faults, FaultyConfig, LinkQueue};
use crate::{Lane, Message};

/// A message, or the signal that lets a delayed call proceed.
pub(super) enum Load {
    Message(Message),
    Call(oneshot::Sender<()>),
}

/// An item in flight.
pub(super) struct Item {
    pub(super) load: Load,
    pub(super) lane: Lane,
    pub(super) len: usize,
    /// The connection that it was sent on. Items of an earlier connection are dropped.
    pub(super) epoch: u64,
    /// The propagation delay.
    pub(super) delay: Duration,
    /// An extra delay, during which later items overtake it.
    pub(super) held_back: Duration,
    pub(super) entered: Instant,
}

/// Transmits one item at a time, applies its propagation delay, then queues it for delivery by lane.
pub(super) struct Link {
    pub(super) rng: Rng,
    waiting: [VecDeque<(u64, Item)>; 3],
    transmitting: Option<(Instant, Item)>,
    busy_until: Option<Instant>,
    flying: BTreeMap<(Instant, u64), Item>,
    /// The arrival time of each lane's last in-order item.
    last_due: [Option<Instant>; 3],
    /// The items that have arrived, each with its arrival sequence number.
    landed: [VecDeque<(u64, Item)>; 3],
    /// The items and bytes that each lane holds.
    held: [(usize, usize); 3],
    sequence: u64,
    /// Until when the other direction is busy with answers.
    answers_until: Option<Instant>,
}

impl Link {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            rng,
            waiting: Default::default(),
            transmitting: None,
            busy_until: None,
            flying: BTreeMap::new(),
            last_due: [None; 3],
            landed: Default::default(),
            held: [(0, 0); 3],
            sequence: 0,
            answers_until: None,
        }
    }

    /// Whether nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.held.iter().all(|(items, _)| *items == 0)
    }

    pub(super) fn has_room(&self, lane: Lane, len: usize, config: &FaultyConfig) -> bool {
        let (items, bytes) = self.held[lane.index()];
        items < config.queue_messages && (items == 0 || bytes.saturating_add(len) <= config.queue_bytes)
    }

    pub(super) fn enter(&mut self, item: Item) {
        let (items, bytes) = &mut self.held[item.lane.index()];
        *items += 1;
        *bytes += item.len;
        self.sequence += 1;
        self.waiting[item.lane.index()].push_back((self.sequence, item));
    }

    /// Advances the link to this time.
    pub(super) fn advance(&mut self, now: Instant, faults: &Faults) {
        loop {
            match self.transmitting.take() {
                Some((end, item)) if end <= now => self.fly(item, end),
                Some(unfinished) => {
                    self.transmitting = Some(unfinished);
                    break;
                }
                None => {
                    let Some(item) = self.next_waiting(faults.queue) else { break };
                    // Start from the end of the previous transmission and not from now, because timers are coarse.
                    let start = self.busy_until.map_or(item.entered, |busy| busy.max(item.entered));
                    let end = start.checked_add(faults.transmission(item.len)).unwrap_or(start + FOREVER);
                    self.busy_until = Some(end);
                    self.transmitting = Some((end, item));
                }
            }
        }
        while let Some(entry) = self.flying.first_entry().filter(|entry| entry.key().0 <= now) {
            let item = entry.remove();
            self.sequence += 1;
            self.landed[item.lane.index()].push_back((self.sequence, item));
        }
    }

    fn next_waiting(&mut self, queue: LinkQueue) -> Option<Item> {
        let lanes = self.waiting.iter().enumerate().filter(|(_, lane)| !lane.is_empty());
        let lane = match queue {
            LinkQueue::ByLane => lanes.map(|(at, _)| at).next(),
            LinkQueue::Fifo => {
                lanes.min_by_key(|(_, lane)| lane.front().map(|(sequence, _)| *sequence)).map(|(at, _)| at)
            }
        };
        self.waiting[lane?].pop_front().map(|(_, item)| item)
    }

    fn fly(&mut self, item: Item, from: Instant) {
        let mut due = from + item.delay.min(FOREVER);
        let last = &mut self.last_due[item.lane.index()];
        due = last.map_or(due, |last| last.max(due));
        if item.held_back.is_zero() {
            *last = Some(due);
        } else {
            due += item.held_back.min(FOREVER);
        }
        self.sequence += 1;
        self.flying.insert((due, self.sequence), item);
    }

    /// When [`advance`](Self::advance) has something to do next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let transmitted = self.transmitting.as_ref().map(|(end, _)| *end);
        let landing = self.flying.first_key_value().map(|((due, _), _)| *due);
        transmitted.into_iter().chain(landing).min()
    }

    /// A lane's next arrived item. It stays there until it is [taken](Self::leave).
    pub(super) fn landed(&self, lane: Lane) -> Option<&Item> {
        self.landed[lane.index()].front().map(|(_, item)| item)
    }

    /// The non-stalled lane whose next item arrived first.
    pub(super) fn first_landed(&self, stalled: &[bool; 3]) -> Option<Lane> {
        let first = |lane: &Lane| self.landed[lane.index()].front().map(|(sequence, _)| *sequence);
        let lanes = Lane::ALL.into_iter().filter(|lane| !stalled[lane.index()] && first(lane).is_some());
        lanes.min_by_key(first)
    }

    /// Takes a lane's next arrived item.
    pub(super) fn leave(&mut self, lane: Lane) -> Option<Item> {
        let (_, item) = self.landed[lane.index()].pop_front()?;
        let (items, bytes) = &mut self.held[lane.index()];
        *items -= 1;
        *bytes -= item.len;
        Some(item)
    }

    /// Returns the arrival time of a response that is ready now.
    pub(super) fn answer(&mut self, now: Instant, len: usize, faults: &Faults, delay: Duration) -> Instant {
        let start = self.answers_until.map_or(now, |busy| busy.max(now));
        let end = start + faults.transmission(len).min(FOREVER);
        self.answers_until = Some(end);
        end + delay.min(FOREVER)
    }
}

/// The maximum delay: a year.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);
