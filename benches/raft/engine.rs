//! The sans-IO engine beside raft-rs: three nodes on one thread, without a runtime.
//!
//! A round proposes a batch of newly allocated commands at the leader, and then delivers messages until all
//! three nodes have applied them. Both sides move entries into a `VecDeque` as their storage, and compact it. Messages
//! are not encoded and time stands still.

use std::collections::VecDeque;

use quorate_benches::{cpu_nanos, medians, selected, versus};
use quorate_raft::engine::{Engine, EngineInput, EngineOutput};
use quorate_raft::{
    BootId, Bytes, Config, Core, Entry, Input, Memory, NodeId, Output, ProposalId, RoleKind, Storage, Time,
};

use crate::raft_rs_peer::{self, Proposing};

/// Three sans-IO nodes with a leader.
pub(crate) trait Group {
    /// Proposes the commands and runs until no node has anything to do.
    fn round(&mut self, commands: impl Iterator<Item = Vec<u8>>);

    /// The index that all nodes have applied.
    fn applied(&self) -> u64;
}

pub(crate) fn compare() {
    for (bytes, batch) in [(0, 1), (0, 16), (0, 256), (64, 1), (64, 16), (64, 256)] {
        let name = format!("raft/engine/bytes={bytes}/batch={batch}");
        if !selected(&name) {
            continue;
        }
        let mut ours = Engines::start();
        let [mut each, mut merged] = [Proposing::Each, Proposing::Merged].map(raft_rs_peer::Nodes::start);
        let [ours, each, merged] = medians(
            7,
            [&mut || turn(&mut ours, bytes, batch), &mut || turn(&mut each, bytes, batch), &mut || {
                turn(&mut merged, bytes, batch)
            }],
        );
        versus(&name, ours, each, raft_rs_peer::NAME, "ns_cpu/op");
        if batch > 1 {
            versus(&format!("{name}/peer_merges_proposals"), ours, merged, raft_rs_peer::NAME, "ns_cpu/op");
        }
    }
}

/// Returns CPU nanoseconds per command.
fn turn(group: &mut impl Group, bytes: usize, batch: u64) -> f64 {
    let (before, rounds) = (group.applied(), 200_000 / (batch + 8));
    let nanos = cpu_nanos(rounds, |_| group.round((0..batch).map(|_| vec![7; bytes])));
    assert_eq!(group.applied() - before, rounds * batch, "each node applies each command");
    nanos / batch as f64
}

struct Engines {
    /// Node `n` is at index `n`.
    nodes: [Engine; 3],
    logs: [VecDeque<Entry>; 3],
    leader: usize,
    now: Time,
    proposals: u64,
}

impl Engines {
    fn start() -> Self {
        let nodes = [0, 1, 2].map(|id: u64| {
            let recovered = Memory::new(u128::from(id) + 1).recover().expect("memory does not fail");
            let config = Config::new(id).bootstrap([0, 1, 2]);
            Engine::new(config, recovered, BootId::new(id), id, Time::ZERO).expect("a valid config")
        });
        let mut group = Self { nodes, logs: Default::default(), leader: 0, now: Time::ZERO, proposals: 0 };
        for millis in 0..5000 {
            group.now = Time::from_millis(millis);
            group.nodes.iter_mut().for_each(|node| node.handle(group.now, Input::Deadline.into()));
            group.settle();
        }
        let leader = group.nodes.iter().position(|node| node.status().role == RoleKind::Leader);
        Self { leader: leader.expect("a node leads"), ..group }
    }

    fn settle(&mut self) {
        let (mut at, mut idle) = (self.leader, 0);
        while idle < self.nodes.len() {
            idle += 1;
            while let Some(output) = self.nodes[at].poll() {
                idle = 1;
                self.execute(at, output);
            }
            at = (at + 1) % self.nodes.len();
        }
    }

    fn execute(&mut self, at: usize, output: EngineOutput) {
        let input = match output {
            EngineOutput::Send { to, envelope } => {
                let received = EngineInput::Received { from: NodeId::from(at as u64), envelope };
                return self.nodes[to.get() as usize].handle(self.now, received);
            }
            EngineOutput::Raft(Output::Persist(write)) => {
                let log = &mut self.logs[at];
                if let Some(first) = write.discard_before {
                    log.drain(..log.partition_point(|entry| entry.id.index < first));
                }
                log.extend(write.entries);
                Input::Persisted(write.id)
            }
            EngineOutput::Raft(Output::Apply(batch)) => Input::Applied(batch[batch.len() - 1].id.index),
            EngineOutput::Raft(Output::TakeSnapshot { last }) => {
                Input::SnapshotTaken { last, data: Bytes::new() }
            }
            EngineOutput::Raft(Output::Event(_)) => return,
            output => panic!("a healthy group does not need {output:?}"),
        };
        self.nodes[at].handle(self.now, input.into());
    }
}

impl Group for Engines {
    fn round(&mut self, commands: impl Iterator<Item = Vec<u8>>) {
        for command in commands {
            self.proposals += 1;
            let propose = Input::Propose { id: ProposalId(self.proposals), command: command.into() };
            self.nodes[self.leader].handle(self.now, propose.into());
        }
        self.settle();
    }

    fn applied(&self) -> u64 {
        self.nodes.iter().map(|node| node.status().applied).min().unwrap_or(0)
    }
}
