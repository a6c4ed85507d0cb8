//! `Engine` driven by hand: no runtime, no storage, no network; every write is durable at once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_raft::engine::{Engine, Envelope, Input, Output, ProposalId, ReadId, ReadLevel};
use quorate_raft::status::RoleKind;
use quorate_raft::storage::{Entry, EntryPayload, Recovered};
use quorate_raft::{Config, ProposeError};

use crate::engines;

/// Nodes whose messages are delivered in order, at once, unless the link is cut.
struct Nodes {
    rafts: BTreeMap<NodeId, Engine>,
    logs: BTreeMap<NodeId, Vec<Entry>>,
    now: Time,
    wires: VecDeque<(NodeId, NodeId, Envelope)>,
    cut: Vec<NodeId>,
    applied: BTreeMap<NodeId, Vec<Bytes>>,
    answers: Vec<(NodeId, ProposalId, Result<(), ProposeError>)>,
    reads: Vec<(NodeId, ReadId, bool)>,
    sent: usize,
}

impl Nodes {
    fn new(count: u64) -> Self {
        let rafts = (1..=count).map(|node| {
            let mut config = Config::new(node).members((1..=count).map(|id| (id, "")));
            config.bootstrap_wait = Duration::ZERO;
            let recovered = Recovered { store: StoreId::new(node.into()), ..Recovered::default() };
            (NodeId::new(node), engines::start(config, recovered, BootId::new(node), Time::ZERO).0)
        });
        Self {
            rafts: rafts.collect(),
            logs: BTreeMap::new(),
            now: Time::ZERO,
            wires: VecDeque::new(),
            cut: Vec::new(),
            applied: BTreeMap::new(),
            answers: Vec::new(),
            reads: Vec::new(),
            sent: 0,
        }
    }

    fn raft(&mut self, node: NodeId) -> &mut Engine {
        self.rafts.get_mut(&node).expect("a node")
    }

    fn handle(&mut self, node: NodeId, input: Input) {
        let now = self.now;
        self.raft(node).handle(now, input);
        self.settle();
    }

    /// Carries out every output and delivers every message until nothing is left to do.
    fn settle(&mut self) {
        loop {
            let nodes: Vec<NodeId> = self.rafts.keys().copied().collect();
            for node in nodes {
                while let Some(output) = self.raft(node).poll() {
                    self.carry_out(node, output);
                }
            }
            let Some((from, to, envelope)) = self.wires.pop_front() else { break };
            if !self.cut.contains(&from) && !self.cut.contains(&to) {
                self.sent += 1;
                self.rafts.get_mut(&to).expect("a node").handle(self.now, Input::Received { from, envelope });
            }
        }
    }

