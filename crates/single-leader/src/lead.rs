//! The leader's write path.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;

use super::config::Acknowledge;
use super::entry::{Change, Epoch, Mark, encode, encoded_len};
use super::error::Error;
use super::io::{Reply, RequestId};
use super::node::{Node, Role};

/// Writes that wait for their acknowledgement.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writes {
    /// By how many replicas must have them, and their index.
    waiting: BTreeMap<usize, BTreeMap<u64, (Time, RequestId)>>,
    /// How many replicas must have each, and its index.
    deadlines: BTreeMap<(Time, RequestId), (usize, u64)>,
    /// When the log had come so far: to tell how old an entry is.
    appended: VecDeque<(u64, Time)>,
}

impl Writes {
    pub(crate) fn appended(&mut self, index: u64, now: Time) {
        if self.appended.len() >= APPENDED_MAX {
            // Every second one will do.
            let mut keep = false;
            self.appended.retain(|_| {
                keep = !keep;
                keep
            });
        }
        self.appended.push_back((index, now));
    }

    /// The log has lost what was behind this entry.
    pub(crate) fn truncated(&mut self, last: u64) {
        self.appended.retain(|(index, _)| *index <= last);
    }

    /// When the entry behind this one was written, or somewhat later.
    pub(crate) fn written_after(&self, index: u64) -> Option<Time> {
        let place = self.appended.partition_point(|(other, _)| *other <= index);
        self.appended.get(place).map(|(_, at)| *at)
    }
}

impl Node {
    pub(crate) fn write(
        &mut self,
        id: RequestId,
        changes: &[Change],
        acknowledge: Option<Acknowledge>,
        deadline: Time,
    ) {
        let others = self.config.others();
        let needed = acknowledge.unwrap_or(self.config.acknowledge).replicas(others);
        if let Err(error) = self.admit(changes, needed) {
            return self.reply(id, Err(error));
        }
        if self.restart.is_inherited {
            self.renew_epoch();
        }
        let Mark { index, .. } = self.append(changes);
        let usual = self.config.acknowledge.replicas(others);
        if usual > 0 {
            self.tentative.changed(changes, needed.min(usual), index);
        }
        self.writes.waiting.entry(needed).or_default().insert(index, (deadline, id));
        self.writes.deadlines.insert((deadline, id), (needed, index));
    }

    fn admit(&self, changes: &[Change], needed: usize) -> Result<(), Error> {
        if self.role != Role::Leader {
            let leader = self.leader.filter(|leader| *leader != self.config.node);
            return Err(Error::NotLeader { leader });
        }
        let invalid = |field, reason| Err(Error::Invalid { field, reason });
        if changes.is_empty() {
            return invalid("changes", "must not be empty");
        }
        if changes.iter().any(|change| change.key.len() > Key::BYTES_MAX) {
            return invalid("key", "exceeds 4,096 bytes");
        }
        if encoded_len(changes) > self.config.entry_bytes_max {
            return invalid("changes", "exceed `Config::entry_bytes_max`");
        }
        if needed > self.config.others() {
            return invalid("acknowledge", "requires more followers than exist");
        }
        if self.writes.deadlines.len() >= self.config.writes_max {
            return Err(Error::Overloaded { limit: self.config.writes_max });
        }
        let limit = self.config.exposed_max;
        if self.exposed() >= limit && self.config.others() > 0 {
            return Err(Error::Exposed { limit });
        }
        Ok(())
    }

    /// How many entries are on this node alone.
    pub(crate) fn exposed(&self) -> u64 {
        let replicas = self.peers.values().filter(|peer| peer.is_full);
        self.last().index - replicas.map(|peer| peer.matched).max().unwrap_or(0)
    }

    /// Adds an entry of this epoch to the log.
    pub(crate) fn append(&mut self, changes: &[Change]) -> Mark {
        self.apply(self.epoch, encode(self.epoch, changes), changes);
        self.last()
    }

    /// Writes an entry, and does what it says, at once or not at all.
    pub(crate) fn apply(&mut self, epoch: Epoch, entry: Bytes, changes: &[Change]) {
        let index = self.log.push(epoch, entry.clone(), self.config.tail_bytes_max);
        self.stage.extend(self.segments.push(index, entry));
        changes.iter().for_each(|Change { key, value }| self.write_record(key.clone(), value.clone()));
    }

    /// Up to which index so many replicas have everything, and this node too.
    pub(crate) fn acknowledged(&self, replicas: usize) -> u64 {
        let Some(last) = replicas.checked_sub(1) else { return self.durable };
        // A replica that lacks something can't take over, so its word is worth nothing.
        let full = self.peers.values().filter(|peer| peer.is_full);
        let mut matched: Vec<u64> = full.map(|peer| peer.matched).collect();
        matched.sort_unstable_by(|one, other| other.cmp(one));
        matched.get(last).copied().unwrap_or(0).min(self.durable)
    }

    /// Answers the writes that enough replicas have.
    pub(crate) fn acknowledge(&mut self) {
        let levels: Vec<usize> = self.writes.waiting.keys().copied().collect();
        for needed in levels {
            let acknowledged = self.acknowledged(needed);
            let Some(waiting) = self.writes.waiting.get_mut(&needed) else { continue };
            let later = waiting.split_off(&(acknowledged + 1));
            let done = std::mem::replace(waiting, later);
            if waiting.is_empty() {
                self.writes.waiting.remove(&needed);
            }
            for (index, (deadline, id)) in done {
                self.writes.deadlines.remove(&(deadline, id));
                self.reply(id, Ok(Reply::Written(Mark { epoch: self.epoch, index })));
            }
        }
    }

    /// Answers what has waited for too long.
    pub(crate) fn expire(&mut self) {
        while let Some(first) = self.writes.deadlines.first_entry().filter(|first| first.key().0 <= self.now)
        {
            let ((_, id), (needed, index)) = first.remove_entry();
            if let Some(waiting) = self.writes.waiting.get_mut(&needed) {
                waiting.remove(&index);
            }
            self.undecided(id, needed, index);
        }
        self.expire_candidacy();
        self.expire_queries();
    }

    fn undecided(&mut self, id: RequestId, needed: usize, index: u64) {
        let full = self.peers.values().filter(|peer| peer.is_full);
        let acked = full.filter(|peer| peer.matched >= index).count();
        self.reply(id, Err(Error::Indeterminate { acked, needed }));
    }

    /// Another leader: what waits for this one won't come to its end.
    pub(crate) fn give_up_requests(&mut self) {
        self.writes.deadlines.clear();
        for (needed, waiting) in std::mem::take(&mut self.writes.waiting) {
            for (index, (_, id)) in waiting {
                self.undecided(id, needed, index);
            }
        }
        self.outbid();
        self.queries.begin_again();
    }

    pub(crate) fn requests_deadline(&self) -> Option<Time> {
        let writes = self.writes.deadlines.first_key_value().map(|((deadline, _), _)| *deadline);
        writes.into_iter().chain(self.queries.deadline()).min()
    }
}

/// How many moments are remembered to tell how old entries are.
const APPENDED_MAX: usize = 4096;
