//! Which pull requests a consumer sends, as a sans-IO state machine.
//!
//! The server leases a message as soon as a request waits for it, so a consumer asks for no more than it can
//! take. An idle consumer *watches* its lane: a request for one byte leases nothing, ends when a message is
//! ready, and is safe to abandon.
//!
//! Old servers lose a redelivery to such a request, and to one that has just expired. There, all requests are
//! long, a watch pulls one message, and the session gives back what it cannot use.

use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Lanes {
    lanes: Vec<Lane>,
    can_watch: bool,
    /// How late an answer may be.
    patience: Duration,
    /// The size of the largest recent message.
    largest: usize,
    bytes_max: usize,
    last_id: u64,
    /// The visibility timeout.
    pub(super) lease: Duration,
}

struct Lane {
    /// Whether the next request is a pull rather than a watch.
    has_work: bool,
    /// Whether the last request went unanswered for too long. Its messages may be stuck in the connection.
    is_lost: bool,
    last: Request,
    /// The messages that the last request can still bring. A watch counts as one.
    remaining: usize,
    /// When the last request was sent or, if it is a long one, last brought an answer in time.
    active: Instant,
    /// When the last request that was no watch was sent.
    pulled: Instant,
    /// When the last request counts as lost. With nothing remaining, when the next one may be sent.
    until: Instant,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Request {
    pub(super) lane: usize,
    pub(super) id: u64,
    pub(super) batch: usize,
    pub(super) bytes_max: usize,
    pub(super) expiry: Duration,
    /// Zero for a short request.
    pub(super) heartbeat: Duration,
    is_watch: bool,
}

/// What the server says about a request.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Status {
    Heartbeat,
    /// The request has ended, but the server has assigned it all but this many messages.
    Ended(End, usize),
    Failed,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    /// The request has expired or got its whole batch.
    Finished,
    /// The next message exceeds the request's bytes.
    TooLarge,
}

impl Lanes {
    pub(super) fn new(
        count: usize,
        can_watch: bool,
        patience: Duration,
        message_bytes_max: usize,
        now: Instant,
    ) -> Self {
        let lane = |_| Lane {
            has_work: count == 1,
            is_lost: false,
            last: Request::default(),
            remaining: 0,
            active: now,
            pulled: now,
            until: now,
        };
        let lanes = (0..count).map(lane).collect();
        let bytes_max = PULL_BYTES.max(2 * message_bytes_max);
        Self {
            lanes,
            can_watch,
            patience,
            largest: message_bytes_max,
            bytes_max,
            last_id: 0,
            lease: Duration::MAX,
        }
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.lanes.len() > 1
    }

    /// Ends the requests whose answer is overdue, and returns the lane of one.
    pub(super) fn take_lost(&mut self, now: Instant) -> Option<usize> {
        let lost = self.lanes.iter_mut().filter(|lane| lane.remaining > 0 && lane.until <= now);
        lost.fold(None, |_, lane| {
            lane.remaining = 0;
            lane.has_work = false;
            lane.is_lost = true;
            Some(lane.last.lane)
        })
    }

    /// Whether a lane waits for [`resume`](Self::resume).
    pub(super) fn has_lost(&self) -> bool {
        self.lanes.iter().any(|lane| lane.is_lost)
    }

    /// The server has answered again, so all that it sent earlier has arrived.
    pub(super) fn resume(&mut self, now: Instant) {
        for lane in self.lanes.iter_mut().filter(|lane| lane.is_lost) {
            lane.is_lost = false;
            lane.active = now;
            if lane.remaining > 0 {
                lane.hear(now, self.patience);
            }
        }
    }

    /// The lane of the next request, and the room that no pull has asked for.
    pub(super) fn next_lane(&self, room: usize, now: Instant) -> Option<(usize, usize)> {
        let asked: usize =
            self.lanes.iter().filter(|lane| self.counts(lane, now)).map(|lane| lane.remaining).sum();
        let free = room.saturating_sub(asked);
        let ready =
            self.lanes.iter().zip(0..).filter(|(lane, _)| lane.is_idle(now) && (free > 0 || !lane.has_work));
        ready.min_by_key(|(lane, _)| lane.last.id).map(|(_, index)| (index, free))
    }

