//! The clocks with which a leader stamps commands.
//!
//! The replicated wall clock does not go back, so one stamp from the future would freeze it. The leader
//! therefore compares its clock with those in the voters' hellos.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::Event;
use super::consensus::State;
use super::stamped::{is_stamped, with_stamp};
use crate::types::entry::{Entry, EntryPayload};
use crate::types::state_machine::ledger::Stamp;
use crate::types::state_machine::{nanos, unix_nanos};

/// A wall clock is kept as its distance from this node's monotonic clock, in nanoseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Clocks {
    own: Option<i128>,
    /// Whether the state machine uses time, or the log has gained a stamp.
    are_used: bool,
    /// On a leader: the wall clock to stamp. `None` leaves the replicated clock where it is.
    agreed: Option<i128>,
    /// Whether [`Event::ClockAhead`] was emitted, and the clock has been ahead since.
    is_reported: bool,
    /// How long a leader was known between the last appended command and `counted_to`.
    unstamped: Duration,
    counted_to: Time,
    /// `unstamped` at this node's election. Its monotonic stamps start there.
    at_election: Duration,
}

impl Clocks {
    pub(super) fn new(uses_time: bool) -> Self {
        Self { are_used: uses_time, ..Self::default() }
    }

    pub(super) fn leader_changed(&mut self, previous: Option<NodeId>, now: Time) {
        if previous.is_some() {
            self.unstamped += now.since(self.counted_to);
        }
        self.counted_to = now;
    }

    pub(super) fn entries_appended(&mut self, entries: &[Entry], now: Time) {
        for entry in entries {
            if let EntryPayload::Command(command) = &entry.payload {
                self.are_used = self.are_used || is_stamped(command);
                self.command_appended(now);
            }
        }
    }

    /// The log has gained a stamp, which cannot be later than `now`.
    pub(super) fn command_appended(&mut self, now: Time) {
        self.unstamped = Duration::ZERO;
        self.counted_to = now;
    }

    /// The clock for a hello. A cluster without stamps sends none, so its messages are the same in each run.
    pub(super) fn for_hello(&self, now: Time) -> Option<u64> {
        if self.are_used { Some(reading(self.own?, now)) } else { None }
    }

    /// Whether the leader stamps another wall clock than its own.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.agreed != self.own
    }

    pub(super) fn set_wall_clock(&mut self, state: &State, time: SystemTime) {
        self.own = Some(offset(unix_nanos(time), state.now));
        self.compare(state);
    }

    /// The node has been elected.
    pub(super) fn start_stamping(&mut self, state: &State) {
        self.at_election = self.unstamped;
        self.compare(state);
    }

    /// On a leader: fills in the clocks of a stamped command.
    pub(super) fn stamp(&self, state: &State, command: Bytes) -> Bytes {
        if is_stamped(&command) { with_stamp(command, self.read(state)) } else { command }
    }

    /// On a leader: the stamp for a command that it appends now.
    fn read(&self, state: &State) -> Stamp {
        let led =
            state.leadership().map_or(Duration::ZERO, |leadership| state.now.since(leadership.elected()));
        let wall = self.agreed.map_or(0, |agreed| reading(agreed, state.now));
        Stamp { wall, monotonic: nanos(self.at_election + led) }
    }

    /// On a leader: chooses between its own wall clock and the latest time that a majority has reached.
    fn compare(&mut self, state: &State) {
        let Some(own) = self.own else { return };
        if !state.is_leader() {
            return;
        }
        let current = state.configuration();
        let clock = |node: &NodeId| {
            let (at, profile) = state.contacts.get(*node)?.profile?;
            Some(profile.wall.map_or(own, |wall| offset(wall, at)))
        };
        let mut known: Vec<_> = current.voters.keys().filter_map(clock).chain([own]).collect();
        known.sort_unstable_by(|a, b| b.cmp(a));
        let majority = known[(current.voters.len() / 2).min(known.len() - 1)];
        let is_ahead = own - majority > i128::from(nanos(state.config.clock_skew_max));
        // Before format 2.1, peers may not report their clocks at all.
        let is_unchecked = known.len() == 1 && current.voters.len() > 1 && current.revision.is_some();
        self.agreed = (!is_unchecked).then_some(if is_ahead { majority } else { own });
        self.is_reported &= is_ahead;
    }

    /// Compares the clocks with one that a peer has just reported.
    pub(super) fn peer_reported(&mut self, state: &mut State) {
        self.compare(state);
        let (Some(own), Some(agreed)) = (self.own, self.agreed) else { return };
        if state.is_leader() && own > agreed && !self.is_reported {
            self.is_reported = true;
            state.event(Event::ClockAhead { by: Duration::from_nanos(reading(own - agreed, Time::ZERO)) });
        }
    }
}

fn offset(wall: u64, at: Time) -> i128 {
    i128::from(wall) - i128::from(at.as_nanos())
}

fn reading(offset: i128, at: Time) -> u64 {
    (offset + i128::from(at.as_nanos())).clamp(0, u64::MAX.into()) as u64
}
