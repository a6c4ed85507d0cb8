//! The sans-IO engine beside raft-rs: three nodes on one thread, without a runtime.
//!
//! A round proposes a batch of newly allocated commands at the leader, and then delivers messages until all
//! three nodes have applied them. Both sides move entries into a `VecDeque` as their storage, and compact it.
//! Messages are not encoded and time stands still.
//!
//! The figure is instructions per command, counted by Valgrind's Cachegrind: the difference between a process
//! that only warms up and one that goes on. raft-rs gets each batch as one `MsgPropose`, which is its fastest
//! way. The `peer_proposes_each` rows call its `propose` for each command instead.

mod raft_rs_peer;

use std::collections::VecDeque;
use std::fs;
use std::process::Command;

use quorate_benches::{role, selected, this_program, versus};
use quorate_raft::config::Draws;
use quorate_raft::engine::{Applier, BootId, Core, Engine, Input, Output, ProposalId, Time};
use quorate_raft::simulation::snapshot_taken;
use quorate_raft::state_machine::{Bytes, RestoreError};
use quorate_raft::status::RoleKind;
use quorate_raft::storage::{Entry, Memory, Storage};
use quorate_raft::{Config, NodeId, StateMachine};

use crate::raft_rs_peer::{Nodes, Proposing};

/// Three sans-IO nodes with a leader.
trait Group {
    /// Proposes the commands and runs until no node has anything to do.
    fn round(&mut self, commands: impl Iterator<Item = Vec<u8>>);

    /// The index that all nodes have applied.
    fn applied(&self) -> u64;
}

/// Both sides compact their logs as our default config does.
const COMPACT_AFTER: u64 = 32_768;
const ENTRIES_KEPT: u64 = 10_000;
/// The warm-up ends between two compactions, so that the counted commands include exactly two.
const WARM_UP_COMMANDS: u64 = COMPACT_AFTER * 3 / 2;
const COUNTED_COMMANDS: u64 = COMPACT_AFTER * 2;

fn main() {
    match role().as_deref() {
        Some("quorate") => child(Engines::start()),
        Some("merged") => child(Nodes::start(Proposing::Merged)),
        Some("each") => child(Nodes::start(Proposing::Each)),
        Some(role) => panic!("unknown role {role:?}"),
        None => compare(),
    }
}

fn compare() {
    for (bytes, batch) in [(0, 1), (0, 16), (0, 256), (64, 1), (64, 16), (64, 256)] {
        let name = format!("raft/engine/bytes={bytes}/batch={batch}");
        if !selected(&name) {
            continue;
        }
        if let Err(error) = Command::new("valgrind").arg("--version").output() {
            println!("skipped {name}: cannot start valgrind: {error}");
            continue;
        }
        let per_command = |side| {
            let [warm_up, all] = [0, COUNTED_COMMANDS]
                .map(|counted| instructions(side, [bytes, batch, WARM_UP_COMMANDS + counted]));
            (all - warm_up) as f64 / COUNTED_COMMANDS as f64
        };
        let (ours, unit) = (per_command("quorate"), "instructions/op");
        versus(&name, ours, per_command("merged"), raft_rs_peer::NAME, unit);
        if batch > 1 {
            versus(
                &format!("{name}/peer_proposes_each"),
                ours,
                per_command("each"),
                raft_rs_peer::NAME,
                unit,
            );
        }
    }
}

/// Runs a child under Cachegrind, and returns the number of instructions that it executed.
fn instructions(side: &str, arguments: [u64; 3]) -> u64 {
    let (child, counts) = (this_program(side), tempfile::NamedTempFile::new().expect("a temporary file"));
    let output = Command::new("valgrind")
        .args(["--tool=cachegrind", "--cache-sim=no"])
        .arg(format!("--cachegrind-out-file={}", counts.path().display()))
        .arg(child.get_program())
        .args(arguments.map(|number| number.to_string()))
        .envs(child.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .output()
        .expect("valgrind starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let counts = fs::read_to_string(counts.path()).expect("Cachegrind writes its counts");
    let total = counts.lines().find_map(|line| line.strip_prefix("summary:")?.trim().parse().ok());
    total.expect("the counts end with a total")
}

/// The arguments are the size of a command, the commands in a batch, and the commands in all.
fn child(mut group: impl Group) {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [bytes, batch, commands]: [u64; 3] = [0, 1, 2].map(|at| arguments[at].parse().expect("a number"));
    let before = group.applied();
    for _ in 0..commands / batch {
        group.round((0..batch).map(|_| vec![7; bytes as usize]));
    }
    assert_eq!(group.applied() - before, commands, "each node applies each command");
    // How much is left to free depends on when the log was last compacted.
    std::mem::forget(group);
}

/// The benchmark applies the entries itself, as it does for the peer.
struct Stateless;

impl StateMachine for Stateless {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        vec![(); batch.len()]
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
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
            let mut config = Config::new(id).members([(0, ""), (1, ""), (2, "")]);
            (config.snapshot_after_entries, config.snapshot_keep_entries) =
                (Some(COMPACT_AFTER), ENTRIES_KEPT);
            let mut applier = Applier::new(Stateless).expect("there is no state to load");
            let draws = Draws { boot: BootId::new(id), seed: id };
            let started = Engine::new(config, recovered, &Memory::new(0), &mut applier, draws, Time::ZERO);
            started.expect("a valid config").0
        });
        let mut group = Self { nodes, logs: Default::default(), leader: 0, now: Time::ZERO, proposals: 0 };
        for millis in 0..5000 {
            group.now = Time::from_millis(millis);
            group.nodes.iter_mut().for_each(|node| node.handle(group.now, Input::Deadline));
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

    fn execute(&mut self, at: usize, output: Output) {
        let input = match output {
            Output::Send { to, envelope } => {
                let received = Input::Received { from: NodeId::from(at as u64), envelope };
                return self.nodes[to.get() as usize].handle(self.now, received);
            }
            Output::Persist(write) => {
                let log = &mut self.logs[at];
                if let Some(first) = write.discard_before {
                    log.drain(..log.partition_point(|entry| entry.id.index < first));
                }
                log.extend(write.entries);
                Input::Persisted(write.id)
            }
            Output::Apply(batch) => Input::Applied(batch[batch.len() - 1].id.index),
            Output::TakeSnapshot { last } => snapshot_taken(last, Bytes::new()),
            // A snapshot in memory leaves no files to remove.
            Output::Event(_) | Output::Snapshot(_) => return,
            output => panic!("a healthy group does not need {output:?}"),
        };
        self.nodes[at].handle(self.now, input);
    }
}

impl Group for Engines {
    fn round(&mut self, commands: impl Iterator<Item = Vec<u8>>) {
        for command in commands {
            self.proposals += 1;
            let propose =
                Input::Propose { id: ProposalId(self.proposals), command: Bytes::from(command).into() };
            self.nodes[self.leader].handle(self.now, propose);
        }
        self.settle();
    }

    fn applied(&self) -> u64 {
        self.nodes.iter().map(|node| node.status().applied).min().unwrap_or(0)
    }
}