    /// The next request for a consumer that has room for `room` messages.
    pub(super) fn next_request(&mut self, room: usize, now: Instant) -> Option<Request> {
        let (index, free) = self.next_lane(room, now)?;
        let lane = &self.lanes[index];
        let count = self.lanes.len();
        let mut request = Request { lane: index, batch: 1, bytes_max: self.bytes_max, ..Request::default() };
        request.is_watch = !lane.has_work;
        if request.is_watch || !self.can_watch {
            request.expiry = LONG_EXPIRY;
            request.heartbeat = self.patience.clamp(HEARTBEAT_MIN, HEARTBEAT_MAX);
        } else {
            // Leases count from the request, so it may take only a small part of one.
            let expiry_max = if self.is_ordered() { TURN } else { PULL_EXPIRY };
            request.expiry = (self.lease / 16).clamp(EXPIRY_MIN, expiry_max);
        }
        if request.is_watch && self.can_watch {
            request.bytes_max = 1;
        } else if !request.is_watch && index + 1 == count {
            // The last lane is unordered. It leaves room for the others that have work.
            let others = self.lanes.iter().filter(|lane| lane.is_idle(now) && lane.has_work).count() - 1;
            request.batch = free.saturating_sub(others).min(self.bytes_max / self.largest.max(1)).max(1);
        }
        self.last_id += 1;
        request.id = self.last_id;
        let until = now + request.silence_max() + self.patience;
        let lane = &mut self.lanes[index];
        lane.last = request;
        lane.remaining = request.batch;
        lane.active = now;
        lane.until = until;
        lane.pulled = if request.is_watch { lane.pulled } else { now };
        Some(request)
    }

    /// Returns when the message's lease may have begun: with a short request, or after a long one's last
    /// timely answer.
    pub(super) fn on_message(&mut self, lane: usize, bytes: usize, now: Instant) -> Instant {
        self.largest = bytes.max(self.largest - self.largest / 8);
        let count = self.lanes.len();
        let index = lane % count;
        let lane = &mut self.lanes[index];
        if lane.remaining > 0 {
            lane.hear(now, self.patience);
        } else if !lane.is_lost {
            lane.active = now;
        }
        lane.remaining = lane.remaining.saturating_sub(1);
        if lane.remaining == 0 {
            lane.until = now;
        }
        // A keyed lane delivers nothing until this message is settled.
        lane.has_work = index + 1 == count || !self.can_watch;
        // The message can arrive after its pull was given up.
        if self.can_watch { lane.pulled } else { lane.active }
    }

    /// How much earlier a lease may have begun than [`on_message`](Self::on_message) says. With a long
    /// request, only the arrival is known.
    pub(super) fn transit_max(&self, lease: Duration) -> Duration {
        if self.can_watch { Duration::ZERO } else { (lease / 10).min(TRANSIT_MAX) }
    }

    pub(super) fn on_status(&mut self, lane: usize, id: u64, status: Status, now: Instant) -> bool {
        let is_ordered = self.is_ordered();
        let Some(lane) = self.lanes.get_mut(lane).filter(|lane| lane.last.id == id && lane.remaining > 0)
        else {
            return false;
        };
        let was_used = lane.remaining < lane.last.batch;
        match status {
            Status::Heartbeat => lane.hear(now, self.patience),
            // A cluster replicates deliveries before it sends them, so the status can overtake them.
            Status::Ended(_, unfilled) if unfilled < lane.remaining => {
                lane.remaining -= unfilled;
                lane.hear(now, self.patience);
            }
            Status::Ended(End::Finished, _) => {
                (lane.remaining, lane.until, lane.has_work) = (0, now, was_used && !is_ordered)
            }
            Status::Ended(End::TooLarge, _) => {
                lane.remaining = 0;
                lane.until = now;
                lane.has_work = true;
                // A message that is too large for a whole pull was stored under other limits.
                if !was_used && lane.last.bytes_max == self.bytes_max {
                    self.bytes_max = self.bytes_max.saturating_mul(2);
                }
            }
            Status::Failed => (lane.remaining, lane.until, lane.has_work) = (0, now + RETRY_PAUSE, false),
        }
        true
    }

