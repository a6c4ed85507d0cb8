//! Detects repeated commands. A split copies the table to both halves, and a merge joins two tables.
//!
//! The table is bounded without a wall clock. Each command carries the latest value of a logical clock that
//! its client has seen. Evicting a session raises a floor above that value, and a command below the floor is
//! refused.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies a command. A session sends one at a time, with growing sequence numbers and stamps.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    pub(crate) stamp: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Sessions {
    latest: BTreeMap<u64, Record>,
    clock: u64,
    floor: u64,
    /// The size of the responses.
    bytes: usize,
}

#[derive(Clone, Serialize, Deserialize)]
struct Record {
    sequence: u64,
    stamp: u64,
    /// The clock when it was applied.
    used: u64,
    response: Result<Bytes, String>,
}

#[derive(PartialEq, Debug)]
pub(super) enum Seen {
    Never,
    Before(Result<Bytes, String>),
    Unknown,
}

impl Sessions {
    pub(super) fn clock(&self) -> u64 {
        self.clock
    }

    pub(super) fn look_up(&self, ticket: Ticket) -> Seen {
        match self.latest.get(&ticket.session) {
            Some(record) if record.sequence == ticket.sequence => Seen::Before(record.response.clone()),
            Some(record) if record.sequence > ticket.sequence => Seen::Unknown,
            // After a merge, an older record can stand in the place of an evicted one.
            _ if ticket.stamp < self.floor => Seen::Unknown,
            _ => Seen::Never,
        }
    }

    pub(super) fn record(
        &mut self,
        Ticket { session, sequence, stamp }: Ticket,
        response: Result<Bytes, String>,
    ) {
        self.clock = self.clock.max(stamp).saturating_add(1);
        self.insert(session, Record { sequence, stamp, used: self.clock, response });
        self.evict();
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.clock = self.clock.max(other.clock);
        self.floor = self.floor.max(other.floor);
        for (session, record) in other.latest {
            if self.latest.get(&session).is_none_or(|own| own.sequence < record.sequence) {
                self.insert(session, record);
            }
        }
        self.evict();
    }

    fn insert(&mut self, session: u64, record: Record) {
        self.bytes += record.bytes();
        self.bytes -= self.latest.insert(session, record).map_or(0, |old| old.bytes());
    }

    /// Drops the least recently used quarter until the table fits.
    fn evict(&mut self) {
        while self.latest.len() > SESSIONS_MAX {
            for record in self.oldest(|_| true).iter().filter_map(|session| self.latest.remove(session)) {
                (self.floor, self.bytes) =
                    (self.floor.max(record.stamp.saturating_add(1)), self.bytes - record.bytes());
            }
        }
        // Replicas may encode a response differently, so its size must not decide which commands they apply.
        while self.bytes > BYTES_MAX {
            for session in self.oldest(|record| record.bytes() > 0) {
                let record = Record { response: Err("it was evicted".into()), ..self.latest[&session] };
                self.insert(session, record);
            }
        }
    }

    fn oldest(&self, is_eligible: fn(&Record) -> bool) -> Vec<u64> {
        let eligible = self.latest.iter().filter(|(_, record)| is_eligible(record));
        let mut order = Vec::from_iter(eligible.map(|(session, record)| (record.used, *session)));
        order.sort_unstable();
        order[..order.len().div_ceil(4)].iter().map(|(_, session)| *session).collect()
    }
}

impl Record {
    fn bytes(&self) -> usize {
        self.response.as_ref().map_or(0, Bytes::len)
    }
}

/// Replicas replay their logs with it, so it cannot change.
const SESSIONS_MAX: usize = 4096;
const BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(session: u64, sequence: u64, stamp: u64) -> Ticket {
        Ticket { session, sequence, stamp }
    }

    #[test]
    fn an_evicted_command_is_not_taken_for_a_new_one_even_after_a_merge() {
        let mut left = Sessions::default();
        left.record(ticket(0, 1, 0), Ok("first".into()));
        let mut right = left.clone();
        right.record(ticket(0, 2, 1), Ok("second".into()));
        assert_eq!(right.look_up(ticket(0, 2, 1)), Seen::Before(Ok("second".into())));
        (1..=SESSIONS_MAX as u64)
            .for_each(|session| right.record(ticket(session, 1, right.clock), Ok(Bytes::new())));
        assert!(right.latest.len() < SESSIONS_MAX);
        left.merge(right.clone());
        for table in [left, right] {
            assert_eq!(table.look_up(ticket(0, 2, 1)), Seen::Unknown);
            assert_eq!(table.look_up(ticket(0, 3, table.clock)), Seen::Never);
        }
    }

    #[test]
    fn large_responses_are_evicted_oldest_first() {
        let mut table = Sessions::default();
        let response = Bytes::from(vec![0; 1 << 20]);
        (0..100).for_each(|session| table.record(ticket(session, 1, table.clock), Ok(response.clone())));
        assert!(
            table.bytes <= BYTES_MAX
                && table.latest.iter().all(|(session, it)| *session >= 84 || it.response.is_err())
        );
        assert!(matches!(table.look_up(ticket(0, 1, 0)), Seen::Before(Err(_))));
    }
}
