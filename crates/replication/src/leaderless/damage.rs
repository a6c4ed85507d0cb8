//! Refetches records that are corrupt, or that this node timestamped while its clock was wrong.
//!
//! Acceptor state cannot be refetched, because no other node knows its promises. The node needs new storage and state
//! transfer.

use std::collections::BTreeMap;

use quorate_core::Time;

use crate::key::Key;
use crate::leaderless::io::Event;
use crate::leaderless::node::Node;
use crate::leaderless::operation::Errand;
use crate::manner::Manner;

/// Records that can't be read, and when they are asked for elsewhere.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage(BTreeMap<Key, Time>);

impl Damage {
    pub(crate) fn wake(&self) -> Option<Time> {
        self.0.values().min().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// It can be read again.
    pub(crate) fn mended(&mut self, key: &Key) {
        self.0.remove(key);
    }
}

impl Node {
    /// A record can't be read, or is void.
    pub(crate) fn damaged(&mut self, key: &Key) {
        self.event(Event::Damaged { key: key.clone() });
        if self.manner_of(key.keyspace) == Some(Manner::Consensus) || self.damage.0.len() >= DAMAGE_MAX {
            return;
        }
        // What this owner acknowledged while it could read the record may still be counted by an operation, which ends by then.
        let time = self.now + self.config.operation_max;
        self.damage.0.entry(key.clone()).or_insert(time);
    }

    pub(crate) fn wake_damage(&mut self) {
        while self.damage.wake().is_some_and(|wake| wake <= self.now) {
            let due = self.damage.0.iter().find(|(_, time)| **time <= self.now);
            let Some(key) = due.map(|(key, _)| key.clone()) else { return };
            // Until it is mended, it is tried again.
            self.damage.0.insert(key.clone(), self.now + self.config.operation_max);
            self.run_errand(key, Errand::Rebuild);
        }
    }
}

/// How many damaged records are remembered. Others are found again when they are asked for.
const DAMAGE_MAX: usize = 1024;