    /// When [`next_request`](Self::next_request) or [`take_lost`](Self::take_lost) may have something new.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let turns = self.lanes.iter().filter(|lane| self.takes_turns() && self.counts(lane, now));
        let deadlines = self.lanes.iter().map(|lane| lane.until).chain(turns.map(|lane| lane.active + TURN));
        deadlines.filter(|&deadline| deadline > now).min()
    }

    /// Until when a consumer that stops must listen, because a pull can still bring a message.
    pub(super) fn busy_until(&self) -> Option<Instant> {
        let waiting = self.lanes.iter().filter(|lane| lane.remaining > 0);
        match self.can_watch {
            true => waiting.filter(|lane| !lane.last.is_watch).map(|lane| lane.until).max(),
            false => waiting.map(|lane| lane.active + RETRY_PAUSE).max(),
        }
    }

    /// The lanes where an old server would spend a redelivery on a request without a subscriber.
    pub(super) fn abandoned(&self) -> impl Iterator<Item = usize> {
        self.lanes.iter().filter(|lane| !self.can_watch && lane.remaining > 0).map(|lane| lane.last.lane)
    }

    /// Whether a pull that is still waiting after its turn takes no room from other lanes.
    fn takes_turns(&self) -> bool {
        !self.can_watch && self.is_ordered()
    }

    fn counts(&self, lane: &Lane, now: Instant) -> bool {
        lane.remaining > 0 && !lane.last.is_watch && !(self.takes_turns() && now >= lane.active + TURN)
    }
}

impl Lane {
    fn is_idle(&self, now: Instant) -> bool {
        self.remaining == 0 && self.until <= now && !self.is_lost
    }

    fn hear(&mut self, now: Instant, patience: Duration) {
        let silence_max = self.last.silence_max();
        // A request for one byte leases nothing, so its answers may be late.
        let is_in_time = now <= self.active + silence_max + silence_max / 4 || self.last.bytes_max == 1;
        if self.last.heartbeat.is_zero() {
            self.until = self.until.max(now + patience);
        } else if is_in_time {
            self.active = now;
            self.until = now + silence_max + patience;
        } else {
            self.is_lost = true;
        }
    }
}

impl Request {
    fn silence_max(&self) -> Duration {
        if self.heartbeat.is_zero() { self.expiry } else { self.heartbeat }
    }
}

