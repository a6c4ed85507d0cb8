//! Three raft-rs nodes, configured for throughput: appends are batched, and limited in size as ours are.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Message, MessageType, Snapshot};
use raft::{Config, GetEntriesContext, RaftState, RawNode, Storage, StorageError};

use crate::{COMPACT_AFTER, ENTRIES_KEPT, Group};

pub(crate) const NAME: &str = "raft-rs-0.7.0";

/// How a batch reaches the leader.
#[derive(Clone, Copy)]
pub(crate) enum Proposing {
    /// One call of `RawNode::propose` per command, as our engine gets one input per command.
    Each,
    /// The caller builds one `MsgPropose` with all the commands.
    Merged,
}

pub(crate) struct Nodes {
    /// Node `n` is at index `n - 1`. Node 1 leads.
    nodes: [RawNode<Log>; 3],
    proposing: Proposing,
}

impl Nodes {
    pub(crate) fn start(proposing: Proposing) -> Self {
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let nodes = [1, 2, 3].map(|id| {
            let config = Config {
                max_size_per_msg: 256 << 10,
                batch_append: true,
                pre_vote: true,
                check_quorum: true,
                ..Config::new(id)
            };
            RawNode::new(&config, Log::default(), &logger).expect("a valid config")
        });
        let mut group = Self { nodes, proposing };
        group.nodes[0].campaign().expect("a voter can campaign");
        group.settle();
        group
    }

    fn settle(&mut self) {
        let (mut at, mut idle) = (0, 0);
        while idle < self.nodes.len() {
            idle += 1;
            while self.nodes[at].has_ready() {
                idle = 1;
                self.execute(at);
            }
            at = (at + 1) % self.nodes.len();
        }
    }

    fn execute(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let mut ready = node.ready();
        let (early, persisted) = (ready.take_messages(), ready.take_persisted_messages());
        node.mut_store().entries.extend(ready.take_entries());
        let mut rest = node.advance_append(ready);
        node.advance_apply();
        let applied = node.raft.raft_log.applied;
        node.mut_store().compact(applied);
        for messages in [early, persisted, rest.take_messages()] {
            for message in messages {
                self.nodes[message.to as usize - 1].step(message).expect("the message is from a member");
            }
        }
    }
}

impl Group for Nodes {
    fn round(&mut self, mut commands: impl Iterator<Item = Vec<u8>>) {
        let leader = &mut self.nodes[0];
        match self.proposing {
            Proposing::Each => commands.try_for_each(|command| leader.propose(Vec::new(), command)),
            Proposing::Merged => leader.step(Message {
                msg_type: MessageType::MsgPropose,
                from: 1,
                entries: commands.map(|command| Entry { data: command.into(), ..Entry::default() }).collect(),
                ..Message::default()
            }),
        }
        .expect("node 1 leads");
        self.settle();
    }

    fn applied(&self) -> u64 {
        self.nodes.iter().map(|node| node.raft.raft_log.applied).min().unwrap_or(0)
    }
}

/// Cheaper than the crate's `MemStorage`, which locks and clones.
#[derive(Default)]
struct Log {
    /// The index and term of the last discarded entry.
    before: (u64, u64),
    entries: VecDeque<Entry>,
    /// The applied index at the last compaction.
    compacted_at: u64,
}

impl Log {
    fn compact(&mut self, applied: u64) {
        if applied >= self.compacted_at + COMPACT_AFTER {
            let discarded = (applied - ENTRIES_KEPT - self.before.0) as usize;
            let last = &self.entries[discarded - 1];
            (self.before, self.compacted_at) = ((last.index, last.term), applied);
            self.entries.drain(..discarded);
        }
    }

    fn position(&self, index: u64) -> Result<usize, StorageError> {
        index.checked_sub(self.before.0 + 1).map(|at| at as usize).ok_or(StorageError::Compacted)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(HardState::default(), ConfState::from(([1, 2, 3], []))))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let mut entries = self.entries.range(self.position(low)?..self.position(high)?).cloned().collect();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        Ok(self.entries.get(self.position(index)?).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + self.entries.len() as u64)
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
