//! Urgent commands on a node that has all the proposals that it takes, or is slow to apply them.

use std::sync::{Arc, RwLock};

use quorate_raft::client::{Client, Queryable, Server, ServerConfig};
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Config, Handle, Node, ProposeError, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::Faults;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CounterService, SECOND, SEED};

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_urgent_command_passes_the_limits_and_the_waiting_proposals() {
    const PROPOSALS: u64 = 10_000;
    for is_remote in [false, true] {
        let mut cluster = CounterService::formed(|config, _| config.proposals_max = PROPOSALS as usize).await;
        let leader = cluster.leader().await;
        let node = cluster.node(leader).clone();
        let client = if is_remote { cluster.client(100) } else { Client::local(&node) };
        client.query(0).await.unwrap();
        sleep(SECOND).await;
        let mut faults = Faults::default();
        faults.delay = SECOND / 10;
        for peer in 1..=3_u64 {
            cluster.transports[&leader].set_peer(peer.into(), faults);
        }

        let writer = node.clone();
        let burst = tokio::spawn(async move { writer.propose_batch(vec![1_u64; PROPOSALS as usize]).await });
        sleep(SECOND / 100).await;
        assert_eq!(node.propose(1_u64).await, Err(ProposeError::Overloaded("proposals_max")));
        // The response is the number of commands that were applied earlier.
        let ahead = client.propose_urgent(0_u64).await.unwrap();
        assert!((1..=2048).contains(&ahead), "{ahead} commands were ahead");
        assert!(burst.await.unwrap().iter().all(Result::is_ok));
    }
}

/// Its `apply` blocks while the lock is held.
#[derive(Default, Serialize, Deserialize)]
struct Gated {
    #[serde(skip)]
    gate: Arc<RwLock<()>>,
}

impl SerdeStateMachine for Gated {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &ApplyContext) {
        drop(self.gate.read());
    }
}

impl Queryable for Gated {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test(start_paused = true)]
#[expect(clippy::await_holding_lock, reason = "the guard stalls a state machine")]
async fn a_hedged_command_is_answered_on_each_node_while_any_one_does_not_apply() {
    let network = MemoryNetwork::new(1.into());
    let mut nodes = Vec::new();
    let mut servers = Vec::new();
    for id in 1..=3 {
        let mut config = Config::new(id).members((1u64..).zip(SEED.split(',')));
        config.apply_on_thread = true;
        let transport = Arc::new(network.join(id.into()));
        let node =
            Node::start(config, Memory::new(u128::from(id)), Gated::default(), transport).await.unwrap();
        servers.push(Server::start(&node, ServerConfig::default()).unwrap());
        nodes.push(node);
    }
    while nodes.iter().any(|node| node.health().is_err()) {
        sleep(SECOND / 10).await;
    }
    // A blocked thread would keep the paused clock from advancing.
    tokio::time::resume();
    for stalled in &nodes {
        let gate = stalled.read(|state| Arc::clone(&state.gate)).await.unwrap();
        let _stall = gate.write().unwrap();
        for node in &nodes {
            assert_eq!(Client::local(node).propose_urgent_hedged(().into()).await, Ok(()));
        }
    }
}