/// The server closes the connection of a client for which 64 MiB are waiting.
const PULL_BYTES: usize = 2 << 20;
const EXPIRY_MIN: Duration = Duration::from_millis(5);
const PULL_EXPIRY: Duration = Duration::from_millis(300);
/// How long a pull on one of several lanes may wait for a message that another consumer has taken.
const TURN: Duration = Duration::from_millis(40);
/// A request often starts with a delay or a lease, so this must not divide their usual lengths.
const LONG_EXPIRY: Duration = Duration::from_millis(61_300);
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);
const HEARTBEAT_MAX: Duration = Duration::from_millis(2300);
const TRANSIT_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn requests(lanes: &mut Lanes, room: usize, now: Instant) -> Vec<Request> {
        std::iter::from_fn(|| lanes.next_request(room, now)).collect()
    }

    #[test]
    fn busy_lanes_share_the_room_in_turns() {
        let now = Instant::now();
        let mut lanes = Lanes::new(17, true, SECOND, 1000, now);
        let mut pending = requests(&mut lanes, 2, now);
        let mut served = Vec::new();
        while served.len() < 34 {
            let pulls = pending.iter().filter(|request| request.bytes_max > 1);
            assert!(pulls.map(|request| request.batch).sum::<usize>() <= 2);
            let request = pending.remove(0);
            if request.bytes_max == 1 {
                lanes.on_status(request.lane, request.id, Status::Ended(End::TooLarge, 1), now);
            } else {
                (0..request.batch).for_each(|_| _ = lanes.on_message(request.lane, 10, now));
                served.push(request.lane);
            }
            pending.extend(requests(&mut lanes, 2, now));
        }
        assert!((0..17).all(|lane| served[..18].contains(&lane)), "{served:?}");
    }

    #[test]
    fn a_pull_is_bounded_in_bytes_and_grows_for_small_messages() {
        let now = Instant::now();
        let mut lanes = Lanes::new(1, true, SECOND, 512 << 10, now);
        let mut batches = Vec::new();
        for bytes in [100, 100, 100, 100, 100, 100, 500_000, 500_000] {
            let request = lanes.next_request(256, now).unwrap();
            assert_eq!(request.bytes_max, 2 << 20);
            (0..request.batch).for_each(|_| _ = lanes.on_message(0, bytes, now));
            batches.push(request.batch);
        }
        assert_eq!((batches[0], batches[6], batches[7]), (4, 256, 4));
    }

    #[test]
    fn a_message_that_was_stuck_in_the_connection_has_an_old_lease() {
        for (can_watch, is_noticed) in [(true, true), (true, false), (false, true), (false, false)] {
            let sent = Instant::now();
            let healed = Instant::now() + 60 * SECOND;
            let mut lanes = Lanes::new(1, can_watch, SECOND, 1000, sent);
            let pull = lanes.next_request(2, sent).unwrap();
            if is_noticed {
                assert!(lanes.take_lost(healed).is_some() && lanes.next_request(2, healed).is_none());
            }
            lanes.on_status(0, pull.id, Status::Heartbeat, healed);
            assert_eq!([lanes.on_message(0, 1, healed), lanes.on_message(0, 1, healed)], [sent; 2]);
            lanes.resume(healed);
            lanes.next_request(2, healed).unwrap();
            assert_eq!(lanes.on_message(0, 1, healed), healed);
        }
    }

    #[test]
    fn a_message_that_arrives_after_its_pull_has_expired_is_leased_from_that_pull() {
        let sent = Instant::now();
        let mut lanes = Lanes::new(1, true, SECOND, 1000, sent);
        let pull = lanes.next_request(1, sent).unwrap();
        lanes.on_status(0, pull.id, Status::Ended(End::Finished, 1), sent + pull.expiry);
        assert!(lanes.next_request(1, sent + pull.expiry).unwrap().is_watch);
        assert_eq!(lanes.on_message(0, 1, sent + SECOND), sent);
    }

    #[test]
    fn a_stopping_consumer_waits_for_deliveries_that_their_status_overtook() {
        for (end, unfilled) in [(End::Finished, 0), (End::Finished, 2), (End::TooLarge, 1)] {
            let now = Instant::now();
            let mut lanes = Lanes::new(1, true, SECOND, 1000, now);
            let pull = lanes.next_request(3, now).unwrap();
            lanes.on_status(0, pull.id, Status::Ended(end, unfilled), now);
            for _ in unfilled..3 {
                assert!(lanes.busy_until() > Some(now) && lanes.next_request(3, now).is_none());
                lanes.on_message(0, 1, now);
            }
            assert!(lanes.busy_until().is_none() && lanes.next_request(3, now).is_some());
        }
    }

    #[test]
    fn an_idle_consumer_sends_nothing_until_heartbeats_stop() {
        let mut now = Instant::now();
        let mut lanes = Lanes::new(1, true, SECOND, 1000, now);
        let pull = lanes.next_request(1, now).unwrap();
        lanes.on_status(0, pull.id, Status::Ended(End::Finished, 1), now);
        let watch = lanes.next_request(1, now).unwrap();
        assert!(!lanes.on_status(0, pull.id, Status::Failed, now) && lanes.busy_until().is_none());
        for _ in 0..50 {
            now += watch.heartbeat;
            assert!(lanes.take_lost(now).is_none() && lanes.next_request(1, now).is_none());
            lanes.on_status(0, watch.id, Status::Heartbeat, now);
        }
        assert_eq!(lanes.take_lost(lanes.deadline(now).unwrap()), Some(0));
    }
}
