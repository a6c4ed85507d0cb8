//! The longest write during a planned restart of the leader: three nodes over loopback TCP, with synced logs.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_benches::{Sink, measure, median};
use quorate_net::Endpoint;
use quorate_raft::state_machine::Bytes;
use quorate_raft::{Config, Log, Node, ProposeError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

type Host = (Node<Sink>, Arc<Endpoint>);

async fn start(id: u64, root: &Path, others: &[Host]) -> Result<Host, Box<dyn Error>> {
    let endpoint = Arc::new(Endpoint::builder(1.into(), id.into()).bind("127.0.0.1:0").await?);
    for (node, other) in others {
        endpoint.set_peer(node.id(), other.local_addr());
        other.set_peer(id.into(), endpoint.local_addr());
    }
    let log = Log::open(root.join(id.to_string()))?;
    let config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
    Ok((Node::start(config, log, Sink, endpoint.clone()).await?, endpoint))
}

async fn longest_write(node: Node<Sink>, running: watch::Receiver<bool>) -> Result<Duration, ProposeError> {
    let mut longest = Duration::ZERO;
    while *running.borrow() {
        let began = Instant::now();
        node.propose(Bytes::from_static(&[0; 256])).await?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (root, mut hosts, mut pauses) = (tempfile::tempdir()?, Vec::new(), Vec::new());
    for id in 1..=3 {
        hosts.push(start(id, root.path(), &hosts).await?);
    }
    for _ in 0..TURNS {
        let leader = hosts[0].0.members().await?.leader;
        let place = hosts.iter().position(|(node, _)| Some(node.id()) == leader).ok_or("no leader")?;
        let (node, endpoint) = hosts.remove(place);
        let running = watch::Sender::new(true);
        let mut clients: JoinSet<_> = (0..CLIENTS)
            .map(|client| longest_write(hosts[client % 2].0.clone(), running.subscribe()))
            .collect();
        sleep(Duration::from_millis(200)).await;
        node.shutdown().await;
        endpoint.shutdown().await;
        hosts.push(start(node.id().get(), root.path(), &hosts).await?);
        hosts[2].0.read(|_| ()).await?;
        running.send_replace(false);
        let mut longest = Duration::ZERO;
        while let Some(client) = clients.join_next().await {
            longest = longest.max(client??);
        }
        pauses.push(longest.as_secs_f64() * 1e3);
    }
    let worst = pauses.iter().copied().fold(0.0, f64::max);
    measure("raft/leader_restart/pause_median", median(pauses), "ms");
    measure("raft/leader_restart/pause_max", worst, "ms");
    Ok(())
}

const TURNS: usize = 15;
const CLIENTS: usize = 16;
