//! The CPU cost of a write to a three-node Raft group, with links and storage in memory, on one thread.

use std::error::Error;
use std::sync::Arc;

use quorate_benches::{Micros, Sink, measure, medians, selected};
use quorate_raft::{BootId, Config, Draws, Memory, MemoryHub, Node, RoleKind};
use tokio::runtime::Builder;
use tokio::task::JoinSet;

/// Starts a group, and returns its nodes once one of them leads.
async fn start() -> Result<Vec<Node<Sink>>, Box<dyn Error>> {
    let (hub, mut nodes) = (MemoryHub::new(), Vec::new());
    for id in 1..=3u64 {
        let (config, links) = (Config::new(id).bootstrap([1, 2, 3]), Arc::new(hub.links(id)));
        let draws = Draws { boot: BootId::new(id), seed: id };
        nodes.push(Node::start_with(config, Memory::new(u128::from(id)), Sink, links, draws).await?);
    }
    nodes[0].propose(COMMAND).await?;
    Ok(nodes)
}

/// Each client makes `writes` writes at the leader, one at a time.
async fn put(nodes: &[Node<Sink>], clients: usize, writes: usize) {
    let leader = nodes.iter().find(|node| node.status().role == RoleKind::Leader).expect("a node leads");
    let client = |leader: Node<Sink>| async move {
        for _ in 0..writes {
            leader.propose(COMMAND).await.expect("the write commits");
        }
    };
    JoinSet::from_iter((0..clients).map(|_| client(leader.clone()))).join_all().await;
}

fn main() -> Result<(), Box<dyn Error>> {
    for clients in [1, 64, 256] {
        let name = format!("raft/put/clients={clients}");
        if !selected(&name) {
            continue;
        }
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let nodes = runtime.block_on(start())?;
        let time = |writes| {
            Micros::per_operation(clients * writes, || runtime.block_on(put(&nodes, clients, writes)))
        };
        let writes = (TURN_MICROS / time(SAMPLE_WRITES / clients).wall) as usize / clients;
        let [cost] = medians(9, [&mut || time(writes.max(1)).process]);
        measure(&name, cost, "us_cpu/op");
    }
    Ok(())
}

const COMMAND: &[u8] = &[0; 64];
/// The writes that are timed to choose the size of a turn.
const SAMPLE_WRITES: usize = 50_000;
const TURN_MICROS: f64 = 500_000.0;
