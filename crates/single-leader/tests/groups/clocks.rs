//! Linearizable reads on nodes whose clocks stop while those of others run.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{BootId, Core, NodeId, Time};
use quorate_single_leader::protocol::{Input, Node, Output, Recovered, Reply, Request, RequestId};
use quorate_single_leader::{Acknowledge, Change, Config, Error, Freshness, Promotion};
use quorate_storage::SimulatedStorage;

use super::disks::empty;
use super::put;

/// Five nodes, each with its own clock. Messages and storage requests take no time.
struct Bench {
    nodes: Vec<(Node, SimulatedStorage, Time)>,
    /// The nodes that are cut off from the others.
    apart: Vec<u64>,
    messages: VecDeque<(u64, Input)>,
    requests: u64,
    reads: Vec<Result<Reply, Error>>,
}

impl Bench {
    fn start() -> Self {
        let start = |node: u64| {
            let config = Config::new(node, 1..=5).founded_by(1).acknowledge(Acknowledge::SemiSynchronous(2));
            let disk = empty(node.into());
            let recovered = Recovered::read(&disk).expect("readable");
            (Node::new(config, &recovered, BootId::new(node), Time::ZERO).expect("valid"), disk, Time::ZERO)
        };
        let nodes = (1..=5).map(start).collect();
        let mut bench =
            Self { nodes, apart: Vec::new(), messages: VecDeque::new(), requests: 0, reads: Vec::new() };
        for node in (1..=5).cycle().take(200) {
            bench.advance(node, 100);
            bench.deliver(usize::MAX);
        }
        bench
    }

    fn give(&mut self, at: u64, input: Input) {
        let (node, disk, now) = &mut self.nodes[at as usize - 1];
        node.handle(*now, input);
        while let Some(output) = node.poll() {
            match output {
                Output::Work(work) => {
                    node.handle(*now, Input::Finished(work.carry_out(disk).expect("usable")))
                }
                Output::Send { to, message, .. }
                    if self.apart.contains(&at) == self.apart.contains(&to.get()) =>
                {
                    self.messages.push_back((to.get(), Input::Message { from: NodeId::new(at), message }));
                }
                Output::Reply { result: result @ Ok(Reply::Read { .. }), .. } => self.reads.push(result),
                _ => {}
            }
        }
    }

    fn deliver(&mut self, count: usize) {
        for _ in 0..count {
            let Some((to, message)) = self.messages.pop_front() else { return };
            self.give(to, message);
        }
    }

    fn advance(&mut self, node: u64, millis: u64) {
        self.nodes[node as usize - 1].2 += Duration::from_millis(millis);
        self.give(node, Input::Deadline);
    }

    fn ask(&mut self, node: u64, request: Request) {
        self.requests += 1;
        self.give(node, Input::Request { id: RequestId(self.requests), request, deadline: Time::MAX });
    }

    fn set(&mut self, node: u64, value: &'static str) {
        self.ask(node, Request::Write { changes: vec![Change::put("key", value)], acknowledge: None });
        self.deliver(usize::MAX);
    }

    fn read(&mut self, node: u64) {
        self.ask(
            node,
            Request::Read { keys: vec!["key".into()], freshness: Freshness::within(Duration::ZERO) },
        );
    }
}

/// The old leader was suspended, so its last confirmation seems recent to it.
#[test]
fn a_deposed_leader_whose_clock_has_stopped_confirms_no_read_on_its_follower() {
    let mut bench = Bench::start();
    bench.set(1, "old");
    bench.apart = vec![1, 3];
    bench.ask(2, Request::Promote(Promotion::Lossless));
    bench.deliver(usize::MAX);
    bench.set(2, "new");
    assert!(bench.nodes[1].0.status().leads && bench.nodes[0].0.status().leads);
    bench.read(3);
    for key in 0..10 {
        bench.advance(3, 10);
        bench.ask(1, put(key));
        bench.deliver(usize::MAX);
    }
    assert_eq!(bench.reads, []);
}

/// Each pull finds new entries, so it is answered before the other followers can confirm the leader.
#[test]
fn a_read_on_a_follower_ends_while_writes_continue_and_no_clock_advances() {
    let mut bench = Bench::start();
    bench.set(1, "value");
    for key in 0..200 {
        if key == 100 {
            bench.read(3);
        }
        bench.ask(1, put(key));
        bench.deliver(1);
    }
    assert!(
        matches!(&bench.reads[..], [Ok(Reply::Read { values, .. })] if values[..] == [Some("value".into())])
    );
}
