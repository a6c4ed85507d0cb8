//! A sans-IO model of the link to one peer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_core::Rng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::faults::{Faults, FaultyConfig, LinkQueue};
use crate::{Lane, Message};

/// A message, or the signal that lets a delayed call proceed.
pub(super) enum Payload {
    Message(Message),
    Call(oneshot::Sender<()>),
}

/// An item in flight.
pub(super) struct Item {
    pub(super) payload: Payload,
    pub(super) lane: Lane,
    pub(super) len: usize,
    /// The connection that it was sent on. Items of an earlier connection are dropped.
    pub(super) epoch: u64,
    /// The propagation delay.
    pub(super) delay: Duration,
    /// An extra delay, during which later items overtake it.
    pub(super) reorder_delay: Duration,
    pub(super) entered: Instant,
}

/// Transmits one item at a time, applies its propagation delay, then queues it for delivery by lane.
pub(super) struct Link {
    pub(super) rng: Rng,
    /// The items that wait for their transmission, each with its entry sequence number.
    waiting: [VecDeque<(u64, Item)>; 3],
    /// The item in transmission, and when that ends.
    transmitting: Option<(Instant, Item)>,
    busy_until: Option<Instant>,
    propagating: BTreeMap<(Instant, u64), Item>,
    /// The arrival time of each lane's last in-order item.
    last_due: [Option<Instant>; 3],
    /// The items that have arrived, each with its arrival sequence number.
    arrived: [VecDeque<(u64, Item)>; 3],
    held: [Held; 3],
    sequence: u64,
    /// Until when the other direction is busy with answers.
    answers_until: Option<Instant>,
}

/// What one lane holds, in all stages.
#[derive(Clone, Copy, Default)]
struct Held {
    items: usize,
    bytes: usize,
}

impl Link {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            rng,
            waiting: Default::default(),
            transmitting: None,
            busy_until: None,
            propagating: BTreeMap::new(),
            last_due: [None; 3],
            arrived: Default::default(),
            held: [Held::default(); 3],
            sequence: 0,
            answers_until: None,
        }
    }

    /// Whether nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.held.iter().all(|held| held.items == 0)
    }

    pub(super) fn has_room(&self, lane: Lane, len: usize, config: &FaultyConfig) -> bool {
        let Held { items, bytes } = self.held[lane.index()];
        items < config.queue_messages && (items == 0 || bytes.saturating_add(len) <= config.queue_bytes)
    }

    pub(super) fn enter(&mut self, item: Item) {
        let held = &mut self.held[item.lane.index()];
        held.items += 1;
        held.bytes += item.len;
        self.sequence += 1;
        self.waiting[item.lane.index()].push_back((self.sequence, item));
    }

    /// Advances the link to this time.
    pub(super) fn advance(&mut self, now: Instant, faults: &Faults) {
        loop {
            match self.transmitting.take() {
                Some((end, item)) if end <= now => self.propagate(item, end),
                Some(unfinished) => {
                    self.transmitting = Some(unfinished);
                    break;
                }
                None => {
                    let Some(item) = self.next_waiting(faults.queue) else { break };
                    // Start from the end of the previous transmission and not from now, because timers are
                    // coarse.
                    let start = self.busy_until.map_or(item.entered, |busy| busy.max(item.entered));
                    let end = start.checked_add(faults.transmission(item.len)).unwrap_or(start + FOREVER);
                    self.busy_until = Some(end);
                    self.transmitting = Some((end, item));
                }
            }
        }
        while let Some(entry) = self.propagating.first_entry().filter(|entry| entry.key().0 <= now) {
            let item = entry.remove();
            self.sequence += 1;
            self.arrived[item.lane.index()].push_back((self.sequence, item));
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

    fn propagate(&mut self, item: Item, from: Instant) {
        let mut due = from + item.delay.min(FOREVER);
        let last = &mut self.last_due[item.lane.index()];
        // Jitter must not reorder a lane.
        if let Some(last) = *last {
            due = due.max(last);
        }
        if item.reorder_delay.is_zero() {
            *last = Some(due);
        } else {
            due += item.reorder_delay.min(FOREVER);
        }
        self.sequence += 1;
        self.propagating.insert((due, self.sequence), item);
    }

    /// When [`advance`](Self::advance) has something to do next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let transmitted = self.transmitting.as_ref().map(|(end, _)| *end);
        let arriving = self.propagating.first_key_value().map(|((due, _), _)| *due);
        transmitted.into_iter().chain(arriving).min()
    }

    /// A lane's next arrived item. It stays there until it is [taken](Self::leave).
    pub(super) fn arrived(&self, lane: Lane) -> Option<&Item> {
        self.arrived[lane.index()].front().map(|(_, item)| item)
    }

    /// The non-stalled lane whose next item arrived first.
    pub(super) fn first_arrived(&self, stalled: &[bool; 3]) -> Option<Lane> {
        let first = |lane: &Lane| self.arrived[lane.index()].front().map(|(sequence, _)| *sequence);
        let lanes = Lane::ALL.into_iter().filter(|lane| !stalled[lane.index()] && first(lane).is_some());
        lanes.min_by_key(first)
    }

    /// Takes a lane's next arrived item.
    pub(super) fn leave(&mut self, lane: Lane) -> Option<Item> {
        let (_, item) = self.arrived[lane.index()].pop_front()?;
        let held = &mut self.held[lane.index()];
        held.items -= 1;
        held.bytes -= item.len;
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