    fn carry_out(&mut self, node: NodeId, output: Output) {
        let now = self.now;
        let raft = self.rafts.get_mut(&node).expect("a node");
        match output {
            Output::Send { to, envelope } => self.wires.push_back((node, to, envelope)),
            Output::Load(request) => {
                let is_wanted = |entry: &&Entry| (request.from..request.to).contains(&entry.id.index);
                let entries = self.logs[&node].iter().filter(is_wanted).take(1).cloned().collect();
                raft.handle(now, Input::Loaded { request, entries });
            }
            Output::Persist(write) => {
                let log = self.logs.entry(node).or_default();
                log.retain(|entry| write.truncate_from.is_none_or(|from| entry.id.index < from));
                log.extend(write.entries);
                raft.handle(now, Input::Persisted(write.id));
            }
            Output::Apply(batch) => {
                let last = batch.last().expect("a batch is not empty").id.index;
                for committed in batch {
                    if let EntryPayload::Command(command) = committed.payload {
                        self.applied.entry(node).or_default().push(command);
                    }
                    if let Some(id) = committed.proposal {
                        self.answers.push((node, id, Ok(())));
                    }
                }
                raft.handle(now, Input::Applied(last));
            }
            Output::ProposalFailed { id, error } => self.answers.push((node, id, Err(error))),
            Output::ReadReady { id } => self.reads.push((node, id, true)),
            Output::ReadFailed { id, .. } => self.reads.push((node, id, false)),
            Output::Event(_) => {}
            other => panic!("not expected here: {other:?}"),
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let next = self.rafts.iter().filter_map(|(node, raft)| Some((raft.deadline()?, *node))).min();
            match next {
                Some((at, node)) if at <= end => {
                    self.now = self.now.max(at);
                    self.handle(node, Input::Deadline);
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn leader(&self) -> NodeId {
        let leads = |raft: &&Engine| raft.status().role == RoleKind::Leader;
        let in_reach = |raft: &&Engine| !self.cut.contains(&raft.status().node);
        let leader = self.rafts.values().filter(in_reach).find(leads).expect("a leader");
        assert!(engines::is_in_current_format(leader));
        leader.status().node
    }

    /// Proposes commands of 256 KiB at one wake-up, and carries out no output yet.
    fn propose_large(&mut self, node: NodeId, count: u64) {
        let now = self.now;
        let command = Bytes::from(vec![0; 256 << 10]);
        for id in 0..count {
            self.raft(node)
                .handle(now, Input::Propose { id: ProposalId(id), command: command.clone().into() });
        }
    }

    fn propose(&mut self, node: NodeId, id: u64) {
        let command = Bytes::from(format!("command {id}"));
        self.handle(node, Input::Propose { id: ProposalId(id), command: command.into() });
    }
}

#[test]
fn one_node_alone_commits() {
    let mut nodes = Nodes::new(1);
    nodes.run(Duration::from_secs(1));
    let leader = nodes.leader();
    nodes.propose(leader, 1);
    assert_eq!(nodes.answers, [(leader, ProposalId(1), Ok(()))]);
    nodes.handle(leader, Input::Read { id: ReadId(1), level: ReadLevel::Linearizable });
    assert_eq!(nodes.reads, [(leader, ReadId(1), true)]);
}

#[test]
fn any_node_takes_proposals_and_reads() {
    let mut nodes = Nodes::new(3);
    nodes.run(Duration::from_secs(1));
    for node in 1..=3 {
        nodes.propose(NodeId::new(node), node);
        nodes.handle(NodeId::new(node), Input::Read { id: ReadId(node), level: ReadLevel::Linearizable });
    }
    nodes.run(Duration::from_millis(200));
    assert_eq!(nodes.answers.len(), 3);
    assert!(nodes.answers.iter().all(|(_, _, answer)| answer.is_ok()), "{:?}", nodes.answers);
    assert_eq!(nodes.reads.iter().filter(|read| read.2).count(), 3);
    let logs: Vec<_> = nodes.applied.values().collect();
    assert!(logs.len() == 3 && logs.iter().all(|log| log.len() == 3 && *log == logs[0]));
}

#[test]
fn a_leader_that_is_cut_off_steps_down_and_another_takes_over() {
    let mut nodes = Nodes::new(5);
    nodes.run(Duration::from_secs(1));
    let old = nodes.leader();
    nodes.cut.push(old);
    nodes.propose(old, 1);
    nodes.run(Duration::from_secs(2));
    assert_ne!(nodes.rafts[&old].status().role, RoleKind::Leader);
    let new = nodes.leader();
    nodes.propose(new, 2);
    nodes.cut.clear();
    nodes.run(Duration::from_secs(2));
    assert!(nodes.answers.contains(&(new, ProposalId(2), Ok(()))));
    // Another entry has replaced it in the log, so it can never be committed.
    assert!(nodes.answers.contains(&(old, ProposalId(1), Err(ProposeError::LeaderChanged))));
    let term = nodes.rafts[&new].status().term;
    assert!(nodes.rafts.values().all(|raft| raft.status().term == term));
}

#[test]
fn without_a_quorum_proposals_and_reads_end_in_time() {
    let mut nodes = Nodes::new(3);
    nodes.run(Duration::from_secs(1));
    let leader = nodes.leader();
    nodes.cut = nodes.rafts.keys().copied().filter(|node| *node != leader).collect();
    nodes.propose(leader, 1);
    nodes.handle(leader, Input::Read { id: ReadId(1), level: ReadLevel::Linearizable });
    nodes.run(Duration::from_secs(7));
    assert_eq!(nodes.answers, [(leader, ProposalId(1), Err(ProposeError::TimedOut))]);
    assert_eq!(nodes.reads, [(leader, ReadId(1), false)]);
    nodes.propose(leader, 2);
    nodes.run(Duration::from_secs(7));
    assert_eq!(nodes.answers[1], (leader, ProposalId(2), Err(ProposeError::NoLeader)));
}

#[test]
fn proposals_at_one_wake_up_share_a_write_and_a_broadcast() {
    let mut nodes = Nodes::new(3);
    nodes.run(Duration::from_secs(1));
    let leader = nodes.leader();
    let now = nodes.now;
    let raft = nodes.rafts.get_mut(&leader).unwrap();
    for id in 0..64 {
        let command = Bytes::from_static(b"x");
        raft.handle(now, Input::Propose { id: ProposalId(id), command: command.into() });
    }
    let outputs: Vec<Output> = std::iter::from_fn(|| raft.poll()).collect();
    let writes = outputs.iter().filter(|output| matches!(output, Output::Persist(_))).count();
    let sends = outputs.iter().filter(|output| matches!(output, Output::Send { .. })).count();
    assert_eq!((writes, sends), (1, 2));
}

#[test]
fn a_burst_enters_the_log_in_turn_and_is_applied_in_order() {
    for is_leader in [true, false] {
        let mut nodes = Nodes::new(3);
        nodes.run(Duration::from_secs(1));
        let leader = nodes.leader();
        let node = *nodes.rafts.keys().find(|node| (**node == leader) == is_leader).expect("a node");
        nodes.propose_large(node, 40);
        nodes.settle();
        assert_eq!(nodes.answers, Vec::from_iter((0..40).map(|id| (node, ProposalId(id), Ok(())))));
    }
}

#[test]
fn proposals_that_never_enter_the_log_are_not_done() {
    let mut nodes = Nodes::new(3);
    nodes.run(Duration::from_secs(1));
    let leader = nodes.leader();
    let before = nodes.raft(leader).status().last.index;
    nodes.cut.push(leader);
    nodes.propose_large(leader, 40);
    nodes.settle();
    assert_eq!(nodes.raft(leader).status().last.index, before + 4, "the window starts at 1 MiB");

    nodes.run(Duration::from_secs(6));
    assert_eq!(nodes.answers.len(), 40);
    for (_, id, answer) in &nodes.answers {
        let expected = if id.0 < 4 { ProposeError::TimedOut } else { ProposeError::NoLeader };
        assert_eq!(*answer, Err(expected));
    }
}

#[test]
fn entries_that_a_failover_has_lost_do_not_hold_up_later_proposals() {
    let mut nodes = Nodes::new(3);
    nodes.run(Duration::from_secs(1));
    let deposed = nodes.leader();
    // The window grows with the load, and is small again after the failover.
    nodes.propose_large(deposed, 12);
    nodes.settle();
    nodes.answers.clear();
    nodes.cut.push(deposed);
    nodes.propose_large(deposed, 8);
    nodes.settle();
    nodes.run(Duration::from_millis(1500));
    nodes.cut.clear();
    nodes.run(Duration::from_millis(500));

    // The new leader's log ends before most of the lost entries.
    nodes.propose_large(deposed, 2);
    nodes.settle();
    let answers = Vec::from_iter(nodes.answers.iter().map(|(_, _, answer)| answer.clone()));
    assert_eq!(answers, [vec![Err(ProposeError::LeaderChanged); 8], vec![Ok(()); 2]].concat());
}
